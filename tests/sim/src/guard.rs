//! A simulated guard: the real guard's decider, with actions that take time and act on the simulated machine.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{
    registry::{State as Registry, state::AfterStop},
    time::Timestamp,
};
use tasuki_system::guard::decide::{Action, Cause, Decider, Event};
use tokio::sync::oneshot;

use super::{
    fact::FactKind,
    machine::{Inbox, MachineState},
    world::{STEP, State},
};

/// The factor by which a guard with the injected bug `R10` may exceed its budget.
const SLOW: u64 = 20;

/// The guard of one simulated machine.
pub struct SimGuard {
    pub decider: Decider,
    /// Unread events: the pipe from its node, and signals.
    pub inbox: Inbox,
    /// The lease expiry that the node last sent.
    pub told: Option<Timestamp>,
    /// Callers waiting for the lease to end.
    ending: BTreeMap<u64, oneshot::Sender<()>>,
    next_id: u64,
    /// The stop in progress.
    stop: Option<Stop>,
    /// When the isolation in progress is complete. The guard reads nothing until then.
    isolating_until: Option<Timestamp>,
    /// When its loop went to sleep, and the tick that it requested; `None` while it has work.
    pub sleep: Option<(Timestamp, Option<Timestamp>)>,
    /// How often its timer woke it.
    pub wakeups: u64,
    /// It held no lease when it started this node.
    pub held_nothing: bool,
    /// When the next node starts.
    pub node_at: Option<Timestamp>,
}

#[derive(Clone, Debug)]
struct Stop {
    cause: Cause,
    /// The first attempt waits for the deadline, and the guard reads nothing meanwhile.
    busy: bool,
}

/// An action that the driver performs for a guard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuardEffect {
    /// The node process is killed.
    KillNode,
    /// A node process begins.
    StartNode,
    /// The machine is reset.
    Reset,
    /// The guard has exited.
    End(AfterStop),
}

impl SimGuard {
    #[must_use]
    pub fn new(decider: Decider) -> Self {
        Self {
            decider,
            inbox: Inbox::new(),
            told: None,
            ending: BTreeMap::new(),
            next_id: 0,
            stop: None,
            isolating_until: None,
            sleep: None,
            wakeups: 0,
            held_nothing: false,
            node_at: None,
        }
    }

    fn is_busy(&self) -> bool {
        self.stop.as_ref().is_some_and(|stop| stop.busy) || self.isolating_until.is_some()
    }

    /// Renews the lease, as the real guard's client does.
    pub fn renew(&mut self, end: Timestamp) {
        if self.ending.is_empty() {
            self.inbox.push_back(Event::Renewed { end });
            self.told = self.told.max(Some(end));
        }
    }

    /// Releases the lease; resolves when nothing runs.
    pub fn end_lease(&mut self) -> oneshot::Receiver<()> {
        let (tx, ended) = oneshot::channel();
        self.next_id += 1;
        self.told = None;
        self.ending.insert(self.next_id, tx);
        self.inbox.push_back(Event::GivenBack { id: self.next_id });
        ended
    }
}

