//! A simulated machine: its clock, guard and resources. It outlives its node.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, Clock, Guard, Prober, ResourceAgent, ResourceRequest, RunStatus};
use tasuki_core::{
    group::{
        isolation::{IsolationPolicy, IsolationStatus},
        resume::ResumeOrder,
    },
    ids::{BootId, Epoch, GroupName, Incarnation, RaftId, ResourceName, ServerName},
    membership::hang::WatchedComponent,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    registry::{leftovers::Leftovers, state::AfterStop},
    time::{Timestamp, WallTime},
    timing::Timing,
};
use tasuki_storage::MemoryDisk;
use tasuki_system::guard::decide::{Decider, Event as GuardEvent};
use tokio::sync::{oneshot, watch};

use super::{
    cleanup::{Cleaner, Obstacle, TIMEOUT},
    fact::{FactKind, ResourceKey, StopCause},
    guard::SimGuard,
    isolation::Isolation,
    watchdog::Watchdog,
    world::{State, World},
};

/// The scope of a freeze.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freeze {
    /// Only the node process; the guard keeps running.
    Node,
    /// All processes; the clocks keep running.
    Machine,
    /// All processes and the boot clock, as under some pauses of virtual machines (R38).
    Clock,
}

/// A running resource.
pub struct Run {
    pub epoch: Epoch,
    /// Tasks waiting for it to exit.
    pub watchers: Vec<oneshot::Sender<String>>,
}

impl Run {
    /// Tells the watchers that it was killed.
    pub fn kill(self) {
        for watcher in self.watchers {
            let _ = watcher.send("killed by SIGKILL".into());
        }
    }
}

pub struct MachineState {
    pub name: ServerName,
    pub power: bool,
    /// The number of boots.
    pub boots: u64,
    /// Its boot clock, in nanoseconds.
    pub clock: u64,
    /// Its clock drift in ppm; positive is fast.
    pub rate: i64,
    /// Its wall clock's offset from true time, in milliseconds.
    pub wall: i64,
    pub frozen: Option<Freeze>,
    /// The true time of the last thaw, and the kind of freeze.
    pub thawed: Option<(u64, Freeze)>,
    /// The guard; none while the machine is off, or Tasuki is stopped on it.
    pub guard: Option<SimGuard>,
    /// The guard was killed, and no other has started since.
    pub guard_crashed: bool,
    /// The lease expiry that the guard saved for its successor in this boot.
    pub remembered: Option<Timestamp>,
    /// The guard's timing: the last that a node of this machine sent it.
    pub timing: Option<Timing>,
    /// Armed by the guard when the cluster is configured with one.
    pub watchdog: Option<Watchdog>,
    pub running: BTreeMap<ResourceKey, Run>,
    pub isolation: Isolation,
    /// Faults that keep resources from stopping.
    pub obstacles: BTreeMap<ResourceKey, Obstacle>,
    /// The guard's cleanup.
    pub cleaner: Cleaner,
    /// Its durable store.
    pub disk: MemoryDisk,
    /// The number of the node's last start.
    pub incarnation: u64,
    /// It has a store of this cluster.
    pub joined: bool,
    /// The number of upcoming starts that fail.
    pub fail_starts: u32,
    /// The number of upcoming stops that fail.
    pub fail_stops: u32,
    /// Its Raft id, which changes with each new store (R23).
    pub raft_id: RaftId,
    /// Its pings go unanswered: its uplink is down.
    pub no_echo: bool,
    /// The maximum duration of a start or stop, in milliseconds.
    pub agent_pace: u64,
    /// The true time until which the operator waits for a pending join.
    pub joining: u64,
    /// Its store was restored from an older backup.
    pub restored: bool,
    /// The true time since which its node's group actors have hung.
    pub groups_hang: Option<u64>,
    /// Its resources need the whole guard budget to stop.
    pub whole_budget: bool,
    /// Milliseconds that its next node takes to start.
    pub slow_start: Option<u64>,
    /// The end of the silence that a drill began in this boot, by its own clock.
    pub silent_until: Timestamp,
}

impl MachineState {
    /// A machine that is off.
    #[must_use]
    pub fn new(name: ServerName, disk: MemoryDisk, clock: u64, rate: i64, wall: i64) -> Self {
        Self {
            name,
            power: false,
            boots: 0,
            clock,
            rate,
            wall,
            frozen: None,
            thawed: None,
            guard: None,
            guard_crashed: false,
            remembered: None,
            timing: None,
            watchdog: None,
            running: BTreeMap::new(),
            isolation: Isolation::default(),
            obstacles: BTreeMap::new(),
            cleaner: Cleaner::default(),
            disk,
            incarnation: 0,
            joined: false,
            fail_starts: 0,
            fail_stops: 0,
            raft_id: RaftId(0),
            no_echo: false,
            agent_pace: 40,
            joining: 0,
            restored: false,
            groups_hang: None,
            whole_budget: false,
            slow_start: None,
            silent_until: Timestamp(0),
        }
    }

