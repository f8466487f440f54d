//! A volume's snapshots, and the rest of its report.

use std::sync::{Arc, PoisonError, atomic::Ordering};

use futures::FutureExt as _;
use tasuki_core::{
    config::SnapshotConfig,
    ids::VolumeName,
    mirror::{geometry::SMALLEST_EXTENT, report::ReplicaReport},
};
use tokio::sync::mpsc;

use super::{PathError, QUEUE_DEPTH, Volume};
use crate::{
    block::{Size, VolumeHandle},
    path::snapshot,
};

impl Volume {
    #[must_use]
    pub fn report(&self) -> ReplicaReport {
        let mut report = ReplicaReport::default();
        self.copy.backend().clone_into(&mut report.disk_backend);
        if self.shared.status().disk_failed.is_none() {
            (report.disk_latency, report.unresponsive) = (self.copy.latency(), self.copy.unresponsive());
            report.bad_blocks = self.copy.bad_blocks().offsets();
        }
        report.repaired_blocks = self.copy.bad_blocks().repaired();
        report.is_on_changed_device = self.copy.is_on_changed_device();
        report.snapshots = self.copy.snapshots.list();
        let activity = self.shared.activity();
        for (peer, latency) in &activity.peer_latency {
            let typical = latency.lock().unwrap_or_else(PoisonError::into_inner).typical();
            report.peer_latency.extend(typical.map(|typical| (peer.clone(), typical)));
        }
        report.waits_for = activity.waits_for.values().flatten().cloned().collect();
        (report.growth, report.needed_size) = (activity.growth, activity.needed_size);
        report.peers_on_changed_devices.clone_from(&activity.peers_on_changed_devices);
        report.outvoted.clone_from(&activity.outvoted);
        report.knows_min_replicas = true;
        report.has_no_pending_write = self.shared.pending_writes.load(Ordering::Relaxed) == 0;
        report
    }

    /// Applies to later snapshots.
    pub fn configure_snapshots(&self, config: SnapshotConfig) {
        self.copy.snapshots.configure(config);
    }

    /// Takes one moment of these volumes of its group.
    ///
    /// # Errors
    /// If a replica is not open or not consistent, the name is taken, or a store or command fails. Nothing is left then.
    pub async fn take_snapshot(&self, name: &str, volumes: &[VolumeName]) -> Result<(), PathError> {
        let (name, mut volumes) = (name.to_owned(), volumes.to_vec());
        // Concurrent snapshots pause the replicas in one order.
        volumes.sort();
        volumes.dedup();
        let take = self.call_engine(move |engine| {
            async move {
                let member =
                    |it| engine.group().member(it).ok_or_else(|| format!("the replica of {it} is not open"));
                snapshot::take(&volumes.iter().map(member).collect::<Result<Vec<Arc<_>>, _>>()?, &name).await
            }
            .boxed_local()
        });
        take.await?.map_err(PathError::Disk)
    }

    /// Does nothing if there is none of that name.
    ///
    /// # Errors
    /// If `snapshot_command` fails.
    pub async fn delete_snapshot(&self, name: &str) -> Result<(), PathError> {
        self.copy.delete_snapshot(name).await.map_err(PathError::Disk)
    }

    /// Returns a half-copied replica to the snapshot from before its resync. That goes on if the caller stops waiting.
    ///
    /// # Errors
    /// If a primary is connected, the built-in store has no such snapshot, or the disk fails.
    pub async fn revert_resync(&self) -> Result<(), PathError> {
        let gate = self.gate.clone();
        let revert = self.call_engine(move |_| async move { gate.revert_resync().await }.boxed_local());
        revert.await?.map_err(PathError::Disk)
    }

    /// A handle that reads a snapshot, and refuses writes.
    ///
    /// # Errors
    /// If the built-in store has no such snapshot, or it has ended.
    pub fn snapshot_handle(&self, name: &str) -> Result<VolumeHandle, PathError> {
        let (requests, incoming) = mpsc::channel(QUEUE_DEPTH);
        let (size, serve) = self.copy.read_snapshot(name, incoming).map_err(PathError::Disk)?;
        self.spawn(move || serve.boxed_local());
        Ok(VolumeHandle { size: Size::of(size), block: SMALLEST_EXTENT as u32, requests })
    }
}
