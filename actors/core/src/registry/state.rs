//! The registry's content, typed.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    Author, Change, Item, Key, Shared,
    access::Access,
    alerts::Alerts,
    claims::Claims,
    fencing::{Fencing, TieBreakNote},
    lease_bounds::EarlierBound,
    level::{Level, SupportedVersion},
    mirror::Volume,
    parts::Parts,
    reply_cache::ReplyCache,
    roles::AgentAttribute,
    waiting::{ExclusiveHoldings, PrerequisiteReport},
};
use crate::{
    config::{
        ClusterConfig, ClusterSettings, GroupConfig, MonitorConfig, PoolConfig, ResourceDefinition,
        ServerConfig, TypeConfig,
    },
    ids::{
        BootId, Epoch, Fingerprint, GroupName, Incarnation, Lineage, MonitorName, PoolName, RaftId,
        ResourceName, Revision, ServerName, TypeName, VolumeName,
    },
    membership::adaptive_detect::DetectSetting,
    reason::Reason,
    time::WallTime,
};

/// The changes that `history` keeps.
pub const HISTORY_LIMIT: usize = 2000;

/// The configurations that `config diff` and `config rollback` can reach.
pub const VERSIONS_LIMIT: usize = 30;

/// The resources that all kept configurations may have together: they are part of every snapshot.
pub const VERSIONS_RESOURCES_LIMIT: usize = 20_000;

/// The failures that are kept of one resource.
pub const FAILURES_LIMIT: usize = 20;

/// The whole replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The cluster ID; `None` until the first command.
    pub lineage: Option<Lineage>,
    /// The number of the last accepted change.
    pub revision: Revision,
    /// The cluster-wide configuration.
    pub settings: Option<Item<ClusterSettings>>,
    /// Running, suspended or stopping.
    pub mode: Option<Item<ClusterMode>>,
    /// The feature level; `None` means [`Level::BASE`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Item<Level>>,
    pub servers: BTreeMap<ServerName, ServerEntry>,
    /// The groups that operators wrote, and those generated from definitions.
    pub groups: BTreeMap<GroupName, GroupEntry>,
    /// Resource types that users added.
    #[serde(default)]
    pub types: BTreeMap<TypeName, Item<TypeConfig>>,
    /// Server pools, without `Free` and `Generic`.
    #[serde(default)]
    pub pools: BTreeMap<PoolName, Item<PoolConfig>>,
    /// Which server is in which pool; a server that is not here is in `Free`.
    #[serde(default)]
    pub pool_members: Option<Item<BTreeMap<ServerName, PoolName>>>,
    /// Resources outside every group.
    #[serde(default)]
    pub definitions: BTreeMap<ResourceName, Item<ResourceDefinition>>,
    #[serde(default)]
    pub monitors: BTreeMap<MonitorName, MonitorEntry>,
    #[serde(default)]
    pub volumes: BTreeMap<VolumeName, Item<Volume>>,
    /// The last [`VERSIONS_LIMIT`] configurations, oldest first.
    #[serde(default)]
    pub versions: VecDeque<Arc<ConfigVersion>>,
    /// The committed note about the tie-break record.
    #[serde(default)]
    pub tie_break: Option<Item<TieBreakNote>>,
    /// Cached replies, for deduplicating proposals.
    #[serde(default)]
    pub answered: ReplyCache,
    /// External prerequisites that groups are missing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lacking: BTreeMap<GroupName, Item<PrerequisiteReport>>,
    /// What groups still hold under an earlier configuration, until they are released.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub held: BTreeMap<GroupName, ExclusiveHoldings>,
    /// The attributes that agents share.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<String, Item<AgentAttribute>>,
    /// Multi-part commands that are not complete yet.
    #[serde(default, skip_serializing_if = "Parts::is_empty")]
    pub parts: Parts,
    /// Credentials. Needs level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<Item<Access>>,
    /// Locks and crews. Needs level 8.
    #[serde(default, skip_serializing_if = "Claims::is_unused")]
    pub claims: Claims,
    /// Needs level 8.
    #[serde(default, skip_serializing_if = "Alerts::is_empty")]
    pub alerts: Alerts,
    /// The last automatic value of `detect`; it applies while that is `"auto"`. Needs level 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub knob: Option<Item<DetectSetting>>,
    /// For each server that is up, the lease bound from earlier timing, if the current timing does not cover
    /// it. Needs level 11.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lease_bounds: BTreeMap<ServerName, EarlierBound>,
    /// Join tokens that were issued, by id.
    pub tokens: BTreeMap<String, Item<Token>>,
    /// The highest Raft id ever assigned.
    pub last_raft_id: RaftId,
    /// The highest epoch of any removed group. New groups continue from it, so that an old owner's epoch is
    /// lower than any new one.
    #[serde(default)]
    pub retired_epoch: Epoch,
    /// The last [`HISTORY_LIMIT`] changes, oldest first. Shared, because the state is copied often.
    pub history: VecDeque<Arc<Change>>,
}

