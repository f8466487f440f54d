//! The kinds of evidence, the verdict that each gives, and their texts.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{GroupName, ServerName},
    time::WallTime,
    wording::{Worded, Wording, display_stable, sentence},
};

/// Whether a service works, best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Serving,
    /// It serves, with less redundancy, without a non-critical member, or with a warning from its health check.
    Degraded,
    #[default]
    Unknown,
    Down,
    /// Stopped on purpose.
    Stopped,
}

impl Verdict {
    pub const ALL: [Self; 5] = [Self::Serving, Self::Degraded, Self::Unknown, Self::Down, Self::Stopped];

    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Serving => "serving",
            Self::Degraded => "degraded",
            Self::Unknown => "unknown",
            Self::Down => "down",
            Self::Stopped => "stopped",
        }
    }
}

/// What a verdict rests on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EvidenceKind {
    /// Its health checks have passed since its last start.
    CheckPasses,
    /// It is online, and has no active health check.
    Running,
    /// A check is degraded, or one fails that starts no recovery.
    CheckWarns,
    InstancesMissing,
    /// No other server could take it.
    Stranded,
    /// The quorum would not survive the loss of another server.
    NoSpareVote,
    /// It has started, and a health check has no result yet.
    AwaitsCheck,
    Maintenance,
    /// Its server has announced a pause.
    ServerPaused,
    /// Its node has restarted, and is probing it.
    NotReported,
    /// It needs no lease, so it may still run on its lost server (R44).
    Unreachable,
    /// The observer has no quorum, and another server owns it.
    NoQuorum,
    /// A planned start, stop or move is under way.
    Changing,
    /// It has failed, and has not served since.
    Recovering,
    NotRunning,
    /// Its server has lost its lease.
    NoLease,
    CheckFails,
    /// Its server lacks a prerequisite, such as a link.
    Lacks,
    /// Its database does not commit.
    CommitsWait,
    Stopped,
    /// A non-critical member is not running.
    MemberDown = 21,
    /// It is online, but fewer replicas than `min_replicas` are up to date on servers that are up.
    TooFewReplicas = 22,
    /// Its start waits for such replicas, after a failure or for a server that is down.
    AwaitsReplicas = 23,
    /// A kind of a later version.
    #[default]
    #[serde(other)]
    Other = 20, // serde needs it last, and programs may have cast it to this number
}

impl EvidenceKind {
    #[must_use]
    pub fn verdict(self) -> Verdict {
        match self {
            Self::CheckPasses | Self::Running => Verdict::Serving,
            Self::CheckWarns
            | Self::MemberDown
            | Self::TooFewReplicas
            | Self::InstancesMissing
            | Self::Stranded
            | Self::NoSpareVote => Verdict::Degraded,
            Self::AwaitsCheck
            | Self::Maintenance
            | Self::ServerPaused
            | Self::NotReported
            | Self::Unreachable
            | Self::NoQuorum
            | Self::Other => Verdict::Unknown,
            Self::Changing
            | Self::Recovering
            | Self::NotRunning
            | Self::NoLease
            | Self::CheckFails
            | Self::Lacks
            | Self::AwaitsReplicas
            | Self::CommitsWait => Verdict::Down,
            Self::Stopped => Verdict::Stopped,
        }
    }

    /// Whether the group runs, and nothing shows that it does not serve.
    pub(super) fn is_online(self) -> bool {
        self.verdict() <= Verdict::Degraded || self == Self::AwaitsCheck
    }

    /// Whether an operator has taken the group out of Tasuki's hands.
    pub(super) fn is_planned(self) -> bool {
        matches!(self, Self::Maintenance | Self::Stopped)
    }

    /// Lower is better. Within a verdict, the earlier variant is.
    pub(super) fn rank(self) -> (Verdict, u8) {
        (self.verdict(), self as u8)
    }
}

/// One observation about one group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Evidence {
    pub kind: EvidenceKind,
    pub group: GroupName,
    pub server: Option<ServerName>,
    /// When it was recorded. A server reports only changes, so it has held since then.
    pub since: WallTime,
    /// The monitor or resource that it concerns, if any.
    subject: String,
    /// It may be the output of a program.
    detail: String,
    /// How many instances are missing, and how many are wanted.
    instances: (usize, usize),
}

