//! How a group or a server is doing, as every page shows it.

use maud::Markup;
use tasuki_app::status::{ClusterStatus, GroupStatus, ModeName, ServerState, ServerStatus};
use tasuki_core::registry::state::{GroupState, MonitorState, ResourceState, Target};

use crate::{
    language::{self, t},
    page::Badge,
};

/// A group's state, weighed against what is wanted of it. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    Failed,
    /// It should run, and does not.
    Down,
    /// Its last report cannot be trusted.
    Unknown,
    /// It runs, but a resource or a monitor reports a failure.
    Impaired,
    Starting,
    Stopping,
    Maintenance,
    Running,
    /// It is not wanted online.
    Stopped,
}

impl Condition {
    pub fn of(status: &ClusterStatus, group: &GroupStatus) -> Self {
        let owner = status.servers.iter().find(|server| Some(&server.name) == group.server.as_ref());
        // Without quorum, a server knows only the state of its own groups.
        let is_stale = owner
            .is_some_and(|owner| owner.name != status.seen_from && (!status.confirmed || !responds(owner)));
        let is_wanted = group.target == Target::Online && status.mode != ModeName::Stopping;
        match group.state {
            GroupState::Error => Self::Failed,
            _ if is_stale || group.retained_on.is_some() => Self::Unknown,
            GroupState::Offline if is_wanted => Self::Down,
            GroupState::Offline => Self::Stopped,
            _ if group.maintenance => Self::Maintenance,
            GroupState::Unknown => Self::Unknown,
            GroupState::OnlinePending => Self::Starting,
            GroupState::OfflinePending => Self::Stopping,
            GroupState::Online if is_impaired(status, group) => Self::Impaired,
            GroupState::Online => Self::Running,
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

fn is_impaired(status: &ClusterStatus, group: &GroupStatus) -> bool {
    let failing = status.monitors.iter().filter(|monitor| monitor.state == MonitorState::Error);
    let mut watched = failing.filter_map(|monitor| monitor.watches.as_ref());
    let has_failed = |state| matches!(state, ResourceState::OnlineFailure | ResourceState::OfflineFailure);
    group.resources.iter().any(|resource| has_failed(resource.state))
        || watched.any(|watched| group.resources.iter().any(|resource| resource.name == *watched))
}

/// Every group with its condition: the worst first, then by name.
pub fn worst_first(status: &ClusterStatus) -> Vec<(Condition, &GroupStatus)> {
    let mut groups: Vec<_> =
        status.groups.iter().map(|group| (Condition::of(status, group), group)).collect();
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
