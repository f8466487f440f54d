//! The agent for LSB init scripts. They run like a pair of start and stop scripts, with `status` as the check.

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, ResourceRequest, RunStatus};
use tasuki_core::{
    config::ExecConfig,
    ids::{GroupName, ResourceName},
    types::Call,
};
use tasuki_system::exec::Launcher;
use tokio::sync::oneshot;

use super::{
    Agent, Name,
    exec::{failed, to_run_status},
    script::program,
    unsupported_type,
};

#[derive(Debug)]
pub(super) struct InitScripts(pub(super) Launcher);

fn config(request: &ResourceRequest) -> Result<ExecConfig, AgentError> {
    let programs = request.kind.programs(&request.resource, Call::Start);
    Ok(programs.ok_or_else(|| unsupported_type(request))?.into_owned())
}

#[async_trait]
impl Agent for InitScripts {
    async fn start(
        &self,
        request: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let started = self.0.start(program(request, &config(request)?)).await.map_err(failed)?;
        remarks.extend(started.remarks);
        Ok(started.ended)
    }

    async fn stop(&self, request: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        remarks.extend(self.0.stop(program(request, &config(request)?)).await.map_err(failed)?);
        Ok(())
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        self.0.probe(program(request, &config(request)?)).map(to_run_status).map_err(failed)
    }

    /// Init scripts are in the launcher's records, which the `exec` agent lists.
    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        Ok(Vec::new())
    }

    async fn clean(&self, _: &GroupName, _: &ResourceName) -> Result<(), AgentError> {
        Ok(())
    }
}
