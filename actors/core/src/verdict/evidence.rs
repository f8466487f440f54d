//! The kinds of evidence, the verdict that each gives, and their texts.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{GroupName, ServerName},
    time::WallTime,
};

/// Whether a service works, best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Serving,
    /// It serves, with less redundancy or with a warning from its health check.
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
    /// A kind of a later version.
    #[default]
    #[serde(other)]
    Other,
}

impl EvidenceKind {
    #[must_use]
    pub fn verdict(self) -> Verdict {
        match self {
            Self::CheckPasses | Self::Running => Verdict::Serving,
            Self::CheckWarns | Self::InstancesMissing | Self::Stranded | Self::NoSpareVote => {
                Verdict::Degraded
            }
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
}

impl Evidence {
    pub(super) fn new(
        kind: EvidenceKind,
        group: &GroupName,
        server: Option<&ServerName>,
        since: WallTime,
    ) -> Self {
        let (subject, detail) = Default::default();
        Self { kind, group: group.clone(), server: server.cloned(), since, subject, detail }
    }

    pub(super) fn about(self, subject: &impl fmt::Display, detail: &str) -> Self {
        Self { subject: subject.to_string(), detail: detail.to_owned(), ..self }
    }

    pub(super) fn missing(self, resource: &impl fmt::Display, missing: usize, wanted: usize) -> Self {
        Self {
            kind: EvidenceKind::InstancesMissing,
            ..self.about(resource, &format!("{missing} of {wanted}"))
        }
    }

    /// Keeps `self` if both give the same verdict.
    pub(super) fn worse(self, other: Self) -> Self {
        if other.kind.verdict() > self.kind.verdict() { other } else { self }
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, subject, detail, .. } = self;
        let server = self.server.as_ref().map_or("its server", ServerName::as_str);
        let quoted = if detail.is_empty() { String::new() } else { format!(": {detail}") };
        match self.kind {
            EvidenceKind::CheckPasses => write!(f, "monitor {subject} passes on {server}"),
            EvidenceKind::Running => write!(f, "{group} runs on {server} without a health check"),
            EvidenceKind::CheckWarns => write!(f, "monitor {subject} warns on {server}{quoted}"),
            EvidenceKind::InstancesMissing => write!(f, "{subject} lacks {detail} instances"),
            EvidenceKind::Stranded => write!(f, "no other server could take {group}"),
            EvidenceKind::NoSpareVote => write!(f, "the cluster cannot lose one more server"),
            EvidenceKind::AwaitsCheck => write!(f, "monitor {subject} has not passed on {server} yet"),
            EvidenceKind::Maintenance => write!(f, "{group} is in maintenance"),
            EvidenceKind::ServerPaused => write!(f, "{server} has announced a pause"),
            EvidenceKind::NotReported => write!(f, "{server} has not reported on {group} yet"),
            EvidenceKind::Unreachable => write!(f, "{server} is unreachable, and may still run {group}"),
            EvidenceKind::NoQuorum => write!(f, "the state of {group} is not known without a quorum"),
            EvidenceKind::Changing => write!(f, "{group} is starting, stopping or moving"),
            EvidenceKind::Recovering => write!(f, "{group} has not recovered from a failure"),
            EvidenceKind::NotRunning => write!(f, "{group} does not run"),
            EvidenceKind::NoLease => write!(f, "{server} has lost its lease"),
            EvidenceKind::CheckFails => write!(f, "monitor {subject} failed on {server}{quoted}"),
            EvidenceKind::Lacks => write!(f, "resource {subject} failed on {server}{quoted}"),
            EvidenceKind::CommitsWait => write!(f, "{subject} does not commit on {server}{quoted}"),
            EvidenceKind::Stopped => write!(f, "{group} is stopped on purpose"),
            EvidenceKind::Other => Ok(()),
        }
    }
}
