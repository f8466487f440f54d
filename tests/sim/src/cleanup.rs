//! Carries out the guard's real [`Cleanup`] on a simulated machine, with resources that may refuse to stop (R42).
//!
//! The end of a resource's name says how it is stopped. [`ADDRESS`] is undone by its agent. [`DAEMON`] is a process with an
//! agent whose `stop` exits 1 once the process is dead, as many real ones do. Any other resource is a process.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use tasuki_core::{
    group::cleanup::{Action, AgentCall, AgentStop, Cleanup, Event, Part, Work},
    ids::GroupName,
    time::Timestamp,
};

use super::{
    fact::{FactKind, ResourceKey, StopCause},
    machine::MachineState,
    world::State,
};

/// The kind of resource that is undone by its agent.
pub const ADDRESS: &str = "address";
/// The kind of resource that is a process and has an agent.
pub const DAEMON: &str = "daemon";
/// The timeout of an agent call.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// Milliseconds that an agent's call takes at most, unless it hangs.
const CALL: u64 = 10;
/// OCF exit codes.
const SUCCESS: i32 = 0;
const ERROR: i32 = 1;
const NOT_RUNNING: i32 = 7;

/// Why a resource does not stop, for the node and for the guard alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Its agent's `stop` exits 1, and `monitor` reports it running.
    StopFails,
    /// Its agent's `stop` does not return until it is killed.
    StopHangs,
    /// Its process is in state D.
    Unkillable,
}

/// The cleanup of one machine. It outlives a guard, as the real one's file of leftovers does.
#[derive(Default)]
pub struct Cleaner {
    /// The product's state machine.
    pub cleanup: Cleanup,
    /// Resources that met an obstacle, until their whole group is clean.
    pub stuck: BTreeSet<ResourceKey>,
    /// The groups that were left over when the node started, and still are.
    pub blocked: BTreeSet<GroupName>,
    /// The end of the budget of the latest stop.
    pub deadline: Timestamp,
    /// Killed processes exit at this time, unless they are in state D.
    pub exits_at: Timestamp,
    /// The cause of the latest stop.
    pub why: String,
    /// An agent has exited since the guard last woke.
    pub agent_exited: bool,
    killed: BTreeSet<ResourceKey>,
    /// Agents that run, and when each exits; never, if it hangs.
    calls: BTreeMap<ResourceKey, (AgentCall, Option<Timestamp>)>,
}

impl MachineState {
    /// The obstacle, if any, to stopping a running resource.
    #[must_use]
    pub fn obstacle(&self, which: &ResourceKey) -> Option<Obstacle> {
        self.obstacles.get(which).copied().filter(|_| self.running.contains_key(which))
    }

    /// Whether a resource may still run here after a takeover: it cannot be stopped, and no watchdog resets the
    /// machine. No rule can prevent that; the server reports it as a leftover.
    #[must_use]
    pub fn cannot_end(&self, which: &ResourceKey) -> bool {
        self.watchdog.is_none() && self.cleaner.stuck.contains(which)
    }

    /// Whether some running resource needs its agent to stop.
    #[must_use]
    pub fn has_agents(&self) -> bool {
        self.running.keys().any(|which| [ADDRESS, DAEMON].contains(&kind_of(which)))
    }
}

/// The last part of a resource's name.
#[must_use]
pub fn kind_of(which: &ResourceKey) -> &str {
    which.1.as_str().rsplit('-').next().unwrap_or_default()
}

fn work_of(which: &ResourceKey) -> Vec<Work> {
    let agent =
        |holds_address| Work::Agent(AgentStop { needs: BTreeSet::new(), holds_address, timeout: TIMEOUT });
    match kind_of(which) {
        ADDRESS => vec![agent(true)],
        DAEMON => vec![Work::Processes, agent(false)],
        _ => vec![Work::Processes],
    }
}

