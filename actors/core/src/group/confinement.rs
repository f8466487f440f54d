//! Decides what an empty cgroup means for a resource that is up on its owner.
//!
//! A daemon that was restarted by hand runs outside its cgroup, where the guard cannot freeze it (R47). Unless it
//! is a [successor](super::succession) and moved in, it is restarted under control. An empty cgroup can also mean that the start left only a short-lived helper, so a restart
//! is not repeated unless there was a maintenance in between.

use std::time::Duration;

use super::strays::is_script;
use crate::{config::ResourceKind, registry::drift::Drift, time::Timestamp};

/// An agent's process that has run for this long counts as its daemon.
const DAEMON_AGE: Duration = Duration::from_secs(10);

/// The processes that a running resource should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedProcesses {
    /// At least one, and there is no check to ask.
    Unchecked,
    /// At least one, if its check succeeds.
    Checked { can_stop: bool },
    /// An OCF agent may have none. The guard runs its `stop`, which also reaches a daemon outside the cgroup, though
    /// more slowly.
    Optional,
}

impl ExpectedProcesses {
    /// `None` if an empty cgroup says nothing, or is noticed as an exit.
    #[must_use]
    pub fn of(kind: &ResourceKind) -> Option<Self> {
        match kind {
            ResourceKind::Exec(exec) if exec.only_configures || !exec.wait && exec.watch => None,
            ResourceKind::Exec(exec) if exec.check.is_some() => {
                Some(Self::Checked { can_stop: exec.stop.is_some() })
            }
            ResourceKind::Exec(exec) => exec.wait.then_some(Self::Unchecked),
            ResourceKind::Typed(typed) if is_script(typed) => {
                (!typed.flag("only_configures")).then_some(Self::Checked { can_stop: true })
            }
            _ if kind.promotes().is_some() => None,
            _ if kind.has_only_programs() => Some(Self::Checked { can_stop: true }),
            _ => kind.has_agent().then_some(Self::Optional),
        }
    }
}

/// The response to an empty cgroup. Unless the resource is `Unchecked`, it applies only if the check succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmptyCgroup {
    Restart,
    Report(Drift),
}

/// The history of one resource's cgroup during one ownership.
#[derive(Clone, Debug, Default)]
pub struct CgroupHistory {
    /// When it was first and last seen with processes since the start.
    populated: Option<(Timestamp, Timestamp)>,
    /// There was a maintenance since it was last seen with processes.
    was_unmanaged: bool,
    /// A restart was requested that no maintenance explains.
    restart_requested: bool,
    was_restarted: bool,
}

impl CgroupHistory {
    pub fn on_start(&mut self) {
        *self = Self { was_restarted: self.was_restarted || self.restart_requested, ..Self::default() };
    }

    pub fn on_maintenance(&mut self) {
        self.was_unmanaged = true;
    }

    pub fn on_processes(&mut self, now: Timestamp) {
        self.populated = Some((self.populated.map_or(now, |(first, _)| first), now));
        self.was_unmanaged = false;
    }

    pub fn on_restart_requested(&mut self) {
        self.restart_requested = !self.was_unmanaged;
    }

    /// Whether the cgroup has held a daemon whose check can show that it runs elsewhere.
    #[must_use]
    pub fn had_daemon(&self, expected: ExpectedProcesses) -> bool {
        self.populated.is_some_and(|(first, last)| match expected {
            ExpectedProcesses::Unchecked => false,
            ExpectedProcesses::Checked { .. } => true,
            ExpectedProcesses::Optional => last.since(first) >= DAEMON_AGE,
        })
    }

    /// `None` if nothing is wrong.
    pub fn on_empty(&mut self, expected: ExpectedProcesses) -> Option<EmptyCgroup> {
        let age = self.populated.map(|(first, last)| last.since(first));
        let restarts = match expected {
            ExpectedProcesses::Unchecked => return Some(EmptyCgroup::Report(Drift::NoProcess)),
            ExpectedProcesses::Checked { can_stop } => {
                can_stop && age.is_some() && (self.was_unmanaged || !self.was_restarted)
            }
            ExpectedProcesses::Optional => self.was_unmanaged && age.is_some_and(|age| age >= DAEMON_AGE),
        };
        if restarts {
            return Some(EmptyCgroup::Restart);
        }
        self.populated = None;
        (expected != ExpectedProcesses::Optional).then_some(EmptyCgroup::Report(Drift::Unconfined))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAEMON: ExpectedProcesses = ExpectedProcesses::Checked { can_stop: true };
    const REPORTED: Option<EmptyCgroup> = Some(EmptyCgroup::Report(Drift::Unconfined));

    fn run_for(history: &mut CgroupHistory, time: Duration) {
        history.on_start();
        history.on_processes(Timestamp(0));
        history.on_processes(Timestamp(0) + time);
    }

    #[test]
    fn a_restart_under_control_is_repeated_only_after_a_maintenance() {
        let mut history = CgroupHistory::default();
        run_for(&mut history, Duration::ZERO);
        assert_eq!(history.on_empty(DAEMON), Some(EmptyCgroup::Restart));
        history.on_restart_requested();
        run_for(&mut history, DAEMON_AGE);
        assert_eq!(history.on_empty(DAEMON), REPORTED);
        run_for(&mut history, Duration::ZERO);
        history.on_maintenance();
        assert_eq!(history.on_empty(DAEMON), Some(EmptyCgroup::Restart));
    }

    #[test]
    fn a_program_that_never_had_a_process_or_cannot_be_stopped_is_only_reported() {
        let mut history = CgroupHistory::default();
        assert_eq!(history.on_empty(DAEMON), REPORTED);
        run_for(&mut history, DAEMON_AGE);
        assert_eq!(history.on_empty(ExpectedProcesses::Checked { can_stop: false }), REPORTED);
    }

    #[test]
    fn an_agent_is_restarted_only_if_its_daemon_left_during_a_maintenance() {
        for (age, maintenance, restarts) in
            [(DAEMON_AGE, true, true), (DAEMON_AGE, false, false), (DAEMON_AGE / 2, true, false)]
        {
            let mut history = CgroupHistory::default();
            run_for(&mut history, age);
            if maintenance {
                history.on_maintenance();
            }
            assert_eq!(
                history.on_empty(ExpectedProcesses::Optional),
                restarts.then_some(EmptyCgroup::Restart)
            );
        }
    }
}
