//! Advances the simulation in steps of a millisecond: runs scheduled actions, delivers messages, steps every
//! machine and checks the invariants.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tasuki_actors::{NodeHandle, NodeOptions, StoreLocation, ports::Ports};
use tasuki_core::{
    config::{ClusterConfig, Role},
    ids::{Lineage, RaftId, ServerName},
    registry::{
        Level, State as Registry,
        level::{KNOWN, SupportedVersion},
        state::AfterStop,
    },
    time::Timestamp,
};

use super::{
    disk::DiskPace,
    drill,
    fact::FactKind,
    guard::GuardEffect,
    host::Host,
    machine::{self, Freeze, MachineState, next_incarnation},
    network::{self, CallFailure, InFlightMessage, NetworkState},
    votes,
    world::{STEP, World},
};
use crate::invariants::{Invariants, Violation};

/// A scheduled action.
pub type ScheduledAction = Box<dyn FnOnce(&mut Driver)>;

/// The state of one run.
pub struct Driver {
    /// Everything outside the nodes.
    pub world: World,
    /// The node processes, by machine.
    pub hosts: Vec<Option<Host>>,
    /// The initial configuration.
    pub config: ClusterConfig,
    /// The disks' behaviour, by machine.
    pub paces: Vec<DiskPace>,
    pub invariants: Invariants,
    /// The first violated invariant.
    pub violation: Option<Violation>,
    /// Scheduled actions.
    scheduled: BTreeMap<(u64, u64), ScheduledAction>,
    number: u64,
    /// The newest registry that any node has applied.
    pub newest: Arc<Registry>,
    /// The machine that bootstraps the cluster.
    pub founder: usize,
    /// The machine that no client talks to at this moment.
    pub quiet: Option<usize>,
    /// No client talks to any machine, so the log is idle.
    pub idle: bool,
    /// The feature level that the nodes advertise.
    pub level: Level,
}

impl Driver {
    /// Creates the configured machines, all off.
    #[must_use]
    pub fn new(seed: u64, config: ClusterConfig, aloud: bool) -> Self {
        // A witness that stores the tie-break record is not a machine: see `votes`.
        let all = config.servers_by_number();
        let all = all.iter().filter(|(_, server)| server.role.may_vote());
        let servers: Vec<ServerName> = all.map(|(name, _)| (*name).clone()).collect();
        let paces: Vec<DiskPace> = servers.iter().map(|_| DiskPace::default()).collect();
        let mut dice = super::rng::SeededRng::new(seed ^ 0x5eed);
        let machines = servers.iter().zip(&paces).zip(1..).map(|((name, pace), number)| {
            let disk = tasuki_storage::MemoryDisk::paced(Arc::new(pace.clone()));
            let clock = dice.between(1, 1_000_000) * 1_000_000;
            let rate = i64::try_from(dice.between(0, 2000)).unwrap_or(0) - 1000;
            let wall = i64::try_from(dice.between(0, 4000)).unwrap_or(0) - 2000;
            let machine = MachineState::new(name.clone(), disk, clock, rate, wall);
            MachineState { raft_id: RaftId(number), ..machine }
        });
        let networks = config
            .settings
            .heartbeats
            .iter()
            .filter_map(|path| match path {
                tasuki_core::config::HeartbeatPath::Lan { network } => Some(network.clone()),
                _ => None,
            })
            .collect();
        let network = NetworkState::new(networks, config.settings.timing.beat / 2);
        let world = World::new(seed, machines.collect(), network, aloud);
        let hosts = servers.iter().map(|_| None).collect();
        Self {
            world,
            hosts,
            invariants: Invariants::new(&config),
            config,
            paces,
            violation: None,
            scheduled: BTreeMap::new(),
            number: 0,
            newest: Arc::default(),
            founder: 0,
            quiet: None,
            idle: false,
            level: KNOWN,
        }
    }

