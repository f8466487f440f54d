//! The shared disk agent: checks and mounts the file system, and unmounts it before another server takes
//! over.
//!
//! A record is written before any change. A mount outlives the node and is adopted by the next one.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::FileTypeExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tasuki_actors::ports::{AgentError, ResourceRequest, RunStatus};
use tasuki_core::{
    config::{MountUsers, ResourceKind, TypedConfig},
    ids::{BootId, GroupName, ResourceName},
};
use tasuki_system::{confinement::Confinement, layout::Layout, records::Records};
use tokio::{
    sync::oneshot,
    task::AbortHandle,
    time::{Instant, timeout_at},
};

use super::{Agent, Name, mirror_disk::CLOSE_TIMEOUT, record_error, unsupported_type};
use crate::mounted::{Disk, Mounts, failed, filesystem, mounts, thaw_in_background, until_unusable};

/// Time allowed for undoing a failed start.
const UNDO_TIMEOUT: Duration = Duration::from_secs(10);

/// The record of a mount, written before mounting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MountRecord {
    device: PathBuf,
    mount: PathBuf,
}

/// The shared disks of this server.
#[derive(Debug)]
pub(super) struct SharedDisks {
    records: Records<MountRecord>,
    mounts: Mounts,
    /// The watch task of each mount.
    watches: Mutex<BTreeMap<Name, AbortHandle>>,
}

impl SharedDisks {
    pub(super) fn new(layout: &Layout, boot: BootId) -> Self {
        let records = Records::new(layout.records_of("disk"), boot);
        let mounts = Mounts::new(layout, Confinement::inherited(layout));
        Self { records, mounts, watches: Mutex::default() }
    }

    fn read_record(
        &self,
        group: &GroupName,
        resource: &ResourceName,
    ) -> Result<Option<MountRecord>, AgentError> {
        let record = self.records.read(group, resource).map_err(record_error)?;
        Ok(record.map(|record| record.content))
    }

    /// Resolves when the disk is unmounted outside the cluster, shuts down or becomes read-only.
    fn watch(&self, request: &ResourceRequest, held: MountRecord) -> oneshot::Receiver<String> {
        let (tx, ended) = oneshot::channel();
        let unusable = until_unusable(held.device, held.mount, mount_options(request));
        let poller = tokio::spawn(async move { drop(tx.send(unusable.await)) });
        self.replace_watch(&request.group, &request.resource, Some(poller.abort_handle()));
        ended
    }

    fn replace_watch(&self, group: &GroupName, resource: &ResourceName, watch: Option<AbortHandle>) {
        let mut watches = self.watches.lock().unwrap_or_else(PoisonError::into_inner);
        let name = (group.clone(), resource.clone());
        let before = match watch {
            Some(watch) => watches.insert(name, watch),
            None => watches.remove(&name),
        };
        before.iter().for_each(AbortHandle::abort);
    }

    async fn bring_up(
        &self,
        request: &ResourceRequest,
        typed: &TypedConfig,
        held: &MountRecord,
    ) -> Result<(), AgentError> {
        let device = held.device.clone();
        let is_device = tokio::task::spawn_blocking(move || check_block_device(&device));
        is_device.await.map_err(|error| failed("TSK-1813", error))?.map_err(|why| failed("TSK-1813", why))?;
        let name = typed.text("filesystem");
        if typed.flag("fsck") {
            filesystem::check(name, &held.device).await.map_err(|why| failed("TSK-1812", why))?;
        }
        self.mounts.mount(&request.resource, &held.device, &held.mount, name, mount_options(request)).await
    }

    /// Unmounts the recorded mount.
    async fn unmount(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        until: Instant,
        users: MountUsers,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        self.replace_watch(group, resource, None);
        let Some(MountRecord { device, mount }) = self.read_record(group, resource)? else { return Ok(()) };
        let _not_mounted_meanwhile = self.mounts.wait_for_pending_mount(resource, &mount, until).await?;
        let disk = Disk { device: &device, mount: Some(&mount), is_removed_next: false };
        self.mounts.unmount(group, disk, until, users, remarks).await?;
        self.records.remove(group, resource).map_err(record_error)
    }
}

