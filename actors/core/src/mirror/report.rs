//! What a replica reports beyond [`VolumeView`](super::events::VolumeView). These types are serialized by name between
//! the mirror process and a node, whose versions may differ.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::PathBuf,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    config::DeviceBackend,
    ids::{ServerName, VolumeName},
    time::WallTime,
};

/// A disk whose typical request takes this long is slow.
pub const SLOW_DISK: Duration = Duration::from_secs(1);

/// The name of the snapshot that the target of a resync keeps.
pub const BEFORE_RESYNC: &str = "before-resync";

/// The durations of the latest requests.
#[derive(Clone, Debug, Default)]
pub struct Latency(VecDeque<Duration>);

impl Latency {
    const WINDOW: usize = 5;

    pub fn record(&mut self, took: Duration) {
        if self.0.len() == Self::WINDOW {
            self.0.pop_front();
        }
        self.0.push_back(took);
    }

    /// The median, so that one stall is no trend. Of two in the middle, the lower.
    #[must_use]
    pub fn typical(&self) -> Option<Duration> {
        let mut sorted: Vec<Duration> = self.0.iter().copied().collect();
        sorted.sort_unstable();
        sorted.get(sorted.len().checked_sub(1)? / 2).copied()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReplicaReport {
    /// How the data area is accessed: `io_uring`, `threads` or `page cache`.
    pub disk_backend: String,
    /// On the primary.
    pub device_backend: Option<DeviceBackend>,
    pub disk_latency: Option<Duration>,
    /// On the primary: from sending a write until each peer acknowledges it.
    pub peer_latency: BTreeMap<ServerName, Duration>,
    /// Why the disk cannot be relied on at present. Unlike a failure, this ends by itself.
    pub unresponsive: Option<String>,
    /// On the primary: the group's other volumes that a resync waits for (R51).
    pub waits_for: Vec<VolumeName>,
    /// On the primary: the bytes of a growth that are zeroed on every replica, and their total.
    pub growth: Option<(u64, u64)>,
    /// On a secondary whose data area is too small: the volume's size.
    pub needed_size: Option<u64>,
    pub snapshots: Vec<VolumeSnapshot>,
    /// Its data area is on a [changed device](super::changed_device), and has not been compared in full.
    pub is_on_changed_device: bool,
    /// On the primary: the peers that said the same in their last handshake.
    pub peers_on_changed_devices: BTreeSet<ServerName>,
    /// The offsets of its [bad blocks](super::bad_blocks), in bytes.
    pub bad_blocks: Vec<u64>,
    /// The number of unreadable blocks that were rewritten on this drive.
    pub repaired_blocks: u64,
    /// On the primary: the replicas that differed from the majority in the last verification, and were not repaired.
    pub outvoted: BTreeSet<ServerName>,
    /// False for an older data path, which ignores `min_replicas`.
    pub knows_min_replicas: bool,
    /// No client waits for a write or a flush. False for an older data path, which does not count them.
    pub has_no_pending_write: bool,
}

/// Begins the only problem of TSK-1833 with which a replica still works.
pub(super) const IS_SLOW: &str = "TSK-1833: its disk is slow";

impl ReplicaReport {
    /// Why the replica is degraded, if it is.
    #[must_use]
    pub fn degradation(&self) -> Option<String> {
        if let Some(why) = &self.unresponsive {
            return Some(format!("TSK-1833: {why}"));
        }
        // Before the bad blocks, because a force must find it.
        if self.is_on_changed_device {
            let why =
                "its data area is on another device now, and has not been compared with the other replica";
            return Some(format!("TSK-1831: {why}"));
        }
        if let Some(first) = self.bad_blocks.first() {
            let count = self.bad_blocks.len();
            return Some(format!("TSK-1869: unreadable blocks: {count}, the first at byte {first}"));
        }
        let slow = self.disk_latency.filter(|latency| *latency >= SLOW_DISK)?;
        Some(format!("{IS_SLOW}: a request takes {} s", slow.as_secs()))
    }

    /// The degradation, or else a snapshot that has ended.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let ended = |snapshot: &VolumeSnapshot| {
            let why = snapshot.ended.as_ref()?;
            Some(format!("TSK-1867: the snapshot {} has ended, because {why}", snapshot.name))
        };
        self.degradation().or_else(|| self.snapshots.iter().find_map(ended))
    }

    /// Why the replica refuses its primary, if that needs an operator.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        self.needed_size.map(|size| format!("TSK-1826: its data area is too small: it needs {size} bytes"))
    }

    /// The refusal, the degradation, or else what a resync waits for.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let names: Vec<&str> = self.waits_for.iter().map(VolumeName::as_str).collect();
        let waits = || format!("TSK-1834: its resync waits for {}, of the same group", names.join(", "));
        self.refusal().or_else(|| self.degradation()).or_else(|| (!names.is_empty()).then(waits))
    }
}

/// One volume's part of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct VolumeSnapshot {
    pub name: String,
    pub taken_at: WallTime,
    /// How long writes waited for it.
    pub paused: Duration,
    /// The bytes in the built-in store, and their limit.
    pub used: u64,
    pub limit: u64,
    /// The device of its export, or what `snapshot_command` has printed.
    pub location: Option<PathBuf>,
    /// Why it can no longer be read.
    pub ended: Option<String>,
}

/// A request to the data path of one volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SnapshotCall {
    /// Takes one moment of all these volumes of the group.
    Create {
        name: String,
        volumes: Vec<VolumeName>,
    },
    Export {
        name: String,
    },
    /// Removes the export, unless its device is in use.
    Unexport {
        name: String,
    },
    Delete {
        name: String,
    },
    /// Returns a half-copied replica to its snapshot [`BEFORE_RESYNC`].
    Revert,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_has_ended_is_a_warning_but_no_problem_of_the_replica() {
        let snapshot = VolumeSnapshot { name: "nightly".to_owned(), ..VolumeSnapshot::default() };
        let mut report = ReplicaReport { snapshots: vec![snapshot], ..ReplicaReport::default() };
        assert_eq!(report.warning(), None);
        report.snapshots[0].ended = Some("its store is full".to_owned());
        let expected = "TSK-1867: the snapshot nightly has ended, because its store is full";
        assert_eq!((report.warning().as_deref(), report.problem()), (Some(expected), None));
    }

    #[test]
    fn a_disk_is_slow_only_while_most_requests_are() {
        let (mut latency, mut slow) = (Latency::default(), Vec::new());
        for millis in [1, 9000, 1, 2000, 2000, 2000, 1, 1, 1] {
            latency.record(Duration::from_millis(millis));
            let report = ReplicaReport { disk_latency: latency.typical(), ..ReplicaReport::default() };
            slow.push(u8::from(report.degradation().is_some()));
        }
        assert_eq!(slow, [0, 0, 0, 0, 1, 1, 1, 1, 0]);
    }
}
