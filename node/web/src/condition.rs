//! How a group or a server is doing, as every page shows it.

use maud::Markup;
use tasuki_app::{
    internal::verdict::GroupEvidence,
    status::{GroupStatus, ServerState, ServerStatus},
};
use tasuki_core::{
    registry::state::GroupState,
    verdict::{EvidenceKind, Verdict},
};

use crate::{
    language::{self, t},
    page::{Badge, PageContext},
};

/// The word for the [evidence](tasuki_core::verdict) about a group. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    Failed,
    /// It should run, and does not.
    Down,
    /// Its last report cannot be trusted.
    Unknown,
    /// It runs, but does not serve, or its health check warns.
    Impaired,
    Starting,
    Stopping,
    Maintenance,
    Running,
    /// It is not wanted online, and no server runs it.
    Stopped,
}

impl Condition {
    /// The reported state only tells apart what the evidence has one kind for.
    pub fn of(evidence: &GroupEvidence, group: &GroupStatus) -> Self {
        // A group that is being removed has no evidence.
        let kind = evidence.get(&group.name).copied().unwrap_or(EvidenceKind::Changing);
        match (kind, kind.verdict(), group.state) {
            (_, _, GroupState::Error) => Self::Failed,
            (_, Verdict::Stopped, _) => Self::Stopped,
            (EvidenceKind::Maintenance, ..) => Self::Maintenance,
            (_, Verdict::Serving, GroupState::Online)
            | (EvidenceKind::AwaitsCheck, _, GroupState::Online) => Self::Running,
            (_, Verdict::Unknown, _) | (EvidenceKind::NoLease, ..) | (.., GroupState::Unknown) => {
                Self::Unknown
            }
            (.., GroupState::OnlinePending) => Self::Starting,
            (.., GroupState::OfflinePending) | (EvidenceKind::Changing, ..) => Self::Stopping,
            (.., GroupState::Online) => Self::Impaired,
            (.., GroupState::Offline) => Self::Down,
        }
    }

    pub fn is_down(self) -> bool {
        self <= Self::Down
    }

    pub fn needs_attention(self) -> bool {
        self <= Self::Impaired
    }

    pub fn badge(self) -> Badge {
        match self {
            Self::Failed | Self::Down => Badge::Bad,
            Self::Unknown => Badge::Unknown,
            Self::Impaired => Badge::Caution,
            Self::Starting | Self::Stopping => Badge::Going,
            Self::Maintenance => Badge::Aside,
            Self::Running => Badge::Good,
            Self::Stopped => Badge::Off,
        }
    }

    pub fn word(self) -> String {
        language::term(match self {
            Self::Impaired => return t!("Online, with failures").to_owned(),
            Self::Maintenance => return t!("In maintenance").to_owned(),
            Self::Failed => GroupState::Error,
            Self::Down | Self::Stopped => GroupState::Offline,
            Self::Unknown => GroupState::Unknown,
            Self::Starting => GroupState::OnlinePending,
            Self::Stopping => GroupState::OfflinePending,
            Self::Running => GroupState::Online,
        })
    }

    pub fn markup(self) -> Markup {
        self.badge().says(self.word())
    }
}

/// Every group with its condition: the worst first, then by name.
pub fn worst_first<'a>(seen: &'a PageContext<'_>) -> Vec<(Condition, &'a GroupStatus)> {
    let mut groups: Vec<_> =
        seen.status.groups.iter().map(|group| (Condition::of(&seen.evidence, group), group)).collect();
    groups.sort_by_key(|(condition, _)| *condition);
    groups
}

pub fn responds(server: &ServerStatus) -> bool {
    match server.state {
        ServerState::Up | ServerState::Leaving => !server.silent,
        ServerState::Heard | ServerState::Joined => true,
        ServerState::NotJoined | ServerState::Down | ServerState::NotHeard => false,
    }
}

/// A server's state, worded as on the command line.
pub fn of_server(server: &ServerStatus) -> (Badge, String) {
    let badge = match server.state {
        ServerState::Up if server.silent => Badge::Bad,
        ServerState::Up if server.caution => Badge::Caution,
        ServerState::Up if server.standby => Badge::Aside,
        ServerState::Up | ServerState::Heard | ServerState::Joined => Badge::Good,
        ServerState::Leaving => Badge::Going,
        ServerState::Down | ServerState::NotHeard => Badge::Bad,
        ServerState::NotJoined => Badge::Off,
    };
    (badge, language::term(tasuki_render::server_state(server).0))
}
