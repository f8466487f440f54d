//! State shared by all actors of a node: the ports, and the values that actors publish. It refers to no
//! actor.

use std::{
    collections::{BTreeSet, VecDeque},
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64},
    },
};

use tasuki_core::{
    config::{ClusterConfig, Role, profile::Profile},
    group::isolation::IsolationStatus,
    ids::{BootId, GroupName, Incarnation, Lineage, RaftId, ServerName, Term},
    incidents::Incident,
    membership::{
        adaptive_detect,
        flap_damping::{Wanted, workers},
        view::View,
    },
    registry::{State, alerts::Alert, level::SupportedVersion},
    time::Timestamp,
    timing::Timing,
};
use tasuki_storage::MemoryDisk;
use tokio::{
    sync::{Mutex as AsyncMutex, broadcast, watch},
    time::Instant,
};

use crate::{
    journal::Journal,
    measurements::Measurements,
    ohas::registry::{raft_heartbeats::RaftHeartbeats, raft_node::RaftNode, store_probe::StoreProbe},
    ports::Ports,
    proposal_limiter::ProposalLimiter,
    status::{Event, RaftStatus, TieBreakReading},
    threads::Threads,
};

/// Events that a slow subscriber may lag behind.
const EVENT_BACKLOG: usize = 1024;

/// Storage backend of the registry.
#[derive(Clone, Debug)]
pub enum StoreLocation {
    Folder(PathBuf),
    /// For simulations, which inject disk latency and faults.
    Memory(MemoryDisk),
}

impl From<PathBuf> for StoreLocation {
    fn from(dir: PathBuf) -> Self {
        Self::Folder(dir)
    }
}

/// Start-up parameters of a node.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    pub server: ServerName,
    pub raft_id: RaftId,
    /// The cluster ID.
    pub lineage: Lineage,
    /// Durable start counter, higher than in any earlier start on this machine.
    pub incarnation: Incarnation,
    pub store: StoreLocation,
    /// Directory of the decision journal; `None` disables the journal.
    pub journal: Option<PathBuf>,
    /// The configuration at init or join time. The registry's takes precedence once it exists.
    pub config: ClusterConfig,
    /// The founder's configuration file, verbatim.
    pub text: Option<String>,
    pub role: Role,
    /// Whether this server founds the cluster.
    pub founder: bool,
    /// The store was created earlier, so an empty directory means a lost store, which must not vote under the
    /// old id (R23).
    pub store_exists: bool,
    /// The version that this node advertises. A level below the cluster's holds the cluster where it is.
    pub speaks: SupportedVersion,
}

/// Established leadership: an entry of this term has been applied (R3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub term: Term,
    pub since: Timestamp,
    /// The servers whose lease is being renewed.
    pub fit: BTreeSet<ServerName>,
    /// The servers under flap damping: placement prefers others.
    pub resting: BTreeSet<ServerName>,
}

impl Leadership {
    /// Kept for compatibility; placement passes `resting` to `decide_damped` instead.
    #[doc(hidden)]
    #[must_use]
    pub fn workers(&self, registry: &State) -> BTreeSet<ServerName> {
        workers(self.fit.clone(), &self.resting, Wanted::all(registry))
    }
}

/// Tie-break state of a two-node cluster, shared by the claim and by the leader's upkeep of the record.
#[derive(Default)]
pub struct TieBreakState {
    /// What a tie-break in progress is waiting for.
    pub waits: watch::Sender<Option<String>>,
    /// The latest answer of the record's store; `None` without a store or before the first answer.
    pub seen: watch::Sender<Option<TieBreakReading>>,
    /// Held while changing the record. Counts claims, so that a leader never writes based on a read from
    /// before a claim.
    pub turn: AsyncMutex<u64>,
}

/// The state of the calls that precede a member's exit (R56).
#[derive(Default)]
pub(crate) struct Departure {
    /// This member is about to exit, so no quorum may count on it.
    pub(crate) has_begun: AtomicBool,
    /// Held by the leader while it decides whether a member may exit, or whether the groups may start again.
    pub(crate) deciding: AsyncMutex<()>,
}

