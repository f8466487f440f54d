//! The order in which a guard removes what its server ran, once the lease has expired (R10, R42).
//!
//! Groups never wait for each other. Within a group:
//!
//! - processes are killed at once;
//! - an OCF agent stops after the group's processes have exited and the agents that depend on it have stopped;
//! - an address waits for the agents that depend on it for half the guard's budget at most, because another
//!   server takes it over whether they have stopped or not.
//!
//! An agent has stopped when its `stop` succeeds or, after a failure or timeout, its `monitor` reports "not
//! running". Every failed step is retried with back-off, without limit.

mod recorded;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub use self::recorded::{NEEDS, monitor_command, mount_point, source_address};
use crate::{
    ids::{GroupName, ResourceName},
    planted::{self, Planted},
    registry::leftovers::Leftovers,
    time::Timestamp,
    types::OcfCode,
};

/// A resource on this server.
pub type Name = (GroupName, ResourceName);

/// One part of a resource that has to go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Its cgroups or systemd unit.
    Processes,
    /// A floating address that the node added.
    Address,
    /// Whatever its OCF agent set up.
    Agent(AgentStop),
}

/// How an OCF agent is stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentStop {
    /// The resources that it depends on, directly or not.
    pub needs: BTreeSet<ResourceName>,
    /// It configures an address, as `IPaddr2` does.
    pub holds_address: bool,
    /// The limit of each call.
    pub timeout: Duration,
}

/// [`Work`] without its details. A resource has at most one of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// [`Work::Processes`].
    Processes,
    /// [`Work::Address`].
    Address,
    /// [`Work::Agent`].
    Agent,
}

/// An action of an OCF agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentCall {
    /// The first call of each attempt.
    Stop,
    /// Follows a `stop` that failed.
    Monitor,
}

/// Input of [`Cleanup::on`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The guard found these. Those that are already known keep their state.
    Found {
        /// In any order.
        work: Vec<(Name, Work)>,
        /// The end of the guard's budget.
        deadline: Timestamp,
    },
    /// Answers [`Action::Kill`] and [`Action::RemoveAddress`]: gone, or why not.
    Tried(Name, Part, Result<(), String>),
    /// Answers [`Action::Call`], also an aborted one: the exit code, or `None` after a signal.
    Exited(Name, Option<i32>),
    /// Due at [`Cleanup::next_tick`]; harmless at any other time.
    Tick,
}

/// Output of [`Cleanup::on`]. None of these may block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send SIGKILL to the resource's processes, and check whether they have exited.
    Kill(Name),
    /// Remove the floating address.
    RemoveAddress(Name),
    /// Run the agent.
    Call(Name, AgentCall),
    /// Kill the agent: its call has timed out.
    Abort(Name),
    /// This part is gone: remove its record.
    Forget(Name, Part),
}

/// The shortest time between two ticks.
const MIN_TICK_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
const INITIAL_AGENT_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_AGENT_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Agents started in one tick. Forking hundreds in a row would delay an address that falls due meanwhile.
const CALLS_PER_TICK: usize = 8;

/// The pause before checking again on something that should be gone by `deadline`: 1 ms until then, and
/// afterwards half of the time that it is overdue, up to 1 s.
#[must_use]
pub fn poll_interval(deadline: Timestamp, now: Timestamp) -> Duration {
    if planted::is(Planted::NoBackoff) {
        return MIN_TICK_INTERVAL;
    }
    (now.since(deadline) / 2).clamp(MIN_TICK_INTERVAL, MAX_POLL_INTERVAL)
}

/// The pause after an agent has failed to stop so many times in a row: 1 s, doubling up to 30 s.
#[must_use]
pub fn retry_interval(failures: u32) -> Duration {
    if planted::is(Planted::NoBackoff) {
        return MIN_TICK_INTERVAL;
    }
    (INITIAL_AGENT_RETRY_DELAY * 2_u32.pow(failures.saturating_sub(1).min(5))).min(MAX_AGENT_RETRY_DELAY)
}

/// Everything that is not known to be gone yet.
#[derive(Clone, Debug, Default)]
pub struct Cleanup {
    groups: BTreeMap<GroupName, Tasks>,
}

type Tasks = BTreeMap<(ResourceName, Part), Task>;

