//! Hands the programs' stop commands to the guard, and runs those that it has left (R47).

use std::{cmp::Reverse, time::Duration};

use tasuki_core::{
    config::AtLeaseEnd,
    group::{cleanup::Name, containment::UndoWhen},
    ids::{GroupName, ResourceName},
};

use super::{CheckOutput, CheckProgram, ExecError, Launcher, Program, no_tcp::NO_TCP_VARIABLE};
use crate::{
    confinement::Part,
    containment::{StopCommand, check_reports_stop},
};

/// The limit of a stop command for which no work is known. It may wait forever for a daemon that was killed.
const PRECAUTION_TIMEOUT: Duration = Duration::from_secs(20);

impl Launcher {
    /// May block on a disk, because the guard must not have to search for the programs.
    pub(super) fn stop_command(&self, program: &Program<'_>) -> Option<StopCommand> {
        let (config, cell) = (program.config, self.cell(program, Part::Stop));
        let stop = config.stop.as_ref().filter(|_| self.records_stops)?;
        let resolved = |command: &[String]| {
            let path = self.build_run(program, command, &cell).find_program().ok();
            let path = path.and_then(|path| path.into_os_string().into_string().ok());
            let program = path.or_else(|| command.first().cloned());
            program.into_iter().chain(command.iter().skip(1).cloned()).collect()
        };
        Some(StopCommand {
            when: UndoWhen::of(config, None),
            command: resolved(stop),
            check: config.check.as_ref().map(|check| resolved(&check.command)),
            environment: self.build_run(program, stop, &cell).whole_environment(),
            user: config.user.clone(),
            directory: config.directory.clone(),
            timeout: config.stop_timeout,
            needs: self.search.footprint(program.group).needs(program.resource),
        })
    }

    /// Replaces the records of an earlier start. Until the new start succeeds, the guard runs the stop command whenever
    /// it would have run the `earlier` one.
    pub(super) fn record_stop_before_start(
        &self,
        program: &Program<'_>,
        stop: Option<&StopCommand>,
        earlier: Option<UndoWhen>,
    ) -> Result<(), ExecError> {
        let (group, resource, records) = (program.group, program.resource, &self.containment);
        let replaced = match stop {
            Some(stop) => {
                let when = UndoWhen::while_starting(program.config, earlier);
                records.stops.write(group, resource, program.epoch, StopCommand { when, ..stop.clone() })
            }
            None => records.stops.remove(group, resource),
        };
        replaced
            .and_then(|()| records.escapes.remove(group, resource))
            .map_err(ExecError::io("record of its stop command"))
    }

    /// For a program that is up. `left_processes` is whether its start has left any in its cgroup.
    pub(super) fn record_stop(
        &self,
        program: &Program<'_>,
        stop: Option<&StopCommand>,
        left_processes: bool,
    ) -> Result<(), ExecError> {
        let Some(stop) = stop else { return Ok(()) };
        let when = match UndoWhen::of(program.config, Some(left_processes)) {
            // A mark can be removed, so its absence proves nothing.
            UndoWhen::CgroupIsEmpty if self.confinement.is_marked() => UndoWhen::KnownOutside,
            when => when,
        };
        let stop = StopCommand { when, ..stop.clone() };
        let written = self.containment.stops.write(program.group, program.resource, program.epoch, stop);
        written.map_err(ExecError::io("record of its stop command"))
    }

    /// For a running program that an older version has started.
    pub(super) fn record_missing_stop(&self, program: &Program<'_>) -> Result<(), ExecError> {
        let name = (program.group.clone(), program.resource.clone());
        if program.config.stop.is_none() || self.containment.stop_of(&name).is_some() {
            return Ok(());
        }
        let record = self.records.read(program.group, program.resource).ok().flatten();
        let left = record.and_then(|record| record.content.left).unwrap_or(true);
        self.record_stop(program, self.stop_command(program).as_ref(), left)
    }

    /// The programs whose effect only their stop command ends, and that need a lease.
    ///
    /// # Errors
    /// If the records cannot be read.
    pub fn settings(&self) -> Result<Vec<Name>, ExecError> {
        let stops = self.containment.stops.all().map_err(ExecError::io("listing stop commands"))?;
        let runs_on = |(group, resource): &Name| {
            let record = self.records.read(group, resource).ok().flatten();
            record.is_some_and(|record| record.content.at_lease_end == AtLeaseEnd::RunOn)
        };
        let settings = stops.into_iter().filter(|stop| stop.content.when == UndoWhen::Always);
        Ok(settings.map(|stop| (stop.group, stop.resource)).filter(|name| !runs_on(name)).collect())
    }

    /// The programs that have a stop command left to run, because the guard killed them or their restart failed.
    /// Dependents come first.
    ///
    /// # Errors
    /// If the records cannot be read.
    pub fn pending_stops(&self) -> Result<Vec<Name>, ExecError> {
        let mut stops = self.containment.stops.all().map_err(ExecError::io("listing stop commands"))?;
        stops.retain(|stop| matches!(self.records.read(&stop.group, &stop.resource), Ok(None)));
        stops.sort_by_key(|stop| Reverse(stop.content.needs.len()));
        Ok(stops.into_iter().map(|stop| (stop.group, stop.resource)).collect())
    }

    /// Runs the recorded stop command of a program whose group is lost: its cgroup may not have held all of it.
    ///
    /// # Errors
    /// If the program is known to act outside its cgroup, the command fails, and no check shows that it has stopped.
    /// Without that knowledge the search for strays judges the check, which may be reaching the new owner.
    pub async fn undo(&self, group: &GroupName, resource: &ResourceName) -> Result<(), ExecError> {
        let name = (group.clone(), resource.clone());
        let Some(mut stop) = self.containment.stop_of(&name) else { return Ok(()) };
        let escape = self.containment.escape_of(&name);
        if !stop.is_needed(escape.as_ref()) {
            stop.timeout = stop.timeout.min(PRECAUTION_TIMEOUT);
            stop.environment.insert(NO_TCP_VARIABLE.to_owned(), "1".to_owned());
        }
        if self.is_frozen(group, resource) {
            self.kill(&self.confinement.cell(group, resource, Part::Main)).await?;
        }
        let error = match self.run_recorded(&stop, &stop.command).await {
            Ok(seen) if seen.code == 0 => return Ok(()),
            Ok(seen) => ExecError::Failed {
                what: format!("the stop command of {resource}"),
                how: format!("exit code {}", seen.code),
                code: Some(seen.code),
                output: if seen.first_line.is_empty() {
                    String::new()
                } else {
                    format!(": {}", seen.first_line)
                },
            },
            Err(error) => error,
        };
        if stop.is_needed(escape.as_ref())
            && !self.recorded_check(&name).await.is_some_and(check_reports_stop)
        {
            return Err(error);
        }
        tracing::info!(%group, %resource, %error, "the stop command failed, but nothing is known to be left");
        Ok(())
    }

    /// The exit code of the check that was recorded with the stop command.
    pub(super) async fn recorded_check(&self, name: &Name) -> Option<i32> {
        let stop = self.containment.stop_of(name)?;
        Some(self.run_recorded(&stop, stop.check.as_ref()?).await.ok()?.code)
    }

    async fn run_recorded(&self, stop: &StopCommand, command: &[String]) -> Result<CheckOutput, ExecError> {
        let (user, directory) = (stop.user.as_deref(), stop.directory.as_deref());
        let (limit, environment) = (stop.timeout, &stop.environment);
        self.run_check_program(CheckProgram { command, user, directory, nice: 0, limit, environment }).await
    }
}
