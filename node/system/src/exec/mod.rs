//! Programs as resources: starting, stopping, and adopting those that a previous node left running.
//!
//! The node can restart at any moment, because a record is written before a program is spawned, the program
//! enters its confinement before it runs, and its output does not depend on the node.

mod change;
pub(crate) mod check;
mod daemon;
mod environment_file;
mod error;
mod escapes;
mod exit_watch;
mod no_tcp;
mod output;
mod output_log;
mod secrets;
mod spawn;
mod stop;
mod subreaper;
mod trampoline;
mod undo;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    sync::Arc,
    time::Duration,
};

use tasuki_core::{
    config::{AtLeaseEnd, ExecConfig, ProgramLimits, without_secrets},
    group::containment::{UndoWhen, shared_daemons},
    ids::{BootId, Epoch, GroupName, ResourceName},
    time::WallTime,
};
use tokio::{sync::oneshot, task::spawn_blocking};

pub use self::{
    check::{CheckOutput, CheckProgram, read_all, run_check},
    error::ExecError,
    escapes::Findings,
    output_log::Line,
    spawn::{add_machine_variables, use_small_trampoline},
    trampoline::{TRAMPOLINE_COMMAND, trampoline},
};
use self::{
    escapes::{EscapeSearch, recapture_after},
    output::{Output, Outputs, reason},
    spawn::{Run, RunScope, SpawnedChild, describe},
};
use crate::{
    confinement::{Cell, Confinement, Part},
    containment::ContainmentRecords,
    isolation::{IsolationLock, ThawedDeadline},
    layout::Layout,
    process::ProcessId,
    records::{ExecRecord, Phase, Records},
};

/// Resolves with a description when a program exits by itself.
pub type ExitReceiver = oneshot::Receiver<String>;

/// One program, as a request describes it.
#[derive(Clone, Copy, Debug)]
pub struct Program<'a> {
    pub group: &'a GroupName,
    pub resource: &'a ResourceName,
    /// The epoch of the ownership that it runs under.
    pub epoch: Epoch,
    pub config: &'a ExecConfig,
    /// The `CLP_*` variables.
    pub environment: &'a BTreeMap<String, String>,
    /// The guard's action at lease expiry.
    pub at_lease_end: AtLeaseEnd,
    /// Its start command may start processes outside its confinement: the configuration says so, or was
    /// accepted before that was refused.
    pub may_live_elsewhere: bool,
}

/// A program that is up.
#[derive(Debug)]
pub struct StartedProgram {
    /// Resolves at its end, if it is asynchronous.
    pub ended: Option<ExitReceiver>,
    /// Warnings about its start, for the operator.
    pub remarks: Vec<String>,
}

impl StartedProgram {
    fn without_remarks(ended: Option<ExitReceiver>) -> Self {
        Self { ended, remarks: Vec::new() }
    }
}

/// Whether a program runs here.
#[derive(Debug)]
pub enum ProgramStatus {
    /// It runs; the receiver is there if it is asynchronous.
    Running(Option<ExitReceiver>),
    /// Nothing of it runs.
    Stopped,
}

/// Starts and stops programs.
#[derive(Clone, Debug)]
pub struct Launcher {
    layout: Layout,
    confinement: Confinement,
    records: Records<ExecRecord>,
    outputs: Outputs,
    /// Held from a record until its process exists, so that the guard finds both or neither (R43).
    isolation: IsolationLock,
    containment: ContainmentRecords,
    /// Whether the guard is to get the programs' stop commands.
    records_stops: bool,
    search: Arc<EscapeSearch>,
}

/// Interval of the search for escaped processes, and of size checks on log files that programs write directly.
const TEND_INTERVAL: Duration = Duration::from_secs(5);

impl Launcher {
    /// A launcher for the server that `layout` describes.
    #[must_use]
    pub fn new(layout: Layout, confinement: Confinement, boot: BootId) -> Self {
        let containment = ContainmentRecords::new(&layout, &boot);
        let records = Records::new(layout.resource_records(), boot);
        let search = Arc::new(EscapeSearch::new(&confinement, &containment));
        let outputs = Outputs::new(layout.logs(), layout.run_dir().join("pipes"), layout.output());
        Self {
            isolation: IsolationLock::new(&layout),
            layout,
            confinement,
            records,
            outputs,
            containment,
            records_stops: true,
            search,
        }
    }