/// One server's configuration and runtime state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerEntry {
    pub config: Item<ServerConfig>,
    /// `None` until it has joined.
    pub presence: Option<Item<Presence>>,
    /// Its last fencing.
    #[serde(default)]
    pub fencing: Option<Item<Fencing>>,
    /// Needs level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<Item<Standby>>,
}

/// A server on standby hands its groups over and gets no others. It keeps its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    /// The end, by the leader's clock; `None` until an operator ends it.
    pub until: Option<WallTime>,
    /// Also stop the groups that can run nowhere else.
    pub force: bool,
}

/// The runtime state of a server that has joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    pub raft_id: RaftId,
    /// Its present incarnation; zero until it first started.
    pub incarnation: Incarnation,
    /// The change that accepted that incarnation.
    pub started: Revision,
    /// The boot of that incarnation.
    pub boot: Option<BootId>,
    /// Whether that incarnation may hold a lease.
    pub up: bool,
    /// Whether it is active or leaving.
    pub mode: ServerMode,
    /// Why it is not up.
    pub down_because: Option<Reason>,
    /// The timeout of the watchdog that this incarnation's guard has armed.
    #[serde(default)]
    pub watchdog: Option<Duration>,
    /// The version and feature level that this incarnation announced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub speaks: Option<SupportedVersion>,
    /// The previous incarnation did not stop cleanly. Recorded from level 5 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub after_loss: bool,
    /// The resources that it could not stop when a lease expired (R42). Needs level 11.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leftovers: super::leftovers::Leftovers,
}

/// Whether a server takes part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerMode {
    /// Takes groups.
    Active,
    /// Hands its groups over and then stops.
    Leaving(AfterStop),
}

/// What the machine does after its server has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AfterStop {
    /// The machine stays up.
    Nothing,
    /// Reboot the machine.
    Reboot,
    /// Power the machine off.
    PowerOff,
    /// Reset the machine; of a single server: at once, without stopping anything first.
    Reset,
}

/// The cluster as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterMode {
    /// Groups are kept running.
    Running,
    /// Maintenance mode: groups keep running, and nothing is started, stopped or moved automatically.
    Suspended,
    /// Everything stops; nothing fails over.
    Stopping(AfterStop),
}

/// One group's configuration and runtime state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupEntry {
    /// `None` if it was removed from the configuration while it was still running.
    pub config: Option<Shared<Item<GroupConfig>>>,
    pub target: Item<Target>,
    /// Its owner and epoch.
    pub ownership: Item<Ownership>,
    /// The state that its owner last reported.
    pub report: Option<Shared<Item<GroupReport>>>,
    /// Its failure counters.
    pub failures: Item<Failures>,
    /// The start and stop history of its resources.
    #[serde(default)]
    pub facts: Shared<BTreeMap<ResourceName, Item<Facts>>>,
}