impl Evidence {
    pub(super) fn new(
        kind: EvidenceKind,
        group: &GroupName,
        server: Option<&ServerName>,
        since: WallTime,
    ) -> Self {
        let (subject, detail, instances) = Default::default();
        Self { kind, group: group.clone(), server: server.cloned(), since, subject, detail, instances }
    }

    pub(super) fn about(self, subject: &impl fmt::Display, detail: &str) -> Self {
        Self { subject: subject.to_string(), detail: detail.to_owned(), ..self }
    }

    pub(super) fn missing(self, resource: &impl fmt::Display, missing: usize, wanted: usize) -> Self {
        Self {
            kind: EvidenceKind::InstancesMissing,
            instances: (missing, wanted),
            ..self.about(resource, "")
        }
    }

    /// Keeps `self` if both give the same verdict.
    pub(super) fn worse(self, other: Self) -> Self {
        if other.kind.verdict() > self.kind.verdict() { other } else { self }
    }
}

display_stable!(Evidence);

impl Worded for Evidence {
    fn worded(&self, wording: Wording) -> String {
        let Self { group, subject, detail, instances: (missing, wanted), .. } = self;
        let server = self.server.as_ref().map_or(wording.term("its server"), ServerName::as_str);
        let quoted = if detail.is_empty() { String::new() } else { format!(": {detail}") };
        match self.kind {
            EvidenceKind::CheckPasses => {
                sentence!(wording, "monitor {monitor} passes on {server}", monitor = subject, server)
            }
            EvidenceKind::Running => {
                sentence!(wording, "{group} runs on {server} without a health check", group, server)
            }
            EvidenceKind::CheckWarns => {
                sentence!(wording, "monitor {monitor} warns on {server}", monitor = subject, server) + &quoted
            }
            EvidenceKind::InstancesMissing => sentence!(
                wording,
                "{subject} lacks {missing} of {wanted} instances",
                subject,
                missing,
                wanted
            ),
            EvidenceKind::Stranded => {
                sentence!(wording, "no other server could take {groups}", groups = group)
            }
            EvidenceKind::NoSpareVote => sentence!(wording, "the cluster cannot lose one more server"),
            EvidenceKind::AwaitsCheck => sentence!(
                wording,
                "monitor {monitor} has not passed on {server} yet",
                monitor = subject,
                server
            ),
            EvidenceKind::Maintenance => sentence!(wording, "{group} is in maintenance", group),
            EvidenceKind::ServerPaused => sentence!(wording, "{server} has announced a pause", server),
            EvidenceKind::NotReported => {
                sentence!(wording, "{server} has not reported on {group} yet", server, group)
            }
            EvidenceKind::Unreachable => {
                sentence!(wording, "{server} is unreachable, and may still run {group}", server, group)
            }
            EvidenceKind::NoQuorum => {
                sentence!(wording, "the state of {group} is not known without a quorum", group)
            }
            EvidenceKind::Changing => sentence!(wording, "{group} is starting, stopping or moving", group),
            EvidenceKind::Recovering => sentence!(wording, "{group} has not recovered from a failure", group),
            EvidenceKind::NotRunning => sentence!(wording, "{group} does not run", group),
            EvidenceKind::NoLease => sentence!(wording, "{server} has lost its lease", server),
            EvidenceKind::CheckFails => {
                sentence!(wording, "monitor {monitor} failed on {server}", monitor = subject, server)
                    + &quoted
            }
            EvidenceKind::Lacks => {
                sentence!(wording, "resource {resource} failed on {server}", resource = subject, server)
                    + &quoted
            }
            EvidenceKind::CommitsWait => {
                sentence!(wording, "{subject} does not commit on {server}", subject, server) + &quoted
            }
            EvidenceKind::Stopped => sentence!(wording, "{group} is stopped on purpose", group),
            EvidenceKind::MemberDown => {
                sentence!(
                    wording,
                    "the non-critical member {resource} is not online on {server}",
                    resource = subject,
                    server
                ) + &quoted
            }
            EvidenceKind::TooFewReplicas => sentence!(
                wording,
                "{group} has fewer up-to-date replicas than min_replicas, so its writes may block (TSK-1873)",
                group
            ),
            EvidenceKind::AwaitsReplicas => sentence!(
                wording,
                "the start of {group} waits until min_replicas replicas are up to date (TSK-1873)",
                group
            ),
            EvidenceKind::Other => String::new(),
        }
    }
}