    #[must_use]
    pub fn now(&self) -> Timestamp {
        Timestamp(self.clock)
    }

    /// The guard's lease, unless it has expired by this machine's clock.
    #[must_use]
    pub fn lease(&self) -> Option<Timestamp> {
        self.guard.as_ref()?.decider.lease_end().filter(|end| *end > self.now())
    }

    /// A resource runs that is not exempt, or one is not known to have stopped.
    #[must_use]
    pub fn needs_lease(&self) -> bool {
        self.running.keys().any(|which| !self.is_exempt(which)) || !self.cleaner.cleanup.is_done()
    }

    /// Whether a resource of the group with this original name runs here.
    #[must_use]
    pub fn runs(&self, group: &GroupName) -> bool {
        self.running.keys().any(|(of, _)| of == group)
    }

    /// Whether processes execute here.
    #[must_use]
    pub fn moves(&self) -> bool {
        self.power && !matches!(self.frozen, Some(Freeze::Machine | Freeze::Clock))
    }
}

impl State {
    /// A machine's wall clock.
    #[must_use]
    pub fn wall(&self, at: usize) -> WallTime {
        let millis = 1_700_000_000_000 + i64::try_from(self.now / 1_000_000).unwrap_or(0);
        WallTime(u64::try_from(millis + self.machines[at].wall).unwrap_or(0))
    }

    /// Powers a machine on; init starts the guard.
    pub fn boot(&mut self, at: usize, timing: &Timing) {
        let machine = &mut self.machines[at];
        if machine.power {
            return;
        }
        machine.power = true;
        machine.boots += 1;
        machine.frozen = None;
        self.happened(at, FactKind::Booted);
        self.start_guard(at, timing);
    }

    /// init starts the guard, if none runs.
    pub fn start_guard(&mut self, at: usize, timing: &Timing) {
        let machine = &mut self.machines[at];
        if !machine.power || machine.guard.is_some() {
            return;
        }
        let petted = machine.now();
        let timing = machine.timing.get_or_insert_with(|| timing.clone());
        if !timing.watchdog.is_zero() {
            machine.watchdog.get_or_insert(Watchdog { timeout: timing.watchdog, petted });
        }
        machine.guard_crashed = false;
        let mut guard = SimGuard::new(
            Decider::new(timing.guard_budget, timing.lease).with_watchdog(machine.watchdog.is_some()),
        );
        let runs = machine.needs_lease() || machine.isolation.in_force.is_some();
        guard.inbox.push_back(GuardEvent::Started { remembered: machine.remembered, runs, old_node: false });
        machine.guard = Some(guard);
    }

    /// Cuts a machine's power. The driver drops its node.
    pub fn lose_power(&mut self, at: usize, survive: usize) {
        let machine = &mut self.machines[at];
        if !machine.power {
            return;
        }
        machine.power = false;
        machine.frozen = None;
        machine.guard = None;
        (machine.guard_crashed, machine.remembered, machine.watchdog) = (false, None, None);
        (machine.cleaner, machine.isolation) = (Cleaner::default(), Isolation::default());
        machine.silent_until = Timestamp(0);
        machine.disk.lose_power(survive);
        self.stop_all(at, &StopCause::Power);
        self.network.forget(at);
    }

    /// Marks every resource of a machine as stopped.
    pub fn stop_all(&mut self, at: usize, cause: &StopCause) {
        for which in std::mem::take(&mut self.machines[at].running).into_keys() {
            self.happened(at, FactKind::Stopped { which, cause: cause.clone() });
        }
    }

    /// Crashes a service.
    pub fn kill_service(&mut self, at: usize, which: &ResourceKey) {
        if let Some(run) = self.machines[at].running.remove(which) {
            self.happened(at, FactKind::Stopped { which: which.clone(), cause: StopCause::Itself });
            run.kill();
        }
    }
}

/// Implements a node's ports on a simulated machine.
pub struct Ports {
    world: World,
    at: usize,
}

impl Ports {
    #[must_use]
    pub fn new(world: World, at: usize) -> Self {
        {
            let isolation = &mut world.state().machines[at].isolation;
            // A report that the guard sent while this node was starting waits in its socket.
            let isolated = isolation.status.borrow().isolated.filter(|_| isolation.in_force.is_some());
            isolation.status = watch::Sender::new(IsolationStatus { isolated, ..IsolationStatus::default() });
        }
        Self { world, at }
    }

