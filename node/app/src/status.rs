//! The cluster's status, computed from the registry, this server's view of its peers, and this node. `--json`
//! prints these types.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use tasuki_actors::handle::NodeStatus;
use tasuki_core::{
    config::{AtLeaseEnd, Role as MemberRole, TieBreak},
    ids::{Epoch, GroupName, Incarnation, Lineage, NetworkName, ResourceName, Revision, ServerName, Term},
    internal::{fencing::FenceNotice, rehearsal::Readiness},
    membership::view::{GossipState, PathState, PathView, PeerView, View, one_way_sentence},
    registry::{
        Level, State,
        state::{ClusterMode, GroupState, ResourceState, ServerMode, Target},
    },
    time::WallTime,
};

use super::{
    monitors::{self, MonitorStatus},
    plan, wall_now,
    wording::{self, Wording, say, worded},
};

mod groups;
mod lease_expiry;
mod no_quorum;
mod readiness;
mod services;
mod survival;

pub(super) use self::{
    groups::{current_report, group_state, unmet_requirement, why_not_started},
    no_quorum::lacks_quorum,
    survival::{OUTDATED_FORECAST, StrandedCache, tie_break, votes},
};
pub use self::{
    groups::{group, group_in, group_with_monitors},
    readiness::{FileSystemUsage, RehearsalFinding},
    services::{ClusterReport, ServiceStatus, count_verdicts, services},
    survival::Survival,
};
pub(crate) use self::{
    lease_expiry::{IsolationEffect, SilentServers},
    readiness::file_systems,
    services::observer,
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

/// One group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    pub name: GroupName,
    pub state: GroupState,
    /// Its desired state.
    pub target: Target,
    /// Its owner.
    pub server: Option<ServerName>,
    /// Since when it is in this state.
    pub since: WallTime,
    /// The epoch of its current or last ownership.
    pub epoch: Epoch,
    /// The first server in its list.
    pub home: Option<ServerName>,
    /// The owner is asked to stop it.
    pub releasing: bool,
    /// Its next owner, if one was chosen.
    pub next: Option<ServerName>,
    /// The reason for its placement, or for having no owner.
    pub reason: Option<String>,
    /// Its resources by name.
    pub resources: Vec<ResourceStatus>,
    /// The monitors of its resources. Empty in the cluster's status, which lists all monitors itself.
    pub monitors: Vec<MonitorStatus>,
    /// The times of its resources' recorded failures, oldest first.
    #[serde(default)]
    pub failed_at: Vec<WallTime>,
    /// How long it waits for a server whose lease has expired. `None` below feature level 12, and if it is exempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_delay_ms: Option<u64>,
    /// It needs no lease, and is never taken from a silent server (R44).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exempt: bool,
    /// Its owner is silent, and the failover waits for a delay, an announced pause or a fencing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_server: bool,
    /// The server that is down, and on which it may still be running (R44).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained_on: Option<ServerName>,
    /// It is in maintenance, so its state is the one last seen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub maintenance: bool,
    /// The end of its maintenance; `None` means until it is ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_until: Option<WallTime>,
    /// The member whose requested restart is not finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarting: Option<ResourceName>,
}

/// One resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceStatus {
    pub name: ResourceName,
    /// Its type, as in the configuration.
    #[serde(rename = "type")]
    pub kind: String,
    pub state: ResourceState,
    pub detail: String,
    /// The time of its last state change.
    pub since: Option<WallTime>,
    /// The action when its server's lease expires. `None` below feature level 12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_lease_end: Option<AtLeaseEnd>,
}

/// `confirmed` says whether `state` comes from a quorum read.
#[must_use]
pub fn cluster(state: &State, view: &View, node: &NodeStatus, confirmed: bool) -> ClusterStatus {
    cluster_with_cache(state, view, node, confirmed.then(StrandedCache::always_waiting).as_ref())
}

