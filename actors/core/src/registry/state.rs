//! The registry's content: the state that Raft replicates.
//!
//! Each submodule defines the entries for one kind of object, and does not depend on [`State`]. The rules that work on
//! the state are in the sibling modules. "Needs level N" means that a field is not used until the registry has reached
//! that feature level.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use self::{
    attributes::AgentAttribute,
    drift::DriftReport,
    drill::Drill,
    level::Level,
    maintenance::{Maintenance, MemberRestart},
    timing::{DetectSetting, EarlierBound},
    volumes::Volume,
    waiting::{ExclusiveHoldings, PrerequisiteReport},
};
// `Presence` names a field's type as `super::leftovers::Leftovers`, and the test `registry_names` pins that spelling.
use super::leftovers;
use super::{
    Author, Change, Item, Key, access::Access, alerts::Alerts, claims::Claims, fencing::TieBreakNote,
    parts::Parts, reply_cache::ReplyCache,
};
use crate::{
    config::{ClusterConfig, ClusterSettings, GroupConfig, PoolConfig, ResourceDefinition, TypeConfig},
    events::{ChangeEvent, Event},
    ids::{
        Epoch, GroupName, Incarnation, Lineage, MonitorName, PoolName, RaftId, ResourceName, Revision,
        ServerName, TypeName, VolumeName,
    },
    incidents::Incidents,
    reason::Reason,
    time::WallTime,
};

pub(crate) mod attributes;
pub(crate) mod drift;
pub(crate) mod drill;
mod failures;
mod groups;
pub(crate) mod level;
pub(crate) mod maintenance;
mod monitors;
mod reports;
mod servers;
pub(crate) mod timing;
mod tokens;
pub(crate) mod volumes;
pub(crate) mod waiting;

pub use failures::{FAILURES_LIMIT, FailedResource, FailureCount, FailureKind, FailureRecord, Failures};
pub use groups::{Facts, Fall, GroupAssignment, GroupEntry, Ownership, StartEvent, Target, Vacate};
pub use monitors::{MonitorEntry, MonitorReport, MonitorState, Suspension};
pub use reports::{GroupReport, GroupState, ResourceReport, ResourceState};
pub use servers::{AfterStop, Presence, ServerEntry, ServerMode, Standby};
pub use tokens::{GrantedRaftId, Joiner, Token};

/// How many changes `history` keeps.
pub const HISTORY_LIMIT: usize = 2000;

/// How many configurations are kept for `config diff` and `config rollback`.
pub const VERSIONS_LIMIT: usize = 30;

/// The limit on the number of resources in all kept configurations together, because every snapshot includes them.
pub const VERSIONS_RESOURCES_LIMIT: usize = 20_000;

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
    /// The groups that operators configured, and the groups that were generated from `definitions`.
    pub groups: BTreeMap<GroupName, GroupEntry>,
    /// As [`ClusterConfig::types`].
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
    /// The addresses, mounts and volumes that a push has taken from a running group. The group still holds them until
    /// it is released.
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
    /// The last value that the leader chose for `detect`. It applies while `detect` is configured as `"auto"`. Needs
    /// level 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub knob: Option<Item<DetectSetting>>,
    /// The servers that are up and may still act under earlier, longer timeouts. A takeover from such a server waits
    /// for the bound that is stored here. Needs level 11.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lease_bounds: BTreeMap<ServerName, EarlierBound>,
    /// The groups in maintenance. Needs level 14.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub maintenance: BTreeMap<GroupName, Item<Maintenance>>,
    /// Requested restarts of members; see [`State::member_restart`]. Needs level 14.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restarts: BTreeMap<GroupName, Item<MemberRestart>>,
    /// Each server's report of resources that run where they should not, or outside its control. Needs level 14.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drift: BTreeMap<ServerName, Arc<DriftReport>>,
    /// Needs level 15.
    #[serde(default, skip_serializing_if = "Incidents::is_empty")]
    pub incidents: Incidents,
    /// The current name of each renamed group, by its [original name](State::original_name). Needs level 14.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub renamed: BTreeMap<GroupName, GroupName>,
    /// The drill that has begun and has not been ended; see [`State::drill_at`]. Needs level 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<Drill>,
    /// Join tokens that were issued, by id.
    pub tokens: BTreeMap<String, Item<Token>>,
    /// The highest Raft id ever assigned.
    pub last_raft_id: RaftId,
    /// The highest epoch of any removed group. A new group's epochs continue from here, so that they are higher than
    /// those of a removed group with the same name.
    #[serde(default)]
    pub retired_epoch: Epoch,
    /// The last [`HISTORY_LIMIT`] changes, oldest first. Shared, because the state is copied often.
    pub history: VecDeque<Arc<Change>>,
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

