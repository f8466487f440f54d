//! Runs OCF (Open Cluster Framework) resource agents.
//!
//! An agent may set up kernel state, such as an address or a mount. Its stop command is therefore recorded
//! before the start, and the guard runs it at lease expiry. Only the `monitor` action can tell whether a
//! resource runs.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, Reload, ResourceRequest, RunStatus};
use tasuki_app::shim::ALONE;
use tasuki_core::{
    config::{AtLeaseEnd, ExecConfig, MountUsers, ResourceKind},
    group::cleanup::{AgentStop, monitor_command},
    ids::{BootId, GroupName, ResourceName},
    types::{Call, OCF, OcfAgent, OcfCode, POSTGRESQL_AGENT},
};
use tasuki_system::{
    exec::{ExecError, Launcher, Program, add_machine_variables, read_all, run_check},
    layout::Layout,
    records::{Records, Undo},
};
use tasuki_volume::device::DEVICE_DIRECTORY;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::{
    Agent, Name,
    disk::Claims,
    exec::failed,
    record_error,
    rehearsal::{Candidate, Validation, disks, need::Need, rota::Permit},
    unsupported_type,
};
use crate::ocf_catalog::{AgentDirs, MAX_OUTPUT, OcfAgents, check_program, error_message, run_action};

/// The pause before an address that has not arrived is taken again.
const RETAKE_DELAY: Duration = Duration::from_secs(1);

/// The CPU time of `meta-data` and `validate-all` of a shell agent.
const VALIDATION_COST: Duration = Duration::from_millis(50);

/// The OCF resources on this server.
#[derive(Debug)]
pub(super) struct Agents {
    launcher: Launcher,
    records: Records<Undo>,
    dirs: AgentDirs,
    catalog: OcfAgents,
    base: PathBuf,
    /// The block devices of `Filesystem` agents.
    disks: Arc<Claims>,
}

/// The result of an agent's `monitor` action.
enum MonitorResult {
    Up,
    Down,
    /// The agent cannot work on this server, so the state is unknown.
    Unfit(String),
    Broken(String),
}

impl Agents {
    pub(super) fn new(layout: &Layout, boot: &BootId, launcher: Launcher, disks: Arc<Claims>) -> Self {
        let notes = AgentDirs::of(layout);
        if let Err(error) = notes.init(boot) {
            tracing::error!(%error, "TSK-1307: cannot create the state directory for OCF agents");
        }
        let set_up = Records::new(layout.records_of(OCF), boot.clone());
        let catalog = OcfAgents::new(layout);
        Self {
            launcher: launcher.for_agents(),
            records: set_up,
            dirs: notes,
            catalog,
            base: layout.data_dir().to_owned(),
            disks,
        }
    }

    fn programs(&self, request: &ResourceRequest, call: Call) -> Result<ExecConfig, AgentError> {
        let programs = request.kind.programs(&request.resource, call).map(Cow::into_owned);
        let mut programs = programs.ok_or_else(|| unsupported_type(request))?;
        // Every call gets the same variables. The cluster's `OCF_` ones describe the other instances, and take precedence.
        for (name, value) in &request.environment {
            if name.starts_with("OCF_") || !programs.environment.contains_key(name) {
                programs.environment.insert(name.clone(), value.clone());
            }
        }
        add_machine_variables(&mut programs.environment);
        self.dirs.add_to_environment(&mut programs.environment);
        Ok(programs)
    }

    async fn run_monitor(&self, request: &ResourceRequest) -> Result<MonitorResult, AgentError> {
        let programs = self.programs(request, Call::Probe)?;
        let Some(check) = &programs.check else { return Err(unsupported_type(request)) };
        let probe = check_program(&check.command, check.timeout, &programs.environment);
        let (code, output) = match read_all(probe, &self.base, MAX_OUTPUT).await {
            Ok(answer) => answer,
            Err(error @ (ExecError::Missing { .. } | ExecError::NotExecutable { .. })) => {
                return Ok(MonitorResult::Unfit(error.to_string()));
            }
            Err(error) => return Err(failed(error)),
        };
        let why = || format!("{} (exit code {code}): {}", OcfCode::meaning(code), error_message(&output));
        Ok(match OcfCode::of(code) {
            OcfCode::Ok | OcfCode::Promoted => MonitorResult::Up,
            OcfCode::NotRunning => MonitorResult::Down,
            OcfCode::Unfit | OcfCode::Misconfigured => MonitorResult::Unfit(why()),
            OcfCode::Failed => MonitorResult::Broken(why()),
        })
    }

