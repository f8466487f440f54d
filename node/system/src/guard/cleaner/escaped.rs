//! Ends what a resource does outside its cgroup: kills its escaped processes, and runs its stop command (R47).

use std::{collections::VecDeque, ffi::OsStr, process::Command};

use nix::unistd::Pid;
use rustix::process::Signal;
use tasuki_core::{
    group::cleanup::{AgentCall, AgentStop, Event, Name, Work},
    time::Timestamp,
};

use super::{Cleaner, logged, read};
use crate::{
    clock,
    confinement::{ConfinementError, Part},
    containment::{Escape, StopCommand, check_reports_stop},
    exec::TRAMPOLINE_COMMAND,
    guard::agent_call,
    process::ProcessId,
};

/// `OCF_NOT_RUNNING`.
const NOT_RUNNING: i32 = 7;

/// The part of a resource that is outside its cgroup.
#[derive(Debug, Default)]
pub(super) struct Outside {
    pub(super) processes: Vec<ProcessId>,
    /// Set if the guard has to run it.
    stop: Option<StopCommand>,
    /// The node's last record.
    escape: Option<Escape>,
}

/// Translates the exit code of a program's check to that of an agent's `monitor`.
pub(super) fn as_monitor_code(code: i32) -> i32 {
    if check_reports_stop(code) { NOT_RUNNING } else { code }
}

impl Outside {
    pub(super) fn has_stop(&self) -> bool {
        self.stop.is_some()
    }

    pub(super) fn kill(&self) -> Result<(), ConfinementError> {
        let alive = self.processes.iter().filter(|process| process.is_alive());
        let pids: Vec<i32> =
            alive.inspect(|process| process.signal(Signal::KILL)).map(|process| process.pid).collect();
        if pids.is_empty() { Ok(()) } else { Err(ConfinementError::StillThere { pids }) }
    }

    /// Starts the stop command or the check. The error is the exit code of a call that needs no process.
    pub(super) fn call(&self, call: AgentCall, trampoline: &OsStr) -> Result<Pid, Option<i32>> {
        let stop = self.stop.as_ref().ok_or(None)?;
        let is_certain = stop.is_needed(self.escape.as_ref());
        let words = match call {
            AgentCall::Stop => &stop.command,
            // Many stop commands fail for a daemon that has died.
            AgentCall::Monitor => stop.check.as_ref().ok_or((!is_certain).then_some(NOT_RUNNING))?,
        };
        let mut command = Command::new(trampoline);
        command.args([TRAMPOLINE_COMMAND, "--for", "guard", "--parent", &std::process::id().to_string()]);
        if let Some(user) = &stop.user {
            command.args(["--user", user]);
        }
        command.arg("--dir").arg(stop.directory.as_deref().unwrap_or("/".as_ref())).arg("--").args(words);
        logged("start a stop command", agent_call::start_silent(command, &stop.environment)).ok_or(None)
    }
}

impl Cleaner {
    /// The work for the records of the `wanted` resources; `None` if they cannot be read. Their cgroups must be known.
    pub(super) fn find_outside(&mut self, wanted: impl Fn(&Name) -> bool) -> Option<Vec<(Name, Work)>> {
        // A part that has just ended still has its records.
        let wanted = |name: &Name| wanted(name) && self.gone.iter().all(|(of, _)| of != name);
        let escapes = read("read the records of escaped processes", &self.containment.escapes, wanted)?;
        let stops = read("read the records of stop commands", &self.containment.stops, wanted)?;
        let mut work = Vec::new();
        for (name, escape) in escapes {
            let outside = &mut self.targets.entry(name.clone()).or_default().outside;
            let new: Vec<_> = escape.processes.iter().filter(|it| !outside.processes.contains(it)).collect();
            outside.processes.extend(new);
            outside.escape = Some(escape);
            work.push((name, Work::Processes));
        }
        for (name, stop) in stops {
            let target = self.targets.entry(name.clone()).or_default();
            if !stop.when.applies(target.had_processes, target.outside.escape.is_some()) {
                continue;
            }
            let (needs, timeout) = (stop.needs.clone(), stop.timeout);
            work.push((name, Work::Agent(AgentStop { needs, holds_address: false, timeout })));
            target.outside.stop = Some(stop);
        }
        Some(work)
    }

    /// Finds the descendants that have escaped since the node's last search, until `deadline`. They are killed with
    /// their resource, or else moved into its cgroup, which freezes them if it is frozen.
    pub(in crate::guard) fn sweep(&mut self, deadline: Timestamp) {
        let cells = if self.confinement.is_marked() { Ok(Vec::new()) } else { self.confinement.cells() };
        let mut cells: VecDeque<_> =
            cells.into_iter().flatten().filter(|cell| cell.part == Part::Main).collect();
        let (mut work, mut seen) = (Vec::new(), Vec::new());
        while let Some(cell) = cells.pop_front().filter(|_| clock::now() < deadline) {
            let target = self.targets.get_mut(&cell.name());
            let mut killed = target.filter(|target| target.cells.iter().any(|cell| cell.part == Part::Main));
            if killed.is_none() && !cell.is_frozen().unwrap_or(true) {
                continue;
            }
            let mut escaped = cell.escaped();
            escaped.retain(|process| !seen.contains(&process.id));
            for process in &escaped {
                seen.push(process.id);
                if killed.is_some() || cell.recapture(process).is_err() {
                    process.id.signal(Signal::KILL);
                }
                if let Some(target) = &mut killed {
                    target.outside.processes.push(process.id);
                    work.push((cell.name(), Work::Processes));
                }
            }
            // They may have forked meanwhile.
            cells.extend((!escaped.is_empty()).then_some(cell));
        }
        self.on_event(Event::Found { work, deadline: deadline.max(clock::now()) });
    }
}
