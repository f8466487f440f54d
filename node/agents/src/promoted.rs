//! The promoted role of a local OCF instance as a resource: start means `promote`, and stop means `demote`.
//!
//! The instance is a separate resource. While the role has a record, the guard isolates the instance at lease
//! expiry, although an unpromoted one would keep running.

use std::time::Duration;

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, ResourceRequest, RunStatus};
use tasuki_core::{
    config::ExecConfig,
    ids::{BootId, GroupName, ResourceName},
    types::{Call, OcfCode, PROMOTED},
};
use tasuki_system::{
    exec::Launcher,
    isolation::ThawedDeadline,
    layout::Layout,
    process::ProcessId,
    records::{Records, Undo},
};
use tokio::{sync::oneshot, time::sleep};

use super::{Agent, Name, instance::Instances, record_error, unsupported_type};

/// Timeout for demoting a resource that is no longer configured.
const DEMOTE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The instances that are promoted on this server.
#[derive(Debug)]
pub(super) struct Promotions {
    promoted: Records<Undo>,
    commands: Records<ProcessId>,
    instances: Instances,
}

impl Promotions {
    pub(super) fn new(layout: &Layout, boot: &BootId, launcher: Launcher) -> Self {
        let promoted = Records::new(layout.records_of(PROMOTED), boot.clone());
        let commands = Records::new(layout.promotion_records(), boot.clone());
        Self { promoted, commands, instances: Instances::new(layout, launcher) }
    }

    async fn role(&self, request: &ResourceRequest) -> Result<(OcfCode, String), AgentError> {
        let programs = self.instances.programs(request, Call::Probe)?;
        let Some(check) = programs.check else { return Err(unsupported_type(request)) };
        self.instances.run_action(&check.command, check.timeout, &programs.environment).await
    }

    fn record(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        let programs = self.instances.programs(request, Call::Stop)?;
        let undo = undo(request, programs);
        self.promoted.write(&request.group, &request.resource, request.epoch, undo).map_err(record_error)
    }

    fn forget(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.promoted.remove(group, resource).map_err(record_error)
    }

    /// Gives a `promote` that an interrupted start has left `grace` to finish, and then kills it. It could otherwise
    /// succeed after the role has moved.
    async fn end_promotion(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        grace: Duration,
    ) -> Result<(), AgentError> {
        let Some(record) = self.commands.read(group, resource).map_err(record_error)? else { return Ok(()) };
        let exit = async {
            while record.content.is_alive() {
                sleep(POLL_INTERVAL).await;
            }
        };
        ThawedDeadline::after(grace).bound(exit).await;
        record.content.kill_tree();
        self.commands.remove(group, resource).map_err(record_error)
    }

    /// Demotes the instance, or stops it if that fails. Its own group then restarts it.
    async fn demote(&self, undo: &Undo, limit: Duration) -> Result<Option<String>, AgentError> {
        match self.try_demote(undo, limit).await {
            Err(error) if undo.only_programs => {
                self.instances.kill_all(&undo.environment).await?;
                Ok(Some(format!("its instance was killed because the demotion failed: {error}")))
            }
            demoted => demoted,
        }
    }

    async fn try_demote(&self, undo: &Undo, limit: Duration) -> Result<Option<String>, AgentError> {
        let Undo { command: demote, environment, .. } = undo;
        let action =
            |verb: &str| -> Vec<String> { demote.iter().take(1).cloned().chain([verb.to_owned()]).collect() };
        let still = async || -> Result<bool, AgentError> {
            let (role, _) = self.instances.run_action(&action("monitor"), limit, environment).await?;
            Ok(!matches!(role, OcfCode::Ok | OcfCode::NotRunning))
        };
        if !still().await? {
            return Ok(None);
        }
        let demoted = self.instances.run_in_instance(demote, limit, environment).await;
        if matches!(demoted, Ok((OcfCode::Ok, _))) && !still().await? {
            return Ok(None);
        }
        let why = match demoted {
            Ok((_, why)) => why,
            Err(error) => error.to_string(),
        };
        let (stopped, complaint) = self.instances.run_action(&action("stop"), limit, environment).await?;
        if stopped == OcfCode::Ok && !still().await? {
            return Ok(Some(format!("its instance was stopped because the demotion failed: {why}")));
        }
        Err(AgentError::Failed(format!("{why}; {complaint}")))
    }
}

#[async_trait]
impl Agent for Promotions {
    async fn start(
        &self,
        request: &ResourceRequest,
        _remarks: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let (ResourceRequest { group, resource, epoch, .. }, programs) =
            (request, self.instances.programs(request, Call::Start)?);
        self.record(request)?;
        self.end_promotion(group, resource, programs.start_timeout).await?;
        if self.role(request).await?.0 == OcfCode::Promoted {
            return Ok(None);
        }
        let record = |command| self.commands.write(group, resource, *epoch, command);
        match self
            .instances
            .run_recorded(&programs.start, programs.start_timeout, &programs.environment, record)
            .await?
        {
            (OcfCode::Ok | OcfCode::Promoted, _) => Ok(None),
            (_, why) => Err(AgentError::Failed(why)),
        }
    }

    async fn stop(&self, request: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        let programs = self.instances.programs(request, Call::Stop)?;
        let undo = undo(request, programs);
        self.end_promotion(&request.group, &request.resource, Duration::ZERO).await?;
        remarks.extend(self.demote(&undo, request.kind.limits().1).await?);
        self.forget(&request.group, &request.resource)
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        match self.role(request).await?.0 {
            OcfCode::Promoted => self.record(request).map(|()| RunStatus::Running(None)),
            _ => Ok(RunStatus::Stopped),
        }
    }

    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        let all = self.promoted.all().map_err(record_error)?;
        Ok(all.into_iter().map(|record| (record.group, record.resource)).collect())
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.end_promotion(group, resource, Duration::ZERO).await?;
        let Some(record) = self.promoted.read(group, resource).map_err(record_error)? else { return Ok(()) };
        self.demote(&record.content, DEMOTE_TIMEOUT).await?;
        self.forget(group, resource)
    }
}

fn undo(request: &ResourceRequest, programs: ExecConfig) -> Undo {
    Undo {
        command: programs.stop.unwrap_or_default(),
        environment: programs.environment,
        only_programs: request.kind.has_only_programs(),
    }
}
