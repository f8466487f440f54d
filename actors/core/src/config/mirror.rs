//! The configuration of a mirrored disk, and its automatic monitors.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    ClusterSettings, FinalAction, GroupConfig, MonitorConfig, MonitorKind, MonitorTiming, NetworkUse,
    RecoveryConfig, RecoveryTarget, ResourceKind,
};
use crate::{
    ids::{GroupName, MonitorName, NetworkName, ResourceName, ServerName},
    time::millis,
};

/// The default TCP port for replication, as in CLUSTERPRO.
pub const MIRROR_PORT: u16 = 29051;

/// The default of [`MirrorDiskConfig::disk_timeout`].
pub(super) const DISK_TIMEOUT: Duration = Duration::from_secs(30);

/// A block device replicated to every server of its group. The volume has the resource's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorDiskConfig {
    /// The data area: a block device, or a file.
    pub data: PathBuf,
    /// The management area: a block device or a file of at least 10 MB, used by nothing else.
    pub metadata: PathBuf,
    /// The size in bytes of a data area that is a file. A missing file is created.
    pub size: Option<u64>,
    pub per_server: BTreeMap<ServerName, MirrorAreas>,
    /// An additional name for the device, besides `/dev/tasuki/NAME`.
    pub device: Option<PathBuf>,
    /// The mount point. Without one, programs use the raw device.
    pub mount: Option<PathBuf>,
    pub filesystem: String,
    pub mount_options: Vec<String>,
    /// Whether fsck runs before the mount.
    pub check: bool,
    /// The network for replication; by default the first mirror network, or else the first interconnect.
    pub network: Option<NetworkName>,
    /// The TCP port for replication, the same for all volumes on a server.
    pub port: u16,
    pub initial: InitialCopy,
    /// Whether a replica that returns is resynced automatically.
    pub automatic: bool,
    pub on_disk_failure: OnDiskFailure,
    /// A peer that does not acknowledge a write in this time is dropped. Zero waits as long as it is
    /// connected.
    #[serde(with = "millis")]
    pub peer_timeout: Duration,
    /// The minimum resync rate in bytes per second, regardless of application writes.
    pub resync_floor: u64,
    /// The maximum; zero for no limit.
    pub resync_ceiling: u64,
    pub compression: Compression,
    /// By default the best that the kernel offers.
    pub backend: Option<DeviceBackend>,
    /// Also exports the volume over NBD with TLS, on this port of the mirror network.
    pub export_port: Option<u16>,
    /// The timeout for opening, fsck and mount together.
    #[serde(with = "millis")]
    pub start_timeout: Duration,
    /// The timeout for unmounting.
    #[serde(with = "millis")]
    pub stop_timeout: Duration,
    #[serde(default, skip_serializing_if = "MountUsers::is_usual")]
    pub mount_users: MountUsers,
    /// The interval of scheduled verifications. Needs feature level 13.
    #[serde(default, with = "millis::optional", skip_serializing_if = "Option::is_none")]
    pub verify_every: Option<Duration>,
    /// A disk that takes longer for a request hangs. On the primary that is a disk failure, if the peer is in sync.
    /// Zero waits for ever. Any but the default needs feature level 13.
    #[serde(
        default = "default_disk_timeout",
        with = "millis",
        skip_serializing_if = "is_default_disk_timeout"
    )]
    pub disk_timeout: Duration,
    /// The device's logical sector size in bytes. Any but the default needs feature level 16.
    #[serde(default = "default_sector_size", skip_serializing_if = "is_default_sector_size")]
    pub sector_size: u32,
    /// Any but the default needs feature level 17.
    #[serde(default, skip_serializing_if = "SnapshotConfig::is_default")]
    pub snapshots: SnapshotConfig,
    /// Any but the default needs feature level 28.
    #[serde(default, skip_serializing_if = "Acknowledge::is_default")]
    pub acknowledge: Acknowledge,
}

/// The requests that wait for the secondary (R33).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Acknowledge {
    /// Every write.
    #[default]
    Write,
    /// Flushes and FUA writes, as with a drive that has a write cache.
    Flush,
}

