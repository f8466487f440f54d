//! The mirrored disk agent: promotes, checks and mounts a volume, and the reverse. Replication is in
//! `tasuki_actors::ohas::mirrors`; this module handles the file system.
//!
//! A record is written before any change, so that the next node knows of the mount. That node adopts it if the
//! mirror process still serves its device (R46). Otherwise the mount is dead, and gets detached.

pub mod files;
mod first_start;
mod space;

use std::{
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tasuki_actors::{
    ohas::mirrors::{MirrorError, MirrorsHandle, Promoted},
    ports::{AgentError, ResourceRequest},
};
use tasuki_core::{
    config::{MirrorDiskConfig, MountUsers},
    ids::{BootId, Epoch, GroupName, ResourceName, ServerName, VolumeName},
    internal::first_start::{LastOpening, formats_unused_volume},
};
use tasuki_system::{confinement::Confinement, layout::Layout, records::Records, shared_disk::FileSystem};
use tokio::{
    sync::{SetOnce, oneshot},
    time::{Instant, timeout, timeout_at},
};

use self::first_start::PendingMkfs;
use super::{
    mounted::{
        Disk, Mounts, failed, filesystem,
        mounts::{self, MountId},
        problem, thaw_in_background, until_unusable,
    },
    record_error,
};

/// Opening a replica needs a quorum, and a disk that answers.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(60);
/// The mirror process waits 5 s before it cuts off a device that the kernel holds, whatever is left of `stop_timeout`.
const MIN_DEMOTE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a promotion is asked whether it waits for replicas.
const REPLICAS_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The operations that this agent needs from the mirrors.
#[async_trait]
pub trait Disks: Send + Sync + 'static {
    /// Whether the registry knows the volume already.
    fn is_formed(&self, volume: &VolumeName) -> bool;
    /// `None` if it is unknown. A first start that is repeated then formats only a blank device.
    #[doc(hidden)]
    fn last_opening(&self, _volume: &VolumeName) -> Option<LastOpening> {
        None
    }
    /// Makes this server the primary and attaches the device.
    async fn promote(&self, volume: &VolumeName, epoch: Epoch) -> Result<Promoted, MirrorError>;
    /// Detaches the device and demotes the volume cleanly.
    async fn demote(&self, volume: &VolumeName) -> Result<(), MirrorError>;
    /// The attached device and its epoch.
    fn device(&self, volume: &VolumeName) -> Option<(Epoch, PathBuf)>;
    /// Resolves when the device becomes unusable.
    fn watch(&self, volume: &VolumeName) -> Option<oneshot::Receiver<String>>;
    /// Waits until [`Self::device`] knows of a device that an earlier node attached.
    async fn settled(&self, _volume: &VolumeName) {}
    /// Whether a promotion waits for `min_replicas`.
    #[doc(hidden)]
    fn awaits_replicas(&self, _volume: &VolumeName) -> bool {
        false
    }
}

#[async_trait]
impl Disks for MirrorsHandle {
    fn is_formed(&self, volume: &VolumeName) -> bool {
        // Without a view the promotion fails. If the view appears just before it, nothing may be formatted.
        self.view(volume).is_none_or(|view| view.facts.is_some())
    }

    fn last_opening(&self, volume: &VolumeName) -> Option<LastOpening> {
        Self::last_opening(self, volume)
    }

    async fn promote(&self, volume: &VolumeName, epoch: Epoch) -> Result<Promoted, MirrorError> {
        Self::promote(self, volume, epoch).await
    }

    async fn demote(&self, volume: &VolumeName) -> Result<(), MirrorError> {
        Self::demote(self, volume).await
    }

    fn device(&self, volume: &VolumeName) -> Option<(Epoch, PathBuf)> {
        Self::device(self, volume)
    }

    fn watch(&self, volume: &VolumeName) -> Option<oneshot::Receiver<String>> {
        Self::watch(self, volume)
    }

    async fn settled(&self, volume: &VolumeName) {
        Self::settled(self, volume).await;
    }

    fn awaits_replicas(&self, volume: &VolumeName) -> bool {
        self.shortfall(volume).is_some()
    }
}

/// Promotes a volume by `deadline`, or returns `None`. While the promotion waits for `min_replicas`, which may take a
/// whole resync, the deadline stays `start_timeout` away.
async fn promote_in_time(
    disks: &dyn Disks,
    volume: &VolumeName,
    epoch: Epoch,
    deadline: &mut Instant,
    start_timeout: Duration,
) -> Option<Result<Promoted, MirrorError>> {
    let mut promotion = disks.promote(volume, epoch);
    loop {
        if let Ok(promoted) =
            timeout_at((*deadline).min(Instant::now() + REPLICAS_POLL_INTERVAL), &mut promotion).await
        {
            return Some(promoted);
        }
        if disks.awaits_replicas(volume) {
            *deadline = Instant::now() + start_timeout.max(REPLICAS_POLL_INTERVAL);
        } else if Instant::now() >= *deadline {
            return None;
        }
    }
}

