//! The shared disks that this server may be writing to, whether a `disk` or a `Filesystem` agent mounts them.
//!
//! A claim is recorded before the disk is touched, and ends only when the kernel has released the device. Until then its
//! resource counts as running, so its group is not released and this server reports no stop (R37).

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tasuki_actors::ports::{AgentError, ResourceRequest};
use tasuki_core::{
    config::MountUsers,
    group::unmount::RETRY_INTERVAL,
    ids::{BootId, GroupName, ResourceName, ServerName},
    registry::{State, state::Target},
    types::{DISK, relies_on_watchdog},
};
use tasuki_system::{
    confinement::Confinement,
    layout::Layout,
    records::{Record, Records},
    shared_disk::{DiskClaim, FileSystem},
};
use tasuki_volume::device::DEVICE_DIRECTORY;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::{
    mounted::{Disk, Mounts, blocking, failed, mounts, prove_released, thaw_in_background},
    record_error,
};

/// The timeout of a release that no `stop_timeout` covers. Its callers try again.
const CLEAN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a start finds its device held before it gives up. udev and multipath claim devices briefly.
const ACQUIRE_ATTEMPTS: u32 = 25;

/// This server's name and registry, once the node has started.
type Node = Option<(ServerName, watch::Receiver<Arc<State>>)>;

#[derive(Debug)]
pub(crate) struct Claims {
    records: Records<DiskClaim>,
    pub(super) mounts: Mounts,
    /// Locked during every change of the records.
    node: Mutex<Node>,
}