    fn has_record(&self, request: &ResourceRequest) -> Result<bool, AgentError> {
        let record = self.records.read(&request.group, &request.resource).map_err(record_error)?;
        Ok(record.is_some())
    }

    fn record(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        let mut programs = self.programs(request, Call::Stop)?;
        // The guard runs this command without access to the cluster.
        programs.environment.insert(ALONE.to_owned(), "1".to_owned());
        let undo = Undo {
            command: programs.stop.unwrap_or_default(),
            environment: programs.environment,
            only_programs: request.kind.has_only_programs(),
        };
        self.records.write(&request.group, &request.resource, request.epoch, undo).map_err(record_error)
    }

    /// Takes over a running resource. PostgreSQL's supervisor is replaced if another version started it.
    async fn adopt(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        self.disks.record(request)?;
        self.record(request)?;
        if request.kind.is_postgresql()
            && let Err(error) = self.replace_supervisor(request, "upgrade").await
        {
            tracing::warn!(resource = %request.resource, %error, "its supervisor stays at the earlier version");
        }
        Ok(())
    }

    /// The new supervisor must begin in the instance's cgroup.
    async fn replace_supervisor(&self, request: &ResourceRequest, action: &str) -> Result<(), AgentError> {
        let programs = self.programs(request, Call::Start)?;
        let command = [POSTGRESQL_AGENT.to_owned(), action.to_owned()];
        self.launcher
            .change(program(request, &programs), &command, programs.start_timeout)
            .await
            .map_err(failed)
    }

    /// Kills the resource's remaining processes and removes its record.
    async fn forget(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.launcher.clean(group, resource).await.map_err(failed)?;
        self.records.remove(group, resource).map_err(record_error)
    }

    async fn run_start(
        &self,
        request: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        let ResourceRequest { group, resource, .. } = request;
        let earlier = self.records.read(group, resource).map_err(record_error)?;
        self.record(request)?;
        let programs = self.programs(request, Call::Start)?;
        let error = match self.launcher.start(program(request, &programs)).await {
            Ok(started) => {
                remarks.extend(started.remarks);
                return Ok(());
            }
            Err(error) => error,
        };
        if let Some(refused) = permanent_error(&error) {
            // The agent refused before it changed anything, so an earlier start still needs its own stop command.
            self.launcher.clean(group, resource).await.map_err(failed)?;
            match earlier {
                Some(earlier) => self.records.write(group, resource, earlier.epoch, earlier.content),
                None => self.records.remove(group, resource),
            }
            .map_err(record_error)?;
            return Err(refused);
        }
        if let Err(error) = self.stop_resource(request, remarks).await {
            tracing::warn!(resource = %request.resource, %error, "the failed start may have left partial state");
        }
        Err(failed(error))
    }

    /// Starts an agent that moves an address by an API, until its `monitor` confirms it. A call of the previous owner
    /// may take effect after this one's.
    async fn take_address(
        &self,
        request: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        if self.has_record(request)? && matches!(self.run_monitor(request).await, Ok(MonitorResult::Up)) {
            return self.record(request);
        }
        let deadline = Instant::now() + request.kind.limits().0;
        loop {
            self.launcher.clean(&request.group, &request.resource).await.map_err(failed)?;
            self.run_start(request, remarks).await?;
            let why = match self.run_monitor(request).await {
                Ok(MonitorResult::Up) => return Ok(()),
                Ok(MonitorResult::Down) => "not running".to_owned(),
                Ok(MonitorResult::Unfit(why) | MonitorResult::Broken(why)) => why,
                Err(error) => error.to_string(),
            };
            if Instant::now() >= deadline {
                self.drop_address(request).await?;
                return Err(AgentError::Failed(format!(
                    "TSK-1971: the address has not arrived: after each start, its monitor reports: {why}"
                )));
            }
            sleep(RETAKE_DELAY).await;
        }
    }

    /// Its stop command is local, and the agent is not asked: the API points here until the next owner calls it.
    async fn drop_address(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        // An interrupted start could still add the address.
        self.launcher.clean(&request.group, &request.resource).await.map_err(failed)?;
        let programs = self.programs(request, Call::Stop)?;
        match self.launcher.stop(program(request, &programs)).await.map_err(failed)? {
            Some(complaint) => Err(AgentError::Failed(complaint)),
            None => self.forget(&request.group, &request.resource).await,
        }
    }