/// The record of a disk that is or was up here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct DiskRecord {
    /// The device's path; `None` until it is attached.
    device: Option<PathBuf>,
    mount: Option<PathBuf>,
    /// `None` until it is mounted.
    mount_id: Option<MountId>,
}

/// Whether a start creates the file system.
#[derive(Clone, Copy)]
enum Mkfs {
    /// The volume is new, and its data area has been examined.
    Now,
    /// This server's first start was interrupted, and nobody has used the volume since.
    Again,
    /// This server's first start was interrupted, but another server may have used the volume since.
    IfBlank,
    Never,
}

/// The mirrored disks of this server, as resources.
pub struct MirrorDisks {
    server: OnceLock<ServerName>,
    disks: SetOnce<Box<dyn Disks>>,
    records: Records<DiskRecord>,
    mounts: Mounts,
    pending_mkfs: PendingMkfs,
    /// Serialises changes to mounts.
    mount_lock: Mutex<()>,
}

impl std::fmt::Debug for MirrorDisks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MirrorDisks").field("records", &self.records).finish_non_exhaustive()
    }
}

impl MirrorDisks {
    #[must_use]
    pub fn new(layout: &Layout, boot: BootId, confinement: Confinement) -> Self {
        Self {
            server: OnceLock::new(),
            disks: SetOnce::new(),
            records: Records::new(layout.disk_records(), boot),
            mounts: Mounts::new(layout, confinement),
            pending_mkfs: PendingMkfs { directory: layout.data_dir().join("unmade") },
            mount_lock: Mutex::default(),
        }
    }

    /// Connects the mirrors once they have started. Earlier starts are refused.
    pub fn connect(&self, server: ServerName, disks: impl Disks) {
        let _once = self.server.set(server);
        let _once = self.disks.set(Box::new(disks));
    }

    fn disks(&self) -> Result<&dyn Disks, AgentError> {
        self.disks.get().map(|disks| &**disks).ok_or_else(|| failed("TSK-1819", "the node is still starting"))
    }

    /// Waits until it is known whether a recorded disk's device is alive. Every operation of a new node begins so.
    pub(super) async fn await_adoption(
        &self,
        group: &GroupName,
        resource: &ResourceName,
    ) -> Result<(), AgentError> {
        if self.read_record(group, resource)?.is_none() {
            return Ok(());
        }
        let settled = async { self.disks.wait().await.settled(&VolumeName::new(resource.as_str())).await };
        timeout(ADOPTION_TIMEOUT, settled).await.map_err(|_| AgentError::Timeout {
            what: format!("TSK-1819: opening the replica of mirrored disk {resource}"),
            limit: ADOPTION_TIMEOUT,
        })
    }

    /// Promotes, checks and mounts the disk.
    pub async fn start(
        &self,
        request: &ResourceRequest,
        config: &MirrorDiskConfig,
    ) -> Result<oneshot::Receiver<String>, AgentError> {
        let volume = VolumeName::new(request.resource.as_str());
        let disks = self.disks()?;
        let mut until = Instant::now() + config.start_timeout;
        let late = |what: &str| AgentError::Timeout {
            what: format!("TSK-1819: {what} of mirrored disk {volume}"),
            limit: config.start_timeout,
        };
        if self.has_failed(&volume, config).await {
            self.unmount(&request.group, &request.resource, until, MountUsers::End, &mut Vec::new()).await?;
        } else if let Some(ended) = self.already_up(request, config, disks, &volume)? {
            return Ok(ended);
        }
        // A mount without its device is dead.
        self.detach_dead_mount(&request.group, &request.resource)?;
        let server = self.server.get().filter(|_| config.mount.is_some());
        let data = server.map(|server| config.areas(server).data);
        if let Some(data) = &data {
            let space = timeout_at(until, space::await_space(data.clone())).await;
            space
                .map_err(|_| late("waiting for free space under the data area"))?
                .map_err(|why| failed("TSK-1828", why))?;
        }
        let is_new = !disks.is_formed(&volume);
        if let Some(data) = data.filter(|_| is_new) {
            let examined = timeout_at(until, first_start::examine(&data, config)).await;
            examined.map_err(|_| late("examining the data area"))??;
        }
        let mkfs = self.prepare_mkfs(disks, &volume, config, is_new).map_err(record_error)?;
        self.write(request, DiskRecord::default())?;
        let promoted =
            match promote_in_time(disks, &volume, request.epoch, &mut until, config.start_timeout).await {
                Some(Ok(promoted)) => promoted,
                Some(Err(error)) => {
                    self.undo(request, disks, &volume, until).await;
                    return Err(failed("TSK-1819", error.to_string()));
                }
                None => {
                    self.undo(request, disks, &volume, until).await;
                    return Err(late("opening"));
                }
            };
        let record =
            DiskRecord { device: Some(promoted.device.clone()), mount: config.mount.clone(), mount_id: None };
        self.write(request, record.clone())?;
        let Some(mount) = &config.mount else { return Ok(promoted.ended) };
        let mounting = self.bring_up(&volume, config, mount, &promoted.device, mkfs);
        let up = timeout_at(until, mounting).await.unwrap_or_else(|_| Err(late("the check or mount")));
        if let Err(error) = up {
            self.undo(request, disks, &volume, until).await;
            return Err(error);
        }
        self.write(request, DiskRecord { mount_id: MountId::at(mount), ..record })?;
        Ok(watch_mount(promoted.ended, &promoted.device, config))
    }

