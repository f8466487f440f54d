//! What all actors of one node share: the ports, and what each of them publishes. No actor is named here.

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
    ids::{BootId, Incarnation, Lineage, RaftId, ServerName, Term},
    membership::{
        knob,
        respite::{Wanted, workers},
        view::View,
    },
    registry::{State, alerts::Alert, level::Spoken},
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
    ohas::registry::{raft_node::RaftNode, signs::Signs},
    ports::Ports,
    said::{Event, RaftStatus, TieBreakSeen},
    threads::Threads,
    turns::Turns,
};

/// Events that a slow subscriber may lag behind.
const EVENTS: usize = 1024;

/// Where a registry is kept.
#[derive(Clone, Debug)]
pub enum StorePlace {
    /// In this folder.
    Folder(PathBuf),
    /// In memory: for simulations, in which time and faults of the disk are made.
    Memory(MemoryDisk),
}

impl From<PathBuf> for StorePlace {
    fn from(folder: PathBuf) -> Self {
        Self::Folder(folder)
    }
}

/// What a node is started with.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// This server.
    pub server: ServerName,
    /// Its place in Raft.
    pub raft_id: RaftId,
    /// Its registry's lineage.
    pub lineage: Lineage,
    /// The number of this start, durable and above all before on this machine.
    pub incarnation: Incarnation,
    /// Where the registry's store is.
    pub store: StorePlace,
    /// The folder of the journal of decisions; none is kept without one.
    pub journal: Option<PathBuf>,
    /// The configuration that it was founded or joined with; the registry's own counts as soon as
    /// there is one.
    pub config: ClusterConfig,
    /// The file that its founder made it from, as its operator wrote it.
    pub text: Option<String>,
    /// What it does in the cluster.
    pub role: Role,
    /// Whether this server founds the cluster.
    pub founder: bool,
    /// The store was made before: an empty folder in its place is a lost store, which must not vote
    /// under the old id (R23).
    pub store_exists: bool,
    /// What its program says of itself to the others.
    pub speaks: Spoken,
}

/// Leading, as the lease table has it: an entry of this term has been applied (R3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leading {
    /// The term.
    pub term: Term,
    /// Since when.
    pub since: Timestamp,
    /// The servers whose lease is being renewed.
    pub fit: BTreeSet<ServerName>,
    /// The servers under flap damping: placement prefers others.
    pub resting: BTreeSet<ServerName>,
}

impl Leading {
    /// Kept for compatibility; placement passes `resting` to `decide_damped` instead.
    #[doc(hidden)]
    #[must_use]
    pub fn workers(&self, registry: &State) -> BTreeSet<ServerName> {
        workers(self.fit.clone(), &self.resting, Wanted::all(registry))
    }
}

/// The tie-break of two: what the claim and the leader's care for the record share.
#[derive(Default)]
pub struct TieBreakDesk {
    /// What the tie-break waits for, while it is asked.
    pub waits: watch::Sender<Option<String>>,
    /// What the record's place last answered; `None` where there is none, or nothing yet.
    pub seen: watch::Sender<Option<TieBreakSeen>>,
    /// Whoever changes the record holds this. Counts the claims: a leader writes nothing that it
    /// read before one.
    pub turn: AsyncMutex<u64>,
}

/// Shared by all actors of one node.
pub struct Context {
    /// As started.
    pub options: NodeOptions,
    /// This boot.
    pub boot: BootId,
    /// What beats counts from here, so that a thread is woken once for all of it.
    pub born: Instant,
    /// The outside.
    pub ports: Ports,
    /// Where its parts run.
    pub threads: Threads,
    /// The registry as applied here.
    pub registry: watch::Sender<Arc<State>>,
    /// The last log entry applied here.
    pub applied: watch::Sender<u64>,
    /// Raft, while it runs.
    pub raft: watch::Sender<Option<RaftNode>>,
    /// Signs of life of Raft's leader that are on their way.
    pub signs: Signs,
    /// Raft, as seen here.
    pub raft_status: watch::Sender<RaftStatus>,
    /// The end of this server's lease, renewed at each beat.
    pub lease: watch::Sender<Option<Timestamp>>,
    /// How often it was gained or given back: for those to whom a renewal is no news.
    pub lease_turns: watch::Sender<u64>,
    /// The tie-break of two, as this server has it.
    pub tie_break: TieBreakDesk,
    /// This server's leadership, if it leads and may decide.
    pub leading: watch::Sender<Option<Leading>>,
    /// This node's incarnation, if its guard held no lease at its start: of those before it nothing
    /// runs any more (R21).
    pub stopped_before: Option<Incarnation>,
    /// The incarnation that the registry knows; zero before.
    pub incarnation: watch::Sender<Incarnation>,
    /// What is believed of the others.
    pub view: watch::Sender<Arc<View>>,
    /// What happens.
    pub events: broadcast::Sender<Event>,
    /// What operators should know and the others do not know yet, the oldest first.
    pub alerts: watch::Sender<VecDeque<Alert>>,
    /// When the synchronisation service last moved, in nanoseconds of the boot clock (O9).
    pub sync_moved: AtomicU64,
    /// What the second monitor says of the synchronisation service and the groups (R8).
    pub healthy: AtomicBool,
    /// This server has left: its node has nothing more to do.
    pub left: watch::Sender<bool>,
    /// The times that the synchronisation service goes by, once the lease actor has said them.
    present: Mutex<Option<Timing>>,
    /// The servers whose leases this one renews, while it leads.
    renewed: Mutex<BTreeSet<ServerName>>,
    /// Whether this server keeps still, where it leads: see the core's verdict.
    pub still: AtomicBool,
    /// Of what comes by the hundred.
    pub turns: Turns,
    /// What this server decides while it leads, for replay.
    pub journal: Journal,
}

