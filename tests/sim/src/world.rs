//! All state outside the nodes: machines, links, disks and shared devices. The ports and the driver share it
//! on one thread, so its lock is never contended.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tasuki_core::ids::ServerName;

use super::{
    fact::{Fact, FactKind},
    machine::MachineState,
    network::NetworkState,
    rng::SeededRng,
    trace::Trace,
    votes::VotesState,
};

/// The length of a simulation step in nanoseconds.
pub const STEP: u64 = 1_000_000;

/// A shared handle to the state.
#[derive(Clone)]
pub struct World(Arc<Mutex<State>>);

pub struct State {
    /// True time, which no machine knows.
    pub now: u64,
    pub dice: SeededRng,
    pub trace: Trace,
    /// Links and messages in flight.
    pub network: NetworkState,
    /// Machines, by number from zero.
    pub machines: Vec<MachineState>,
    /// Tie-break records, voting files and fencing devices.
    pub votes: VotesState,
    /// Guards far exceed their budget (an injected bug).
    pub slow_guards: bool,
    /// Guards do not detect a stopped clock (an injected bug).
    pub blind_guards: bool,
    /// Guards can isolate, as with cgroups. Otherwise they stop everything at lease expiry.
    pub guards_isolate: bool,
    /// How many resources have started, not counting those that were thawed.
    pub starts: u64,
    /// Events that the invariants have not checked yet.
    pub facts: Vec<Fact>,
}

impl World {
    /// A world with these machines, all off.
    #[must_use]
    pub fn new(seed: u64, machines: Vec<MachineState>, network: NetworkState, aloud: bool) -> Self {
        let dice = SeededRng::new(seed);
        Self(Arc::new(Mutex::new(State {
            now: 0,
            dice,
            trace: Trace::new(aloud),
            network,
            machines,
            votes: VotesState::default(),
            slow_guards: false,
            blind_guards: false,
            guards_isolate: true,
            starts: 0,
            facts: Vec::new(),
        })))
    }

    /// Locks the state.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Records an event on a machine.
    pub fn happened(&mut self, machine: usize, what: FactKind) {
        let fact = Fact { at: self.now, machine, what };
        if let Some(line) = fact.line(&self.machines) {
            self.trace.say(self.now, &line);
        }
        self.facts.push(fact);
    }

    /// Adds an action of the simulator itself to the trace.
    pub fn say(&mut self, line: &str) {
        let now = self.now;
        self.trace.say(now, line);
    }

    /// The number of a server.
    #[must_use]
    pub fn number(&self, server: &ServerName) -> Option<usize> {
        self.machines.iter().position(|machine| machine.name == *server)
    }
}