    /// For OCF agents, which give the guard their stop commands themselves.
    #[must_use]
    pub fn for_agents(self) -> Self {
        Self { records_stops: false, ..self }
    }

    /// Starts a program and returns when it is up: a synchronous one when its command exits with 0, an
    /// asynchronous one as soon as it runs. A running program is left alone. One that the guard froze is
    /// thawed if it has the same epoch, and killed otherwise.
    ///
    /// # Errors
    /// If it is not up. None of its processes run then, unless the error says so. If an earlier start was never
    /// stopped, the stop command stays recorded: a container may have outlived that program (R47).
    pub async fn start(&self, program: Program<'_>) -> Result<StartedProgram, ExecError> {
        let cell = self.cell(&program, Part::Main);
        let not_isolated = self.isolation.permit().await;
        if let Some(RecordedState::Up(process)) = self.find_adoptable(&program)? {
            if cell.is_frozen().map_err(ExecError::io(cell_name(&cell)))? {
                tracing::info!(group = %program.group, resource = %program.resource, "thawed");
                cell.thaw().map_err(ExecError::io(cell_name(&cell)))?;
            }
            return Ok(StartedProgram::without_remarks(self.watch_adopted(&program, process)));
        }
        drop(not_isolated);
        let earlier_stop = self.containment.outstanding_stop(&cell.name());
        // Remove the remains of an interrupted start.
        self.kill(&cell).await?;
        let cell = self.confinement.new_cell(program.group, program.resource, &program.config.limits);
        let started = self.start_in(&program, &cell, earlier_stop).await;
        if started.is_err() {
            self.kill(&cell).await?;
            match earlier_stop {
                Some(_) => self.forget_processes(program.group, program.resource)?,
                None => self.forget(program.group, program.resource)?,
            }
        }
        started
    }

    /// Waits for the end of an isolation first.
    async fn spawn_unless_isolated(
        &self,
        run: &Run<'_>,
        output: fs::File,
    ) -> Result<SpawnedChild, ExecError> {
        let path = run.find_program()?;
        let _not_isolated = self.isolation.share().await;
        run.spawn_program(&path, output)
    }

    async fn start_in(
        &self,
        program: &Program<'_>,
        cell: &Cell,
        earlier_stop: Option<UndoWhen>,
    ) -> Result<StartedProgram, ExecError> {
        let config = program.config;
        let open_files = config.limits.open_files;
        let run =
            Run { leaves_processes: config.wait, open_files, ..self.build_run(program, &config.start, cell) };
        let (path, (output, file)) = (run.find_program()?, self.output(program, &run).await?);
        let stop = self.stop_command(program);
        let not_isolated = self.isolation.permit().await;
        let unlimited =
            apply_limits(cell, &config.limits).map_err(ExecError::io(run.masked_command_line()))?;
        if let Some(names) = shared_daemons(config) {
            cell.declare_shared_daemons(&names).map_err(ExecError::io("list of its shared daemons"))?;
        }
        self.write_record(program, Phase::Starting, None, None)?;
        self.record_stop_before_start(program, stop.as_ref(), earlier_stop)?;
        let begun = run.spawn_program(&path, file)?;
        let process = begun.id;
        self.write_record(program, Phase::Starting, process, None)?;
        drop(not_isolated);
        if let Some(leader) = process {
            cell.know_leader(leader);
        }
        let limit = config.start_timeout;
        let deadline = ThawedDeadline::after(limit);
        let too_long = || ExecError::Timeout {
            what: describe_timeout(&run.masked_command_line(), cell, &output),
            limit,
        };

        let mut executed = deadline.bound(begun.wait_for_exec()).await.ok_or_else(too_long)??;
        let process = executed.command.or(process);
        if !config.wait {
            if let (None, Ok(Some(status))) = (executed.command, executed.child.try_wait()) {
                return Err(exit_error(&run, status, &output));
            }
            self.write_record(program, Phase::Up, process, None)?;
            self.record_stop(program, stop.as_ref(), true)?;
            self.search.on_start(&cell.name());
            let ended = Some(self.watch_child(program, executed, output));
            return Ok(StartedProgram { ended, remarks: unlimited.into_iter().collect() });
        }
        let ended = deadline.bound(executed.wait()).await.ok_or_else(too_long)?;
        let status = ended.map_err(ExecError::io(run.masked_command_line()))?;
        if !status.success() {
            return Err(exit_error(&run, status, &output));
        }
        let remarks = recapture_after(&run, cell).await?;
        let runs = !cell.members().map_err(ExecError::io(run.masked_command_line()))?.is_empty();
        if !runs && !program.may_live_elsewhere {
            self.reject_unconfined_service(program, &run).await?;
        }
        self.write_record(program, Phase::Up, process, Some(runs))?;
        self.record_stop(program, stop.as_ref(), runs)?;
        self.search.on_start(&cell.name());
        Ok(StartedProgram { ended: None, remarks: unlimited.into_iter().chain(remarks).collect() })
    }

