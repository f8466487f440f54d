//! The kinds of alerts, as one table.

use crate::registry::alerts::Severity::{self, Error, Warning};

/// One kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind {
    /// A stable word, by which it can be chosen.
    pub word: &'static str,
    /// How much it matters.
    pub severity: Severity,
    /// The page about it, where its text names no other.
    pub code: &'static str,
    /// People are told of it, unless they chose otherwise.
    pub is_told: bool,
    /// Who notes it, and how it ends.
    pub source: Source,
}

/// Where alerts of a kind come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A change of the registry, which every server has.
    Registry {
        /// It is over once another change says so.
        lasts: bool,
    },
    /// An event of one server, which is called as the kind.
    Server {
        /// The event with which it is over; `None` for what does not last.
        ends: Option<&'static str>,
        /// Who finds it.
        by: Finder,
    },
}

/// Which servers say something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finder {
    /// Each for itself.
    Each,
    /// Each of its way to another one, which says nothing when that one is down.
    EachOfAnother,
    /// Whoever leads, for all.
    Leader,
}

const fn change(word: &'static str, severity: Severity, code: &'static str) -> Kind {
    Kind { word, severity, code, is_told: true, source: Source::Registry { lasts: false } }
}

const fn state(word: &'static str, severity: Severity, code: &'static str, is_told: bool) -> Kind {
    Kind { word, severity, code, is_told, source: Source::Registry { lasts: true } }
}

const fn once(word: &'static str, severity: Severity, code: &'static str, is_told: bool) -> Kind {
    Kind { word, severity, code, is_told, source: Source::Server { ends: None, by: Finder::Each } }
}

const fn until(
    word: &'static str,
    end: &'static str,
    by: Finder,
    severity: Severity,
    code: &'static str,
) -> Kind {
    Kind { word, severity, code, is_told: true, source: Source::Server { ends: Some(end), by } }
}

const fn path(word: &'static str, end: &'static str, code: &'static str) -> Kind {
    let source = Source::Server { ends: Some(end), by: Finder::EachOfAnother };
    Kind { word, severity: Warning, code, is_told: false, source }
}

/// Every kind there is.
pub const KINDS: &[Kind] = &[
    state("server-lost", Error, "TSK-1901", true),
    change("group-failover", Warning, "TSK-1902"),
    state("group-failed", Error, "TSK-1903", true),
    change("resource-failed", Warning, "TSK-1904"),
    state("monitor-error", Error, "TSK-1905", true),
    state("copy-behind", Warning, "TSK-1906", false),
    state("fence-failed", Error, "TSK-1736", true),
    state("leftover", Error, "TSK-1506", true),
    path("path-lost", "path-normal", "TSK-1907"),
    path("path-one-way", "path-both-ways", "TSK-1791"),
    path("path-far", "path-near", "TSK-1792"),
    path("detect-too-tight", "detect-fits", "TSK-1790"),
    until("tie-break-trouble", "tie-break-fine", Finder::Leader, Error, "TSK-1781"),
    until("fence-try-failed", "fence-confirmed", Finder::Leader, Warning, "TSK-1736"),
    until("backup-failed", "backup-made", Finder::Each, Warning, "TSK-1787"),
    until("not-told", "told-again", Finder::Leader, Warning, "TSK-1908"),
    once("not-moving", Error, "TSK-1509", true),
    once("program-too-old", Error, "TSK-1841", true),
    once("clone-refused", Error, "TSK-1793", true),
    once("clock-warning", Warning, "TSK-1214", false),
    once("final-action-withheld", Warning, "TSK-1903", true),
    once("recover-failed", Warning, "TSK-1305", false),
    once("fence-not-lifted", Warning, "TSK-1735", true),
    once("mirror-not-open", Error, "TSK-1808", true),
    once("mirror-device-lost", Error, "TSK-1839", true),
    once("mirror-ended", Warning, "TSK-1870", false),
    once("mirror-not-saved", Warning, "TSK-1860", false),
];

/// The kind of this name.
#[must_use]
pub fn kind(word: &str) -> Option<&'static Kind> {
    KINDS.iter().find(|kind| kind.word == word)
}

/// The kind that begins or ends with an event of one server, and whether it ends.
#[must_use]
pub fn of_event(event: &str) -> Option<(&'static Kind, bool)> {
    KINDS.iter().find_map(|kind| match kind.source {
        Source::Server { .. } if kind.word == event => Some((kind, false)),
        Source::Server { ends: Some(end), .. } if end == event => Some((kind, true)),
        Source::Server { .. } | Source::Registry { .. } => None,
    })
}