    /// Finds out whether this start may create the file system, and leaves a marker for the next start only if so. Runs
    /// before the promotion, which hides who has opened the volume last.
    fn prepare_mkfs(
        &self,
        disks: &dyn Disks,
        volume: &VolumeName,
        config: &MirrorDiskConfig,
        is_new: bool,
    ) -> std::io::Result<Mkfs> {
        let last = disks.last_opening(volume);
        let is_unused =
            || Some(last.as_ref()?.is_unused_since(self.pending_mkfs.epoch_of(volume)?, self.server.get()?));
        let mkfs = if !first_start::asks_for_mkfs(config) {
            Mkfs::Never
        } else if is_new {
            Mkfs::Now
        } else if is_unused() == Some(true) {
            Mkfs::Again
        } else if self.pending_mkfs.contains(volume) {
            Mkfs::IfBlank
        } else {
            Mkfs::Never
        };
        match mkfs {
            Mkfs::Now | Mkfs::Again => self.pending_mkfs.insert(volume, last.map(|last| last.epoch))?,
            Mkfs::IfBlank => self.pending_mkfs.insert(volume, None)?,
            Mkfs::Never => self.pending_mkfs.remove(volume)?,
        }
        Ok(mkfs)
    }

    /// Whether the device is attached, but its file system is unusable.
    async fn has_failed(&self, volume: &VolumeName, config: &MirrorDiskConfig) -> bool {
        let device = self.disks.get().and_then(|disks| disks.device(volume));
        match device.and_then(|(_, device)| FileSystem::on(&device).ok()).zip(config.mount.as_ref()) {
            Some((file_system, mount)) => problem(&file_system, mount, &config.mount_options).await.is_some(),
            None => false,
        }
    }

    /// Creates the file system if it is new or else checks it, then mounts it.
    async fn bring_up(
        &self,
        volume: &VolumeName,
        config: &MirrorDiskConfig,
        mount: &Path,
        device: &Path,
        mkfs: Mkfs,
    ) -> Result<(), AgentError> {
        let mkfs = match mkfs {
            Mkfs::Now => true,
            Mkfs::Again => {
                formats_unused_volume(config.initial, first_start::signature_of(device).await?.as_ref())
            }
            Mkfs::IfBlank => first_start::is_blank(device).await?,
            Mkfs::Never => false,
        };
        if mkfs {
            filesystem::make(&config.filesystem, device).await.map_err(|why| failed("TSK-1813", why))?;
        }
        self.pending_mkfs.remove(volume).map_err(record_error)?;
        if !mkfs && config.check {
            filesystem::check(&config.filesystem, device).await.map_err(|why| failed("TSK-1812", why))?;
        }
        let (disk, mut options) = (ResourceName::new(volume.as_str()), config.mount_options.clone());
        // The superblock can turn off the flushes that `acknowledge = "flush"` needs, and a push may have set that key
        // since `config` was read. A later `nobarrier` still wins.
        if matches!(config.filesystem.as_str(), "ext3" | "ext4") {
            options.insert(0, "barrier=1".to_owned());
        }
        self.mounts.mount(&disk, device, mount, &config.filesystem, options).await
    }