impl State {
    /// One iteration of a machine's guard, in the order of the real loop. It ticks only after reading an
    /// event or when its requested tick is due.
    pub fn guard_turn(&mut self, at: usize) -> Vec<GuardEffect> {
        let mut effects = Vec::new();
        let now = self.machines[at].now();
        if self.machines[at].guard.is_none() {
            return effects;
        }
        self.cleanup_turn(at);
        let MachineState { guard: Some(guard), cleaner, .. } = &mut self.machines[at] else { return effects };
        if let Some(until) = guard.isolating_until {
            if now < until {
                return effects;
            }
            guard.isolating_until = None;
            self.isolate(at);
            self.guard_takes(at, Event::AllStopped, &mut effects);
        } else if let Some(stop) = guard.stop.as_mut().filter(|stop| stop.busy) {
            if now < cleaner.exits_at || now < cleaner.deadline && !cleaner.cleanup.is_done() {
                return effects;
            }
            stop.busy = false;
            self.answer_stop(at, &mut effects);
        } else if let Some((_, tick)) = guard.sleep
            && guard.inbox.is_empty()
            && guard.node_at.is_none()
        {
            // An agent's exit wakes the guard too, and may have changed what the cleanup asks for.
            let is_due = tick.is_some_and(|tick| tick <= now);
            guard.wakeups += u64::from(is_due);
            if !is_due && !std::mem::take(&mut cleaner.agent_exited) {
                return effects;
            }
        }
        while let Some(event) = self.next_event(at) {
            self.guard_takes(at, event, &mut effects);
        }
        if self.machines[at].guard.as_ref().is_some_and(|guard| guard.isolating_until.is_none()) {
            self.guard_takes(at, Event::AllHeard, &mut effects);
        }
        let MachineState { guard: Some(guard), cleaner, .. } = &mut self.machines[at] else { return effects };
        guard.sleep = None;
        if guard.is_busy() {
            return effects;
        }
        if guard.node_at.is_some_and(|start| start <= now) {
            guard.node_at = None;
            guard.told = guard.decider.lease_end();
            cleaner.blocked = cleaner.cleanup.leftovers().into_keys().collect();
            effects.push(GuardEffect::StartNode);
        }
        self.guard_takes(at, Event::Tick, &mut effects);
        if let MachineState { guard: Some(guard), cleaner, .. } = &mut self.machines[at]
            && !guard.is_busy()
            && guard.inbox.is_empty()
        {
            let ticks = [guard.decider.next_tick(now), cleaner.cleanup.next_tick(now)];
            guard.sleep = Some((now, ticks.into_iter().flatten().min()));
        }
        effects
    }

    /// The guard's next event; `None` while it is busy.
    fn next_event(&mut self, at: usize) -> Option<Event> {
        let guard = self.machines[at].guard.as_mut()?;
        if guard.is_busy() { None } else { guard.inbox.pop_front() }
    }

    fn guard_takes(&mut self, at: usize, event: Event, effects: &mut Vec<GuardEffect>) {
        let machine = &mut self.machines[at];
        let now = machine.now();
        let Some(guard) = &mut machine.guard else { return };
        let actions = guard.decider.on(event, now);
        let stops = actions.iter().any(|action| matches!(action, Action::StopAll { .. }));
        for action in actions {
            self.guard_does(at, action, stops, now, effects);
        }
    }

    /// The first attempt at a stop; later ones are answered at once.
    fn begin_stop(&mut self, at: usize, cause: Cause, deadline: Timestamp) {
        let why = cause.to_string();
        self.happened(at, FactKind::StandsDown(why.clone()));
        let machine = &mut self.machines[at];
        let now = machine.now();
        // At most what is left of the budget, less the step that the simulation is coarse by. Agents need half of it.
        let left = deadline.since(now).saturating_sub(Duration::from_nanos(3 * STEP));
        let left = if machine.has_agents() { left / 2 } else { left };
        let idle = machine.running.is_empty();
        let most = if idle { 1 } else { u64::try_from(left.as_millis()).unwrap_or(1).max(1) };
        let slow = if self.slow_guards { SLOW } else { 1 };
        let least = if machine.whole_budget { most } else { 1 };
        let exits_at = now + Duration::from_millis(self.dice.between(least, most) * slow);
        (machine.cleaner.why, machine.cleaner.deadline, machine.cleaner.exits_at) = (why, deadline, exits_at);
        if let Some(guard) = &mut machine.guard {
            guard.stop = Some(Stop { cause, busy: true });
        }
        self.clean_all(at, deadline);
    }

    fn answer_stop(&mut self, at: usize, effects: &mut Vec<GuardEffect>) {
        let machine = &mut self.machines[at];
        let cleanup = &machine.cleaner.cleanup;
        let event = if cleanup.is_done() {
            Event::AllStopped
        } else {
            Event::LeftOver { stuck: cleanup.is_stuck(machine.now()) }
        };
        self.guard_takes(at, event, effects);
    }

