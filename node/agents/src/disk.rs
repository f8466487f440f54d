//! The shared disk agent: checks and mounts the file system, and unmounts it before another server takes
//! over. A mount outlives the node and is adopted by the next one.

mod claims;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use async_trait::async_trait;
use tasuki_actors::{
    context::Context,
    ports::{AgentError, ResourceRequest, RunStatus},
};
use tasuki_core::{
    config::{MountUsers, ResourceKind, TypedConfig},
    ids::{GroupName, ResourceName},
};
use tasuki_system::shared_disk::{DiskClaim, FileSystem};
use tokio::{
    runtime::Handle,
    sync::oneshot,
    task::AbortHandle,
    time::{Instant, timeout_at},
};

pub(super) use self::claims::Claims;
use super::{
    Agent, Name,
    rehearsal::{Candidate, disks, need::Need},
    unsupported_type,
};
use crate::mounted::{
    blocking, drop_cache, failed, filesystem, mounts, problem, thaw_in_background, until_unusable,
};

/// The shared disks of this server.
#[derive(Debug)]
pub(super) struct SharedDisks {
    claims: Arc<Claims>,
    /// The watch task of each mount.
    watches: Mutex<BTreeMap<Name, AbortHandle>>,
    runtime: Handle,
}

impl SharedDisks {
    pub(super) fn new(claims: Arc<Claims>) -> Self {
        Self { claims, watches: Mutex::default(), runtime: Handle::current() }
    }

    /// Completes the claim of a mounted disk. The receiver resolves when the disk is unmounted outside the cluster, shuts
    /// down or becomes read-only.
    fn watch(&self, request: &ResourceRequest) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let Some(DiskClaim { file_system: Some(file_system), mount, .. }) = self.claims.record(request)?
        else {
            return Err(failed("TSK-1813", format!("the device of disk {} has gone", request.resource)));
        };
        let (tx, ended) = oneshot::channel();
        let unusable = until_unusable(file_system, mount, mount_options(disk_config(request)?));
        let poller = tokio::spawn(async move { drop(tx.send(unusable.await)) });
        self.replace_watch(&request.group, &request.resource, Some(poller.abort_handle()));
        Ok(Some(ended))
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
        DiskClaim { device, mount, .. }: &DiskClaim,
    ) -> Result<(), AgentError> {
        let typed = disk_config(request)?;
        let unusable = |error| failed("TSK-1813", format!("{} cannot be used: {error}", device.display()));
        FileSystem::on(device).map_err(unusable)?;
        self.claims.acquire(request).await?;
        // `fsck` would read the blocks as they were before another server had the disk, and write them back.
        let cached = device.clone();
        blocking(move || drop_cache(&cached)).await.map_err(unusable)?;
        let name = typed.text("filesystem");
        if typed.flag("fsck") {
            filesystem::check(name, device).await.map_err(|why| failed("TSK-1812", why))?;
        }
        self.claims.mounts.mount(&request.resource, device, mount, name, mount_options(typed)).await
    }
}

#[async_trait]
impl Agent for SharedDisks {
    async fn start(
        &self,
        request: &ResourceRequest,
        remarks: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let (typed, ResourceRequest { group, resource, .. }) = (disk_config(request)?, request);
        let wanted = claims::claim_of(request).ok_or_else(|| unsupported_type(request))?;
        let limit = typed.time("start_timeout");
        let until = Instant::now() + limit;
        if let Some(held) = self.claims.read(group, resource)?.filter(|held| !held.is_passive) {
            if (&held.device, &held.mount) == (&wanted.device, &wanted.mount)
                && let Some(file_system) = &held.file_system
                && problem(file_system, &held.mount, &mount_options(typed)).await.is_none()
            {
                return self.watch(request);
            }
            // The configuration has changed, the file system has failed, or an earlier start was cancelled.
            self.replace_watch(group, resource, None);
            let until = until.min(Instant::now() + typed.time("stop_timeout"));
            self.claims.release(group, resource, until, MountUsers::End, remarks).await?;
        }
        let up = timeout_at(until, self.bring_up(request, &wanted)).await.unwrap_or_else(|_| {
            Err(AgentError::Timeout { what: format!("TSK-1813: check or mount of disk {resource}"), limit })
        });
        if !matches!(up, Ok(()) | Err(AgentError::Misconfigured(_)))
            && let Err(error) = self.clean(group, resource).await
        {
            tracing::warn!(%resource, %error, "the disk may still be mounted after its failed start");
        }
        up.and_then(|()| self.watch(request))
    }