/// The start and stop history of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Facts {
    /// How often it came online: INCARNATION.
    pub starts: u64,
    /// The revision at which it last came online.
    pub rose: Revision,
    /// The revision at which it last left ONLINE.
    pub left_online: Revision,
    /// The revision at which it last ceased to be ONLINE or INTERMEDIATE.
    pub fell: Revision,
    /// The same two revisions for each server on which it was up. Its dependants there need them even if it
    /// now runs elsewhere.
    #[serde(default)]
    pub falls: BTreeMap<ServerName, Fall>,
    /// When it came online last: LAST_RESTART.
    pub last_restart: WallTime,
    /// Where that was: LAST_SERVER.
    pub last_server: Option<ServerName>,
    /// How long its last start took, in milliseconds.
    pub start_took: Option<u64>,
    /// How long its last stop took, in milliseconds.
    pub stop_took: Option<u64>,
}

/// When a resource last went down on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fall {
    /// The revision at which it last left ONLINE.
    pub left_online: Revision,
    /// The revision at which it last ceased to be ONLINE or INTERMEDIATE.
    pub fell: Revision,
}

/// One monitor's configuration and results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitorEntry {
    pub config: Item<MonitorConfig>,
    /// The last result on each server.
    #[serde(default)]
    pub reports: BTreeMap<ServerName, Item<MonitorReport>>,
    /// An operator has paused it. Needs level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<Item<Suspension>>,
    /// The server on which an operator last simulated a failure, to test recovery. Needs level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<Item<ServerName>>,
}

impl MonitorEntry {
    /// A monitor without results.
    #[must_use]
    pub fn new(config: Item<MonitorConfig>) -> Self {
        Self { config, reports: BTreeMap::new(), suspended: None, failed: None }
    }
}

/// The pause of a monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    /// The end, by the leader's clock; `None` until an operator ends it.
    pub until: Option<WallTime>,
}

/// A monitor's last result on one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitorReport {
    pub state: MonitorState,
    pub detail: String,
}

/// The state of a monitor on one server, or of all together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MonitorState {
    /// The check passes.
    Normal,
    /// It fails on some servers.
    Caution,
    /// It fails.
    Error,
    /// The monitor is inactive or paused here.
    Unused,
    /// No result yet.
    Unknown,
}

impl MonitorState {
    /// Whether the monitor is active and has a result.
    #[must_use]
    pub fn looks(self) -> bool {
        !matches!(self, Self::Unused | Self::Unknown)
    }
}

impl fmt::Display for MonitorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Normal => "Normal",
            Self::Caution => "Caution",
            Self::Error => "Error",
            Self::Unused => "Unused",
            Self::Unknown => "Unknown",
        })
    }
}

/// One configuration as it was pushed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// The revision that stored it.
    pub revision: Revision,
    pub at: WallTime,
    pub author: Author,
    pub config: ClusterConfig,
    /// As its operator wrote it; empty when that is not kept, `None` when it was pushed below level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// A group's desired state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    Online,
    Offline,
}

/// A group's owner and epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// Grows with each owner.
    pub epoch: Epoch,
    /// The owner: it alone may run the group. Cleared only by its own `Released`, or when it is
    /// gone (R13).
    pub owner: Option<ServerName>,
    /// Why and when the owner got it.
    pub assigned: Option<GroupAssignment>,
    /// The owner should stop the group and release it.
    pub release: Option<Vacate>,
    /// Why it has no owner, and where it should go next.
    pub vacated: Option<Vacate>,
    /// The previous owner.
    pub previous: Option<ServerName>,
}

/// Why and when a group was assigned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Assigned")]
pub struct GroupAssignment {
    pub reason: Reason,
    /// The event that its scripts are given.
    pub event: StartEvent,
    pub at: WallTime,
}

/// Why a group leaves, or left, its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vacate {
    /// The destination, if one was chosen.
    pub to: Option<ServerName>,
    pub reason: Reason,
    /// The event that its scripts will be given at the next start.
    pub event: StartEvent,
}