/// Like [`cluster`], with a cache of the stranded groups. `last` is `None` without quorum.
#[must_use]
pub(super) fn cluster_with_cache(
    state: &State,
    view: &View,
    node: &NodeStatus,
    last: Option<&StrandedCache>,
) -> ClusterStatus {
    let confirmed = last.is_some();
    let servers = servers(state, view, node, confirmed);
    let silent = SilentServers::of(state, view, node);
    let groups = state.groups.iter().map(|(name, entry)| group_in(state, name, entry));
    let groups: Vec<GroupStatus> = groups
        .map(|group| if confirmed { group.with_wait(state, &silent) } else { group.with_quorum_loss(node) })
        .collect();
    let (survival, outdated) = survival::survival(state, view, node, &servers, last);
    ClusterStatus {
        cluster: state.settings.as_ref().map_or_else(String::new, |s| s.value.name.clone()),
        lineage: state.lineage.clone(),
        revision: state.revision,
        mode: state.cluster_mode().into(),
        confirmed,
        seen_from: node.server.clone(),
        leader: node.raft.leader.clone().filter(|_| confirmed),
        term: node.raft.term,
        survival,
        warnings: jitter_warnings(state, view, &servers)
            .into_iter()
            .chain(one_way_warnings(state, view))
            .chain(blocked_port_warnings(state))
            .chain(latency_warnings(state, view))
            .chain(feature_level_warning(state))
            .chain(missing_record_warning(state, node))
            .chain(outdated)
            .chain(state.servers.keys().filter_map(|server| Some(worded(&FenceNotice::of(state, server)?))))
            .chain(leftover_warnings(state))
            .chain(super::address_conflicts::warnings(state))
            .chain(super::mount_points::warnings(state))
            .chain(super::drift::warnings(state))
            .chain(super::rules::warnings(state))
            .chain(super::postgresql::warnings(state))
            .chain(difference_warnings(state))
            .chain(readiness::warnings(&Readiness::of(state)))
            .collect(),
        level: state.level(),
        servers,
        groups,
        monitors: monitors::all(state),
    }
}

/// R17: a store that answers without a record breaks no tie.
fn missing_record_warning(state: &State, node: &NodeStatus) -> Option<String> {
    // The last answer may be from a witness that has been replaced since.
    let is_pending = tasuki_core::membership::roster::abandonment(state).is_some()
        || state.tie_break.as_ref().is_some_and(|note| !note.value.made);
    let seen = node
        .tie_break
        .as_ref()
        .filter(|seen| seen.problem.is_none() && (is_pending || seen.record.is_none()))?;
    (node.raft.voters.len() == 2).then(|| {
        format!(
            "TSK-1781: there is no tie-break record at {}: if one server fails, the other stops",
            seen.place
        )
    })
}

/// The code of a resource that may still be active on a server, although it had to stop.
pub(crate) const LEFTOVER: &str = "TSK-1506";

/// One warning for each server that could not stop a resource (R42).
fn leftover_warnings(state: &State) -> impl Iterator<Item = String> {
    state.servers.keys().filter_map(|server| {
        let left = Some(&state.presence(server)?.leftovers).filter(|left| !left.is_empty())?;
        Some(format!(
            "{LEFTOVER}: {server} could not stop {}",
            tasuki_core::registry::leftovers::describe(left)
        ))
    })
}

/// One warning for each mirrored disk whose replicas are known to differ.
fn difference_warnings(state: &State) -> impl Iterator<Item = String> {
    state.differing_volumes().map(|(disk, _)| {
        say!("TSK-1911: the replicas of {disk} differ; see `tasuki mirror status {disk}`", disk)
    })
}

