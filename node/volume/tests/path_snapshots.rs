//! Two volumes of one group: the secondary's replicas, and its snapshots, show one moment.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{FileExt as _, PermissionsExt as _},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tasuki_core::{
    config::SnapshotConfig,
    ids::VolumeName,
    mirror::{DiskState, wire::COUNTERS},
};
use tasuki_storage::volume::{Area, memory::Operation};
use tasuki_volume::{
    block::{BlockError, VolumeHandle},
    path::VolumeGroup,
};

use crate::path_common::{EXTENT, Pair, block, flush, name, read, run, until, write};

/// A log disk and a data disk, with server 0 as their primary.
async fn group() -> ([Pair; 2], [VolumeHandle; 2]) {
    let mut pairs = [Pair::named("log"), Pair::named("data")];
    for server in 0..2 {
        let group = Arc::new(VolumeGroup::default());
        for pair in &pairs {
            pair.up(server).volume.set_topology(&BTreeSet::from([name(1 - server)]), &group);
            configure(pair, |_| ());
        }
    }
    let handles = [pairs[0].promote(0).await, pairs[1].promote(0).await];
    (pairs, handles)
}

fn configure(pair: &Pair, change: impl FnOnce(&mut SnapshotConfig)) {
    let mut config = SnapshotConfig::default();
    config.directory = Some(pair.saved());
    change(&mut config);
    pair.up(1).volume.configure_snapshots(config);
}

fn both() -> [VolumeName; 2] {
    ["log".into(), "data".into()]
}

fn on_secondary(pair: &Pair) -> u8 {
    let mut byte = [0];
    pair.hosts[1].data.read_at(&mut byte, 0).unwrap();
    byte[0]
}

#[test]
fn r51_a_secondary_that_misses_a_write_on_one_volume_gets_none_on_the_other() {
    run(async {
        let ([log, data], handles) = group().await;
        for value in 1..=3 {
            for handle in &handles {
                write(handle, 0, block(value)).await.unwrap();
            }
            log.cable.cut();
        }
        until(|| data.up(0).volume.report().waits_for == ["log".into()]).await;
        assert_eq!((on_secondary(&log), on_secondary(&data)), (1, 1));
        assert_eq!(data.up(1).volume.copy().disk, DiskState::Consistent);
        log.cable.restore();
        tokio::join!(log.both_good(), data.both_good());
        assert_eq!((on_secondary(&log), on_secondary(&data)), (3, 3));
    });
}

#[test]
fn r51_no_resync_waits_for_a_diskless_volume() {
    run(async {
        let ([log, data], handles) = group().await;
        log.hosts[0].data.watch(|_| Err(std::io::Error::other("the disk is broken")));
        write(&handles[0], 0, block(1)).await.unwrap();
        data.cable.cut();
        write(&handles[1], 0, block(1)).await.unwrap();
        write(&handles[0], 0, block(2)).await.unwrap();
        data.cable.restore();
        data.both_good().await;
        assert_eq!((on_secondary(&log), on_secondary(&data)), (2, 1));
    });
}

#[test]
fn r53_a_snapshot_under_writes_has_the_data_no_later_than_its_log() {
    run(async {
        let (pairs, handles) = group().await;
        let (secondary, committed) = (&pairs[0].up(1).volume, std::sync::atomic::AtomicU64::new(0));
        let writer = async {
            for number in 1..u64::MAX {
                for handle in &handles {
                    write(handle, EXTENT, number.to_le_bytes().repeat(512)).await.unwrap();
                }
                committed.store(number, SeqCst);
            }
        };
        let snapshots = async {
            for _ in 0..30 {
                let before = committed.load(SeqCst);
                secondary.take_snapshot("s", &both()).await.unwrap();
                let after = committed.load(SeqCst);
                until(|| committed.load(SeqCst) > after + 2).await;
                let mut numbers = Vec::new();
                for pair in &pairs {
                    let handle = pair.up(1).volume.snapshot_handle("s").unwrap();
                    let bytes = read(&handle, EXTENT, 8).await.unwrap();
                    numbers.push(u64::from_le_bytes(bytes[..].try_into().unwrap()));
                    assert_eq!(write(&handle, 0, block(1)).await, Err(BlockError::ReadOnly));
                    pair.up(1).volume.delete_snapshot("s").await.unwrap();
                }
                let (log, data) = (numbers[0], numbers[1]);
                assert!(
                    (data..=data + 1).contains(&log) && (before..=after + 1).contains(&data),
                    "{numbers:?}"
                );
            }
        };
        tokio::select! { () = writer => {}, () = snapshots => {} }
    });
}