/// Shared by all actors of one node.
pub struct Context {
    pub options: NodeOptions,
    pub boot: BootId,
    /// Common origin of all periodic timers, so that they share one thread wake-up.
    pub born: Instant,
    pub ports: Ports,
    pub threads: Threads,
    /// The locally applied registry state.
    pub registry: watch::Sender<Arc<State>>,
    /// Index of the last locally applied log entry.
    pub applied: watch::Sender<u64>,
    /// `registry` includes no entry after this one, if it is read first.
    pub(crate) registry_bound: AtomicU64,
    pub(crate) store_probe: StoreProbe,
    /// This process has opened its store on disk, so a restart of Raft must find it (R23).
    pub(crate) has_opened_store: AtomicBool,
    /// `Some` while Raft runs.
    pub raft: watch::Sender<Option<RaftNode>>,
    /// Raft heartbeats in flight.
    pub signs: RaftHeartbeats,
    pub raft_status: watch::Sender<RaftStatus>,
    /// Expiry of this server's lease, renewed with each heartbeat.
    pub lease: watch::Sender<Option<Timestamp>>,
    /// Counts how often the lease was acquired or released, for subscribers that ignore renewals. During an isolation
    /// each renewal counts.
    pub lease_turns: watch::Sender<u64>,
    /// The guard's reports about isolation.
    pub isolation: watch::Receiver<IsolationStatus>,
    pub tie_break: TieBreakState,
    /// This server's leadership, if it leads and may decide.
    pub leading: watch::Sender<Option<Leadership>>,
    /// This node's incarnation, if the guard held no lease at its start: nothing from earlier incarnations
    /// still runs (R21).
    pub stopped_before: Option<Incarnation>,
    /// The incarnation recorded in the registry; zero until then.
    pub incarnation: watch::Sender<Incarnation>,
    /// The failure detector's view of the other servers.
    pub view: watch::Sender<Arc<View>>,
    pub events: broadcast::Sender<Event>,
    /// Alerts not yet replicated to the other servers, oldest first.
    pub alerts: watch::Sender<VecDeque<Alert>>,
    /// This server's own incident, while it has no lease.
    pub local_incident: watch::Sender<Option<Incident>>,
    /// Time of the sync service's last progress, in nanoseconds of the boot clock.
    pub sync_moved: AtomicU64,
    /// The sync monitor's verdict on the sync service and the group actors (R8).
    pub healthy: AtomicBool,
    pub(crate) departure: Departure,
    /// Set when this server has left and the node can exit.
    pub left: watch::Sender<bool>,
    /// The timing in effect in the sync service, once the lease actor has published it.
    current_timing: Mutex<Option<Timing>>,
    /// The servers whose leases this one renews, while it leads.
    renewed: Mutex<BTreeSet<ServerName>>,
    /// Whether this server, if it leads, suppresses its heartbeats to allow an election: see the core's verdict.
    pub still: AtomicBool,
    /// Limits bulk proposals.
    pub turns: ProposalLimiter,
    /// This server's decisions as leader, for replay.
    pub journal: Journal,
    pub measurements: Arc<Measurements>,
}

impl Context {
    /// The current name of the group that this server knows by its original one.
    #[must_use]
    pub(crate) fn current_name(&self, original: &GroupName) -> GroupName {
        self.state().current_name(original).clone()
    }

    /// `registry` is the channel on which the locally applied state will be published.
    #[must_use]
    pub fn new(
        options: NodeOptions,
        ports: Ports,
        threads: Threads,
        registry: watch::Sender<Arc<State>>,
    ) -> Self {
        Self {
            boot: ports.clock.boot_id(),
            born: Instant::now(),
            registry,
            applied: watch::Sender::new(0),
            registry_bound: AtomicU64::new(0),
            store_probe: StoreProbe::default(),
            has_opened_store: AtomicBool::new(false),
            raft: watch::Sender::new(None),
            signs: RaftHeartbeats::default(),
            raft_status: watch::Sender::default(),
            lease: watch::Sender::new(None),
            lease_turns: watch::Sender::new(0),
            isolation: ports.guard.isolation(),
            tie_break: TieBreakState::default(),
            leading: watch::Sender::new(None),
            stopped_before: (ports.guard.held_nothing() && ports.agent.leftovers().is_empty())
                .then_some(options.incarnation),
            incarnation: watch::Sender::new(Incarnation(0)),
            view: watch::Sender::default(),
            events: broadcast::Sender::new(EVENT_BACKLOG),
            alerts: watch::Sender::default(),
            local_incident: watch::Sender::new(None),
            sync_moved: AtomicU64::new(0),
            healthy: AtomicBool::new(true),
            departure: Departure::default(),
            left: watch::Sender::new(false),
            current_timing: Mutex::default(),
            renewed: Mutex::default(),
            still: AtomicBool::new(false),
            turns: ProposalLimiter::default(),
            measurements: Arc::default(),
            journal: Journal::start(options.journal.clone()),
            ports,
            threads,
            options,
        }
    }

    /// This server's name.
    #[must_use]
    pub fn me(&self) -> &ServerName {
        &self.options.server
    }