    fn guard_does(
        &mut self,
        at: usize,
        action: Action,
        stops: bool,
        now: Timestamp,
        effects: &mut Vec<GuardEffect>,
    ) {
        match action {
            Action::KillNode => {
                effects.push(GuardEffect::KillNode);
                if let Some(guard) = &mut self.machines[at].guard {
                    guard.node_at = None;
                    guard.ending.clear();
                    if !stops {
                        guard.inbox.push_back(Event::NodeEnded);
                    }
                }
            }
            Action::StartNode => {
                let takes = self.dice.between(5, 80);
                let takes = self.machines[at].slow_start.take().unwrap_or(takes);
                let earliest = now.max(self.machines[at].silent_until);
                if let Some(guard) = &mut self.machines[at].guard {
                    guard.node_at = Some(earliest + Duration::from_millis(takes));
                    guard.held_nothing = guard.decider.lease_end().is_none();
                }
            }
            Action::StopAll { cause, deadline } => {
                match self.machines[at].guard.as_ref().and_then(|guard| guard.stop.as_ref()) {
                    Some(stop) if stop.cause == cause => self.answer_stop(at, effects),
                    _ => self.begin_stop(at, cause, deadline),
                }
            }
            Action::Isolate { deadline } => {
                let left = deadline.since(now).saturating_sub(Duration::from_nanos(3 * STEP));
                let most = u64::try_from(left.as_millis()).unwrap_or(1).max(1);
                let takes = match () {
                    () if self.slow_guards => self.dice.between(1, most) * SLOW,
                    () if self.machines[at].whole_budget => most,
                    () => self.dice.between(1, most.min(5)),
                };
                let MachineState { guard: Some(guard), isolation, .. } = &mut self.machines[at] else {
                    return;
                };
                guard.isolating_until = Some(now + Duration::from_millis(takes));
                isolation.in_force.clone_from(&isolation.policy);
            }
            Action::ReportIsolation { id } => {
                let status = &self.machines[at].isolation.status;
                status.send_if_modified(|status| status.isolated.replace(id) != Some(id));
            }
            Action::Resume { isolated_for } => self.resume(at, isolated_for),
            Action::Remember(end) => {
                let machine = &mut self.machines[at];
                machine.remembered = end;
                // The decider forgets the lease when a stop is over.
                if let Some(guard) = machine.guard.as_mut().filter(|_| !stops && end.is_none()) {
                    guard.stop = None;
                }
            }
            Action::Acknowledge { id } => {
                if let Some(guard) = &mut self.machines[at].guard
                    && let Some(waiting) = guard.ending.remove(&id)
                {
                    let _ = waiting.send(());
                }
            }
            Action::Reset { .. } => effects.push(GuardEffect::Reset),
            Action::End { after } => {
                self.machines[at].guard = None;
                effects.push(GuardEffect::End(after));
            }
            Action::Overdue => self.say("a guard is overdue"),
            Action::TellNodeToStop => {}
        }
    }

    /// Sends the configured timing to the guard, as the real node does.
    pub fn retime_guard(&mut self, at: usize, registry: &Registry) {
        let Some(settings) = registry.settings.as_ref().map(|settings| &settings.value) else { return };
        let machine = &mut self.machines[at];
        let now = machine.now();
        if let Some(guard) = &mut machine.guard {
            let timing = registry.timing().unwrap_or_else(|| settings.timing.clone());
            guard.decider.set_times(timing.guard_budget, timing.lease, settings.on_hang, now);
            guard.sleep = None;
            machine.timing = Some(timing);
        }
    }

    /// The guard killed the node: unread messages are lost with its pipe.
    pub fn guard_forgets_node(&mut self, at: usize) {
        if let Some(guard) = &mut self.machines[at].guard {
            guard.inbox.retain(|event| {
                matches!(event, Event::NodeEnded | Event::AskedToEnd | Event::ClockJumped | Event::AllStopped)
            });
            guard.ending.clear();
            guard.told = None;
        }
    }

    /// The node exited by itself: its earlier messages are still read.
    pub fn guard_sees_node_end(&mut self, at: usize) {
        if let Some(guard) = &mut self.machines[at].guard {
            guard.ending.clear();
            guard.inbox.push_back(Event::NodeEnded);
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{GuardEffect as Order, SimGuard as GuardTwin};