    /// If a start left no process but its check succeeds, another service manager runs the service, and would
    /// keep it running after lease expiry. Stops it, and fails.
    async fn reject_unconfined_service(&self, program: &Program<'_>, run: &Run<'_>) -> Result<(), ExecError> {
        let config = program.config;
        let Some(check) = &config.check else { return Ok(()) };
        let environment = run.environment.clone();
        let check_program = CheckProgram {
            command: &check.command,
            user: config.user.as_deref(),
            directory: config.directory.as_deref(),
            nice: 0,
            limit: check.timeout,
            environment: &environment,
        };
        if !self.run_check_program(check_program).await.is_ok_and(|seen| seen.code == 0) {
            return Ok(());
        }
        let stopped = match &config.stop {
            Some(command) => self.run_stop(program, command).await,
            None => Ok(()),
        };
        let but =
            stopped.err().map_or(String::new(), |error| format!("; it may still be running here: {error}"));
        let why = "exited and left nothing that Tasuki could stop, but its check succeeds: another service manager (systemd, a container engine) runs it, and would keep it running here after a failover";
        Err(ExecError::Elsewhere { what: run.masked_command_line(), why: format!("{why}{but}") })
    }

    /// Whether a program runs here; a running one is adopted. Starts and stops nothing. A frozen program
    /// counts as stopped: a start thaws it once there is a lease.
    ///
    /// # Errors
    /// If the records or processes cannot be read.
    pub fn probe(&self, program: Program<'_>) -> Result<ProgramStatus, ExecError> {
        let cell = self.cell(&program, Part::Main);
        if cell.is_frozen().map_err(ExecError::io(cell_name(&cell)))? {
            return Ok(ProgramStatus::Stopped);
        }
        Ok(match self.find_adoptable(&program)? {
            None | Some(RecordedState::Left) => ProgramStatus::Stopped,
            Some(RecordedState::Up(process)) => {
                self.record_missing_stop(&program)?;
                ProgramStatus::Running(self.watch_adopted(&program, process))
            }
            Some(RecordedState::Broken(why)) => {
                let (exit_tx, ended) = oneshot::channel();
                let _received = exit_tx.send(why.to_owned());
                ProgramStatus::Running(Some(ended))
            }
        })
    }

    #[must_use]
    pub fn is_frozen(&self, group: &GroupName, resource: &ResourceName) -> bool {
        self.confinement.cell(group, resource, Part::Main).is_frozen().unwrap_or(false)
    }