impl Vacate {
    /// Whether the unit stopped with a dependency and waits for it, without having been sent elsewhere.
    #[must_use]
    pub fn waits_there(&self) -> bool {
        self.to.is_none() && matches!(self.reason, Reason::DependencyStopped { .. })
    }
}

/// The value of `CLP_EVENT` for programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StartEvent {
    /// Cluster start, group start, move, restart on the same server.
    Start,
    /// After a server's death or a failure.
    Failover,
}

/// A group's state, as its owner last reported it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupReport {
    pub epoch: Epoch,
    pub server: ServerName,
    pub state: GroupState,
    pub resources: BTreeMap<ResourceName, ResourceReport>,
    /// The resource that the owner could not recover locally.
    pub failed: Option<FailedResource>,
}

/// A failure that local retries did not fix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedResource {
    pub resource: ResourceName,
    pub kind: FailureKind,
    /// The monitor that detected it, whose recovery rules apply.
    #[serde(default)]
    pub monitor: Option<MonitorName>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// It did not start.
    Start,
    /// It exited unexpectedly.
    Ended,
    /// It did not stop.
    Stop,
    /// A health check failed.
    Found,
    /// It failed too often within its interval.
    TooOften,
    /// It did not start, and would not on any server as it is configured. Needs level 6 of the registry.
    Misconfigured,
}

/// The state of a group, as shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupState {
    /// All its resources run.
    Online,
    /// Nothing of it runs.
    Offline,
    /// Starting.
    OnlinePending,
    /// Stopping.
    OfflinePending,
    /// A resource failed and nothing more is tried.
    Error,
    /// Its owner has not reported yet.
    Unknown,
}

/// One resource as its owner sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceReport {
    pub state: ResourceState,
    /// An error message or other status text.
    pub detail: String,
    /// When the state was entered.
    pub since: WallTime,
}

/// The state of a resource, as shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceState {
    /// It runs.
    Online,
    /// It runs, but does not provide its service.
    Intermediate,
    /// It is stopped.
    Offline,
    /// Starting.
    OnlinePending,
    /// Stopping.
    OfflinePending,
    /// Its start failed, or it exited unexpectedly.
    OnlineFailure,
    /// Its stop failed.
    OfflineFailure,
    /// Not known yet.
    Unknown,
}

/// The failure counters that drive escalation, by resource and server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    pub counts: BTreeMap<ResourceName, BTreeMap<ServerName, FailureCount>>,
    /// The counters of monitors whose recovery target is in this group; restarts count as retries.
    #[serde(default)]
    pub monitors: BTreeMap<MonitorName, BTreeMap<ServerName, FailureCount>>,
    /// The last failures of each resource, oldest first: FAILURE_HISTORY.
    #[serde(default)]
    pub history: BTreeMap<ResourceName, VecDeque<FailureRecord>>,
    /// How many times in a row a resource has used up its retries on every server. The back-off grows with
    /// it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rounds: BTreeMap<ResourceName, u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureRecord {
    pub at: WallTime,
    pub server: ServerName,
    pub kind: FailureKind,
}

impl Failures {
    /// The counters of one resource on one server.
    #[must_use]
    pub fn of(&self, resource: &ResourceName, server: &ServerName) -> FailureCount {
        self.counts.get(resource).and_then(|by| by.get(server)).copied().unwrap_or_default()
    }

    /// The counters of one monitor on one server.
    #[must_use]
    pub fn of_monitor(&self, monitor: &MonitorName, server: &ServerName) -> FailureCount {
        self.monitors.get(monitor).and_then(|by| by.get(server)).copied().unwrap_or_default()
    }

    pub(crate) fn of_monitor_mut(&mut self, monitor: &MonitorName, server: &ServerName) -> &mut FailureCount {
        self.monitors.entry(monitor.clone()).or_default().entry(server.clone()).or_default()
    }

