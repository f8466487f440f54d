//! Adapts the mirrored disks to the common agent interface.

use std::time::Duration;

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, ResourceRequest, RunStatus};
use tasuki_core::{
    config::{MirrorDiskConfig, ResourceKind},
    ids::{GroupName, ResourceName},
};
use tokio::sync::oneshot;

use super::{Agent, MirrorDisks, Name, unsupported_type};

/// Timeout for closing a disk that is no longer configured.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

#[async_trait]
impl Agent for MirrorDisks {
    async fn start(
        &self,
        request: &ResourceRequest,
        _: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        self.await_adoption(&request.group, &request.resource).await?;
        Self::start(self, request, disk_config(request)?).await.map(Some)
    }

    async fn stop(&self, request: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        self.await_adoption(&request.group, &request.resource).await?;
        let (ended, stopped) = Self::stop(self, request, disk_config(request)?).await;
        remarks.extend(ended);
        stopped
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        self.await_adoption(&request.group, &request.resource).await?;
        let up = Self::probe(self, request, disk_config(request)?)?;
        Ok(up.map_or(RunStatus::Stopped, |ended| RunStatus::Running(Some(ended))))
    }

    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        Self::running(self)
    }

    fn thaw_disks(&self, group: &GroupName) {
        self.thaw(group);
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.await_adoption(group, resource).await?;
        Self::clean(self, group, resource, CLOSE_TIMEOUT).await
    }
}

fn disk_config(request: &ResourceRequest) -> Result<&MirrorDiskConfig, AgentError> {
    match &request.kind {
        ResourceKind::MirrorDisk(config) => Ok(config),
        _ => Err(unsupported_type(request)),
    }
}