    /// Thaws a resource that has waited for its dependencies (R48). One of another epoch is killed instead.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub async fn resume(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        epoch: Epoch,
    ) -> Result<(), ExecError> {
        let cell = self.confinement.cell(group, resource, Part::Main);
        let not_isolated = self.isolation.permit().await;
        if !self.is_frozen(group, resource) {
            return Ok(());
        }
        if self.records.read(group, resource).ok().flatten().is_some_and(|record| record.epoch == epoch) {
            return cell.thaw().map_err(ExecError::io(cell_name(&cell)));
        }
        drop(not_isolated);
        self.kill(&cell).await
    }

    /// Whether a resource's cgroup has processes. `None` without cgroups, because a process can remove its mark.
    #[must_use]
    pub fn has_processes(&self, group: &GroupName, resource: &ResourceName) -> Option<bool> {
        if self.confinement.is_marked() {
            return None;
        }
        let members = self.confinement.cell(group, resource, Part::Main).members().ok()?;
        Some(!members.is_empty())
    }

    /// The programs that have processes or a record here.
    ///
    /// # Errors
    /// If the records or processes cannot be read.
    pub fn running(&self) -> Result<BTreeSet<(GroupName, ResourceName)>, ExecError> {
        let failed = || ExecError::io("listing running programs");
        let recorded = self.records.all().map_err(failed())?;
        let confined = self.confinement.running().map_err(failed())?;
        let recorded = recorded.into_iter().map(|record| (record.group, record.resource));
        Ok(recorded
            .chain(confined.into_keys())
            .chain(self.settings()?)
            .chain(self.pending_stops()?)
            .collect())
    }

    /// The programs that were left frozen or running at lease expiry, with their epochs. A new node must call
    /// this before it starts anything.
    ///
    /// # Errors
    /// If the records cannot be read.
    pub fn left_at_lease_end(&self) -> Result<Vec<(GroupName, ResourceName, Epoch)>, ExecError> {
        let records = self.records.all().map_err(ExecError::io("listing programs left at lease expiry"))?;
        let left = records.into_iter().filter(|record| record.content.at_lease_end != AtLeaseEnd::Stop);
        Ok(left.map(|record| (record.group, record.resource, record.epoch)).collect())
    }

    /// At most `most` of the last lines that a resource printed on this server since `since`, oldest first.
    ///
    /// # Errors
    /// If they cannot be read.
    pub async fn printed(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        most: usize,
        since: WallTime,
    ) -> io::Result<Vec<Line>> {
        let (outputs, group, resource) = (self.outputs.clone(), group.clone(), resource.clone());
        blocking(move || outputs.last_lines(&group, &resource, most, since)).await
    }

    /// Resumes capturing the output of running programs, bounds its size, and searches for processes that have left
    /// their cgroups. Spawn it once, when the node starts.
    pub fn tend(&self) -> impl Future<Output = ()> + Send + 'static {
        let launcher = self.clone();
        async move {
            let (outputs, records) = (launcher.outputs.clone(), launcher.records.clone());
            let recorded = move |group: &GroupName, resource: &ResourceName| {
                records.read(group, resource).is_ok_and(|record| record.is_some())
            };
            let mut result = blocking(move || outputs.resume(recorded)).await;
            let mut ticks = tokio::time::interval(TEND_INTERVAL);
            loop {
                if let Err(error) = &result {
                    tracing::warn!(%error, "cannot maintain the captured output");
                }
                let request = launcher.search.next_request(&mut ticks).await;
                let (logs, search) = (launcher.layout.logs(), launcher.search.clone());
                let pass = spawn_blocking(move || search.pass(request));
                let _a_disk_may_hang = tokio::time::timeout(TEND_INTERVAL, pass).await;
                result = blocking(move || output::rotate_oversized(&logs)).await;
            }
        }
    }

    fn find_adoptable(&self, program: &Program<'_>) -> Result<Option<RecordedState>, ExecError> {
        let name = || format!("{}/{}", program.group, program.resource);
        let record = self.records.read(program.group, program.resource).map_err(ExecError::io(name()))?;
        let members = self.cell(program, Part::Main).members().map_err(ExecError::io(name()))?;
        let Some(record) = record else {
            let left = "it has running processes but no record";
            return Ok((!members.is_empty()).then_some(RecordedState::Broken(left)));
        };
        // Without a lease, another server may have owned it meanwhile.
        let is_frozen = || self.cell(program, Part::Main).is_frozen().unwrap_or(true);
        if record.epoch != program.epoch && (record.content.at_lease_end != AtLeaseEnd::Stop || is_frozen()) {
            return Ok(Some(RecordedState::Left));
        }
        let record = record.content;
        let successor = || self.search.successor(&(program.group.clone(), program.resource.clone()));
        let process = record.process.filter(ProcessId::is_alive).or_else(successor);
        Ok(match record.phase {
            Phase::Starting => Some(RecordedState::Broken("its start was interrupted")),
            // The processes that it left have exited. Only a cgroup proves that: a mark can be removed.
            Phase::Up if record.left == Some(true) && members.is_empty() && !self.confinement.is_marked() => {
                None
            }
            Phase::Up if record.wait => Some(RecordedState::Up(None)),
            Phase::Up if process.is_some() => Some(RecordedState::Up(process)),
            Phase::Up if members.is_empty() => None,
            Phase::Up => Some(RecordedState::Broken("its program has ended; children of it still run")),
        })
    }

    fn build_run<'a>(&'a self, program: &Program<'a>, command: &'a [String], cell: &'a Cell) -> Run<'a> {
        let config = program.config;
        let mut environment = program.environment.clone();
        config.tell(&mut environment);
        Run {
            command,
            base: config.directory.as_deref().unwrap_or(self.layout.data_dir()),
            directory: config.directory.as_deref(),
            user: config.user.as_deref(),
            environment,
            scope: RunScope::Cell(cell),
            leaves_processes: false,
            open_files: None,
        }
    }

    fn cell(&self, program: &Program<'_>, part: Part) -> Cell {
        self.confinement.cell(program.group, program.resource, part)
    }

    async fn output(&self, program: &Program<'_>, run: &Run<'_>) -> Result<(Output, fs::File), ExecError> {
        let secrets = secrets::ProgramSecrets::read_async(run.command, &run.environment).await;
        self.outputs.open(program.group, program.resource, secrets).map_err(ExecError::io("captured output"))
    }

    fn write_record(
        &self,
        program: &Program<'_>,
        phase: Phase,
        process: Option<ProcessId>,
        left: Option<bool>,
    ) -> Result<(), ExecError> {
        let at_lease_end = match program.at_lease_end {
            AtLeaseEnd::Freeze if !self.confinement.can_freeze() => {
                let (group, resource) = (program.group, program.resource);
                tracing::error!(%group, %resource, "TSK-1073: freezing is not available here; it will be stopped instead");
                AtLeaseEnd::Stop
            }
            AtLeaseEnd::RunOn if self.confinement.is_marked() => AtLeaseEnd::Stop,
            configured => configured,
        };
        let content = ExecRecord { phase, wait: program.config.wait, process, left, at_lease_end };
        let written = self.records.write(program.group, program.resource, program.epoch, content);
        written.map_err(ExecError::io("record of what runs"))
    }

    /// The stop command goes first: without the program's record, nothing else would remove it.
    fn forget(&self, group: &GroupName, resource: &ResourceName) -> Result<(), ExecError> {
        let removed = self.containment.remove(&(group.clone(), resource.clone()));
        removed.map_err(ExecError::io("record of what runs"))?;
        self.forget_processes(group, resource)
    }

    /// A stop command that is recorded stays, as one of the [`pending_stops`](Self::pending_stops).
    fn forget_processes(&self, group: &GroupName, resource: &ResourceName) -> Result<(), ExecError> {
        self.records.remove(group, resource).map_err(ExecError::io("record of what runs"))
    }
}

