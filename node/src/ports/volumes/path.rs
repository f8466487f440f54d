//! Implements the `VolumePath` port over a volume's data path and its device.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use async_trait::async_trait;
use futures::FutureExt;
use tasuki_actors::ports::volumes::{VolumeError, VolumeEvent, VolumePath, VolumeView};
use tasuki_core::{
    config::{Acknowledge, MirrorDiskConfig},
    ids::{Epoch, Generation, GroupName, ServerName},
    mirror::{
        handshake::LocalCopy,
        report::{ReplicaReport, SnapshotCall},
        state::PeerMode,
    },
};
use tasuki_volume::{
    device::clean_up_left,
    path::{Limits, PathError, Volume, VolumeGroup},
};
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
};

use super::{
    device::{self, DeviceHandle, Plan},
    snapshots::SnapshotExports,
};

/// Deregisters the open volume.
type Close = Box<dyn Fn() + Send + Sync>;

/// By the name that each group was created with.
pub(super) type Groups = Arc<Mutex<BTreeMap<GroupName, Weak<VolumeGroup>>>>;

pub(super) struct SystemPath {
    pub(super) volume: Arc<Volume>,
    plan: Plan,
    events: mpsc::UnboundedSender<VolumeEvent>,
    held: Mutex<Option<DeviceHandle>>,
    /// The device fails its I/O or is being detached, so a new node must not adopt it (R46).
    withdrawn: AtomicBool,
    /// Serialises attach, detach and resize.
    changing: tokio::sync::Mutex<()>,
    /// For the next device. The file system on the current one may be mounted without barriers.
    acknowledge: Mutex<Acknowledge>,
    groups: Groups,
    snapshots: SnapshotExports,
    close: Close,
}

pub(super) fn to_volume_error(to_volume_error: PathError) -> VolumeError {
    match to_volume_error {
        PathError::Ended => VolumeError::Ended,
        other => VolumeError::Disk(other.to_string()),
    }
}

impl SystemPath {
    pub fn new(
        volume: Arc<Volume>,
        plan: Plan,
        events: mpsc::UnboundedSender<VolumeEvent>,
        (groups, snapshots): (Groups, SnapshotExports),
        close: Close,
    ) -> Self {
        Self {
            volume,
            plan,
            events,
            held: Mutex::default(),
            withdrawn: AtomicBool::default(),
            changing: tokio::sync::Mutex::default(),
            acknowledge: Mutex::default(),
            groups,
            snapshots,
            close,
        }
    }

    fn lock_acknowledge(&self) -> MutexGuard<'_, Acknowledge> {
        self.acknowledge.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_held(&self) -> MutexGuard<'_, Option<DeviceHandle>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl VolumePath for SystemPath {
    async fn store_epoch(&self, epoch: Epoch) -> Result<(), VolumeError> {
        self.volume.store_epoch(epoch).await.map_err(to_volume_error)
    }

    async fn store_step(&self, generation: Generation, by: &ServerName) -> Result<(), VolumeError> {
        self.volume.store_step(generation, by).await.map_err(to_volume_error)
    }

    async fn become_primary(&self, epoch: Epoch) -> Result<(), VolumeError> {
        self.volume.become_primary(epoch).await.map_err(to_volume_error)
    }

    fn connect(&self, peer: &ServerName, at: &[SocketAddr], epoch: Epoch) {
        self.volume.connect(peer, at, epoch);
    }

    fn disconnect(&self, peer: &ServerName) {
        self.volume.disconnect(peer);
    }

    async fn set_peer(&self, peer: &ServerName, mode: PeerMode) -> bool {
        self.volume.set_peer(peer, mode).await
    }

    fn start_resync(&self, peer: &ServerName, full: bool, save: bool) {
        self.volume.start_resync(peer, full, save);
    }

    fn pause_resync(&self, peer: &ServerName, rest: bool) {
        self.volume.pause_resync(peer, rest);
    }

    fn stop_resync(&self, peer: &ServerName) {
        self.volume.stop_resync(peer);
    }

    fn verify(&self, peer: &ServerName, repair: bool) {
        self.volume.verify(peer, repair);
    }

    fn repair(&self, peer: &ServerName, source: &ServerName) {
        self.volume.repair(peer, source);
    }

    fn set_limits(&self, config: &MirrorDiskConfig) {
        let MirrorDiskConfig { resync_floor, resync_ceiling, disk_timeout, .. } = *config;
        self.volume.set_limits(Limits { resync_floor, resync_ceiling, disk_timeout });
        *self.lock_acknowledge() = config.acknowledge;
        if config.acknowledge == Acknowledge::Write {
            self.volume.set_acknowledge(Acknowledge::Write);
        }
        self.snapshots.configure(&self.volume, config.snapshots.clone());
    }