#[test]
fn r53_a_full_store_ends_the_snapshot_and_fails_no_write() {
    run(async {
        let ([log, _data], [handle, _]) = group().await;
        write(&handle, 0, vec![1; 1 << 20]).await.unwrap();
        configure(&log, |config| config.limit = Some(64 << 10));
        let secondary = &log.up(1).volume;
        secondary.take_snapshot("s", &both()).await.unwrap();
        let snapshot = secondary.snapshot_handle("s").unwrap();
        write(&handle, 100, vec![2; 100]).await.unwrap();
        assert_eq!(read(&snapshot, 50, 200_000).await.unwrap(), vec![1; 200_000]);
        write(&handle, 512 << 10, block(2)).await.unwrap();
        assert_eq!(read(&snapshot, 512 << 10, 4096).await, Err(BlockError::Io));
        assert_eq!(secondary.report().snapshots[0].ended.as_deref(), Some("its store is full"));
        assert!(log.equal() && log.facts.lock().unwrap().good.len() == 2);
    });
}

/// Fills 8 MiB of a volume, and takes the snapshot `s` of its secondary.
async fn with_snapshot(change: impl FnOnce(&mut SnapshotConfig)) -> (Pair, VolumeHandle) {
    let mut log = Pair::named("log");
    log.kill(1).await;
    log.peer_timeout = Duration::from_secs(10);
    log.boot(1);
    log.up(1).volume.set_topology(&BTreeSet::from([name(0)]), &Arc::default());
    let handle = log.promote(0).await;
    write(&handle, 0, vec![1; 8 << 20]).await.unwrap();
    configure(&log, change);
    log.up(1).volume.take_snapshot("s", &["log".into()]).await.unwrap();
    (log, handle)
}

fn assert_only_the_snapshot_ended(pair: &Pair, reason: &str) {
    pair.hosts[1].data.unwatch();
    assert!(pair.equal() && pair.facts.lock().unwrap().generation == 1, "the secondary was dropped");
    let ended = pair.up(1).volume.report().snapshots.remove(0).ended;
    assert!(ended.as_ref().is_some_and(|why| why.contains(reason)), "{ended:?}");
}

#[test]
fn r53_old_content_that_cannot_be_read_ends_the_snapshot_and_fails_no_replica() {
    run(async {
        let (pair, handle) = with_snapshot(|_| ()).await;
        pair.hosts[1].data.watch(|operation| match operation {
            Operation::Read(_, length) if length > EXTENT => Err(std::io::Error::other("a bad sector")),
            _ => Ok(()),
        });
        write(&handle, EXTENT, block(2)).await.unwrap();
        assert_only_the_snapshot_ended(&pair, "a bad sector");
    });
}

#[test]
fn r53_a_snapshot_that_holds_writes_back_for_half_the_peer_timeout_ends() {
    run(async {
        let (pair, handle) = with_snapshot(|_| ()).await;
        pair.hosts[1].data.watch(|operation| {
            if matches!(operation, Operation::Read(_, length) if length > EXTENT) {
                std::thread::sleep(Duration::from_millis(400));
            }
            Ok(())
        });
        // The first writes to one mebibyte wait for each other.
        let scatter = |count: u64| {
            futures::future::try_join_all((0..count).map(|it| write(&handle, it << 16, block(2))))
        };
        scatter(4).await.unwrap();
        assert_eq!(pair.up(1).volume.report().snapshots[0].ended, None);
        scatter(128).await.unwrap();
        assert_only_the_snapshot_ended(&pair, "delayed a write");
    });
}