    /// The locally applied registry state.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.registry.borrow().clone()
    }

    /// The configuration: the registry's, or the one this server started with.
    #[must_use]
    pub fn config(&self) -> ClusterConfig {
        self.read_config(State::config)
    }

    /// Like [`Self::config`], for frequent callers that need only the settings and the servers.
    #[must_use]
    pub fn settings_and_servers(&self) -> ClusterConfig {
        self.read_config(State::settings_and_servers)
    }

    fn read_config(&self, read: fn(&State) -> Option<ClusterConfig>) -> ClusterConfig {
        let state = self.state();
        let Some(mut config) = read(&state) else { return self.options.config.clone() };
        if let Some(newer) = self.newer_profile(&state) {
            newer.apply_to(&mut config);
        }
        config
    }

    /// The names of all configured servers; cheaper than building the configuration.
    #[must_use]
    pub fn servers(&self) -> Vec<ServerName> {
        let state = self.registry.borrow();
        match &state.settings {
            Some(_) => state.servers.keys().cloned().collect(),
            None => self.options.config.servers.keys().cloned().collect(),
        }
    }

    /// The profile adopted at start-up, as long as it is newer than the local registry.
    #[must_use]
    pub fn newer_profile(&self, state: &State) -> Option<Arc<Profile>> {
        self.ports.profile.adopted().filter(|adopted| adopted.sequence > Profile::sequence_of(state))
    }

    /// The timing in effect in the sync service. It differs from the configured timing during a change: see
    /// the core's `TimingTransition`, which the lease actor owns.
    #[must_use]
    pub fn present_timing(&self) -> Timing {
        let present = self.current_timing.lock().unwrap_or_else(PoisonError::into_inner).clone();
        present.unwrap_or_else(|| self.timing())
    }

    pub fn set_present_timing(&self, timing: Timing) {
        *self.current_timing.lock().unwrap_or_else(PoisonError::into_inner) = Some(timing);
    }

    /// The servers whose leases this one renews, while it leads.
    #[must_use]
    pub fn renewed(&self) -> BTreeSet<ServerName> {
        self.renewed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn set_renewed(&self, servers: BTreeSet<ServerName>) {
        *self.renewed.lock().unwrap_or_else(PoisonError::into_inner) = servers;
    }

    /// The configured timing.
    #[must_use]
    pub fn timing(&self) -> Timing {
        let state = self.registry.borrow();
        match &state.settings {
            Some(settings) => match self.newer_profile(&state) {
                Some(newer) => newer.settings.timing.clone(),
                None => state.timing().unwrap_or_else(|| settings.value.timing.clone()),
            },
            None => self.options.config.settings.timing.clone(),
        }
    }

    /// The shortest timing that automatic adaptation can reach.
    #[must_use]
    pub fn shortest_timing(&self) -> Timing {
        let timing = self.timing();
        if !timing.automatic {
            return timing;
        }
        let allowed =
            self.options.role.runs_groups().then(|| adaptive_detect::allowed(&self.config().settings));
        Timing::automatic(
            allowed.map_or(adaptive_detect::LEAST, |least| least.min(adaptive_detect::LEAST)),
            timing.watchdog,
        )
    }

    /// Sets the lease expiry; `None` releases the lease.
    pub fn set_lease(&self, end: Option<Timestamp>) {
        let held = self.holds_lease();
        self.lease.send_replace(end);
        if held != self.holds_lease() || self.is_isolated() {
            self.lease_turns.send_modify(|count| *count += 1);
        }
    }

    #[must_use]
    pub fn holds_lease(&self) -> bool {
        self.lease.borrow().is_some_and(|end| self.ports.clock.now() < end)
    }

    /// The server to ask for a lease. Raft itself learns of a new leader only once its store has synced the term.
    #[must_use]
    pub fn lease_grantor(&self) -> Option<ServerName> {
        let newer = self.raft.borrow().as_ref().and_then(RaftNode::newer_leader);
        newer.or_else(|| self.raft_status.borrow().leader.clone())
    }

    /// Logs an event and publishes it to subscribers.
    pub fn tell(&self, kind: &str, object: impl Into<String>, text: impl Into<String>) {
        let event = Event {
            at: self.ports.clock.wall(),
            boot: self.ports.clock.now(),
            server: self.me().clone(),
            object: object.into(),
            kind: kind.to_owned(),
            text: text.into(),
            revision: None,
        };
        tracing::info!(kind = %event.kind, object = %event.object, "{}", event.text);
        let _ = self.events.send(event); // there may be no subscriber
    }
}

// Former names.
#[doc(hidden)]
pub use self::{Leadership as Leading, StoreLocation as StorePlace, TieBreakState as TieBreakDesk};