#[derive(Clone, Debug)]
struct Task {
    work: Work,
    progress: Progress,
    deadline: Timestamp,
    /// From this time on an address waits for nothing.
    address_due: Timestamp,
    failures: u32,
    /// The last failure. It has no counter or time in it, because each change is a registry entry.
    failure: Option<String>,
}

#[derive(Clone, Copy, Debug)]
enum Progress {
    NotBefore(Timestamp),
    Trying,
    Calling {
        call: AgentCall,
        timeout_at: Timestamp,
    },
    /// No other call starts until the killed one has exited, so calls cannot pile up behind a hung disk.
    Aborting(AgentCall),
}

impl Cleanup {
    pub fn on(&mut self, event: Event, now: Timestamp) -> Vec<Action> {
        match event {
            Event::Found { work, deadline } => {
                work.into_iter().for_each(|(name, work)| self.add(name, work, deadline, now));
                self.tick(now)
            }
            Event::Tried(name, part, Ok(())) => self.finish(name, part),
            Event::Tried(name, part, Err(why)) => {
                if let Some(task) = self.task(&name, part) {
                    task.progress = Progress::NotBefore(now + poll_interval(task.deadline, now));
                    task.failure = Some(why);
                }
                Vec::new()
            }
            Event::Exited(name, code) => self.exited(name, code, now),
            Event::Tick => self.tick(now),
        }
    }

    /// When [`Event::Tick`] is due; always later than `now`.
    #[must_use]
    pub fn next_tick(&self, now: Timestamp) -> Option<Timestamp> {
        let due = self.tasks().filter_map(|(group, resource, task)| match task.progress {
            Progress::NotBefore(at) if !self.is_blocked(group, resource, task, now) => Some(at),
            Progress::NotBefore(_) => task.is_address().then_some(task.address_due),
            Progress::Calling { timeout_at, .. } => Some(timeout_at),
            Progress::Trying | Progress::Aborting(_) => None,
        });
        due.min().map(|at| at.max(now + MIN_TICK_INTERVAL))
    }

