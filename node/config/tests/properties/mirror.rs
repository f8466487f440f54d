//! Generates a mirrored disk for each group that has enough servers.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use proptest::{collection, option, prelude::*};
use tasuki_core::config::{
    Acknowledge, ClusterConfig, Compression, DeviceBackend, InitialCopy, MirrorAreas, MirrorDiskConfig,
    MountUsers, OnDiskFailure, ResourceConfig, ResourceKind, mirror_monitors,
};

use super::{duration, final_action};

type DiskStorage = (Option<u64>, bool, bool, bool, Vec<String>);
type DiskModes = (InitialCopy, OnDiskFailure, Compression, Option<DeviceBackend>);
type Rates = (u64, u64, bool, bool);

/// The settings that do not depend on the rest of the cluster.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    storage: DiskStorage,
    modes: DiskModes,
    rates: Rates,
    times: (Duration, Duration, Duration),
    verify_every: Option<Duration>,
    last: tasuki_core::config::FinalAction,
}

pub(super) fn disks() -> impl Strategy<Value = Vec<Disk>> {
    let flag = any::<bool>;
    let storage = (
        option::of(1u64..5000),
        flag(),
        flag(),
        flag(),
        collection::vec("[a-z]{1,6}(=[0-9a-z]{1,4})?", 0..3),
    );
    let modes = (
        prop_oneof![
            Just(InitialCopy::Mkfs),
            Just(InitialCopy::MkfsAnyway),
            Just(InitialCopy::Copy),
            Just(InitialCopy::KnownEqual)
        ],
        prop_oneof![Just(OnDiskFailure::Diskless), Just(OnDiskFailure::Fail)],
        prop_oneof![Just(Compression::None), Just(Compression::Lz4), Just(Compression::Zstd)],
        option::of(prop_oneof![
            Just(DeviceBackend::Ublk),
            Just(DeviceBackend::Nbd),
            Just(DeviceBackend::Loop)
        ]),
    );
    let rates = (0u64..1 << 30, 1u64 << 30..1 << 40, flag(), flag());
    let verify_every = option::of((1u64..=366 * 24 * 3600).prop_map(Duration::from_secs));
    let disk = (storage, modes, rates, (duration(), duration(), duration()), verify_every, final_action());
    let disk = disk.prop_map(|(storage, modes, rates, times, verify_every, last)| Disk {
        storage,
        modes,
        rates,
        times,
        verify_every,
        last,
    });
    collection::vec(disk, 0..4)
}

pub(super) fn put_on(mut config: ClusterConfig, disks: Vec<Disk>) -> ClusterConfig {
    let taken = [config.settings.port, config.settings.heartbeat_port];
    let mut free = (40_000u16..).filter(|port| !taken.contains(port));
    let port = free.next().unwrap();
    let network = config.settings.networks.keys().next_back().cloned();
    for ((number, (_, group)), disk) in (0..).zip(config.groups.iter_mut()).zip(disks) {
        if group.servers.len() < 2 {
            continue;
        }
        group.servers.truncate(2);
        let (size, named, mounted, single, mount_options) = disk.storage;
        let (initial, on_disk_failure, compression, backend) = disk.modes;
        let (floor, ceiling, limited, tcp) = disk.rates;
        let path = |prefix: &str| PathBuf::from(format!("/{prefix}/{number} \"disk\""));
        let areas = MirrorAreas { data: path("other"), metadata: path("elsewhere") };
        let mut snapshots = tasuki_core::config::SnapshotConfig::default();
        (snapshots.directory, snapshots.command) =
            (named.then(|| path("store")), single.then(|| path("bin")));
        (snapshots.limit, snapshots.before_resync) = (size.map(|mebibytes| mebibytes << 20), tcp);
        let value = MirrorDiskConfig {
            snapshots,
            acknowledge: if mounted && mount_options.is_empty() {
                Acknowledge::Flush
            } else {
                Acknowledge::Write
            },
            size: size.map(|mebibytes| mebibytes << 20),
            per_server: if single {
                BTreeMap::from([(group.servers[0].clone(), areas)])
            } else {
                BTreeMap::new()
            },
            device: named.then(|| format!("/dev/NMP{number}").into()),
            mount: mounted.then(|| path("srv")),
            filesystem: if limited { "xfs" } else { "ext3" }.to_owned(),
            mount_options,
            mount_users: if limited { MountUsers::Wait } else { MountUsers::End },
            check: named,
            network: network.clone().filter(|_| tcp),
            port,
            initial,
            automatic: limited,
            on_disk_failure,
            peer_timeout: if single { Duration::ZERO } else { disk.times.0 },
            disk_timeout: if tcp { Duration::ZERO } else { disk.times.1 },
            verify_every: disk.verify_every,
            sector_size: if named { 512 } else { 4096 },
            resync_floor: floor,
            resync_ceiling: if limited { ceiling } else { 0 },
            compression,
            backend,
            export_port: if tcp { free.next() } else { None },
            start_timeout: disk.times.1.max(super::SHORTEST),
            stop_timeout: disk.times.2.max(super::SHORTEST),
            ..MirrorDiskConfig::of(path("data"), path("metadata"))
        };
        let mut resource = ResourceConfig::of(ResourceKind::MirrorDisk(value));
        resource.on_stop_failure.last = disk.last;
        group.resources.insert(format!("disk{number}").as_str().into(), resource);
    }
    config.monitors.extend(mirror_monitors(&config.groups, &config.monitors));
    config
}