    /// Simulates an agent's run time: up to the machine's `agent_pace`, half of it before the effect.
    async fn work(&self) {
        let takes = {
            let mut state = self.world.state();
            let pace = state.machines[self.at].agent_pace;
            state.dice.between(1, pace.max(1))
        };
        tokio::time::sleep(Duration::from_millis(takes)).await;
    }

    fn watch(&self, which: &ResourceKey) -> Option<oneshot::Receiver<String>> {
        let mut state = self.world.state();
        let MachineState { running, isolation, .. } = &mut state.machines[self.at];
        let run = running.get_mut(which).or(isolation.frozen.get_mut(which))?;
        let (tx, ended) = oneshot::channel();
        run.watchers.push(tx);
        Some(ended)
    }
}

impl Clock for Ports {
    fn now(&self) -> Timestamp {
        self.world.state().machines[self.at].now()
    }

    fn wall(&self) -> WallTime {
        self.world.state().wall(self.at)
    }

    fn boot_id(&self) -> BootId {
        let state = self.world.state();
        let machine = &state.machines[self.at];
        BootId::new(format!("{}-{}", machine.name, machine.boots))
    }
}

#[async_trait]
impl Guard for Ports {
    fn renew(&self, end: Timestamp) {
        if let Some(guard) = &mut self.world.state().machines[self.at].guard {
            guard.renew(end);
        }
    }

    fn lease_end(&self) -> Option<Timestamp> {
        let state = self.world.state();
        let machine = &state.machines[self.at];
        machine.guard.as_ref()?.told.filter(|end| *end > machine.now())
    }

    fn held_nothing(&self) -> bool {
        let state = self.world.state();
        state.machines[self.at].guard.as_ref().is_some_and(|guard| guard.held_nothing)
    }

    fn watchdog(&self) -> Option<Duration> {
        self.world.state().machines[self.at].watchdog.map(|watchdog| watchdog.timeout)
    }

    fn alive(&self, part: WatchedComponent) {
        let at = self.now();
        self.notify_guard(GuardEvent::Alive { part, at });
    }

    fn hangs(&self, part: WatchedComponent, why: &str) {
        self.notify_guard(GuardEvent::Hangs { why: format!("{part} {why}") });
    }

    fn inherited_policy(&self) -> Option<IsolationPolicy> {
        let policy = self.world.state().machines[self.at].isolation.policy.clone();
        policy.filter(|_| !self.held_nothing())
    }

    fn set_policy(&self, policy: &IsolationPolicy, _unchanged: bool) -> Result<bool, String> {
        let mut state = self.world.state();
        if !state.guards_isolate {
            return Ok(true);
        }
        let MachineState { isolation, guard, .. } = &mut state.machines[self.at];
        isolation.policy = Some(policy.clone());
        if isolation.status.send_if_modified(|status| !std::mem::replace(&mut status.enabled, true)) {
            guard.iter_mut().for_each(|guard| guard.inbox.push_back(GuardEvent::HasPolicy));
        }
        Ok(isolation.in_force.is_none())
    }

    fn isolation(&self) -> watch::Receiver<IsolationStatus> {
        self.world.state().machines[self.at].isolation.status.subscribe()
    }

    fn set_resume_order(&self, order: &ResumeOrder) {
        self.world.state().machines[self.at].isolation.order = order.clone();
    }

    fn had_processes(&self, group: &GroupName) -> Option<BTreeMap<ResourceName, bool>> {
        let state = self.world.state();
        let ran = state.machines[self.at].isolation.ran.iter().filter(|(of, _)| of == group);
        Some(ran.map(|(_, resource)| (resource.clone(), true)).collect())
    }

    fn resume(&self, id: u64, until: Timestamp) {
        self.notify_guard(GuardEvent::Resume { id, until });
    }

    async fn end_lease(&self) -> Result<(), String> {
        let ended = {
            let mut state = self.world.state();
            state.machines[self.at].guard.as_mut().map(SimGuard::end_lease)
        };
        match ended {
            Some(ended) => ended.await.map_err(|_| "the guard is gone".into()),
            None => Err("the guard is gone".into()),
        }
    }

    fn stand_down(&self, why: &str) {
        self.notify_guard(GuardEvent::AskedToStandDown { why: why.into() });
    }

    fn reset(&self, why: &str) {
        self.notify_guard(GuardEvent::AskedToReset { why: why.into() });
    }

