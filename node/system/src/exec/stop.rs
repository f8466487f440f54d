//! Stops programs. A program counts as stopped when its processes are gone, whatever its stop command
//! reports.

use std::time::Duration;

use rustix::process::Signal;
use tasuki_core::{
    group::containment::UndoWhen,
    ids::{Epoch, GroupName, ResourceName},
    time::Timestamp,
};
use tokio::task::spawn_blocking;

use super::{ExecError, Launcher, Program, blocking, cell_name, describe_timeout, exit_error};
use crate::{
    clock,
    confinement::{Cell, ConfinementError, Part},
    isolation::ThawedDeadline,
    process::{self, ProcessId},
};

/// How long killed processes may take to exit. Longer suggests a hung disk.
const KILL_EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Processes that survive the stop command get SIGTERM after this.
const LEFTOVER_GRACE: Duration = Duration::from_secs(1);

impl Launcher {
    /// Stops a program, and returns when its processes are gone, with a warning if the stop command failed.
    ///
    /// Runs the stop command, or sends SIGTERM if there is none, waits until the stop timeout, then sends
    /// SIGKILL.
    ///
    /// # Errors
    /// If a killed process does not exit, or if the stop command fails and the start left no process whose
    /// exit could confirm the stop, or the program acts outside its cgroup and its check still succeeds.
    pub async fn stop(&self, program: Program<'_>) -> Result<Option<String>, ExecError> {
        let cell = self.cell(&program, Part::Main);
        // Frozen processes cannot exit by themselves.
        if cell.is_frozen().map_err(ExecError::io(cell_name(&cell)))? {
            self.kill(&cell).await?;
        }
        self.search_now(&cell.name()).await;
        let record = self.records.read(program.group, program.resource).ok().flatten();
        let record = record.map(|record| record.content);
        // After a failed restart, only the stop command's record has that knowledge.
        let acts_outside = self.containment.escape_of(&cell.name()).is_some()
            || record.is_none() && self.containment.outstanding_stop(&cell.name()) == Some(UndoWhen::Always);
        let process = record.as_ref().and_then(|record| record.process);
        // Only if it is alive: its pid may have been reused.
        if let Some(leader) = process.filter(|process| process.open().is_some()) {
            cell.know_leader(leader);
        }
        let deadline = ThawedDeadline::after(program.config.stop_timeout);
        let stop_result = match &program.config.stop {
            Some(command) => Some(self.run_stop(&program, command).await),
            None => None,
        };
        let grace = if matches!(stop_result, Some(Ok(()))) { LEFTOVER_GRACE } else { Duration::ZERO };
        self.terminate(&cell, grace, deadline).await?;
        let complaint = match stop_result {
            Some(Err(error)) if record.is_some_and(|record| record.left == Some(false)) => return Err(error),
            Some(Err(error)) if acts_outside && self.recorded_check(&cell.name()).await == Some(0) => {
                return Err(error);
            }
            Some(Err(error)) => Some(format!("its stop command failed, but nothing of it runs: {error}")),
            Some(Ok(())) | None => None,
        };
        self.forget(program.group, program.resource)?;
        Ok(complaint)
    }

    /// Kills a program that was left at lease expiry, if it has this epoch.
    ///
    /// # Errors
    /// If a killed process does not exit.
    pub async fn end_left(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        epoch: Epoch,
    ) -> Result<(), ExecError> {
        let record = self.records.read(group, resource).map_err(ExecError::io("record"))?;
        if record.is_none_or(|record| record.epoch != epoch) {
            return Ok(());
        }
        self.kill(&self.confinement.cell(group, resource, Part::Main)).await?;
        self.undo(group, resource).await?;
        self.forget(group, resource)
    }