/// A program's state according to its record and its processes.
enum RecordedState {
    /// Up, with its main process if it is asynchronous.
    Up(Option<ProcessId>),
    /// It has processes or a record, but is not up.
    Broken(&'static str),
    /// Left at lease expiry, under another epoch.
    Left,
}

/// Applies a program's limits. If that fails, the program runs without them, and this returns a warning.
fn apply_limits(cell: &Cell, limits: &ProgramLimits) -> io::Result<Option<String>> {
    if !limits.need_control_group() {
        return Ok(None);
    }
    cell.prepare()?;
    Ok(cell.limit(limits).err().map(|error| format!("TSK-1084: it runs without its limits here: {error}")))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)?
}

fn exit_error(run: &Run<'_>, status: std::process::ExitStatus, output: &Output) -> ExecError {
    ExecError::Failed {
        what: run.masked_command_line(),
        how: describe(status),
        code: status.code(),
        output: output.last_output(),
    }
}

/// Describes a command that timed out, with its processes and the end of its output.
fn describe_timeout(what: &str, cell: &Cell, output: &Output) -> String {
    let members = cell.members().unwrap_or_default();
    let commands: Vec<String> = members
        .iter()
        .filter_map(|member| {
            let line = fs::read(format!("/proc/{}/cmdline", member.pid)).ok()?;
            let args: Vec<_> = line.split(|byte| *byte == 0).map(String::from_utf8_lossy).collect();
            let command = output.mask(&without_secrets(args.iter().map(|arg| &**arg)));
            Some(format!("{} {}", member.pid, command.trim()))
        })
        .collect();
    format!("{what} (running: {}{})", commands.join(", "), output.last_output())
}

fn cell_name(cell: &Cell) -> String {
    format!("{}/{}", cell.group, cell.resource)
}

// Former names.
#[doc(hidden)]
pub use self::{
    CheckOutput as Seen, CheckProgram as Look, ExitReceiver as Ended, ProgramStatus as Found,
    StartedProgram as Started, run_check as run_look,
};