    /// Nothing is left.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.groups.is_empty()
    }

    /// Everything that is left has failed at least once, or waits for something that has.
    #[must_use]
    pub fn is_stuck(&self, now: Timestamp) -> bool {
        self.tasks()
            .all(|(group, name, task)| task.failure.is_some() || self.is_blocked(group, name, task, now))
    }

    /// The resources that are left, each with the reason.
    #[must_use]
    pub fn leftovers(&self) -> Leftovers {
        let mut leftovers = Leftovers::new();
        for (group, resource, task) in self.tasks() {
            let why = task.failure.as_deref().unwrap_or(match task.progress {
                Progress::NotBefore(_) => "it stops after another resource of its group",
                _ => "its stop is still running",
            });
            leftovers.entry(group.clone()).or_default().entry(resource.clone()).or_insert_with(|| why.into());
        }
        leftovers
    }

    fn add(&mut self, (group, resource): Name, work: Work, deadline: Timestamp, now: Timestamp) {
        self.groups.entry(group).or_default().entry((resource, work.part())).or_insert(Task {
            work,
            progress: Progress::NotBefore(now),
            deadline,
            address_due: now + deadline.since(now) / 2,
            failures: 0,
            failure: None,
        });
    }

    fn tick(&mut self, now: Timestamp) -> Vec<Action> {
        let due = self.tasks().filter(|(group, resource, task)| match task.progress {
            Progress::NotBefore(at) => at <= now && !self.is_blocked(group, resource, task, now),
            Progress::Calling { timeout_at, .. } => timeout_at <= now,
            Progress::Trying | Progress::Aborting(_) => false,
        });
        let mut due: Vec<(Part, bool, Name)> = due
            .map(|(group, resource, task)| {
                (task.work.part(), !task.is_address(), (group.clone(), resource.clone()))
            })
            .collect();
        // Processes, then addresses, then the agents that hold addresses, then other agents.
        due.sort();
        let others = due.iter().filter(|(part, ..)| *part != Part::Agent).count();
        due.truncate(others + CALLS_PER_TICK);
        due.into_iter()
            .filter_map(|(part, _, name)| Some(self.task(&name, part)?.advance(name, now)))
            .collect()
    }

    fn exited(&mut self, name: Name, code: Option<i32>, now: Timestamp) -> Vec<Action> {
        let Some(task) = self.task(&name, Part::Agent) else { return Vec::new() };
        let (Progress::Calling { call, .. } | Progress::Aborting(call)) = task.progress else {
            return Vec::new();
        };
        match (call, code) {
            (AgentCall::Stop, Some(0)) => self.finish(name, Part::Agent),
            (AgentCall::Monitor, Some(code)) if OcfCode::of(code) == OcfCode::NotRunning => {
                self.finish(name, Part::Agent)
            }
            (AgentCall::Stop, _) if !planted::is(Planted::StopNeedsExitZero) => {
                vec![task.call(name, AgentCall::Monitor, now)]
            }
            _ => {
                task.failures = task.failures.saturating_add(1);
                task.progress = Progress::NotBefore(now + retry_interval(task.failures));
                task.failure = Some(match code {
                    Some(code) => {
                        format!("its stop failed, and its monitor exits with {code}, not 7 (not running)")
                    }
                    None => "its stop failed, and its monitor did not answer".to_owned(),
                });
                Vec::new()
            }
        }
    }

    fn finish(&mut self, name: Name, part: Part) -> Vec<Action> {
        let Some(tasks) = self.groups.get_mut(&name.0) else { return Vec::new() };
        let known = tasks.remove(&(name.1.clone(), part)).is_some();
        if tasks.is_empty() {
            self.groups.remove(&name.0);
        }
        if known { vec![Action::Forget(name, part)] } else { Vec::new() }
    }

    fn is_blocked(&self, group: &GroupName, resource: &ResourceName, task: &Task, now: Timestamp) -> bool {
        let has_processes = |tasks: &Tasks| tasks.keys().any(|(_, part)| *part == Part::Processes);
        if planted::is(Planted::SerialCleanup) && task.work.part() == Part::Agent {
            return self.groups.values().any(has_processes);
        }
        if task.work == Work::Processes || task.is_address() && now >= task.address_due {
            return false;
        }
        // A dependent needs more resources than its dependency does. Records from two configurations may
        // contradict each other, and this comparison keeps them from forming a cycle.
        let is_dependent = |other: &Task| {
            other.needs().is_some_and(|needs| {
                needs.contains(resource) && needs.len() > task.needs().map_or(0, BTreeSet::len)
            })
        };
        self.groups.get(group).is_some_and(|tasks| {
            tasks.values().any(is_dependent) || task.work.part() == Part::Agent && has_processes(tasks)
        })
    }

    fn tasks(&self) -> impl Iterator<Item = (&GroupName, &ResourceName, &Task)> {
        let groups = self.groups.iter();
        groups
            .flat_map(|(group, tasks)| tasks.iter().map(move |((resource, _), task)| (group, resource, task)))
    }

    fn task(&mut self, (group, resource): &Name, part: Part) -> Option<&mut Task> {
        self.groups.get_mut(group)?.get_mut(&(resource.clone(), part))
    }
}

impl Task {
    fn advance(&mut self, name: Name, now: Timestamp) -> Action {
        match (&self.work, self.progress) {
            (Work::Processes, _) => {
                self.progress = Progress::Trying;
                Action::Kill(name)
            }
            (Work::Address, _) => {
                self.progress = Progress::Trying;
                Action::RemoveAddress(name)
            }
            (Work::Agent(agent), Progress::Calling { call, .. }) => {
                let timeout = agent.timeout;
                self.failure.get_or_insert_with(|| format!("its agent timed out after {timeout:?}"));
                self.progress = Progress::Aborting(call);
                Action::Abort(name)
            }
            (Work::Agent(_), _) => self.call(name, AgentCall::Stop, now),
        }
    }

    fn call(&mut self, name: Name, call: AgentCall, now: Timestamp) -> Action {
        if let Work::Agent(agent) = &self.work {
            self.progress = Progress::Calling { call, timeout_at: now + agent.timeout };
        }
        Action::Call(name, call)
    }

    fn needs(&self) -> Option<&BTreeSet<ResourceName>> {
        match &self.work {
            Work::Agent(agent) => Some(&agent.needs),
            Work::Processes | Work::Address => None,
        }
    }

    fn is_address(&self) -> bool {
        matches!(self.work, Work::Address | Work::Agent(AgentStop { holds_address: true, .. }))
    }
}

impl Work {
    fn part(&self) -> Part {
        match self {
            Self::Processes => Part::Processes,
            Self::Address => Part::Address,
            Self::Agent(_) => Part::Agent,
        }
    }
}

#[cfg(test)]
mod tests;