    /// Stops all processes of a resource that is no longer configured.
    ///
    /// # Errors
    /// If a killed process does not exit.
    pub async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), ExecError> {
        let cell = self.confinement.cell(group, resource, Part::Main);
        let limit = if self.is_frozen(group, resource) { Duration::ZERO } else { KILL_EXIT_TIMEOUT };
        self.terminate(&cell, Duration::ZERO, ThawedDeadline::after(limit)).await?;
        self.kill(&self.confinement.cell(group, resource, Part::Stop)).await?;
        self.forget(group, resource)
    }

    pub(super) async fn run_stop(&self, program: &Program<'_>, command: &[String]) -> Result<(), ExecError> {
        let cell = self.cell(program, Part::Stop);
        let run = self.build_run(program, command, &cell);
        let (output, file) = self.output(program, &run).await?;
        let limit = program.config.stop_timeout;
        let begun = self.spawn_unless_isolated(&run, file).await;
        let waited = ThawedDeadline::after(limit).bound(async {
            let mut child = begun?.wait_for_exec().await?.child;
            child.wait().await.map_err(ExecError::io(run.masked_command_line()))
        });
        let result = match waited.await {
            None => Err(ExecError::Timeout {
                what: describe_timeout(&run.masked_command_line(), &cell, &output),
                limit,
            }),
            Some(Ok(status)) if !status.success() => Err(exit_error(&run, status, &output)),
            Some(other) => other.map(|_| ()),
        };
        self.kill(&cell).await?;
        result
    }

    /// SIGTERM after `grace`, SIGKILL after `deadline`; returns when nothing is left.
    pub(super) async fn terminate(
        &self,
        cell: &Cell,
        grace: Duration,
        deadline: ThawedDeadline,
    ) -> Result<(), ExecError> {
        let owned_cell = cell.clone();
        let ended = blocking(move || {
            // Descendants are moved back, so that they get the signals.
            for process in owned_cell.escaped().iter().filter(|process| !process.is_in_container()) {
                let _killed_later_otherwise = owned_cell.admit(process.id);
            }
            if owned_cell.wait_until_empty(clock::now() + grace.min(deadline.remaining()))? {
                return Ok(());
            }
            for member in owned_cell.members()? {
                member.signal(Signal::TERM);
                member.signal(Signal::CONT);
            }
            while !owned_cell.wait_until_empty(clock::now() + deadline.remaining())?
                && !deadline.remaining().is_zero()
            {}
            Ok(())
        });
        ended.await.map_err(ExecError::io(cell_name(cell)))?;
        self.kill(cell).await
    }

    pub(super) async fn kill(&self, cell: &Cell) -> Result<(), ExecError> {
        let (killed, search, records) = (cell.clone(), self.search.clone(), self.containment.clone());
        let result = spawn_blocking(move || {
            let (deadline, is_main) = (clock::now() + KILL_EXIT_TIMEOUT, killed.part == Part::Main);
            if is_main {
                let recorded = records.escape_of(&killed.name()).unwrap_or_default().processes;
                kill_descendants(&killed, recorded, deadline)?;
            }
            killed.kill_and_wait(deadline)?;
            killed.remove()?;
            if is_main {
                search.forget(&killed.name());
            }
            Ok(())
        });
        let result = result.await.map_err(|error| ConfinementError::Io(std::io::Error::other(error)));
        result
            .and_then(|result| result)
            .map_err(|source| ExecError::NotEnded { what: cell_name(cell), source })
    }
}

/// Kills a resource, and waits for the `known` processes and all other descendants outside its cgroup.
fn kill_descendants(
    cell: &Cell,
    mut known: Vec<ProcessId>,
    deadline: Timestamp,
) -> Result<(), ConfinementError> {
    let escaped = || cell.escaped().into_iter().map(|process| process.id);
    // A successor has no subreaper, so its children are found only while it lives.
    known.extend(escaped());
    cell.kill()?;
    loop {
        let new: Vec<_> = escaped().filter(|process| !known.contains(process)).collect();
        known.extend(new);
        known.retain(ProcessId::is_alive);
        if known.is_empty() {
            return Ok(());
        }
        if clock::now() >= deadline {
            return Err(ConfinementError::StillThere { pids: known.iter().map(|it| it.pid).collect() });
        }
        known.iter().for_each(|process| process.signal(Signal::KILL));
        process::wait_for_an_end(&known.iter().filter_map(ProcessId::open).collect::<Vec<_>>(), 10);
    }
}