impl Claims {
    pub(crate) fn new(layout: &Layout, boot: BootId) -> Self {
        let mounts = Mounts::new(layout, Confinement::inherited(layout));
        Self { records: DiskClaim::records(layout, boot), mounts, node: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Node> {
        self.node.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn all(&self) -> Result<Vec<Record<DiskClaim>>, AgentError> {
        self.records.all().map_err(record_error)
    }

    /// Whether a resource may be using its disk here. Unlike [`Self::read`], this does not examine the device.
    pub(crate) fn is_active(&self, group: &GroupName, resource: &ResourceName) -> bool {
        self.records
            .read(group, resource)
            .map_or(true, |record| record.is_some_and(|it| !it.content.is_passive))
    }

    pub(super) fn read(
        &self,
        group: &GroupName,
        resource: &ResourceName,
    ) -> Result<Option<DiskClaim>, AgentError> {
        Ok(self.records.read(group, resource).map_err(record_error)?.map(|record| identified(record.content)))
    }

    /// Records the claim of a resource that is about to start, unless something else on this server holds its device.
    pub(crate) async fn acquire(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        let Some(claim) = claim_of(request).map(identified) else { return Ok(()) };
        if let Some(file_system) = &claim.file_system
            && self.read(&request.group, &request.resource)?.is_none_or(|old| old.is_passive)
            && !mounts::is_mounted(file_system, &claim.mount).unwrap_or(false)
            && !self.is_shared_in(&request.group, &request.resource, &claim)?
            && stays_held(file_system).await
        {
            if mounts::anywhere(file_system).is_some() {
                self.write(request, |claim| claim.is_passive = true)?;
            }
            // A failover could mount the disk a second time.
            return Err(AgentError::Misconfigured(format!(
                "TSK-1813: {} is already in use on this server: it is mounted elsewhere, or part of another device",
                claim.device.display()
            )));
        }
        self.record(request).map(drop)
    }

    /// Records a resource's claim, or adds what its mount reveals. `None` if it mounts no shared disk.
    pub(crate) fn record(&self, request: &ResourceRequest) -> Result<Option<DiskClaim>, AgentError> {
        self.write(request, |_| ())
    }

    fn write(
        &self,
        request: &ResourceRequest,
        change: fn(&mut DiskClaim),
    ) -> Result<Option<DiskClaim>, AgentError> {
        let Some(new) = claim_of(request) else { return Ok(None) };
        let (node, ResourceRequest { group, resource, epoch, .. }) = (self.lock(), request);
        let is_current = |old: &DiskClaim| {
            (&old.device, &old.mount) == (&new.device, &new.mount)
                || old.file_system.as_ref().is_some_and(|it| prove_released(it).is_err())
        };
        let mut claim = self
            .read(group, resource)?
            .filter(|old| !old.is_passive && is_current(old))
            .unwrap_or_else(|| identified(new));
        change(&mut claim);
        update_fencing(&node, &mut claim);
        self.records.write(group, resource, *epoch, claim.clone()).map_err(record_error)?;
        Ok(Some(claim))
    }

    /// Unmounts what is left of a disk, and ends its claim once the kernel has released it.
    pub(crate) async fn release(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        until: Instant,
        users: MountUsers,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        let Some(DiskClaim { mount, .. }) = self.read(group, resource)? else { return Ok(()) };
        let _not_mounted_meanwhile = self.mounts.wait_for_pending_mount(resource, &mount, until).await?;
        let claim = {
            let _one_of_two_stays = self.lock();
            match self.read(group, resource)? {
                Some(claim) if !self.is_shared_in(group, resource, &claim)? => claim,
                _ => return self.records.remove(group, resource).map_err(record_error),
            }
        };
        if claim.is_passive {
            self.await_release(group, &claim, until).await?;
        } else if let Some(file_system) = &claim.file_system {
            let disk = Disk { device: &claim.device, file_system, mount: Some(&mount), is_mirror: false };
            self.mounts.unmount(group, disk, until, users, remarks).await?;
        }
        let _not_rewritten_meanwhile = self.lock();
        self.records.remove(group, resource).map_err(record_error)
    }

    /// A passive claim also ends once its group is stopped or names another device, because the name may be a mistake.
    async fn await_release(
        &self,
        group: &GroupName,
        claim: &DiskClaim,
        until: Instant,
    ) -> Result<(), AgentError> {
        while let Some(file_system) =
            claim.file_system.as_ref().filter(|_| is_wanted(&self.lock(), group, claim))
            && stays_held(file_system).await
        {
            if Instant::now() >= until {
                let point = mounts::anywhere(file_system).unwrap_or_else(|| claim.device.clone());
                return Err(failed(
                    "TSK-1814",
                    format!("{} was not mounted by Tasuki, and is still in use", point.display()),
                ));
            }
        }
        Ok(())
    }

    /// For an agent's `stop`, whose unmount would leave a frozen file system out of reach.
    pub(crate) async fn thaw(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        if let Some(DiskClaim { file_system: Some(file_system), mount, .. }) = self.record(request)? {
            let _the_stop_finds_out = timeout(CLEAN_TIMEOUT, thaw_in_background(file_system, mount)).await;
        }
        Ok(())
    }

    pub(super) async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.release(group, resource, Instant::now() + CLEAN_TIMEOUT, MountUsers::End, &mut Vec::new()).await
    }

    pub(crate) async fn clean_all(&self) -> Result<(), AgentError> {
        let all = self.all()?;
        futures::future::join_all(all.iter().map(|it| self.clean(&it.group, &it.resource)))
            .await
            .into_iter()
            .collect()
    }

    /// Whether an agent mounts a file system that another resource of its group has claimed too, as with two Btrfs
    /// subvolumes. The last of them to stop proves the release.
    fn is_shared_in(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        claim: &DiskClaim,
    ) -> Result<bool, AgentError> {
        let Some(own) = claim.file_system.as_ref().filter(|_| claim.by_agent) else { return Ok(false) };
        let others = self.all()?.into_iter().filter(|it| it.group == *group && it.resource != *resource);
        Ok(others.filter_map(|it| identified(it.content).file_system).any(|other| match own.btrfs_uuid() {
            Some(uuid) => other.btrfs_uuid() == Some(uuid),
            None => other.number() == own.number(),
        }))
    }

    /// Keeps the claims in step with the configured fencing, for the guard.
    pub(super) async fn follow_fencing(&self, server: ServerName, mut registry: watch::Receiver<Arc<State>>) {
        *self.lock() = Some((server, registry.clone()));
        loop {
            let revision = registry.borrow().config_revision();
            if let Err(error) = self.rewrite_all() {
                tracing::error!(%error, "TSK-1307: cannot update the records of shared disks");
            }
            if registry.wait_for(|state| state.config_revision() != revision).await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn rewrite_all(&self) -> io::Result<()> {
        let node = self.lock();
        self.records.all()?.into_iter().try_for_each(|mut it| {
            if node.is_none() {
                return Err(io::Error::other("the node is still starting"));
            }
            update_fencing(&node, &mut it.content);
            self.records.write(&it.group, &it.resource, it.epoch, it.content)
        })
    }
}

/// `None` if the resource mounts no block device, or that of a mirror, which is cut off instead.
pub(super) fn claim_of(request: &ResourceRequest) -> Option<DiskClaim> {
    let mut claim = DiskClaim::default();
    (claim.device, claim.mount) = (request.kind.mounted_device()?, request.kind.mount_point()?.to_owned());
    claim.by_agent = request.kind.type_name() != DISK;
    (!(claim.by_agent && claim.device.starts_with(DEVICE_DIRECTORY))).then_some(claim)
}

/// Finds a claim's file system. Its device's name counts again only where the mount confirms it: an administrator may
/// have reattached the disk, but the name may also have passed to another one.
fn identified(mut claim: DiskClaim) -> DiskClaim {
    let named = FileSystem::on(&claim.device).ok();
    let is_mounted = |it: &FileSystem| mounts::is_mounted(it, &claim.mount).unwrap_or(false);
    claim.file_system = match claim.file_system.take().map(FileSystem::refreshed) {
        Some(recorded) if is_mounted(&recorded) => Some(recorded),
        Some(recorded) => named.filter(is_mounted).or(Some(recorded)),
        // An agent also finds a label for which udev has made no link.
        None if claim.by_agent && named.is_none() => {
            mounts::at(&claim.mount).ok().flatten().and_then(|it| FileSystem::on(&it).ok()).filter(is_mounted)
        }
        None => named,
    };
    claim
}

async fn stays_held(file_system: &FileSystem) -> bool {
    for _ in 0..ACQUIRE_ATTEMPTS {
        let file_system = file_system.clone();
        match blocking(move || prove_released(&file_system)).await {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            _ => return false,
        }
    }
    true
}

/// Whether a group is to run, with the device of this claim.
fn is_wanted(node: &Node, group: &GroupName, claim: &DiskClaim) -> bool {
    let Some((server, registry)) = node else { return true };
    let state = registry.borrow();
    let entry = state.group_created_as(group).filter(|entry| entry.target.value == Target::Online);
    let mut resources =
        entry.iter().flat_map(|entry| &entry.config).flat_map(|config| config.value.resources.values());
    resources.any(|resource| resource.kind.on(server).mounted_device().as_ref() == Some(&claim.device))
}

fn update_fencing(node: &Node, claim: &mut DiskClaim) {
    let Some((server, registry)) = node else { return };
    let state = registry.borrow();
    let (Some(settings), Some(entry)) = (&state.settings, state.servers.get(server)) else { return };
    claim.fenced_by_watchdog =
        relies_on_watchdog(&settings.value, &entry.config.value.fencing, &claim.device);
}