impl Acknowledge {
    /// The most writes that are acknowledged and still on their way to the secondary. A longer queue would make a slow
    /// but healthy drive there exceed `peer_timeout`.
    #[must_use]
    pub fn max_writes_ahead(self) -> usize {
        match self {
            Self::Write => 0,
            Self::Flush => 16,
        }
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// How a mirrored disk's snapshots are taken and stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SnapshotConfig {
    /// The directory of the built-in store; by default the data directory.
    pub directory: Option<PathBuf>,
    /// The most bytes in one snapshot's store.
    pub limit: Option<u64>,
    /// A program that takes the snapshot in place of the built-in store.
    pub command: Option<PathBuf>,
    /// The target of a resync keeps a snapshot until it is consistent again.
    pub before_resync: bool,
}

impl SnapshotConfig {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The default of [`MirrorDiskConfig::sector_size`]. Smaller writes need a read of the surrounding block.
pub(super) const SECTOR_SIZE: u32 = 4096;

fn default_sector_size() -> u32 {
    SECTOR_SIZE
}

fn is_default_sector_size(size: &u32) -> bool {
    *size == SECTOR_SIZE
}

fn default_disk_timeout() -> Duration {
    DISK_TIMEOUT
}

fn is_default_disk_timeout(timeout: &Duration) -> bool {
    *timeout == DISK_TIMEOUT
}

/// The areas of one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorAreas {
    pub data: PathBuf,
    pub metadata: PathBuf,
}

/// How a new volume is initialised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InitialCopy {
    /// Creates a file system on the first primary, unless it has one, then copies everything.
    #[default]
    Mkfs,
    /// Like `Mkfs`, but overwrites an existing file system.
    MkfsAnyway,
    /// Keeps the first primary's data, and copies it.
    Copy,
    /// The replicas are already identical.
    KnownEqual,
}

/// The response to a failure of the primary's local disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnDiskFailure {
    /// Continue on the peer's disk.
    #[default]
    Diskless,
    /// Return I/O errors, and fail over.
    Fail,
}

/// The treatment of processes that still use a mount when it is to be unmounted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountUsers {
    /// Terminate them, then kill them.
    #[default]
    End,
    /// Wait for them; the disk stays mounted if they do not exit. The group's own processes are still
    /// terminated.
    Wait,
}

impl MountUsers {
    fn is_usual(&self) -> bool {
        *self == Self::default()
    }
}

/// The compression of replication traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    #[default]
    None,
    /// Fast.
    Lz4,
    /// Smaller.
    Zstd,
}

/// The kernel interface that provides the block device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeviceBackend {
    /// The kernel's user-space block driver.
    Ublk,
    /// The kernel's NBD client on our export.
    Nbd,
    /// A file over FUSE under a loop device.
    Loop,
}

impl MirrorDiskConfig {
    /// Its replication network: the one that it names, else the first mirror network, else the first interconnect,
    /// else the first network.
    #[must_use]
    pub fn network_in(&self, settings: &ClusterSettings) -> Option<NetworkName> {
        let first_for = |wanted: NetworkUse| {
            settings.networks.iter().find(|(_, network)| network.uses.contains(&wanted)).map(|(name, _)| name)
        };
        let default = || first_for(NetworkUse::Mirror).or_else(|| first_for(NetworkUse::Interconnect));
        self.network.as_ref().or_else(default).or_else(|| settings.networks.keys().next()).cloned()
    }

    /// A volume with these areas and everything else at its default.
    #[must_use]
    pub fn of(data: PathBuf, metadata: PathBuf) -> Self {
        Self {
            data,
            metadata,
            size: None,
            per_server: BTreeMap::new(),
            device: None,
            mount: None,
            filesystem: "ext4".to_owned(),
            mount_options: Vec::new(),
            check: true,
            network: None,
            port: MIRROR_PORT,
            initial: InitialCopy::Mkfs,
            automatic: true,
            on_disk_failure: OnDiskFailure::Diskless,
            peer_timeout: Duration::from_secs(10),
            resync_floor: 10 * 1024 * 1024,
            resync_ceiling: 0,
            compression: Compression::None,
            backend: None,
            export_port: None,
            start_timeout: Duration::from_secs(300),
            stop_timeout: Duration::from_secs(60),
            mount_users: MountUsers::End,
            verify_every: None,
            disk_timeout: DISK_TIMEOUT,
            sector_size: SECTOR_SIZE,
            snapshots: SnapshotConfig::default(),
            acknowledge: Acknowledge::Write,
        }
    }

    /// The areas on one server.
    #[must_use]
    pub fn areas(&self, server: &ServerName) -> MirrorAreas {
        self.per_server
            .get(server)
            .cloned()
            .unwrap_or_else(|| MirrorAreas { data: self.data.clone(), metadata: self.metadata.clone() })
    }
}

