//! The cluster's status, computed from the registry, this server's view of its peers, and this node. `--json`
//! prints these types.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use tasuki_actors::handle::NodeStatus;
use tasuki_core::{
    config::{AtLeaseEnd, Role as MemberRole, TieBreak},
    ids::{Epoch, GroupName, Incarnation, Lineage, NetworkName, ResourceName, Revision, ServerName, Term},
    membership::view::{GossipState, PathState, PathView, PeerView, View, one_way_sentence},
    registry::{
        Level, State,
        state::{ClusterMode, GroupState, ResourceState, ServerMode, Target},
    },
    time::WallTime,
};

use super::{
    mirrors::differing_disks,
    monitors::{self, MonitorStatus},
    plan, wall_now,
};

mod groups;
mod lease_expiry;
mod survival;

pub(super) use self::{
    groups::{current_report, group_state, unmet_requirement},
    survival::{OUTDATED_FORECAST, StrandedCache, tie_break},
};
pub use self::{
    groups::{group, group_in, group_with_monitors},
    survival::Survival,
};

/// The cluster at a glance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub cluster: String,
    /// The cluster ID.
    pub lineage: Option<Lineage>,
    /// The registry revision that this shows.
    pub revision: Revision,
    /// Running, suspended or stopping.
    pub mode: ModeName,
    /// A quorum has confirmed this status; otherwise it may be stale.
    pub confirmed: bool,
    /// The server that answers. Paths are shown from its side.
    pub seen_from: ServerName,
    /// The leader, if confirmed by a quorum.
    pub leader: Option<ServerName>,
    /// The Raft term.
    pub term: Term,
    /// The effect of losing one more server.
    pub survival: Survival,
    /// Servers by number.
    pub servers: Vec<ServerStatus>,
    /// Groups by name.
    pub groups: Vec<GroupStatus>,
    /// Monitors by name.
    pub monitors: Vec<MonitorStatus>,
    /// Current warnings, each with its code.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The feature level.
    #[serde(default)]
    pub level: Level,
}

/// The cluster's mode, without the action that follows a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ModeName {
    /// Groups are kept running.
    Running,
    /// Maintenance mode: groups run unmanaged.
    Suspended,
    /// Everything stops.
    Stopping,
}

impl From<ClusterMode> for ModeName {
    fn from(mode: ClusterMode) -> Self {
        match mode {
            ClusterMode::Running => Self::Running,
            ClusterMode::Suspended => Self::Suspended,
            ClusterMode::Stopping(_) => Self::Stopping,
        }
    }
}

/// One server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerStatus {
    pub name: ServerName,
    pub number: u32,
    #[serde(default)]
    pub kind: MemberKind,
    /// Its state in the registry.
    pub state: ServerState,
    /// Why it is down.
    pub because: Option<String>,
    /// Its present or last incarnation.
    pub incarnation: Incarnation,
    pub voter: bool,
    pub leader: bool,
    /// No recent heartbeat has arrived from it on any path.
    pub silent: bool,
    /// It is up and reachable, but a path to it is in Caution or Error.
    #[serde(default)]
    pub caution: bool,
    /// Its gossip state; `None` for the server that answers.
    pub gossip: Option<GossipState>,
    /// The remaining lease time, in milliseconds. Known only for the server that answers.
    pub lease_left_ms: Option<u64>,
    /// The paths to it.
    pub paths: Vec<PathStatus>,
    /// The groups it owns.
    pub groups: Vec<GroupName>,
    /// The software version that it reported.
    #[serde(default)]
    pub version: Option<String>,
    /// The highest feature level that it reported to support.
    #[serde(default)]
    pub level: Option<Level>,
    /// It is on standby: it keeps its vote, and is given no groups.
    #[serde(default)]
    pub standby: bool,
    /// The end of the standby; `None` means until it is resumed.
    #[serde(default)]
    pub standby_until: Option<WallTime>,
    /// The end of its announced pause, while that is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_until: Option<WallTime>,
    /// Its attributes, from the configuration and from agents.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

/// A server's state in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerState {
    /// Configured; has never joined.
    NotJoined,
    /// May hold a lease and takes groups.
    Up,
    /// Hands its groups over and then stops.
    Leaving,
    /// Declared dead, or stopped.
    Down,
    /// A witness that answers.
    Heard,
    /// A witness that does not answer.
    NotHeard,
    /// A witness to which this server has no heartbeat path. Only Raft knows whether it is up.
    Joined,
}

/// A member's type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberKind {
    /// Runs groups.
    #[default]
    Server,
    /// A witness that votes.
    Voter,
    /// A witness that keeps the tie-break record.
    Register,
}

impl From<MemberRole> for MemberKind {
    fn from(role: MemberRole) -> Self {
        match role {
            MemberRole::Server => Self::Server,
            MemberRole::Voter { .. } => Self::Voter,
            MemberRole::Register { .. } => Self::Register,
        }
    }
}

/// One heartbeat path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathStatus {
    pub network: NetworkName,
    pub state: PathState,
    /// The round-trip time of the last acknowledged heartbeat, in microseconds.
    pub latency_us: u64,
    /// The loss among the last hundred heartbeats.
    pub loss_percent: u8,
    /// For how long it has been in this state, milliseconds.
    #[serde(default)]
    pub state_for_ms: u64,
    /// The mean deviation of the intervals between heartbeats, in microseconds.
    #[serde(default)]
    pub jitter_us: u64,
    /// Why `detect` is too tight for it.
    #[serde(default)]
    pub too_tight: Option<String>,
}

/// Whether a server responds.
pub(super) fn is_responsive(server: &ServerStatus) -> bool {
    match server.state {
        ServerState::Up | ServerState::Leaving => !server.silent,
        ServerState::Heard | ServerState::Joined => true,
        ServerState::NotJoined | ServerState::Down | ServerState::NotHeard => false,
    }
}