/// In the stable wording, one warning for each path. Otherwise one for all, which recommends the largest value.
fn jitter_warnings(state: &State, view: &View, servers: &[ServerStatus]) -> Vec<String> {
    if matches!(wording::current(), Wording::Stable) {
        return servers
            .iter()
            .flat_map(|server| &server.paths)
            .filter_map(|path| path.too_tight.clone())
            .collect();
    }
    let peers = servers.iter().filter_map(|server| view.peers.get(&server.name));
    let better = peers.flat_map(|peer| peer.paths.values()).filter_map(|path| Some(path.tight?.fits)).max();
    let now = state.timing().map_or(Duration::ZERO, |timing| timing.detect);
    Vec::from_iter(better.map(|better| {
        say!(
            "detect = {now} is too low for the heartbeat jitter; use {better} (TSK-1790)",
            now = format!("{now:?}"),
            better = format!("{better:?}")
        )
    }))
}

/// Heartbeat paths that work in one direction only.
fn one_way_warnings(state: &State, view: &View) -> Vec<String> {
    let port = state.settings.as_ref().map_or(0, |settings| settings.value.heartbeat_port);
    let paths =
        view.peers.iter().flat_map(|(server, peer)| peer.paths.iter().map(move |path| (server, path)));
    let one_way = paths.filter(|(_, (_, path))| path.one_way);
    one_way.map(|(server, (network, _))| one_way_sentence(server, network, port)).collect()
}

/// One warning for each server that cannot open a connection which a failover needs.
fn blocked_port_warnings(state: &State) -> impl Iterator<Item = String> {
    let texts = state.servers.keys().filter_map(|server| state.blocked_ports_text(server));
    texts.map(|text| format!("TSK-1794: {text}"))
}

/// Warnings for voters whose latency on every path is too high for `detect`.
fn latency_warnings(state: &State, view: &View) -> Vec<String> {
    let detect = state.timing().map_or(Duration::ZERO, |timing| timing.detect);
    let far = view.peers.iter().filter_map(|(server, peer)| Some((server, peer.far()?)));
    far.map(|(server, (network, far))| far.sentence(server, network, detect)).collect()
}

/// A warning that names the members that hold the feature level back. Omits those that have just started and
/// are about to report.
fn feature_level_warning(state: &State) -> Option<String> {
    let highest = state.highest_spoken();
    let held = state.below(highest).into_iter().filter_map(|name| {
        let presence = state.presence(&name)?;
        match &presence.speaks {
            Some(supported) => Some(format!("{name} ({}) reads {}", supported.version, supported.level)),
            None if presence.up => None,
            None => Some(format!("{name} has not started since")),
        }
    });
    let held: Vec<String> = held.collect();
    let level = state.level();
    (highest > level && !held.is_empty()).then(|| {
        format!("TSK-1843: the registry is at level {level} and not at {highest}: {}", held.join(", "))
    })
}

/// Servers by number.
#[must_use]
pub fn servers(state: &State, view: &View, node: &NodeStatus, confirmed: bool) -> Vec<ServerStatus> {
    let mut servers: Vec<ServerStatus> =
        state.servers.keys().map(|name| server_status(state, view, node, confirmed, name)).collect();
    servers.sort_by_key(|server| server.number);
    servers
}