    async fn stop(&self, request: &ResourceRequest, remarks: &mut Vec<String>) -> Result<(), AgentError> {
        let typed = disk_config(request)?;
        let users = if typed.text("mount_users") == "wait" { MountUsers::Wait } else { MountUsers::End };
        let until = Instant::now() + typed.time("stop_timeout");
        self.replace_watch(&request.group, &request.resource, None);
        self.claims.release(&request.group, &request.resource, until, users, remarks).await
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let held = self.claims.read(&request.group, &request.resource)?;
        let Some(DiskClaim { file_system: Some(file_system), mount, .. }) = held else {
            return Ok(RunStatus::Stopped);
        };
        let is_up = mounts::is_mounted(&file_system, &mount).map_err(|error| failed("TSK-1813", error))?;
        Ok(if is_up { RunStatus::Running(self.watch(request)?) } else { RunStatus::Stopped })
    }

    fn needs(&self, candidate: &Candidate<'_>) -> Vec<Need> {
        let kind = &candidate.kind;
        let (ResourceKind::Typed(typed), Some(device), Some(mount)) =
            (kind, kind.mounted_device(), kind.mount())
        else {
            return Vec::new();
        };
        let mut needs =
            vec![disks::shared_device(&device, !typed.names("mount_options").any(|it| it == "ro"))];
        needs.extend(disks::file_system(typed.text("filesystem"), typed.flag("fsck")));
        needs.push(match self.claims.is_active(candidate.group, candidate.name) {
            true => disks::usage(device, mount),
            false => disks::mount_point(mount, device),
        });
        needs
    }

    fn connect(&self, node: &Arc<Context>) {
        let (claims, server, registry) = (self.claims.clone(), node.me().clone(), node.registry.subscribe());
        self.runtime.spawn(async move { claims.follow_fencing(server, registry).await });
    }

    /// Every claim, mounted or not, and also those of `Filesystem` agents.
    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        Ok(self.claims.all()?.into_iter().map(|record| (record.group, record.resource)).collect())
    }

    fn thaw_disks(&self, group: &GroupName) {
        for record in self.claims.all().into_iter().flatten().filter(|record| record.group == *group) {
            if let DiskClaim { file_system: Some(file_system), mount, is_passive: false, .. } = record.content
            {
                thaw_in_background(file_system, mount);
            }
        }
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.replace_watch(group, resource, None);
        self.claims.clean(group, resource).await
    }
}

/// Opens no device: that could hang, and an exclusive open could make a mount fail. Only this server's mount table
/// raises a finding, because containers share their superblocks.
pub(super) async fn has_foreign_mount(
    claims: &Claims,
    request: &ResourceRequest,
    was_found: bool,
) -> Result<bool, AgentError> {
    let Some(DiskClaim { device, .. }) = claims::claim_of(request) else { return Ok(false) };
    let is_claimed = || {
        claims.all().map(|all| {
            all.iter().filter(|it| !it.content.is_passive).any(|it| {
                it.content.device == device
                    || (&it.group, &it.resource) == (&request.group, &request.resource)
            })
        })
    };
    // Before and after, because a stop or a start may run meanwhile.
    if is_claimed()? {
        return Ok(false);
    }
    let path = device.clone();
    let is_mounted = blocking(move || {
        let Ok(file_system) = FileSystem::on(&path) else { return Ok(false) };
        Ok(mounts::is_listed(&file_system)? || was_found && mounts::has_superblock(&file_system))
    });
    Ok(is_mounted.await.map_err(|error| failed("TSK-1813", error))? && !is_claimed()?)
}

fn disk_config(request: &ResourceRequest) -> Result<&TypedConfig, AgentError> {
    let ResourceKind::Typed(typed) = &request.kind else { return Err(unsupported_type(request)) };
    Ok(typed)
}

fn mount_options(typed: &TypedConfig) -> Vec<String> {
    typed.names("mount_options").map(str::to_owned).collect()
}

#[cfg(test)]
mod tests;