    /// The exit watch, if the disk is already up in this epoch and mounted correctly.
    fn already_up(
        &self,
        request: &ResourceRequest,
        config: &MirrorDiskConfig,
        disks: &dyn Disks,
        volume: &VolumeName,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let Some((epoch, device)) = disks.device(volume) else { return Ok(None) };
        if epoch != request.epoch || self.read_record(&request.group, &request.resource)?.is_none() {
            return Ok(None);
        }
        if let Some(mount) = &config.mount
            && !match FileSystem::on(&device) {
                Ok(file_system) => mounts::is_mounted(&file_system, mount),
                Err(_) => mounts::is_left(&device, None),
            }
            .map_err(|error| failed("TSK-1813", error))?
        {
            return Ok(None);
        }
        Ok(disks.watch(volume).map(|ended| watch_mount(ended, &device, config)))
    }

    /// Undoes a failed start. If that fails, the record stays for the following stop.
    async fn undo(&self, request: &ResourceRequest, disks: &dyn Disks, volume: &VolumeName, until: Instant) {
        // Allow time beyond the start's timeout, so that a promotion in progress is undone cleanly.
        let until = until.max(Instant::now() + Duration::from_secs(10));
        let undone = async {
            self.unmount(&request.group, &request.resource, until, MountUsers::End, &mut Vec::new()).await?;
            disks.demote(volume).await.map_err(|error| failed("TSK-1819", error.to_string()))
        };
        match timeout_at(until, undone).await {
            Ok(Ok(())) => {
                if let Err(error) = self.records.remove(&request.group, &request.resource) {
                    tracing::warn!(%volume, %error, "cannot remove the record of a disk");
                }
            }
            Ok(Err(error)) => {
                tracing::warn!(%volume, %error, "cannot fully close a disk after its failed start")
            }
            Err(_) => tracing::warn!(%volume, "still closing a disk after its failed start"),
        }
    }

    /// Unmounts and demotes the disk. Also returns warnings about the processes that had to be killed.
    pub async fn stop(
        &self,
        request: &ResourceRequest,
        config: &MirrorDiskConfig,
    ) -> (Vec<String>, Result<(), AgentError>) {
        let mut ended = Vec::new();
        let limit = config.stop_timeout;
        let closing = self.close(&request.group, &request.resource, limit, config.mount_users, &mut ended);
        let closed = closing.await;
        (ended, closed)
    }

    /// Stops a disk that is no longer configured.
    pub async fn clean(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        limit: Duration,
    ) -> Result<(), AgentError> {
        self.close(group, resource, limit, MountUsers::End, &mut Vec::new()).await
    }

    /// Unmounts and demotes the recorded disk.
    async fn close(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        limit: Duration,
        users: MountUsers,
        ended: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        if self.read_record(group, resource)?.is_none() && self.disks.get().is_none() {
            return Ok(());
        }
        let volume = VolumeName::new(resource.as_str());
        let until = Instant::now() + limit;
        self.unmount(group, resource, until, users, ended).await?;
        if let Some(disks) = self.disks.get() {
            let until = until.max(Instant::now() + MIN_DEMOTE_TIMEOUT);
            let closed = timeout_at(until, disks.demote(&volume)).await;
            let closed = closed.map_err(|_| AgentError::Timeout {
                what: format!("TSK-1819: closing mirrored disk {volume}"),
                limit,
            })?;
            closed.map_err(|error| failed("TSK-1819", error.to_string()))?;
        }
        self.records.remove(group, resource).map_err(record_error)
    }

    /// Unmounts the disk. Processes that still use it are signalled and then killed: all of them if so
    /// configured, and the group's own in any case.
    async fn unmount(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        until: Instant,
        users: MountUsers,
        ended: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        let Some(held) = self.read_record(group, resource)? else { return Ok(()) };
        let Some(device) = held.device else { return Ok(()) };
        let (volume, mount) = (VolumeName::new(resource.as_str()), held.mount.as_deref());
        let _not_mounted_meanwhile =
            self.mounts.wait_for_pending_mount(resource, mount.unwrap_or(&device), until).await?;
        if self.disks.get().is_none_or(|disks| disks.device(&volume).is_none()) {
            return self.detach_dead_mount(group, resource);
        }
        let Ok(file_system) = FileSystem::on(&device) else { return self.detach_dead_mount(group, resource) };
        let disk = Disk { device: &device, file_system: &file_system, mount, is_mirror: true };
        self.mounts.unmount(group, disk, until, users, ended).await
    }