impl State {
    /// Hands the running resources to the cleanup, except those that the guard spares.
    pub(super) fn clean_all(&mut self, at: usize, deadline: Timestamp) {
        self.end_isolation(at);
        let machine = &self.machines[at];
        let spares = machine.guard.as_ref().is_some_and(|guard| guard.decider.spares_exempt());
        let running = machine.running.keys().filter(|which| !(spares && machine.is_exempt(which)));
        let work = running.flat_map(|which| work_of(which).into_iter().map(|work| (which.clone(), work)));
        self.clean(at, Event::Found { work: work.collect(), deadline });
    }

    /// Lets processes and agents exit, and runs the cleanup's due work.
    pub(super) fn cleanup_turn(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        if machine.cleaner.cleanup.is_done() {
            return;
        }
        let now = machine.now();
        if now >= machine.cleaner.exits_at {
            for which in machine.cleaner.killed.clone() {
                self.end_unless_stuck(at, &which);
            }
        }
        for (which, (call, exits)) in self.machines[at].cleaner.calls.clone() {
            if exits.is_some_and(|exits| now >= exits) {
                let code = self.exit_code(at, &which, call);
                self.machines[at].cleaner.calls.remove(&which);
                self.machines[at].cleaner.agent_exited = true;
                self.clean(at, Event::Exited(which, Some(code)));
            }
        }
        self.clean(at, Event::Tick);
        let cleaner = &mut self.machines[at].cleaner;
        let left = cleaner.cleanup.leftovers();
        cleaner.stuck.retain(|(group, _)| left.contains_key(group));
        cleaner.blocked.retain(|group| left.contains_key(group));
    }

    fn clean(&mut self, at: usize, event: Event) {
        let now = self.machines[at].now();
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            for action in self.machines[at].cleaner.cleanup.on(event, now) {
                events.extend(self.perform(at, action, now));
            }
        }
    }

    fn perform(&mut self, at: usize, action: Action, now: Timestamp) -> Option<Event> {
        let machine = &mut self.machines[at];
        match action {
            Action::Kill(which) => {
                let runs = machine.running.contains_key(&which);
                let outcome = if runs { Err("its process has not exited".to_owned()) } else { Ok(()) };
                machine.cleaner.killed.insert(which.clone());
                return Some(Event::Tried(which, Part::Processes, outcome));
            }
            Action::RemoveAddress(_) => unreachable!("no simulated resource is a floating address"),
            Action::Call(which, call) => {
                let hangs = call == AgentCall::Stop && machine.obstacle(&which) == Some(Obstacle::StopHangs);
                if hangs {
                    machine.cleaner.stuck.insert(which.clone());
                }
                let exits = now + Duration::from_millis(self.dice.between(1, CALL));
                machine.cleaner.calls.insert(which, (call, (!hangs).then_some(exits)));
            }
            Action::Abort(which) => {
                machine.cleaner.calls.remove(&which);
                return Some(Event::Exited(which, None));
            }
            Action::Forget(which, _) => drop(machine.cleaner.killed.remove(&which)),
        }
        None
    }

    fn exit_code(&mut self, at: usize, which: &ResourceKey, call: AgentCall) -> i32 {
        let runs = |state: &Self| state.machines[at].running.contains_key(which);
        match call {
            AgentCall::Monitor if runs(self) => SUCCESS,
            AgentCall::Monitor => NOT_RUNNING,
            AgentCall::Stop if kind_of(which) == DAEMON && !runs(self) => ERROR,
            AgentCall::Stop => {
                self.end_unless_stuck(at, which);
                if runs(self) { ERROR } else { SUCCESS }
            }
        }
    }

    fn end_unless_stuck(&mut self, at: usize, which: &ResourceKey) {
        let machine = &mut self.machines[at];
        if machine.obstacle(which).is_some() {
            machine.cleaner.stuck.insert(which.clone());
        } else if machine.running.remove(which).is_some() {
            let cause = StopCause::Guard(machine.cleaner.why.clone());
            self.happened(at, FactKind::Stopped { which: which.clone(), cause });
        }
    }
}
