//! Runs the actions of a promotable agent other than start and stop: promote, demote and in-place recovery.

use std::{borrow::Cow, collections::BTreeMap, path::PathBuf, time::Duration};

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
};

use super::{exec::failed, not_mine};
use crate::ocf_catalog::{AgentDirs, MAX_OUTPUT, complaint, look};

/// The promotable instances on this server.
#[derive(Debug)]
pub(super) struct Instances {
    notes: AgentDirs,
    base: PathBuf,
    launcher: Launcher,
}

impl Instances {
    pub(super) fn new(layout: &Layout, launcher: Launcher) -> Self {
        let (notes, base) = (AgentDirs::of(layout), layout.data_dir().to_owned());
        Self { notes, base, launcher }
    }

    pub(super) fn programs(&self, order: &ResourceRequest, call: Call) -> Result<ExecConfig, AgentError> {
        let programs = order.kind.programs(&order.resource, call).map(Cow::into_owned);
        let mut programs = programs.ok_or_else(|| not_mine(order))?;
        programs.environment.extend(order.environment.clone());
        self.notes.add_to_environment(&mut programs.environment);
        Ok(programs)
    }

    /// Runs an agent action, and returns its result and a description of the failure.
    pub(super) async fn run_action(
        &self,
        command: &[String],
        limit: Duration,
        environment: &BTreeMap<String, String>,
    ) -> Result<(OcfCode, String), AgentError> {
        let done = read_all(look(command, limit, environment), &self.base, MAX_OUTPUT).await;
        let (code, said) = done.map_err(failed)?;
        let action = command.last().map_or("", String::as_str);
        let why =
            format!("its {action}: {} (exit code {code}): {}", OcfCode::meaning(code), complaint(&said));
        Ok((OcfCode::of(code), why))
    }

    /// Runs an action that may start processes. They belong to the instance and end with it.
    pub(super) async fn change(
        &self,
        command: &[String],
        limit: Duration,
        environment: &BTreeMap<String, String>,
    ) -> Result<(OcfCode, String), AgentError> {
        let Some((group, resource)) = named(environment) else {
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
        match self.launcher.change(instance, command, limit).await {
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
    pub(super) async fn end(&self, environment: &BTreeMap<String, String>) -> Result<(), AgentError> {
        match named(environment) {
            Some((group, resource)) => self.launcher.clean(&group, &resource).await.map_err(failed),
            None => Ok(()),
        }
    }

    /// Implements [`tasuki_actors::ports::ResourceAgent::recover`].
    pub(super) async fn recover(&self, order: &ResourceRequest) -> Result<bool, AgentError> {
        let probe = self.programs(order, Call::Probe)?;
        let Some(check) = &probe.check else { return Ok(false) };
        let state = async || self.run_action(&check.command, check.timeout, &probe.environment).await;
        if state().await?.0 != OcfCode::Failed {
            return Ok(false);
        }
        let hears = self.programs(order, Call::Notify)?;
        let Some(notify) = &hears.check else { return Ok(false) };
        let mends = async || -> Result<bool, AgentError> {
            // Ignore the action's result: only the state afterwards counts.
            let (_, why) = self.change(&notify.command, notify.timeout, &hears.environment).await?;
            let recovered = matches!(state().await?.0, OcfCode::Ok | OcfCode::Promoted);
            tracing::info!(resource = %order.resource, recovered, why, "notified the agent of its recovery");
            Ok(recovered)
        };
        let recovered = mends().await?;
        if recovered || !order.kind.has_only_programs() {
            return Ok(recovered);
        }
        // A process that survived the crash can keep a new database from starting.
        self.end(&hears.environment).await?;
        mends().await
    }
}

/// The group and resource that an agent's environment names.
fn named(environment: &BTreeMap<String, String>) -> Option<(GroupName, ResourceName)> {
    let of = |name: &str| environment.get(name).map(String::as_str);
    Some((of(INSTANCE)?.into(), of("OCF_RESOURCE_INSTANCE")?.into()))
}