    /// Checks whether the disk is up here. A mount without its device is detached and does not count.
    pub fn probe(
        &self,
        request: &ResourceRequest,
        config: &MirrorDiskConfig,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let volume = VolumeName::new(request.resource.as_str());
        if let Some(disks) = self.disks.get()
            && let Some(ended) = self.already_up(request, config, &**disks, &volume)?
        {
            return Ok(Some(ended));
        }
        if self.disks.get().is_none_or(|disks| disks.device(&volume).is_none()) {
            self.detach_dead_mount(&request.group, &request.resource)?;
            self.records.remove(&request.group, &request.resource).map_err(record_error)?;
        }
        Ok(None)
    }

    /// The recorded disks that are up or mounted.
    pub fn running(&self) -> Result<Vec<(GroupName, ResourceName)>, AgentError> {
        let mut found = Vec::new();
        for record in self.all_records()? {
            let volume = VolumeName::new(record.resource.as_str());
            let up = self.disks.get().is_some_and(|disks| disks.device(&volume).is_some());
            let mounted = match (&record.content.device, &record.content.mount) {
                // An unknown state counts as running.
                (Some(device), Some(_)) => {
                    mounts::is_left(device, record.content.mount_id.as_ref()).unwrap_or(true)
                }
                _ => false,
            };
            if up || mounted {
                found.push((record.group, record.resource));
            }
        }
        Ok(found)
    }

    /// Whether the disk is starting, up or stopping here, and its device once that is attached.
    pub(super) fn recorded_device(
        &self,
        group: &GroupName,
        resource: &ResourceName,
    ) -> Option<Option<PathBuf>> {
        self.read_record(group, resource).map_or(Some(None), |record| Some(record?.device))
    }

    pub(super) fn thaw(&self, group: &GroupName) {
        for record in self.all_records().into_iter().flatten().filter(|record| record.group == *group) {
            if let DiskRecord { device: Some(device), mount: Some(mount), mount_id } = record.content {
                match FileSystem::on(&device) {
                    Ok(file_system) => drop(thaw_in_background(file_system, mount)),
                    Err(_) => drop(tokio::task::spawn_blocking(move || {
                        mounts::thaw_dead(&device, mount_id.as_ref())
                    })),
                }
            }
        }
    }

    /// Detaches the mounts whose devices ended with an earlier mirror process. Nothing else would, if their groups
    /// have moved to another server. Call it after [`connect`](Self::connect).
    pub async fn detach_dead_mounts(&self) {
        for (group, resource) in self.running().unwrap_or_default() {
            let detached = self.await_adoption(&group, &resource).await.and_then(|()| {
                let is_alive = self.disks()?.device(&VolumeName::new(resource.as_str())).is_some();
                if is_alive { Ok(()) } else { self.detach_dead_mount(&group, &resource) }
            });
            if let Err(error) = detached {
                tracing::warn!(%group, %resource, %error, "cannot detach the mount of a device that has ended");
            }
        }
    }

    /// Detaches a mount whose device ended with the process that served it, and so accepts no writes.
    fn detach_dead_mount(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        let _one = self.lock_mounts();
        let Some(held) = self.read_record(group, resource)? else { return Ok(()) };
        if let (Some(device), Some(_)) = (held.device, held.mount) {
            mounts::take_off(&device, held.mount_id.as_ref())
                .map_err(|error| failed("TSK-1814", error.to_string()))?;
        }
        Ok(())
    }

    fn write(&self, request: &ResourceRequest, held: DiskRecord) -> Result<(), AgentError> {
        self.records.write(&request.group, &request.resource, request.epoch, held).map_err(record_error)
    }

    fn read_record(
        &self,
        group: &GroupName,
        resource: &ResourceName,
    ) -> Result<Option<DiskRecord>, AgentError> {
        let record = self.records.read(group, resource).map_err(record_error)?;
        Ok(record.map(|record| record.content))
    }

    fn all_records(&self) -> Result<Vec<tasuki_system::records::Record<DiskRecord>>, AgentError> {
        self.records.all().map_err(record_error)
    }

    fn lock_mounts(&self) -> MutexGuard<'_, ()> {
        self.mount_lock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Extends the watch of a device to its file system.
fn watch_mount(
    device_ended: oneshot::Receiver<String>,
    device: &Path,
    config: &MirrorDiskConfig,
) -> oneshot::Receiver<String> {
    let (Ok(file_system), Some(mount)) = (FileSystem::on(device), config.mount.clone()) else {
        return device_ended;
    };
    let unusable = until_unusable(file_system, mount, config.mount_options.clone());
    let (mut tx, ended) = oneshot::channel();
    tokio::spawn(async move {
        let why = tokio::select! {
            biased;
            () = tx.closed() => None,
            why = device_ended => why.ok(),
            why = unusable => Some(why),
        };
        let _nobody_may_care = why.map(|why| tx.send(why));
    });
    ended
}

#[cfg(test)]
mod tests;
