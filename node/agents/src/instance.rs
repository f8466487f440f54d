//! Runs the actions of a promotable agent other than start and stop: promote, demote and in-place recovery.

use std::{borrow::Cow, collections::BTreeMap, io, path::PathBuf, time::Duration};

use tasuki_actors::ports::{AgentError, ResourceRequest};
use tasuki_core::{
    config::{AtLeaseEnd, ExecConfig},
    ids::{Epoch, GroupName, ResourceName},
    registry::roles::INSTANCE,
    types::{Call, OcfCode},
};
use tasuki_system::{
    exec::{ExecError, Launcher, Program, read_all},
    layout::Layout,
    process::ProcessId,
};

use super::{exec::failed, unsupported_type};
use crate::ocf_catalog::{AgentDirs, MAX_OUTPUT, check_program, error_message};

/// The promotable instances on this server.
#[derive(Debug)]
pub(super) struct Instances {
    dirs: AgentDirs,
    base: PathBuf,
    launcher: Launcher,
}

impl Instances {
    pub(super) fn new(layout: &Layout, launcher: Launcher) -> Self {
        let (notes, base) = (AgentDirs::of(layout), layout.data_dir().to_owned());
        Self { dirs: notes, base, launcher }
    }

    pub(super) fn programs(&self, request: &ResourceRequest, call: Call) -> Result<ExecConfig, AgentError> {
        let programs = request.kind.programs(&request.resource, call).map(Cow::into_owned);
        let mut programs = programs.ok_or_else(|| unsupported_type(request))?;
        programs.environment.extend(request.environment.clone());
        self.dirs.add_to_environment(&mut programs.environment);
        Ok(programs)
    }

    /// Runs an agent action, and returns its result and a description of the failure.
    pub(super) async fn run_action(
        &self,
        command: &[String],
        limit: Duration,
        environment: &BTreeMap<String, String>,
    ) -> Result<(OcfCode, String), AgentError> {
        let done = read_all(check_program(command, limit, environment), &self.base, MAX_OUTPUT).await;
        let (code, output) = done.map_err(failed)?;
        let action = command.last().map_or("", String::as_str);
        let why = format!(
            "its {action}: {} (exit code {code}): {}",
            OcfCode::meaning(code),
            error_message(&output)
        );
        Ok((OcfCode::of(code), why))
    }

    /// Runs an action that may start processes. They belong to the instance and end with it.
    pub(super) async fn run_in_instance(
        &self,
        command: &[String],
        limit: Duration,
        environment: &BTreeMap<String, String>,
    ) -> Result<(OcfCode, String), AgentError> {
        self.run_recorded(command, limit, environment, |_| Ok(())).await
    }

    /// `record` gets the action's process, if that can outlive the node.
    pub(super) async fn run_recorded(
        &self,
        command: &[String],
        limit: Duration,
        environment: &BTreeMap<String, String>,
        record: impl FnOnce(ProcessId) -> io::Result<()>,
    ) -> Result<(OcfCode, String), AgentError> {
        let Some((group, resource)) = resource_from_environment(environment) else {
            return self.run_action(command, limit, environment).await;
        };
        let programs = ExecConfig { environment: environment.clone(), ..ExecConfig::of(command.to_vec()) };
        let instance = Program {
            group: &group,
            resource: &resource,
            epoch: Epoch(0), // no record is written
            config: &programs,
            environment: &BTreeMap::new(),
            at_lease_end: AtLeaseEnd::Stop,
            may_live_elsewhere: true,
        };
        match self.launcher.change_recorded(instance, command, limit, record).await {
            Ok(()) => Ok((OcfCode::Ok, String::new())),
            Err(error @ ExecError::Failed { code: Some(code), .. }) => {
                let action = command.last().map_or("", String::as_str);
                let why = format!("its {action}: {} (exit code {code}): {error}", OcfCode::meaning(code));
                Ok((OcfCode::of(code), why))
            }
            Err(error) => Err(failed(error)),
        }
    }

    /// Kills all processes of the instance.
    pub(super) async fn kill_all(&self, environment: &BTreeMap<String, String>) -> Result<(), AgentError> {
        match resource_from_environment(environment) {
            Some((group, resource)) => self.launcher.clean(&group, &resource).await.map_err(failed),
            None => Ok(()),
        }
    }

    /// Implements [`tasuki_actors::ports::ResourceAgent::recover`].
    pub(super) async fn recover(&self, request: &ResourceRequest) -> Result<bool, AgentError> {
        let probe = self.programs(request, Call::Probe)?;
        let Some(check) = &probe.check else { return Ok(false) };
        let state = async || self.run_action(&check.command, check.timeout, &probe.environment).await;
        if state().await?.0 != OcfCode::Failed {
            return Ok(false);
        }
        let notify_programs = self.programs(request, Call::Notify)?;
        let Some(notify) = &notify_programs.check else { return Ok(false) };
        let try_recover = async || -> Result<bool, AgentError> {
            // Ignore the action's result: only the state afterwards counts.
            let (_, why) =
                self.run_in_instance(&notify.command, notify.timeout, &notify_programs.environment).await?;
            let recovered = matches!(state().await?.0, OcfCode::Ok | OcfCode::Promoted);
            tracing::info!(resource = %request.resource, recovered, why, "notified the agent of its recovery");
            Ok(recovered)
        };
        let recovered = try_recover().await?;
        if recovered || !request.kind.has_only_programs() {
            return Ok(recovered);
        }
        // A process that survived the crash can keep a new database from starting.
        self.kill_all(&notify_programs.environment).await?;
        try_recover().await
    }
}

/// The group and resource that an agent's environment names.
fn resource_from_environment(environment: &BTreeMap<String, String>) -> Option<(GroupName, ResourceName)> {
    let of = |name: &str| environment.get(name).map(String::as_str);
    Some((of(INSTANCE)?.into(), of("OCF_RESOURCE_INSTANCE")?.into()))
}