    pub(crate) fn of_mut(&mut self, resource: &ResourceName, server: &ServerName) -> &mut FailureCount {
        self.counts.entry(resource.clone()).or_default().entry(server.clone()).or_default()
    }
}

/// Counters of one resource on one server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureCount {
    /// Retries used.
    pub retries: u32,
    /// Failovers from this server.
    pub failovers: u32,
}

/// A one-time join token. The secret itself is never stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the secret, in hexadecimal.
    pub digest: String,
    /// Only for this server, when given.
    pub server: Option<ServerName>,
    /// By the leader's clock.
    pub expires: WallTime,
    /// The server that joined with it.
    pub used_by: Option<ServerName>,
    /// The Raft id that it granted, if the joiner gave a key. Needs level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gave: Option<GrantedRaftId>,
}

/// The identity of a joining server, by which a retry after a lost reply is recognised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joiner {
    pub key: Fingerprint,
    /// When it began this attempt, by its own clock; `None` if it will not retry. A later attempt may have
    /// lost the earlier one's store, and needs a new Raft id (R23).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began: Option<WallTime>,
}

/// The Raft id granted to a joiner, kept for its retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Place")]
pub struct GrantedRaftId {
    pub to: Joiner,
    pub raft_id: RaftId,
}

impl State {
    /// The revision of an object, which a decision cites (R12). Zero if there is no such object.
    #[must_use]
    pub fn revision_of(&self, key: &Key) -> Revision {
        fn modified<T>(item: Option<&Item<T>>) -> Revision {
            item.map_or(Revision(0), |item| item.modified)
        }
        match key {
            Key::Settings => modified(self.settings.as_ref()),
            Key::Mode => modified(self.mode.as_ref()),
            Key::Level => modified(self.level.as_ref()),
            Key::TieBreak => modified(self.tie_break.as_ref()),
            Key::Access => modified(self.access.as_ref()),
            Key::Knob => modified(self.knob.as_ref()),
            Key::Alerts => self.alerts.modified,
            Key::Volume(name) => modified(self.volumes.get(name)),
            Key::Configuration => self.config_revision(),
            Key::ServerConfig(name) => modified(self.servers.get(name).map(|s| &s.config)),
            Key::Presence(name) => modified(self.servers.get(name).and_then(|s| s.presence.as_ref())),
            Key::Fencing(name) => modified(self.servers.get(name).and_then(|s| s.fencing.as_ref())),
            Key::Standby(name) => modified(self.servers.get(name).and_then(|s| s.standby.as_ref())),
            Key::GroupConfig(name) => modified(self.groups.get(name).and_then(|g| g.config.as_deref())),
            Key::Target(name) => modified(self.groups.get(name).map(|g| &g.target)),
            Key::Ownership(name) => modified(self.groups.get(name).map(|g| &g.ownership)),
            Key::Report(name) => modified(self.groups.get(name).and_then(|g| g.report.as_deref())),
            Key::Failures(name) => modified(self.groups.get(name).map(|g| &g.failures)),
            Key::Facts(name) => {
                let facts = self.groups.get(name).map(|g| g.facts.values().map(|item| item.modified));
                let facts = facts.and_then(Iterator::max).unwrap_or_default();
                facts.max(modified(self.lacking.get(name)))
            }
            Key::Type(name) => modified(self.types.get(name)),
            Key::Pool(name) => modified(self.pools.get(name)),
            Key::PoolMembers => modified(self.pool_members.as_ref()),
            Key::Definition(name) => modified(self.definitions.get(name)),
            Key::MonitorConfig(name) => modified(self.monitors.get(name).map(|m| &m.config)),
            Key::MonitorSuspension(name) => {
                modified(self.monitors.get(name).and_then(|m| m.suspended.as_ref()))
            }
            Key::MonitorFailure(name) => modified(self.monitors.get(name).and_then(|m| m.failed.as_ref())),
            Key::MonitorReports(name) => {
                let reports = self.monitors.get(name).map(|m| m.reports.values().map(|item| item.modified));
                reports.and_then(Iterator::max).unwrap_or_default()
            }
            Key::Note(name) => modified(self.notes.get(name)),
            Key::Token(id) => modified(self.tokens.get(id)),
        }
    }