impl Context {
    /// Before anything has happened. `registry` is where it will be published as applied here.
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
            raft: watch::Sender::new(None),
            signs: Signs::default(),
            raft_status: watch::Sender::default(),
            lease: watch::Sender::new(None),
            lease_turns: watch::Sender::new(0),
            tie_break: TieBreakDesk::default(),
            leading: watch::Sender::new(None),
            stopped_before: (ports.guard.held_nothing() && ports.agent.leftovers().is_empty())
                .then_some(options.incarnation),
            incarnation: watch::Sender::new(Incarnation(0)),
            view: watch::Sender::default(),
            events: broadcast::Sender::new(EVENTS),
            alerts: watch::Sender::default(),
            sync_moved: AtomicU64::new(0),
            healthy: AtomicBool::new(true),
            left: watch::Sender::new(false),
            present: Mutex::default(),
            renewed: Mutex::default(),
            still: AtomicBool::new(false),
            turns: Turns::default(),
            journal: Journal::start(options.journal.clone()),
            ports,
            threads,
            options,
        }
    }

    /// This server.
    #[must_use]
    pub fn me(&self) -> &ServerName {
        &self.options.server
    }

    /// The registry as applied here.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.registry.borrow().clone()
    }

    /// The configuration: the registry's, or the one this server started with.
    #[must_use]
    pub fn config(&self) -> ClusterConfig {
        let state = self.state();
        let Some(mut config) = state.config() else { return self.options.config.clone() };
        if let Some(newer) = self.newer_profile(&state) {
            newer.apply_to(&mut config);
        }
        config
    }

    /// The names of all configured servers, without the rest of the configuration.
    #[must_use]
    pub fn servers(&self) -> Vec<ServerName> {
        let state = self.registry.borrow();
        match &state.settings {
            Some(_) => state.servers.keys().cloned().collect(),
            None => self.options.config.servers.keys().cloned().collect(),
        }
    }

    /// The profile that was adopted at the start, while the registry as applied here is older.
    #[must_use]
    pub fn newer_profile(&self, state: &State) -> Option<Arc<Profile>> {
        self.ports.profile.adopted().filter(|adopted| adopted.sequence > Profile::sequence_of(state))
    }

    /// The times that the synchronisation service goes by. While the configured ones change, they are not
    /// the same: see the core's `Times`, which the lease actor has.
    #[must_use]
    pub fn present_timing(&self) -> Timing {
        let present = self.present.lock().unwrap_or_else(PoisonError::into_inner).clone();
        present.unwrap_or_else(|| self.timing())
    }

    /// From now on these.
    pub fn set_present_timing(&self, timing: Timing) {
        *self.present.lock().unwrap_or_else(PoisonError::into_inner) = Some(timing);
    }

    /// The servers whose leases this one renews, while it leads.
    #[must_use]
    pub fn renewed(&self) -> BTreeSet<ServerName> {
        self.renewed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// As of now.
    pub fn set_renewed(&self, servers: BTreeSet<ServerName>) {
        *self.renewed.lock().unwrap_or_else(PoisonError::into_inner) = servers;
    }

    /// All times, as configured.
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

    /// The shortest that they can become by themselves.
    #[must_use]
    pub fn shortest_timing(&self) -> Timing {
        let timing = self.timing();
        if !timing.automatic {
            return timing;
        }
        let allowed = self.options.role.runs_groups().then(|| knob::allowed(&self.config().settings));
        Timing::automatic(allowed.map_or(knob::LEAST, |least| least.min(knob::LEAST)), timing.watchdog)
    }

    /// The lease ends then, or is given back.
    pub fn set_lease(&self, end: Option<Timestamp>) {
        let held = self.holds_lease();
        self.lease.send_replace(end);
        if held != self.holds_lease() {
            self.lease_turns.send_modify(|turns| *turns += 1);
        }
    }

    /// Whether the lease is held now.
    #[must_use]
    pub fn holds_lease(&self) -> bool {
        self.lease.borrow().is_some_and(|end| self.ports.clock.now() < end)
    }

    /// Tells everybody what happened.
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
        let _ = self.events.send(event); // nobody may be listening
    }
}