    fn set_topology(&self, peers: &BTreeSet<ServerName>, group: &GroupName) {
        let mut groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        groups.retain(|_, group| group.strong_count() > 0);
        let shared = groups.get(group).and_then(Weak::upgrade).unwrap_or_default();
        groups.insert(group.clone(), Arc::downgrade(&shared));
        self.volume.set_topology(peers, &shared);
    }

    fn set_min_replicas(&self, replicas: usize) {
        self.volume.set_min_replicas(replicas);
    }

    fn report(&self) -> Option<ReplicaReport> {
        let mut report = self.volume.report();
        report.device_backend = self.lock_held().as_ref().map(|held| held.backend);
        report.snapshots.iter_mut().for_each(|snapshot| self.snapshots.add_location(snapshot));
        Some(report)
    }

    async fn snapshot(&self, call: SnapshotCall) -> Result<(), VolumeError> {
        self.snapshots.perform(&self.volume, &self.plan, call).await
    }

    async fn attach(&self) -> Result<PathBuf, VolumeError> {
        self.withdrawn.store(false, Ordering::SeqCst);
        let _alone = self.changing.lock().await;
        if let Some(held) = &*self.lock_held() {
            return Ok(held.device.clone());
        }
        self.volume.set_acknowledge(*self.lock_acknowledge());
        let (handle, plan, events) = (self.volume.door(), self.plan.clone(), self.events.clone());
        let (ready, up) = oneshot::channel();
        self.volume.spawn(move || device::run_device(plan, handle, events, ready).boxed_local());
        let held = up.await.map_err(|_| VolumeError::Ended)??;
        let device = held.device.clone();
        *self.lock_held() = Some(held);
        Ok(device)
    }

    async fn detach(&self) -> Result<(), VolumeError> {
        self.withdrawn.store(true, Ordering::SeqCst);
        let _alone = self.changing.lock().await;
        let held = self.lock_held().clone();
        let Some(held) = held else { return Ok(()) };
        held.detach().await?;
        *self.lock_held() = None;
        // A disk failure has already been reported, so only log it.
        if let Err(error) = self.volume.quiet().await {
            tracing::warn!(volume = %self.plan.name, %error, "the flush after detaching the device failed");
        }
        Ok(())
    }

    async fn go_diskless(&self, through: &ServerName) -> Result<(), VolumeError> {
        self.volume.go_diskless(through).await.map_err(to_volume_error)
    }

    fn lacks(&self, peer: &ServerName) -> Vec<(u64, u64)> {
        self.volume.lacks(peer)
    }

    fn stop_verify(&self) {
        self.volume.stop_verify();
    }

    fn fail_io(&self) {
        self.withdrawn.store(true, Ordering::SeqCst);
        self.volume.fail_io();
    }

    async fn resize(&self) -> Result<u64, VolumeError> {
        // Without the lock, so that the group can stop meanwhile.
        self.volume.prepare_growth().await.map_err(to_volume_error)?;
        let _alone = self.changing.lock().await;
        let size = self.volume.resize().await.map_err(to_volume_error)?;
        let held = self.lock_held().clone();
        if let Some(held) = held {
            held.resize(size).await?;
        }
        Ok(size)
    }

    async fn answers(&self) -> Result<(), VolumeError> {
        self.volume.answers().await.map_err(to_volume_error)
    }

    fn view(&self) -> VolumeView {
        let held =
            self.lock_held().clone().filter(|held| !held.is_lost() && !self.withdrawn.load(Ordering::SeqCst));
        let (device, export) = held.map(|held| (held.device, held.socket)).unzip();
        VolumeView { device, export, ..self.volume.view() }
    }

    fn copy(&self) -> LocalCopy {
        self.volume.copy()
    }

    async fn become_secondary(&self) -> Result<(), VolumeError> {
        self.volume.become_secondary().await.map_err(to_volume_error)
    }

    async fn remember_failure(&self) -> Result<(), VolumeError> {
        self.volume.remember_failure().await.map_err(to_volume_error)
    }

    async fn close(&self) {
        (self.close)();
        self.snapshots.close().await;
        self.volume.close().await;
        let held = self.lock_held().take();
        if held.is_some_and(|held| held.is_lost()) {
            // Its thread has ended with the device up.
            let (run, name) = (self.plan.run.clone(), self.plan.name.clone());
            let removed = spawn_blocking(move || clean_up_left(&run, |volume| volume == name)).await;
            for left in removed.unwrap_or_default() {
                let (node, users) = (left.node.display(), left.users.join(", "));
                tracing::warn!(volume = %left.name, %node, users, "removed the device of a data path that has ended");
            }
        }
    }
}
