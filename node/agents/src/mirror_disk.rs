//! Adapts the mirrored disks to the common agent interface.

use std::{path::Path, time::Duration};

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, ResourceRequest, RunStatus};
use tasuki_core::{
    config::{MirrorDiskConfig, ResourceKind},
    ids::{GroupName, ResourceName},
};
use tasuki_volume::device::DEVICE_DIRECTORY;
use tokio::sync::oneshot;

use super::{
    Agent, MirrorDisks, Name,
    rehearsal::{Candidate, disks, need::Need},
    unsupported_type,
};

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

    fn needs(&self, candidate: &Candidate<'_>) -> Vec<Need> {
        let ResourceKind::MirrorDisk(config) = &candidate.kind else { return Vec::new() };
        let areas = config.areas(candidate.server);
        let mut needs = vec![
            disks::area("data", areas.data, config.size.is_some()),
            disks::area("metadata", areas.metadata, true),
            disks::backend(config.backend),
        ];
        if let Some(mount) = &config.mount {
            needs.extend(disks::file_system(&config.filesystem, config.check));
            needs.extend(match self.recorded_device(candidate.group, candidate.name) {
                Some(device) => device.map(|device| disks::usage(device, mount)),
                None => {
                    Some(disks::mount_point(mount, Path::new(DEVICE_DIRECTORY).join(candidate.name.as_str())))
                }
            });
        }
        needs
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