    async fn stop_resource(
        &self,
        request: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        if request.kind.moves_address() {
            return self.drop_address(request).await;
        }
        if !self.has_record(request)?
            && matches!(self.run_monitor(request).await?, MonitorResult::Down | MonitorResult::Unfit(_))
        {
            return self.forget(&request.group, &request.resource).await;
        }
        let programs = self.programs(request, Call::Stop)?;
        let complaint = match self.launcher.stop(program(request, &programs)).await {
            Ok(complaint) => complaint.map(AgentError::Failed),
            Err(error @ ExecError::NotEnded { .. }) => return Err(failed(error)),
            Err(error) => Some(failed(error)),
        };
        if let Some(error) = complaint {
            // After any failed stop, verify that the resource is down.
            let problem = match self.run_monitor(request).await {
                Ok(MonitorResult::Down) => None,
                // Its remaining processes are killed, like any program that does not stop.
                _ if request.kind.has_only_programs() => None,
                Ok(MonitorResult::Up) => Some("running".to_owned()),
                Ok(MonitorResult::Unfit(why) | MonitorResult::Broken(why)) => Some(why),
                Err(error) => Some(error.to_string()),
            };
            if let Some(problem) = problem {
                return Err(AgentError::Failed(format!(
                    "after the stop, its monitor reports: {problem}; {error}"
                )));
            }
            remarks.push(format!("it is not running, although its stop failed: {error}"));
        }
        self.forget(&request.group, &request.resource).await
    }
}

#[async_trait]
impl Agent for Agents {
    async fn start(
        &self,
        request: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        self.launcher.resume(&request.group, &request.resource, request.epoch).await.map_err(failed)?;
        if request.kind.moves_address() {
            return self.take_address(request, remarks).await.map(|()| None);
        }
        match self.run_monitor(request).await? {
            MonitorResult::Up => return self.adopt(request).await.map(|()| None),
            // An earlier start may have half completed.
            MonitorResult::Broken(_) => {
                self.record(request)?;
                self.stop_resource(request, remarks).await?;
                // The start would fail too, with a less useful message.
                if request.kind.has_only_programs()
                    && let MonitorResult::Broken(why) = self.run_monitor(request).await?
                {
                    return Err(AgentError::Unfit(why));
                }
            }
            MonitorResult::Down | MonitorResult::Unfit(_) => {
                self.launcher.clean(&request.group, &request.resource).await.map_err(failed)?
            }
        }
        self.disks.acquire(request).await?;
        self.run_start(request, remarks).await?;
        self.disks.record(request).map(|_| None)
    }

    async fn stop(&self, request: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        if self.has_record(request)? {
            self.disks.thaw(request).await?;
        }
        self.stop_resource(request, remarks).await?;
        // The agent has ended the users that its parameters allow it to.
        let until = Instant::now() + request.kind.limits().1;
        self.disks.release(&request.group, &request.resource, until, MountUsers::Wait, remarks).await
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        // Its `monitor` would hang. A start thaws it.
        if self.launcher.is_frozen(&request.group, &request.resource) {
            return Ok(RunStatus::Stopped);
        }
        // An outage of the API must not fail an adoption. The first check follows at once.
        if request.kind.moves_address() {
            return match self.has_record(request)? {
                true => self.record(request).map(|()| RunStatus::Running(None)),
                false => Ok(RunStatus::Stopped),
            };
        }
        let why = match self.run_monitor(request).await? {
            MonitorResult::Up => return self.adopt(request).await.map(|()| RunStatus::Running(None)),
            MonitorResult::Down => return Ok(RunStatus::Stopped),
            MonitorResult::Unfit(_) if !self.has_record(request)? => return Ok(RunStatus::Stopped),
            MonitorResult::Unfit(why) | MonitorResult::Broken(why) => why,
        };
        let (tx, ended) = oneshot::channel();
        let _received = tx.send(why);
        Ok(RunStatus::Running(Some(ended)))
    }

    async fn is_running_unmanaged(&self, request: &ResourceRequest) -> Result<bool, AgentError> {
        Ok(!self.has_record(request)? && matches!(self.run_monitor(request).await?, MonitorResult::Up))
    }

    /// Also updates the recorded parameters, which the stop uses.
    async fn reload(&self, request: &ResourceRequest) -> Result<Reload, AgentError> {
        let record = self.records.read(&request.group, &request.resource).map_err(record_error)?;
        let Some(record) = record else { return Ok(Reload::NotTaken) };
        let programs = self.programs(request, Call::Reload)?;
        let changed = changed_parameters(&record.content.environment, &programs.environment);
        if !self.catalog.can_reload(&request.kind.type_name().into(), &changed).await {
            return Ok(Reload::NotTaken);
        }
        if request.kind.is_postgresql() {
            self.replace_supervisor(request, "reload-agent").await?;
            return self.record(request).map(|()| Reload::Taken);
        }
        let seen = run_action(&programs, &self.base).await.map_err(failed)?;
        if seen.code != 0 {
            let why =
                format!("{} (exit code {}) {}", OcfCode::meaning(seen.code), seen.code, seen.first_line);
            return Err(AgentError::Failed(format!("its reload-agent: {}", why.trim_end())));
        }
        self.record(request).map(|()| Reload::Taken)
    }