    fn leaves(&self, after: Option<AfterStop>) {
        self.notify_guard(GuardEvent::ToLeave { after });
    }

    fn leave(&self, after: AfterStop) {
        self.notify_guard(GuardEvent::Left { after });
    }
}

impl Ports {
    fn notify_guard(&self, event: GuardEvent) {
        if let Some(guard) = &mut self.world.state().machines[self.at].guard {
            guard.inbox.push_back(event);
        }
    }
}

#[async_trait]
impl ResourceAgent for Ports {
    async fn start(
        &self,
        request: &ResourceRequest,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let which = (request.group.clone(), request.resource.clone());
        self.world.state().happened(self.at, FactKind::Starts(which.clone()));
        self.work().await;
        while self.world.state().machines[self.at].isolation.in_force.is_some() {
            tokio::time::sleep(Duration::from_millis(10)).await; // the real launcher waits for the guard's lock
        }
        {
            let mut state = self.world.state();
            let machine = &mut state.machines[self.at];
            if machine.fail_starts > 0 {
                machine.fail_starts -= 1;
                return Err(AgentError::Failed("exit code 1".into()));
            }
            // A resource that is already running is adopted, and one that has waited for its dependencies is thawed.
            if let Some(run) =
                machine.isolation.frozen.remove(&which).filter(|run| run.epoch == request.epoch)
            {
                state.thaw(self.at, which.clone(), run);
            } else if !machine.running.contains_key(&which) {
                let leased = machine.lease().is_some();
                let run = Run { epoch: request.epoch, watchers: Vec::new() };
                machine.running.insert(which.clone(), run);
                state.starts += 1;
                state.happened(
                    self.at,
                    FactKind::Started { which: which.clone(), epoch: request.epoch, leased },
                );
            }
        }
        let ended = self.watch(&which);
        self.work().await;
        Ok(ended)
    }

    async fn stop(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        self.work().await;
        {
            let machine = &mut self.world.state().machines[self.at];
            if machine.fail_stops > 0 {
                machine.fail_stops -= 1;
                return Err(AgentError::Failed("exit code 1".into()));
            }
        }
        self.end(&(request.group.clone(), request.resource.clone()), Some(request.epoch)).await
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let which = (request.group.clone(), request.resource.clone());
        let awaits_thaw = {
            let isolation = &self.world.state().machines[self.at].isolation;
            isolation.in_force.is_none() && isolation.frozen.contains_key(&which)
        };
        let ended = self.watch(&which).filter(|_| !awaits_thaw);
        Ok(ended.map_or(RunStatus::Stopped, |ended| RunStatus::Running(Some(ended))))
    }

    async fn running(&self) -> Result<BTreeSet<(GroupName, ResourceName)>, AgentError> {
        Ok(self.world.state().machines[self.at].running.keys().cloned().collect())
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.work().await;
        self.end(&(group.clone(), resource.clone()), None).await
    }

    fn leftovers(&self) -> Leftovers {
        let state = self.world.state();
        let cleaner = &state.machines[self.at].cleaner;
        let mut leftovers = cleaner.cleanup.leftovers();
        leftovers.retain(|group, _| cleaner.blocked.contains(group));
        leftovers
    }
}

impl Ports {
    async fn end(&self, which: &ResourceKey, epoch: Option<Epoch>) -> Result<(), AgentError> {
        let obstacle = self.world.state().machines[self.at].obstacle(which);
        if let Some(obstacle) = obstacle {
            if obstacle != Obstacle::StopFails {
                tokio::time::sleep(TIMEOUT).await;
            }
            return Err(AgentError::Failed(format!("{obstacle:?}")));
        }
        let mut state = self.world.state();
        state.machines[self.at].isolation.frozen.remove(which);
        if state.machines[self.at].running.remove(which).is_some() {
            let what = FactKind::Stopped { which: which.clone(), cause: StopCause::Asked(epoch) };
            state.happened(self.at, what);
        }
        Ok(())
    }
}

#[async_trait]
impl Prober for Ports {
    async fn look(&self, request: &ProbeRequest) -> Result<ProbeOutput, ProbeError> {
        if request.kind() == "ip" && self.world.state().machines[self.at].no_echo {
            tokio::time::sleep(request.limit).await;
            return Err(ProbeError::Failed("no answer".into()));
        }
        Ok(ProbeOutput::default())
    }
}

/// The incarnation of a machine's next node: durable and strictly increasing.
#[must_use]
pub fn next_incarnation(machine: &mut MachineState) -> Incarnation {
    machine.incarnation += 1;
    Incarnation(machine.incarnation)
}

/// Events queued for the guard.
pub type Inbox = VecDeque<GuardEvent>;