/// The interval of a mirrored disk's automatic monitors.
const MONITOR_INTERVAL: Duration = Duration::from_secs(10);

impl MonitorConfig {
    /// An automatic monitor of a mirrored disk. It only reports, and triggers no recovery.
    #[must_use]
    pub fn of_mirror(kind: MonitorKind, disk: &ResourceName, servers: &[ServerName]) -> Self {
        Self {
            comment: String::new(),
            kind,
            interval: MONITOR_INTERVAL,
            timeout: Duration::from_secs(60),
            retries: 0,
            start_delay: Duration::ZERO,
            timing: MonitorTiming::Always,
            target: Some(disk.clone()),
            nice: 0,
            servers: servers.to_vec(),
            recovery: RecoveryConfig {
                target: RecoveryTarget::Resource(disk.clone()),
                restarts: 0,
                failovers: 0,
                last: FinalAction::None,
            },
        }
    }
}

/// Every mirrored disk, sorted by group name and resource name.
pub fn mirror_disks(
    groups: &BTreeMap<GroupName, GroupConfig>,
) -> impl Iterator<Item = (&GroupName, &GroupConfig, &ResourceName, &MirrorDiskConfig)> {
    groups.iter().flat_map(|(name, group)| {
        let members = group.resources.iter();
        members.filter_map(move |(resource, config)| match &config.kind {
            ResourceKind::MirrorDisk(disk) => Some((name, group, resource, disk)),
            _ => None,
        })
    })
}

/// The automatic monitors of mirrored disks, named as in CLUSTERPRO: `mdw1` for the first disk's replica,
/// `mdnw1` for its link, and so on. Skipped if the disk already has a monitor of that kind. If a name is
/// taken, the next free number is used.
#[must_use]
pub fn mirror_monitors(
    groups: &BTreeMap<GroupName, GroupConfig>,
    monitors: &BTreeMap<MonitorName, MonitorConfig>,
) -> BTreeMap<MonitorName, MonitorConfig> {
    let mut found = BTreeMap::new();
    let watched = |kind: &MonitorKind, disk: &ResourceName| {
        monitors.values().any(|one| one.kind == *kind && one.target.as_ref() == Some(disk))
    };
    for (number, (_, group, disk, _)) in (1u32..).zip(mirror_disks(groups)) {
        for (prefix, kind) in [("mdw", MonitorKind::Mirror), ("mdnw", MonitorKind::MirrorLink)] {
            if watched(&kind, disk) {
                continue;
            }
            let names = (number..).map(|number| MonitorName::new(format!("{prefix}{number}")));
            let free =
                names.into_iter().find(|name| !monitors.contains_key(name) && !found.contains_key(name));
            let Some(name) = free else { continue };
            found.insert(name, MonitorConfig::of_mirror(kind, disk, &group.servers));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ResourceConfig;

    fn groups() -> BTreeMap<GroupName, GroupConfig> {
        let disk = || MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into());
        let resources = ["beta", "alpha"]
            .map(|name| (ResourceName::new(name), ResourceConfig::of(ResourceKind::MirrorDisk(disk()))));
        let servers = vec!["kiki".into(), "lala".into()];
        let group = GroupConfig { servers, resources: resources.into(), ..GroupConfig::default() };
        BTreeMap::from([("db".into(), group)])
    }

    #[test]
    fn every_mirrored_disk_has_two_monitors_without_recovery_targets() {
        let monitors = mirror_monitors(&groups(), &BTreeMap::new());
        let names: Vec<&str> = monitors.keys().map(MonitorName::as_str).collect();
        assert_eq!(names, ["mdnw1", "mdnw2", "mdw1", "mdw2"]);
        let first = &monitors[&"mdw1".into()];
        assert_eq!((&first.kind, first.target.as_ref()), (&MonitorKind::Mirror, Some(&"alpha".into())));
        assert_eq!(first.servers, ["kiki".into(), "lala".into()]);
        assert!(monitors.values().all(|one| one.recovery.is_nothing()));
    }

    #[test]
    fn a_monitor_of_ones_own_takes_the_place_of_the_automatic_one() {
        let own = MonitorConfig::of_mirror(MonitorKind::Mirror, &"alpha".into(), &[]);
        let monitors = mirror_monitors(&groups(), &BTreeMap::from([("mdw2".into(), own)]));
        let names: Vec<String> = monitors.keys().map(ToString::to_string).collect();
        assert_eq!(names, ["mdnw1", "mdnw2", "mdw3"], "beta's has the next free name");
    }
}