fn server_status(
    state: &State,
    view: &View,
    node: &NodeStatus,
    confirmed: bool,
    name: &ServerName,
) -> ServerStatus {
    let presence = state.presence(name);
    let peer = view.peers.get(name);
    let here = *name == node.server;
    let kind = state.servers.get(name).map_or(MemberKind::Server, |s| s.config.value.role.into());
    let witness = presence.and_then(|_| witness_state(state, kind, name, peer, node));
    ServerStatus {
        kind,
        name: name.clone(),
        number: state.servers.get(name).map_or(0, |entry| entry.config.value.number),
        state: match presence {
            Some(_) if let Some((state, _)) = &witness => *state,
            None => ServerState::NotJoined,
            Some(p) if !p.up => ServerState::Down,
            Some(p) if p.mode != ServerMode::Active => ServerState::Leaving,
            Some(_) => ServerState::Up,
        },
        because: match witness {
            Some((_, because)) => because,
            None => presence.and_then(|p| p.down_because.as_ref()).map(worded),
        },
        version: presence.and_then(|p| Some(p.speaks.as_ref()?.version.clone())),
        level: presence.and_then(|p| Some(p.speaks.as_ref()?.level)),
        attributes: state.attributes_of(name),
        standby: state.standby(name).is_some(),
        standby_until: state.standby(name).and_then(|standby| standby.until),
        paused_until: presence.and_then(|p| p.paused_until).filter(|until| *until > wall_now()),
        incarnation: presence.map_or(Incarnation(0), |p| p.incarnation),
        voter: node.raft.voters.contains(name),
        leader: confirmed && node.raft.leader.as_ref() == Some(name),
        silent: !here && peer.is_none_or(|peer| peer.is_silent()),
        caution: !here
            && presence.is_some_and(|presence| presence.up)
            && peer.is_some_and(|peer| !peer.is_silent() && peer.has_bad_path()),
        gossip: peer.filter(|_| !here).map(|peer| peer.gossip),
        lease_left_ms: node
            .lease_end
            .filter(|_| here)
            .map(|end| u64::try_from(end.since(node.now).as_millis()).unwrap_or(u64::MAX)),
        paths: peer.filter(|_| !here).map_or_else(Vec::new, |peer| {
            peer.paths.iter().map(|(network, path)| path_status(state, node, name, network, path)).collect()
        }),
        groups: state.owned_by(name).map(|(group, _)| group.clone()).collect(),
    }
}

fn path_status(
    state: &State,
    node: &NodeStatus,
    server: &ServerName,
    network: &NetworkName,
    path: &PathView,
) -> PathStatus {
    let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    let detect = state.timing().map_or(Duration::ZERO, |timing| timing.detect);
    PathStatus {
        network: network.clone(),
        state: path.state,
        latency_us: micros(path.latency),
        loss_percent: path.loss_percent,
        state_for_ms: micros(node.now.since(path.since)) / 1000,
        jitter_us: micros(path.jitter),
        too_tight: path.tight.map(|tight| tight.sentence(server, network, detect)),
    }
}

/// A witness's state. The registry does not track whether a witness is up.
fn witness_state(
    state: &State,
    kind: MemberKind,
    name: &ServerName,
    peer: Option<&PeerView>,
    node: &NodeStatus,
) -> Option<(ServerState, Option<String>)> {
    let asked = state.settings.as_ref().is_some_and(
        |settings| matches!(&settings.value.votes.tie_break, TieBreak::Witness { witness } if witness == name),
    );
    match (kind, peer, node.tie_break.as_ref().filter(|_| asked)) {
        (MemberKind::Server, ..) => None,
        (MemberKind::Voter, None, _) | (MemberKind::Register, _, None) => Some((ServerState::Joined, None)),
        (MemberKind::Voter, Some(peer), _) if peer.is_silent() => Some((ServerState::NotHeard, None)),
        (MemberKind::Voter, ..) if node.raft.voters.contains(name) && node.raft.learners.contains(name) => {
            Some((ServerState::NotHeard, Some("it has joined again, and does not vote yet".to_owned())))
        }
        (MemberKind::Voter, Some(_), _) => Some((ServerState::Heard, None)),
        (MemberKind::Register, _, Some(seen)) => Some(match &seen.problem {
            Some(problem) => (ServerState::NotHeard, Some(problem.clone())),
            None => (ServerState::Heard, None),
        }),
    }
}

/// Whether a server responds.
pub(super) fn is_responsive(server: &ServerStatus) -> bool {
    match server.state {
        ServerState::Up | ServerState::Leaving => !server.silent,
        ServerState::Heard | ServerState::Joined => true,
        ServerState::NotJoined | ServerState::Down | ServerState::NotHeard => false,
    }
}