/// As after a failed writeback, once the page has left the cache.
#[test]
fn r53_a_store_that_has_lost_data_fails_its_reads() {
    run(async {
        let (pair, handle) = with_snapshot(|_| ()).await;
        write(&handle, 0, block(2)).await.unwrap();
        let mut open_files = fs::read_dir("/proc/self/fd").unwrap().map(|entry| entry.unwrap().path());
        let store =
            open_files.find(|it| fs::read_link(it).is_ok_and(|to| to.starts_with(pair.saved()))).unwrap();
        fs::File::options().write(true).open(store).unwrap().write_all_at(&block(0), 0).unwrap();
        let snapshot = pair.up(1).volume.snapshot_handle("s").unwrap();
        assert_eq!(read(&snapshot, 0, 8).await, Err(BlockError::Io));
        assert_only_the_snapshot_ended(&pair, "checksum");
    });
}

#[test]
fn r53_a_store_leaves_space_to_the_other_users_of_its_file_system() {
    let directory = tempfile::tempdir().unwrap();
    if let Err(error) =
        mount(Some("none"), directory.path(), Some("tmpfs"), MsFlags::empty(), Some("size=8m"))
    {
        return println!("skipped, because no tmpfs can be mounted: {error}");
    }
    run(async {
        let path = directory.path();
        let (pair, handle) =
            with_snapshot(|it| (it.directory, it.limit) = (Some(path.into()), Some(1 << 30))).await;
        write(&handle, 0, vec![2; 8 << 20]).await.unwrap();
        let written = fs::write(path.join("registry"), block(3));
        umount2(path, MntFlags::MNT_DETACH).unwrap();
        written.unwrap();
        assert_only_the_snapshot_ended(&pair, "nearly full");
    });
}

#[test]
fn a_command_that_fails_for_one_volume_leaves_no_snapshot_of_the_other() {
    run(async {
        let ([log, data], _handles) = group().await;
        let (script, calls) = (log.saved().join("hook"), log.saved().join("calls"));
        fs::write(&script, format!("#!/bin/sh\necho \"$@\" >>{}\necho /dev/vg/$3\n", calls.display()))
            .unwrap();
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
        configure(&log, |config| config.command = Some(script));
        let secondary = &log.up(1).volume;
        secondary.take_snapshot("kept", &both()).await.unwrap();
        configure(&data, |config| config.command = Some("/bin/false".into()));
        let refused = secondary.take_snapshot("undone", &both()).await.unwrap_err();
        assert!(refused.to_string().contains("`/bin/false create` failed"), "{refused}");
        let locations: Vec<_> = secondary.report().snapshots.into_iter().map(|it| it.location).collect();
        assert_eq!(locations, [Some("/dev/vg/kept".into())]);
        let expected = "create memory kept\ncreate memory undone\ndelete memory undone\n";
        assert_eq!(fs::read_to_string(calls).unwrap(), expected);
    });
}

