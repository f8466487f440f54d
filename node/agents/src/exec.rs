//! The agent for `exec` resources, which starts and stops programs through the launcher.

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, Reload, ResourceRequest, RunStatus};
use tasuki_config::{Handover, hands_over};
use tasuki_core::{
    config::{ExecConfig, ResourceKind},
    group::end_points::EndPointsFile,
    ids::{BootId, Epoch, GroupName, ResourceName},
    time::WallTime,
};
use tasuki_system::{
    confinement::Confinement,
    exec::{ExecError, Launcher, Program, ProgramStatus},
    layout::Layout,
};
use tokio::sync::oneshot;

use super::{
    Agent, Name,
    end_points::{self, EndPoints},
    rehearsal::{Candidate, need::Need},
    unsupported_type,
};

#[derive(Debug)]
pub(super) struct Programs {
    launcher: Launcher,
    end_points: EndPoints,
}

impl Programs {
    /// Must be called within a tokio runtime.
    pub(super) fn new(layout: Layout, boot: BootId) -> Self {
        let confinement = Confinement::inherited(&layout);
        let end_points = EndPoints::new(&layout);
        let launcher = Launcher::new(layout, confinement, boot);
        launcher.recognise_clients(|command| hands_over(command).is_some());
        tokio::spawn(launcher.tend());
        Self { launcher, end_points }
    }

    /// The launcher, shared with other agents that run programs.
    pub(super) fn launcher(&self) -> Launcher {
        self.launcher.clone()
    }

    /// The programs whose effect outlasts their processes.
    pub(super) fn settings(&self) -> Result<Vec<Name>, AgentError> {
        self.launcher.settings().map_err(failed)
    }

    /// The programs that have ended with a stop command left to run, dependents first.
    pub(super) fn pending_stops(&self) -> Result<Vec<Name>, AgentError> {
        self.launcher.pending_stops().map_err(failed)
    }

    /// Whether the program already runs, in which case a start leaves it alone.
    fn is_up(&self, request: &ResourceRequest, config: &ExecConfig) -> Result<bool, AgentError> {
        Ok(match self.launcher.probe(program(request, config)).map_err(failed)? {
            ProgramStatus::Running(Some(mut ended)) => ended.try_recv().is_err(),
            ProgramStatus::Running(None) => true,
            ProgramStatus::Stopped => false,
        })
    }

    pub(super) async fn recent_output(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        most: usize,
        since: WallTime,
    ) -> Result<Vec<(WallTime, String)>, String> {
        let printed =
            self.launcher.printed(group, resource, most, since).await.map_err(|error| error.to_string())?;
        Ok(printed.into_iter().map(|line| (line.at, line.text)).collect())
    }

    pub(super) fn left_at_lease_end(&self) -> Result<Vec<(GroupName, ResourceName, Epoch)>, AgentError> {
        self.launcher.left_at_lease_end().map_err(failed)
    }

    pub(super) async fn stop_leftover(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        epoch: Epoch,
    ) -> Result<(), AgentError> {
        self.launcher.end_left(group, resource, epoch).await.map_err(failed)
    }
}

#[async_trait]
impl Agent for Programs {
    async fn start(
        &self,
        request: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let config = exec_config(request)?;
        let handover = hands_over(&config.start).filter(|_| !config.only_configures);
        remarks.extend(handover.as_ref().map(handover_message));
        if EndPointsFile::told(&request.environment).is_some() && !self.is_up(request, config)? {
            self.end_points.before_start(request).await?;
        }
        let started = self.launcher.start(program(request, config)).await.map_err(failed)?;
        remarks.extend(started.remarks);
        Ok(started.ended)
    }

    async fn stop(&self, request: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        remarks.extend(self.launcher.stop(program(request, exec_config(request)?)).await.map_err(failed)?);
        Ok(())
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        self.launcher.probe(program(request, exec_config(request)?)).map(to_run_status).map_err(failed)
    }

    /// Only the end points can be reloaded.
    async fn reload(&self, request: &ResourceRequest) -> Result<Reload, AgentError> {
        self.end_points.reload(request, exec_config(request)?).await
    }

    fn needs(&self, candidate: &Candidate<'_>) -> Vec<Need> {
        let ResourceKind::Exec(config) = &candidate.kind else { return Vec::new() };
        let needs = [
            config.user.as_deref().map(Need::user),
            config.directory.as_deref().map(Need::working_directory),
            config.environment_file.as_deref().map(Need::environment_file),
            end_points::template_need(candidate),
        ];
        needs.into_iter().flatten().collect()
    }

    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        Ok(self.launcher.running().map_err(failed)?.into_iter().collect())
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.launcher.undo(group, resource).await.map_err(failed)?;
        self.launcher.clean(group, resource).await.map_err(failed)
    }
}

fn exec_config(request: &ResourceRequest) -> Result<&ExecConfig, AgentError> {
    match &request.kind {
        ResourceKind::Exec(config) => Ok(config),
        _ => Err(unsupported_type(request)),
    }
}

pub(super) fn program<'a>(request: &'a ResourceRequest, config: &'a ExecConfig) -> Program<'a> {
    Program {
        group: &request.group,
        resource: &request.resource,
        epoch: request.epoch,
        config,
        environment: &request.environment,
        at_lease_end: request.at_lease_end,
        // An undeclared handover to another service manager comes from a configuration older than the check
        // that refuses it, and keeps working.
        may_live_elsewhere: config.only_configures || hands_over(&config.start).is_some(),
    }
}

fn handover_message(handover: &Handover) -> String {
    format!(
        "TSK-1027: `{}` hands the program to {}: an isolated server could not stop it",
        handover.command, handover.to
    )
}

pub(super) fn to_run_status(to_run_status: ProgramStatus) -> RunStatus {
    match to_run_status {
        ProgramStatus::Running(ended) => RunStatus::Running(ended),
        ProgramStatus::Stopped => RunStatus::Stopped,
    }
}

pub(super) fn failed(error: ExecError) -> AgentError {
    match error {
        ExecError::Timeout { what, limit } => {
            AgentError::Timeout { what: format!("TSK-1304: {what}"), limit }
        }
        other => AgentError::Failed(other.to_string()),
    }
}