#[async_trait]
impl Agent for SharedDisks {
    async fn start(
        &self,
        request: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let (typed, wanted) = disk_config(request)?;
        let limit = typed.time("start_timeout");
        let until = Instant::now() + limit;
        if let Some(held) = self.read_record(&request.group, &request.resource)? {
            if held == wanted && mounts::problem(&held.device, &held.mount, &mount_options(request)).is_none()
            {
                return Ok(Some(self.watch(request, held)));
            }
            // The configuration has changed, the file system has failed, or an earlier start was cancelled.
            self.unmount(&request.group, &request.resource, until, MountUsers::End, remarks).await?;
        }
        self.records
            .write(&request.group, &request.resource, request.epoch, wanted.clone())
            .map_err(record_error)?;
        let up = timeout_at(until, self.bring_up(request, typed, &wanted)).await.unwrap_or_else(|_| {
            Err(AgentError::Timeout {
                what: format!("TSK-1813: check or mount of disk {}", request.resource),
                limit,
            })
        });
        if let Err(error) = up {
            let until = Instant::now() + UNDO_TIMEOUT;
            let undone =
                self.unmount(&request.group, &request.resource, until, MountUsers::End, remarks).await;
            if let Err(error) = undone {
                tracing::warn!(resource = %request.resource, %error, "the disk may still be mounted after its failed start");
            }
            return Err(error);
        }
        Ok(Some(self.watch(request, wanted)))
    }

    async fn stop(&self, request: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        let (typed, _) = disk_config(request)?;
        let users = if typed.text("mount_users") == "wait" { MountUsers::Wait } else { MountUsers::End };
        let until = Instant::now() + typed.time("stop_timeout");
        self.unmount(&request.group, &request.resource, until, users, remarks).await
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let Some(held) = self.read_record(&request.group, &request.resource)? else {
            return Ok(RunStatus::Stopped);
        };
        let up = is_mounted(&held).map_err(|error| failed("TSK-1813", error))?;
        Ok(if up { RunStatus::Running(Some(self.watch(request, held))) } else { RunStatus::Stopped })
    }

    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        let mut all = self.records.all().map_err(record_error)?;
        // An unknown state counts as running.
        all.retain(|record| is_mounted(&record.content).unwrap_or(true));
        Ok(all.into_iter().map(|record| (record.group, record.resource)).collect())
    }

    fn thaw_disks(&self, group: &GroupName) {
        for record in self.records.all().into_iter().flatten().filter(|record| record.group == *group) {
            thaw_in_background(record.content.device, record.content.mount);
        }
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        let until = Instant::now() + CLOSE_TIMEOUT;
        self.unmount(group, resource, until, MountUsers::End, &mut Vec::new()).await
    }
}

fn disk_config(request: &ResourceRequest) -> Result<(&TypedConfig, MountRecord), AgentError> {
    let ResourceKind::Typed(typed) = &request.kind else { return Err(unsupported_type(request)) };
    let (Some(device), Some(mount)) = (typed.path("device"), typed.path("mount")) else {
        return Err(unsupported_type(request));
    };
    Ok((typed, MountRecord { device: device.to_owned(), mount: mount.to_owned() }))
}

fn mount_options(request: &ResourceRequest) -> Vec<String> {
    disk_config(request)
        .iter()
        .flat_map(|(typed, _)| typed.names("mount_options"))
        .map(str::to_owned)
        .collect()
}

fn is_mounted(held: &MountRecord) -> io::Result<bool> {
    Ok(mounts::at(&held.mount)?.as_ref() == Some(&held.device))
}

fn check_block_device(device: &Path) -> Result<(), String> {
    match fs::metadata(device) {
        Ok(file) if file.file_type().is_block_device() => Ok(()),
        Ok(_) => Err(format!("{} is not a block device", device.display())),
        Err(error) => Err(format!("{} cannot be used: {error}", device.display())),
    }
}

#[cfg(test)]
mod tests;
