//! The table of alert kinds.

use crate::registry::alerts::Severity::{self, Error, Warning};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind {
    /// The stable name, used in filters.
    pub word: &'static str,
    pub severity: Severity,
    /// The error code, unless the alert's text has its own.
    pub code: &'static str,
    /// Whether notifications include it by default.
    pub is_told: bool,
    /// What raises and resolves it.
    pub source: Source,
}

/// Where alerts of a kind come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A registry change, which every server applies.
    Registry {
        /// It stays active until another change resolves it.
        lasts: bool,
    },
    /// An event on one server, named like the kind.
    Server {
        /// The event that resolves it; `None` for a one-off alert.
        ends: Option<&'static str>,
        by: AlertReporter,
    },
}

/// Which servers raise an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertReporter {
    /// Each server, about itself.
    Each,
    /// Each server, about its path to a peer. Suppressed while that peer is down.
    EachOfAnother,
    /// The leader, for the whole cluster.
    Leader,
}

const fn registry_event(word: &'static str, severity: Severity, code: &'static str) -> Kind {
    Kind { word, severity, code, is_told: true, source: Source::Registry { lasts: false } }
}

const fn registry_condition(
    word: &'static str,
    severity: Severity,
    code: &'static str,
    is_told: bool,
) -> Kind {
    Kind { word, severity, code, is_told, source: Source::Registry { lasts: true } }
}

const fn server_event(word: &'static str, severity: Severity, code: &'static str, is_told: bool) -> Kind {
    Kind { word, severity, code, is_told, source: Source::Server { ends: None, by: AlertReporter::Each } }
}

const fn server_condition(
    word: &'static str,
    end: &'static str,
    by: AlertReporter,
    severity: Severity,
    code: &'static str,
) -> Kind {
    Kind { word, severity, code, is_told: true, source: Source::Server { ends: Some(end), by } }
}

const fn path_condition(word: &'static str, end: &'static str, code: &'static str) -> Kind {
    let source = Source::Server { ends: Some(end), by: AlertReporter::EachOfAnother };
    Kind { word, severity: Warning, code, is_told: false, source }
}

/// The events that raise and resolve the alerts about drift. `apply` records them from each server's report.
pub(crate) const STRAY: (&str, &str) = ("stray", "stray-gone");
pub(crate) const POSSIBLE_STRAY: (&str, &str) = ("possible-stray", "possible-stray-gone");
pub(crate) const UNCONFINED: (&str, &str) = ("unconfined", "confined");
pub(crate) const NO_PROCESS: (&str, &str) = ("no-process", "no-process-over");

pub(super) const TIE_BREAK_TROUBLE: &str = "tie-break-trouble";

pub(super) fn is_of_drift(kind: &str) -> bool {
    [STRAY, POSSIBLE_STRAY, UNCONFINED, NO_PROCESS].iter().any(|(raises, _)| *raises == kind)
}

pub const KINDS: &[Kind] = &[
    registry_condition("server-lost", Error, "TSK-1901", true),
    registry_event("quorum-lost", Error, "TSK-1914"),
    registry_event("group-failover", Warning, "TSK-1902"),
    registry_condition("group-failed", Error, "TSK-1903", true),
    registry_event("resource-failed", Warning, "TSK-1904"),
    registry_condition("member-down", Warning, "TSK-1915", true),
    registry_condition("monitor-error", Error, "TSK-1905", true),
    registry_condition("monitor-degraded", Warning, "TSK-1912", true),
    registry_condition("copy-behind", Warning, "TSK-1906", false),
    registry_condition("replicas-differ", Error, "TSK-1911", true),
    registry_condition("no-standby", Warning, "TSK-1963", false),
    registry_condition("commits-wait", Error, "TSK-1968", true),
    registry_condition("slot-lost", Error, "TSK-1972", true),
    registry_condition("fence-failed", Error, "TSK-1736", true),
    registry_condition("leftover", Error, "TSK-1506", true),
    registry_condition("port-blocked", Warning, "TSK-1794", true),
    path_condition("path-lost", "path-normal", "TSK-1907"),
    path_condition("path-one-way", "path-both-ways", "TSK-1791"),
    path_condition("path-far", "path-near", "TSK-1792"),
    path_condition("detect-too-tight", "detect-fits", "TSK-1790"),
    server_condition(TIE_BREAK_TROUBLE, "tie-break-fine", AlertReporter::Leader, Error, "TSK-1781"),
    server_condition("fence-try-failed", "fence-confirmed", AlertReporter::Leader, Warning, "TSK-1736"),
    server_condition("backup-failed", "backup-made", AlertReporter::Each, Warning, "TSK-1787"),
    server_condition("not-told", "told-again", AlertReporter::Leader, Warning, "TSK-1908"),
    server_condition("store-stalled", "store-back", AlertReporter::Each, Error, "TSK-1513"),
    server_condition("address-conflict", "address-conflict-over", AlertReporter::Each, Error, "TSK-1540"),
    server_condition(STRAY.0, STRAY.1, AlertReporter::Each, Error, "TSK-1520"),
    server_condition(POSSIBLE_STRAY.0, POSSIBLE_STRAY.1, AlertReporter::Each, Warning, "TSK-1521"),
    server_condition(UNCONFINED.0, UNCONFINED.1, AlertReporter::Each, Error, "TSK-1522"),
    server_condition(NO_PROCESS.0, NO_PROCESS.1, AlertReporter::Each, Warning, "TSK-1523"),
    server_event("stray-stopped", Warning, "TSK-1520", true),
    server_event("restarted-under-control", Warning, "TSK-1522", true),
    server_event("rode-through", Warning, "TSK-1512", true),
    server_event("not-moving", Error, "TSK-1509", true),
    server_event("program-too-old", Error, "TSK-1841", true),
    server_event("clone-refused", Error, "TSK-1793", true),
    server_event("servers-diverged", Error, "TSK-1775", true),
    server_event("clock-warning", Warning, "TSK-1214", false),
    server_event("final-action-withheld", Warning, "TSK-1903", true),
    server_event("recover-failed", Warning, "TSK-1305", false),
    server_event("fence-not-lifted", Warning, "TSK-1735", true),
    server_event("mirror-not-open", Error, "TSK-1808", true),
    server_event("mirror-device-lost", Error, "TSK-1839", true),
    server_condition(
        "mirror-too-few-replicas",
        "mirror-enough-replicas",
        AlertReporter::Each,
        Error,
        "TSK-1873",
    ),
    server_event("mirror-ended", Warning, "TSK-1870", false),
    server_event("mirror-not-saved", Warning, "TSK-1860", false),
];

#[must_use]
pub fn kind(name: &str) -> Option<&'static Kind> {
    KINDS.iter().find(|kind| kind.word == name)
}

/// The kind that a server's event raises or resolves, and whether it resolves it.
#[must_use]
pub fn of_event(event: &str) -> Option<(&'static Kind, bool)> {
    KINDS.iter().find_map(|kind| match kind.source {
        Source::Server { .. } if kind.word == event => Some((kind, false)),
        Source::Server { ends: Some(end), .. } if end == event => Some((kind, true)),
        Source::Server { .. } | Source::Registry { .. } => None,
    })
}

// Former names.
#[doc(hidden)]
pub use self::AlertReporter as Finder;