    fn needs(&self, candidate: &Candidate<'_>) -> Vec<Need> {
        let kind = &candidate.kind;
        let agent = OcfAgent::of(kind.type_name()).filter(|agent| !agent.is_postgresql());
        let mut needs = Vec::from_iter(agent.map(|agent| Need::agent(agent.program().as_ref())));
        if let (ResourceKind::Typed(typed), Some(device), Some(mount)) =
            (kind, kind.mounted_device(), kind.mount_point())
        {
            // The agent also finds a label for which udev has made no link. A mirror's device exists only on its primary.
            if device == Path::new(typed.text("parameters.device"))
                && device.is_absolute()
                && !device.starts_with(DEVICE_DIRECTORY)
            {
                needs.push(disks::shared_device(&device, false));
            }
            if self.disks.is_active(candidate.group, candidate.name) {
                needs.push(disks::usage(device, mount));
            }
        }
        needs
    }

    fn validation_cost(&self) -> Option<Duration> {
        Some(VALIDATION_COST)
    }

    async fn validate(&self, candidate: &Candidate<'_>, permit: Permit) -> Validation {
        // A resource has a record only while its dependencies are up. A stop may run meanwhile, so it is read twice.
        let runs_here = || matches!(self.records.read(candidate.group, candidate.name), Ok(Some(_)));
        let ran_here = runs_here();
        let faults = self.catalog.faults_of(candidate, permit).await;
        let has_run_here = ran_here && runs_here();
        faults.into_iter().map(|fault| fault.objection(candidate, has_run_here)).collect()
    }

    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        let all = self.records.all().map_err(record_error)?;
        Ok(all.into_iter().map(|record| (record.group, record.resource)).collect())
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        let Some(record) = self.records.read(group, resource).map_err(record_error)? else { return Ok(()) };
        let Undo { command, environment, only_programs } = record.content;
        let limit = AgentStop::recorded(&environment).timeout;
        let call = async |command: &[String]| {
            run_check(check_program(command, limit, &environment), &self.base, ()).await
        };
        let failure = match call(&command).await {
            Ok(seen) if seen.code == 0 => None,
            Ok(seen) => Some(format!("exit code {}: {}", seen.code, seen.first_line)),
            Err(error) => Some(error.to_string()),
        };
        if let Some(why) = failure.filter(|_| !only_programs) {
            let state = match monitor_command(&command) {
                Some(monitor) => call(&monitor).await.ok().map(|seen| OcfCode::of(seen.code)),
                None => None,
            };
            if state != Some(OcfCode::NotRunning) {
                return Err(AgentError::Failed(format!("TSK-1305: {}: {why}", command.join(" "))));
            }
        }
        self.forget(group, resource).await
    }
}

fn program<'a>(request: &'a ResourceRequest, config: &'a ExecConfig) -> Program<'a> {
    Program {
        group: &request.group,
        resource: &request.resource,
        epoch: request.epoch,
        config,
        environment: &request.environment,
        at_lease_end: AtLeaseEnd::Stop,
        may_live_elsewhere: true,
    }
}

/// The agent parameters that differ between two environments.
fn changed_parameters(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> BTreeSet<String> {
    let names = before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name));
    let parameters = names.filter_map(|name| name.strip_prefix("OCF_RESKEY_"));
    parameters.filter(|name| !name.starts_with("CRM_meta_")).map(str::to_owned).collect()
}

/// Classifies a start error that no retry can fix, here or anywhere.
fn permanent_error(error: &ExecError) -> Option<AgentError> {
    let code = match error {
        ExecError::Missing { .. } | ExecError::NotExecutable { .. } => {
            return Some(AgentError::Unfit(error.to_string()));
        }
        ExecError::Failed { code: Some(code), .. } => *code,
        _ => return None,
    };
    let why = || format!("{error} ({})", OcfCode::meaning(code));
    match OcfCode::of(code) {
        OcfCode::Unfit => Some(AgentError::Unfit(why())),
        OcfCode::Misconfigured => Some(AgentError::Misconfigured(why())),
        OcfCode::Ok | OcfCode::Promoted | OcfCode::NotRunning | OcfCode::Failed => None,
    }
}