/// One configuration as it was pushed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// The revision that stored it.
    pub revision: Revision,
    pub at: WallTime,
    pub author: Author,
    pub config: ClusterConfig,
    /// The file as the operator wrote it. Empty if the file was not kept; `None` if it was pushed below level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

impl State {
    /// The revision at which an object last changed, for a decision to name in its read set (R12). Zero if there is no
    /// such object.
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
            Key::Maintenance(name) => modified(self.maintenance.get(name)),
            Key::Restart(name) => modified(self.restarts.get(name)),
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

    /// What the machine does after stopping, if this server takes part in a shutdown of the cluster; otherwise `None`.
    ///
    /// A server takes part if it was up when the shutdown was requested. A server that started later does not: it
    /// restarts the cluster once all other servers have stopped.
    #[must_use]
    pub fn stops_with_cluster(&self, server: &ServerName) -> Option<AfterStop> {
        let mode = self.mode.as_ref()?;
        let ClusterMode::Stopping(after) = mode.value else { return None };
        let presence = self.presence(server)?;
        let started_later = presence.started > mode.modified && presence.mode == ServerMode::Active;
        (presence.up && !started_later).then_some(after)
    }

    /// What the machine does after this server has stopped; `Nothing` if no stop was requested.
    #[must_use]
    pub fn after_stop(&self, server: &ServerName) -> AfterStop {
        match self.presence(server).map(|presence| presence.mode) {
            Some(ServerMode::Leaving(after)) => after,
            _ => self.stops_with_cluster(server).unwrap_or(AfterStop::Nothing),
        }
    }

    pub(crate) fn group_config(&self, group: &GroupName) -> Option<&GroupConfig> {
        Some(&self.groups.get(group)?.config.as_ref()?.value)
    }

    #[must_use]
    pub fn presence(&self, server: &ServerName) -> Option<&Presence> {
        self.servers.get(server)?.presence.as_ref().map(|item| &item.value)
    }

    /// See [`Presence::is_awaited`].
    #[must_use]
    pub fn is_awaited(&self, server: &ServerName) -> bool {
        self.presence(server).is_some_and(Presence::is_awaited)
    }

    /// The fencing of a server's present incarnation.
    pub(crate) fn current_fencing(&self, server: &ServerName) -> Option<&super::fencing::FencingState> {
        let fencing = &self.servers.get(server)?.fencing.as_ref()?.value;
        (fencing.incarnation == self.presence(server)?.incarnation).then_some(&fencing.state)
    }

    /// A server's standby setting; `None` if it is not on standby.
    #[must_use]
    pub fn standby(&self, server: &ServerName) -> Option<&Standby> {
        self.servers.get(server)?.standby.as_ref().map(|item| &item.value)
    }

    /// Whether this start is a failover while some server is lost. The kernel of a lost server may still answer for the
    /// group's addresses (R36).
    ///
    /// Other failovers have no such risk: a server that stopped cleanly has removed the addresses, and a group that
    /// failed to start never had them on another server.
    #[must_use]
    pub fn is_after_loss(&self, event: StartEvent) -> bool {
        let servers = self.servers.values().filter_map(|entry| entry.presence.as_ref());
        let left = |why: &Option<Reason>| matches!(why, Some(Reason::SaidSo));
        let is_lost = |presence: &Presence| {
            let died = presence.incarnation > Incarnation::default() && !left(&presence.down_because);
            if presence.up { presence.revoked.is_some() } else { died }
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

    pub(crate) fn record(&mut self, author: Author, at: WallTime, event: ChangeEvent, keys: Vec<Key>) {
        if self.history.len() >= HISTORY_LIMIT {
            self.history.pop_front();
        }
        let (what, reason) = (event.event.stored(), event.reason.as_ref().map(Event::stored));
        self.history.push_back(Arc::new(Change { revision: self.revision, author, at, what, reason, keys }));
        if self.level() >= Level::EVENTS {
            self.incidents.events.record_change(self.revision, event);
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{GrantedRaftId as Place, GroupAssignment as Assigned};