#[test]
fn the_target_of_a_resync_keeps_its_moment_until_it_is_consistent() {
    run(async {
        let mut pair = Pair::new(None);
        configure(&pair, |config| config.before_resync = true);
        let handle = pair.promote(0).await;
        write(&handle, 0, block(1)).await.unwrap();
        pair.cable.cut();
        write(&handle, 0, block(2)).await.unwrap();
        let (go_on, stalled) = std::sync::mpsc::channel::<()>();
        let (stalled, has_written) =
            (std::sync::Mutex::new(stalled), std::sync::atomic::AtomicBool::new(false));
        pair.hosts[1].data.watch(move |operation| {
            has_written.fetch_or(matches!(operation, Operation::Write(..)), SeqCst);
            if operation == Operation::Flush && has_written.load(SeqCst) {
                let _released_by_the_drop = stalled.lock().unwrap().recv();
            }
            Ok(())
        });
        pair.cable.restore();
        until(|| on_secondary(&pair) == 2).await;
        let secondary = &pair.up(1).volume;
        let snapshot = secondary.snapshot_handle("before-resync").unwrap();
        assert_eq!(read(&snapshot, 0, 4096).await.unwrap(), block(1));
        secondary.delete_snapshot("before-resync").await.unwrap();
        drop(go_on);
        pair.both_good().await;
        pair.cable.cut();
        write(&handle, 0, block(3)).await.unwrap();
        pair.cable.restore();
        pair.both_good().await;
        until(|| secondary.report().snapshots.is_empty()).await;
    });
}

#[test]
fn a_half_copied_replica_returns_to_its_snapshot_and_a_later_resync_still_completes_it() {
    const LATE: u64 = 8 << 20;
    run(async {
        let mut pair = Pair::new(None);
        let handle = pair.promote(0).await;
        write(&handle, 0, block(1)).await.unwrap();
        flush(&handle).await.unwrap();
        let before = pair.hosts[1].data.snapshot();
        pair.cable.cut();
        for offset in [0, LATE] {
            write(&handle, offset, block(2)).await.unwrap();
        }
        // An older secondary cannot mark this block as lost, so the resync stays incomplete.
        pair.kill(1).await;
        pair.wires[1].newest = COUNTERS;
        pair.boot(1);
        configure(&pair, |config| config.before_resync = true);
        pair.hosts[0].data.watch(|operation| match operation {
            Operation::Read(LATE, _) => Err(std::io::Error::other("a bad sector")),
            _ => Ok(()),
        });
        pair.cable.restore();
        let (primary, secondary) = (&pair.up(0).volume, &pair.up(1).volume);
        until(|| primary.lacks(&name(1)) == [(LATE, EXTENT)]).await;
        assert_eq!(on_secondary(&pair), 2);
        assert!(secondary.revert_resync().await.unwrap_err().to_string().contains("is connected"));

        pair.cable.cut();
        until(|| secondary.view().peers.is_empty()).await;
        secondary.revert_resync().await.unwrap();
        assert_eq!(
            (secondary.copy().disk, pair.hosts[1].data.differs(&before)),
            (DiskState::Consistent, None)
        );

        pair.hosts[0].data.unwatch();
        let _exported_so_that_it_stays = secondary.snapshot_handle("before-resync").unwrap();
        pair.cable.restore();
        pair.both_good().await;
        assert!(pair.equal(), "the primary had cleared the dirty bit of the first block");
        pair.cable.cut();
        until(|| secondary.view().peers.is_empty()).await;
        assert!(
            secondary.revert_resync().await.unwrap_err().to_string().contains("has finished") && pair.equal()
        );
    });
}

#[test]
fn first_writes_to_distant_blocks_save_their_old_content_at_the_same_time() {
    run(async {
        let (pairs, handles) = group().await;
        pairs[0].up(1).volume.take_snapshot("nightly", &both()).await.unwrap();
        let (reads, most) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let peak = most.clone();
        pairs[0].hosts[1].data.watch(move |operation| {
            if matches!(operation, Operation::Read(_, length) if length > EXTENT) {
                peak.fetch_max(reads.fetch_add(1, SeqCst) + 1, SeqCst);
                let began = std::time::Instant::now();
                while peak.load(SeqCst) < 4 && began.elapsed() < Duration::from_secs(5) {
                    std::thread::sleep(Duration::from_millis(1));
                }
                reads.fetch_sub(1, SeqCst);
            }
            Ok(())
        });
        let writes = (0..4).map(|megabyte| write(&handles[0], megabyte << 20, block(1)));
        futures::future::try_join_all(writes).await.unwrap();
        assert_eq!(most.load(SeqCst), 4);
    });
}