    /// The cluster's mode; `Running` by default.
    #[must_use]
    pub fn cluster_mode(&self) -> ClusterMode {
        self.mode.as_ref().map_or(ClusterMode::Running, |mode| mode.value)
    }

    /// Whether the cluster's shutdown applies to this server, and what follows it. It applies if the server
    /// was up when the shutdown was requested. A server that started later restarts the cluster once all
    /// others have stopped.
    #[must_use]
    pub fn stops_with_cluster(&self, server: &ServerName) -> Option<AfterStop> {
        let mode = self.mode.as_ref()?;
        let ClusterMode::Stopping(after) = mode.value else { return None };
        let presence = self.presence(server)?;
        let started_later = presence.started > mode.modified && presence.mode == ServerMode::Active;
        (presence.up && !started_later).then_some(after)
    }

    /// The action after a server has stopped, if it is to stop.
    #[must_use]
    pub fn after_stop(&self, server: &ServerName) -> AfterStop {
        match self.presence(server).map(|presence| presence.mode) {
            Some(ServerMode::Leaving(after)) => after,
            _ => self.stops_with_cluster(server).unwrap_or(AfterStop::Nothing),
        }
    }

    #[must_use]
    pub fn presence(&self, server: &ServerName) -> Option<&Presence> {
        self.servers.get(server)?.presence.as_ref().map(|item| &item.value)
    }

    /// A server's standby setting; `None` if it is not on standby.
    #[must_use]
    pub fn standby(&self, server: &ServerName) -> Option<&Standby> {
        self.servers.get(server)?.standby.as_ref().map(|item| &item.value)
    }

    /// Whether this start is a failover while some server is lost, whose kernel may still answer for its
    /// addresses (R36). A server that stopped cleanly has removed them, and a group that failed to start
    /// never had them elsewhere.
    #[must_use]
    pub fn is_after_loss(&self, event: StartEvent) -> bool {
        let servers = self.servers.values().filter_map(|entry| entry.presence.as_ref());
        let left = |why: &Option<Reason>| matches!(why, Some(Reason::SaidSo));
        let is_lost = |presence: &Presence| {
            !presence.up && presence.incarnation > Incarnation::default() && !left(&presence.down_because)
        };
        event == StartEvent::Failover && servers.map(|item| &item.value).any(is_lost)
    }

    /// The groups that a server owns.
    pub fn owned_by<'a>(
        &'a self,
        server: &'a ServerName,
    ) -> impl Iterator<Item = (&'a GroupName, &'a GroupEntry)> {
        self.groups.iter().filter(move |(_, g)| g.ownership.value.owner.as_ref() == Some(server))
    }

    pub(crate) fn record(
        &mut self,
        author: Author,
        at: WallTime,
        what: String,
        reason: Option<String>,
        keys: Vec<Key>,
    ) {
        if self.history.len() >= HISTORY_LIMIT {
            self.history.pop_front();
        }
        let change = Change { revision: self.revision, author, at, what, reason, keys };
        self.history.push_back(Arc::new(change));
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Online => "Online",
            Self::Offline => "Offline",
            Self::OnlinePending => "Online Pending",
            Self::OfflinePending => "Offline Pending",
            Self::Error => "Error",
            Self::Unknown => "Unknown",
        })
    }
}

impl fmt::Display for ResourceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Online => "Online",
            Self::Intermediate => "Intermediate",
            Self::Offline => "Offline",
            Self::OnlinePending => "Online Pending",
            Self::OfflinePending => "Offline Pending",
            Self::OnlineFailure => "Online Failure",
            Self::OfflineFailure => "Offline Failure",
            Self::Unknown => "Unknown",
        })
    }
}

// Former names.
#[doc(hidden)]
pub use self::{GrantedRaftId as Place, GroupAssignment as Assigned};