    /// True time.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.world.state().now
    }

    /// Schedules an action `millis` from now.
    pub fn later(&mut self, millis: u64, action: impl FnOnce(&mut Driver) + 'static) {
        self.number += 1;
        let at = self.now() + millis * 1_000_000;
        self.scheduled.insert((at, self.number), Box::new(action));
    }

    /// Cancels all scheduled actions.
    pub fn forget_deeds(&mut self) {
        self.scheduled.clear();
    }

    /// The node of a machine, if it runs and can be reached.
    #[must_use]
    pub fn node(&self, at: usize) -> Option<NodeHandle> {
        self.hosts[at].as_ref()?.node()
    }

    /// Runs one step. Returns false once an invariant is violated.
    pub fn step(&mut self) -> bool {
        let now = {
            let mut state = self.world.state();
            state.now += STEP;
            state.now
        };
        while let Some((key, _)) = self.scheduled.first_key_value() {
            if key.0 > now {
                break;
            }
            if let Some((_, action)) = self.scheduled.pop_first() {
                action(self);
            }
        }
        self.world.state().disks_turn();
        let parcels = self.world.state().network.arrived(now);
        for parcel in parcels {
            self.deliver(parcel);
        }
        self.votes_turn();
        for at in 0..self.hosts.len() {
            self.step_machine(at);
        }
        self.observe();
        self.violation.is_none()
    }

    /// Serves tie-break and fencing requests. A fenced machine is powered on again after a delay.
    fn votes_turn(&mut self) {
        let off = {
            let mut state = self.world.state();
            state.votes_turn();
            let off = std::mem::take(&mut state.votes.switched_off);
            let pauses = off.into_iter().map(|at| (at, state.dice.between(1500, 5000)));
            pauses.collect::<Vec<_>>()
        };
        for (at, pause) in off {
            self.later(pause, move |driver| driver.boot(at));
        }
    }

    /// Steps until the condition holds, for at most `millis`. Returns whether it held.
    pub fn until(&mut self, millis: u64, mut so: impl FnMut(&mut Driver) -> bool) -> bool {
        let end = self.now() + millis * 1_000_000;
        while self.now() < end {
            if !self.step() {
                return false;
            }
            if so(self) {
                return true;
            }
        }
        false
    }

    fn step_machine(&mut self, at: usize) {
        let (moves, node_moves, clock) = {
            let mut state = self.world.state();
            let machine = &mut state.machines[at];
            if machine.frozen != Some(Freeze::Clock) {
                let extra = i64::try_from(STEP).unwrap_or(0) / 1000 * machine.rate / 1000;
                machine.clock = machine.clock.saturating_add(STEP).saturating_add_signed(extra);
            }
            (machine.moves(), machine.moves() && machine.frozen.is_none(), machine.clock)
        };
        if !self.world.state().machines[at].power && self.hosts[at].is_some() {
            self.drop_node(at, "the power is gone");
        }
        if !moves {
            return;
        }
        if self.world.state().watchdog_expires(at) {
            self.world.state().say(&format!("the watchdog resets machine {at}"));
            return self.obey(at, GuardEffect::Reset);
        }
        let effects = self.world.state().guard_turn(at);
        for effect in effects {
            self.obey(at, effect);
        }
        if node_moves && let Some(host) = &mut self.hosts[at] {
            host.live(clock);
            if let Some(why) = host.ended() {
                self.end_node(at, &why);
            }
        }
    }

    fn obey(&mut self, at: usize, effect: GuardEffect) {
        match effect {
            GuardEffect::KillNode => {
                if self.hosts[at].is_some() {
                    self.drop_node(at, "killed by its guard");
                }
                self.world.state().guard_forgets_node(at);
            }
            GuardEffect::StartNode => self.start_node(at),
            GuardEffect::Reset => self.power_off(at, 0, Some(700)),
            GuardEffect::End(after) => {
                self.drop_node(at, "its guard has ended");
                match after {
                    AfterStop::Nothing => {}
                    AfterStop::Reboot | AfterStop::Reset => self.power_off(at, usize::MAX, Some(700)),
                    AfterStop::PowerOff => self.power_off(at, usize::MAX, None),
                }
            }
        }
    }

    /// Powers a machine off, and on again after `back` milliseconds.
    pub fn power_off(&mut self, at: usize, survive: usize, back: Option<u64>) {
        self.drop_node(at, "the power is gone");
        self.world.state().lose_power(at, survive);
        if let Some(millis) = back {
            self.later(millis, move |driver| driver.boot(at));
        }
    }

    pub fn boot(&mut self, at: usize) {
        let timing = &self.config.settings.timing;
        self.world.state().boot(at, timing);
    }

    /// Kills the node process; its guard notices.
    pub fn kill_node(&mut self, at: usize) {
        self.end_node(at, "killed");
    }

    fn end_node(&mut self, at: usize, why: &str) {
        if self.hosts[at].is_some() {
            self.drop_node(at, why);
            self.world.state().guard_sees_node_end(at);
        }
    }

    pub(super) fn drop_node(&mut self, at: usize, why: &str) {
        let Some(host) = self.hosts[at].take() else { return };
        drop(host);
        let mut state = self.world.state();
        let now = state.now;
        if state.machines[at].frozen == Some(Freeze::Node) {
            state.machines[at].frozen = None; // the frozen process is gone
            state.network.release(at);
        }
        state.network.process_gone(at, now);
        state.machines[at].groups_hang = None;
        state.happened(at, FactKind::NodeEnds(why.into()));
    }

    fn start_node(&mut self, at: usize) {
        let role = self.role(at);
        let (options, clock) = {
            let mut state = self.world.state();
            let machine = &mut state.machines[at];
            if !machine.joined {
                return;
            }
            let incarnation = next_incarnation(machine);
            // A real node starts from its signed profile, which has the last timing that it applied.
            let mut config = self.config.clone();
            if let Some(timing) = machine.timing.clone().filter(|timing| !timing.automatic) {
                config.settings.timing = timing;
            }
            let options = NodeOptions {
                server: machine.name.clone(),
                raft_id: machine.raft_id,
                lineage: Lineage::new("sim"),
                incarnation,
                store: StoreLocation::Memory(machine.disk.clone()),
                journal: None,
                text: Some(String::new()),
                config,
                role,
                // A founder that lost its store does not bootstrap again.
                founder: at == self.founder && machine.raft_id == RaftId(at as u64 + 1),
                store_exists: incarnation.0 > 1 && machine.disk.vote().is_some(),
                speaks: SupportedVersion { level: self.level, ..SupportedVersion::here("sim") },
            };
            let clock = machine.clock;
            state.happened(at, FactKind::NodeStarts);
            (options, clock)
        };
        let machine = Arc::new(machine::Ports::new(self.world.clone(), at));
        let network = Arc::new(network::Ports::new(self.world.clone(), at));
        let votes = Arc::new(votes::Ports::new(self.world.clone(), at));
        let ports = Ports {
            clock: machine.clone(),
            peers: network.clone(),
            links: network,
            guard: machine.clone(),
            agent: machine.clone(),
            prober: machine,
            tie_break: votes.clone(),
            voting_files: votes.clone(),
            fencer: votes,
            profile: Arc::new(tasuki_actors::ports::NoProfile),
            volumes: Arc::new(tasuki_actors::ports::NoVolumes),
        };
        match Host::start(options, ports, clock) {
            Ok(host) => self.hosts[at] = Some(host),
            Err(error) => panic!("a runtime for a simulated node: {error}"),
        }
    }

    fn role(&self, at: usize) -> Role {
        let name = self.world.state().machines[at].name.clone();
        self.config.servers.get(&name).map_or_else(Role::default, |server| server.role)
    }

    fn deliver(&mut self, parcel: InFlightMessage) {
        let to = match &parcel {
            InFlightMessage::Datagram { to, .. } | InFlightMessage::Request { to, .. } => Some(*to),
            InFlightMessage::Reply { .. } => None,
        };
        if let Some(to) = to {
            let mut state = self.world.state();
            let machine = &state.machines[to];
            if !machine.power {
                return;
            }
            if machine.frozen.is_some() {
                state.network.hold(to, parcel);
                return;
            }
        }
        match parcel {
            InFlightMessage::Datagram { to, datagram, .. } => {
                self.world.state().network.hand_over(to, datagram)
            }
            InFlightMessage::Reply { call, answer, .. } => self.world.state().network.answered(call, answer),
            InFlightMessage::Request { from, to, over, call, attempt, method, body } => {
                let Some(host) = &self.hosts[to] else {
                    self.world.state().refuse(from, to, &over, call, attempt);
                    return;
                };
                let Some(node) = host.node() else {
                    self.world.state().refuse(from, to, &over, call, attempt);
                    return;
                };
                let (world, from_name) = {
                    let mut state = self.world.state();
                    state.network.serves(call, attempt, from, to, over);
                    (self.world.clone(), state.machines[from].name.clone())
                };
                host.spawn(async move {
                    let answer = node.serve_peer(&from_name, method, body).await;
                    let answer = answer.map_err(|error| CallFailure::Refused(error.to_string()));
                    world.state().send_reply(call, attempt, answer);
                });
            }
        }
    }

    /// Hangs the group actors of a machine's node until the node is restarted.
    pub fn hang_groups(&mut self, at: usize) {
        let Some(node) = self.node(at) else { return };
        node.parts().crs.groups.keeper.clear();
        let mut state = self.world.state();
        state.machines[at].groups_hang = Some(state.now);
    }

    /// Erases the store of a machine that is off. Its server rejoins with an empty one (R23).
    pub fn lose_store(&mut self, at: usize) {
        let mut state = self.world.state();
        let machine = &mut state.machines[at];
        machine.disk = tasuki_storage::MemoryDisk::paced(Arc::new(self.paces[at].clone()));
        machine.joined = false;
    }

    /// Freezes a machine for `millis`.
    pub fn freeze(&mut self, at: usize, how: Freeze, millis: u64) {
        {
            let mut state = self.world.state();
            let machine = &mut state.machines[at];
            if !machine.power || machine.frozen.is_some() {
                return;
            }
            machine.frozen = Some(how);
            state.happened(at, FactKind::Frozen);
            state.say(&format!("    {how:?} for {millis} ms"));
        }
        self.later(millis, move |driver| driver.thaw(at));
    }

    /// Thaws a machine, either node or guard first, and delivers what arrived meanwhile.
    pub fn thaw(&mut self, at: usize) {
        let (held, node_first, clock) = {
            let mut state = self.world.state();
            let now = state.now;
            let blind = state.blind_guards;
            let machine = &mut state.machines[at];
            let Some(how) = machine.frozen.take() else { return };
            if how != Freeze::Node {
                machine.thawed = Some((now, how)); // while only the node was frozen, its guard was awake
            }
            // A frozen node could not have detected the hang.
            machine.groups_hang = machine.groups_hang.map(|_| now);
            let clock = machine.clock;
            if how == Freeze::Clock
                && !blind
                && let Some(guard) = &mut machine.guard
            {
                guard.inbox.push_front(tasuki_system::guard::decide::Event::ClockJumped);
            }
            state.happened(at, FactKind::Thawed);
            let held = state.network.release(at);
            (held, state.dice.permille(500), clock)
        };
        for parcel in held {
            self.deliver(parcel);
        }
        if node_first && let Some(host) = &mut self.hosts[at] {
            host.live(clock);
        }
    }

    fn observe(&mut self) {
        for at in 0..self.hosts.len() {
            self.observe_node(at);
        }
        let facts = std::mem::take(&mut self.world.state().facts);
        let state = self.world.state();
        for fact in &facts {
            if let Err(violation) = self.invariants.look(fact, &state) {
                drop(state);
                self.world.state().say(&format!("VIOLATION {violation}"));
                self.violation = Some(violation);
                return;
            }
        }
        if let Err(violation) = self.invariants.tick(&state) {
            drop(state);
            self.world.state().say(&format!("VIOLATION {violation}"));
            self.violation = Some(violation);
        }
    }

    fn observe_node(&mut self, at: usize) {
        let Some(host) = &mut self.hosts[at] else { return };
        let Some(node) = host.node() else { return };
        if host.states.is_none() {
            host.states = Some(node.watch());
            host.spawn(drill::inject_faults(node.clone(), self.world.clone(), at));
        }
        let context = node.context();
        let applied = *context.applied.borrow();
        let shown = match &mut host.states {
            Some(states) if states.has_changed().unwrap_or(false) => Some(states.borrow_and_update().clone()),
            _ => None,
        };
        let leads = context.leading.borrow().as_ref().map_or(0, |leading| leading.term.0);
        let presented = context.incarnation.borrow().0;
        let mut world = self.world.state();
        if applied > host.applied {
            for index in host.applied + 1..=applied {
                if let Some(id) = world.machines[at].disk.log_id(index) {
                    world.happened(at, FactKind::Committed { index, term: id.committed_leader_id().term });
                }
            }
            host.applied = applied;
        }
        if leads > 0 && leads != host.leads {
            world.happened(at, FactKind::Leads { term: leads });
        }
        host.leads = leads;
        if presented != host.presented {
            host.presented = presented;
            world.happened(at, FactKind::Presented(tasuki_core::ids::Incarnation(presented)));
        }
        if let Some(shown) = shown {
            world.retime_guard(at, &shown);
            if shown.revision > self.newest.revision {
                self.newest = shown.clone();
            }
            world.happened(at, FactKind::Applied(shown));
        }
    }

    /// The time until `end`, by a machine's own clock.
    #[must_use]
    pub fn left(&self, at: usize, end: Timestamp) -> Duration {
        end.since(self.world.state().machines[at].now())
    }
}

// Former names.
#[doc(hidden)]
pub use self::ScheduledAction as Deed;
