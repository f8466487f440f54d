//! Ends what a resource does outside its cgroup: kills its escaped processes, and runs its stop command (R47).

use std::{ffi::OsStr, process::Command};

use nix::unistd::Pid;
use rustix::process::Signal;
use tasuki_core::{
    group::{
        cleanup::{AgentCall, AgentStop, Event, Name, Work},
        containment::UndoWhen,
    },
    time::Timestamp,
};

use super::{Cleaner, logged, read};
use crate::{
    clock,
    confinement::{ConfinementError, Lineage, Part},
    containment::{StopCommand, check_reports_stop},
    exec::TRAMPOLINE_COMMAND,
    guard::agent_call,
    process::ProcessId,
};

/// `OCF_NOT_RUNNING`.
const NOT_RUNNING: i32 = 7;

/// The part of a resource that is outside its cgroup.
#[derive(Debug, Default)]
pub(super) struct Outside {
    processes: Vec<ProcessId>,
    /// Set if the guard has to run it.
    stop: Option<StopCommand>,
    /// More than an empty cgroup suggests that there is something to stop.
    is_certain: bool,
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
        let alive = self.processes.iter().filter(|process| process.open().is_some());
        let pids: Vec<i32> =
            alive.inspect(|process| process.signal(Signal::KILL)).map(|process| process.pid).collect();
        if pids.is_empty() { Ok(()) } else { Err(ConfinementError::StillThere { pids }) }
    }

    /// Starts the stop command or the check. The error is the exit code of a call that needs no process.
    pub(super) fn call(&self, call: AgentCall, trampoline: &OsStr) -> Result<Pid, Option<i32>> {
        let stop = self.stop.as_ref().ok_or(None)?;
        let words = match call {
            AgentCall::Stop => &stop.command,
            // Many stop commands fail for a daemon that has died.
            AgentCall::Monitor => stop.check.as_ref().ok_or((!self.is_certain).then_some(NOT_RUNNING))?,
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
            let new: Vec<_> =
                escape.processes.into_iter().filter(|it| !outside.processes.contains(it)).collect();
            outside.processes.extend(new);
            outside.is_certain = true;
            work.push((name, Work::Processes));
        }
        for (name, stop) in stops {
            let target = self.targets.entry(name.clone()).or_default();
            target.outside.is_certain |= stop.when == UndoWhen::Always;
            if !stop.when.applies(target.had_processes, target.outside.is_certain) {
                work.push((name, Work::Processes));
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
        let has_cells = self.confinement.cells().is_ok_and(|cells| !cells.is_empty());
        let lineage = Lineage::new(&self.confinement, std::process::id().cast_signed()).filter(|_| has_cells);
        let Some(mut lineage) = lineage else { return };
        logged("list the processes", lineage.update(Some(deadline)));
        let mut work = Vec::new();
        for (name, process) in lineage.escaped() {
            let cell = self.confinement.cell(&name.0, &name.1, Part::Main);
            let is_killed =
                |target: &&mut super::Target| target.cells.iter().any(|cell| cell.part == Part::Main);
            if let Some(target) = self.targets.get_mut(&name).filter(is_killed) {
                process.signal(Signal::KILL);
                target.outside.processes.push(process);
                work.push((name, Work::Processes));
            } else if cell.is_frozen().unwrap_or(true) && cell.admit(process).is_err() {
                process.signal(Signal::KILL);
            }
        }
        self.on_event(Event::Found { work, deadline: deadline.max(clock::now()) });
    }
}
