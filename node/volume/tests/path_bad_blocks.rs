//! Drives with unreadable sectors (R57).

use std::{
    collections::BTreeSet,
    io,
    ops::Range,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use tasuki_core::mirror::{
    bad_blocks::{MAX_LOST, MAX_REPAIRED},
    wire::{COUNTERS, WireVersions},
};
use tasuki_storage::volume::{Area as _, MemoryArea, memory::Operation};
use tasuki_volume::{
    block::{BlockError, VolumeHandle},
    path::VolumeEvent,
};
use tokio::time::timeout;

use crate::path_common::{EXTENT, Pair, block, flush, name, read, run, trim, until, write};

/// Makes these blocks unreadable until they are written, as a drive's pending sectors are. Returns those that still are.
pub fn decay(area: &MemoryArea, blocks: Range<u64>) -> Arc<Mutex<BTreeSet<u64>>> {
    let bad = Arc::new(Mutex::new(blocks.collect::<BTreeSet<_>>()));
    let watched = bad.clone();
    area.watch(move |operation| {
        let mut bad = watched.lock().unwrap();
        match operation {
            Operation::Read(offset, length)
                if bad.range(offset / EXTENT..(offset + length).div_ceil(EXTENT)).count() > 0 =>
            {
                return Err(io::Error::other("unrecovered read error"));
            }
            Operation::Write(offset, length) | Operation::Zero(offset, length) => {
                bad.retain(|block| !(offset..offset + length).contains(&(block * EXTENT)));
            }
            _ => {}
        }
        Ok(())
    });
    bad
}

/// The offset of [`content`].
const FIRST: u64 = 100 * EXTENT;

/// Of blocks 100 to 102.
fn content() -> Vec<u8> {
    [block(1), block(2), block(3)].concat()
}

async fn serving(pair: &mut Pair) -> VolumeHandle {
    let handle = pair.promote(0).await;
    write(&handle, FIRST, content()).await.unwrap();
    flush(&handle).await.unwrap();
    handle
}

/// Only the primary has [`content`], and cannot read these blocks. The resync begins.
async fn resync_from_bad_source(pair: &mut Pair, blocks: Range<u64>) -> VolumeHandle {
    let handle = pair.promote(0).await;
    pair.cable.cut();
    write(&handle, FIRST, [content(), vec![9; 64 * EXTENT as usize]].concat()).await.unwrap();
    decay(&pair.hosts[0].data, blocks);
    pair.cable.restore();
    handle
}

async fn verify(pair: &Pair) -> Vec<(u64, u64)> {
    let mut events = pair.up(0).said.subscribe();
    pair.up(0).volume.verify(&name(1), false);
    let report = |events: &Vec<VolumeEvent>| {
        events.iter().find_map(|event| {
            if let VolumeEvent::Verified(report) = event { Some(report.clone()) } else { None }
        })
    };
    let report = report(&events.wait_for(|events| report(events).is_some()).await.unwrap()).unwrap();
    assert_eq!(report.problem, None);
    report.different
}

fn has_failed(pair: &Pair, number: usize) -> bool {
    pair.up(number).volume.view().failed.is_some()
}

#[test]
fn r57_a_read_takes_a_bad_block_from_the_peer_and_writes_it_back() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = serving(&mut pair).await;
        let bad = decay(&pair.hosts[0].data, 100..102);
        assert!(read(&handle, FIRST + 512, 8192).await.unwrap() == content()[512..][..8192]);
        assert!(bad.lock().unwrap().is_empty() && pair.equal() && !has_failed(&pair, 0));
        let report = pair.up(0).volume.report();
        assert_eq!((report.repaired_blocks, report.problem()), (2, None));
    });
}

#[test]
fn r57_a_verification_repairs_the_bad_blocks_of_both_replicas() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = serving(&mut pair).await;
        let bad = [decay(&pair.hosts[0].data, 100..102), decay(&pair.hosts[1].data, 101..103)];
        assert_eq!(verify(&pair).await, []);
        for (number, bad) in bad.iter().enumerate() {
            assert_eq!(*bad.lock().unwrap(), [101].into(), "no replica has that one");
            assert_eq!(pair.up(number).volume.report().bad_blocks, [FIRST + EXTENT]);
            assert!(!has_failed(&pair, number));
        }
        assert_eq!(read(&handle, FIRST, 8192).await, Err(BlockError::Io));
        assert!(read(&handle, FIRST, 4096).await.unwrap() == block(1));
    });
}

#[test]
fn r57_an_outdated_peer_supplies_no_block() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = serving(&mut pair).await;
        pair.cable.cut();
        write(&handle, FIRST, block(7)).await.unwrap();
        decay(&pair.hosts[0].data, 100..101);
        assert_eq!(read(&handle, FIRST, 4096).await, Err(BlockError::Io));
        pair.cable.restore();
        pair.both_good().await;
        assert_eq!(read(&handle, FIRST, 4096).await, Err(BlockError::Io));
    });
}

#[test]
fn r57_a_resync_finishes_without_a_bad_block_which_fails_its_reads_until_it_is_written() {
    run(async {
        let mut pair = Pair::bound();
        let handle = resync_from_bad_source(&mut pair, 101..102).await;
        pair.both_good().await;
        assert!(!has_failed(&pair, 0));
        drop(handle);
        for number in [0, 1] {
            pair.power(number, |_| false).await;
        }
        pair.boot(1);
        let handle = pair.promote(1).await;
        assert!(read(&handle, FIRST, 4096).await.unwrap() == block(1));
        assert!(read(&handle, FIRST + 2 * EXTENT, 4096).await.unwrap() == block(3));
        assert_eq!(read(&handle, FIRST + EXTENT, 4096).await, Err(BlockError::Io));
        assert_eq!(write(&handle, FIRST + EXTENT, vec![5; 512]).await, Err(BlockError::Io));

        trim(&handle, FIRST + EXTENT, EXTENT).await.unwrap();
        drop(handle);
        pair.power(1, |_| false).await;
        pair.boot(1);
        assert!(read(&pair.promote(1).await, FIRST + EXTENT, 4096).await.unwrap() == block(0));
        assert_eq!(pair.up(1).volume.report().repaired_blocks, 0, "its own drive had no fault");
    });
}

#[test]
fn r57_a_target_that_cannot_mark_a_block_stays_inconsistent_while_the_service_goes_on() {
    for (newest, count) in [(COUNTERS, 1), (WireVersions::OURS.newest, MAX_LOST as u64 + 1)] {
        run(async {
            let mut pair = Pair::new(None);
            pair.kill(1).await;
            pair.wires[1].newest = newest;
            pair.boot(1);
            let handle = resync_from_bad_source(&mut pair, 101..101 + count).await;
            until(|| pair.up(0).volume.report().bad_blocks.len() as u64 == count).await;
            write(&handle, FIRST, block(4)).await.unwrap();
            flush(&handle).await.unwrap();
            let wait = Duration::from_millis(300);
            assert!(timeout(wait, pair.both_good()).await.is_err() && !has_failed(&pair, 0));
        });
    }
}

#[test]
fn r57_a_diskless_primary_fails_only_the_reads_of_its_peers_bad_block() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = serving(&mut pair).await;
        decay(&pair.hosts[1].data, 101..102);
        pair.hosts[0].data.watch(|_| Err(io::Error::other("the drive is dead")));
        assert!(read(&handle, FIRST, 4096).await.unwrap() == block(1));
        assert_eq!(read(&handle, FIRST + EXTENT, 4096).await, Err(BlockError::Io));
        assert_eq!(write(&handle, FIRST + EXTENT + 512, vec![5; 512]).await, Err(BlockError::Io));
        write(&handle, FIRST + 512, vec![5; 512]).await.unwrap();
        assert!(has_failed(&pair, 0) && !has_failed(&pair, 1));
    });
}

#[test]
fn r57_a_drive_that_was_away_for_a_moment_has_no_bad_block() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = serving(&mut pair).await;
        pair.cable.cut();
        // The read of the whole range fails, and then that of its first block.
        let errors = AtomicU32::new(0);
        pair.hosts[0].data.watch(move |operation| match operation {
            Operation::Read(FIRST, _) if errors.fetch_add(1, Ordering::Relaxed) < 2 => {
                Err(io::Error::other("the link was reset"))
            }
            _ => Ok(()),
        });
        assert!(read(&handle, FIRST, 3 * 4096).await.unwrap() == content());
        let report = pair.up(0).volume.report();
        assert_eq!((report.repaired_blocks, report.problem()), (0, None));
    });
}

#[test]
fn r57_a_drive_with_too_many_bad_blocks_fails_unless_it_is_the_last() {
    let blocks = || 200..201 + MAX_REPAIRED;
    run(async {
        let mut pair = Pair::new(None);
        let handle = serving(&mut pair).await;
        decay(&pair.hosts[1].data, blocks());
        verify(&pair).await;
        write(&handle, 0, block(1)).await.unwrap();
        assert!(pair.up(1).volume.view().failed.unwrap().contains("were unreadable"));

        decay(&pair.hosts[0].data, blocks());
        let length = blocks().count() * EXTENT as usize;
        assert_eq!(read(&handle, 200 * EXTENT, length as u32).await, Err(BlockError::Io));
        write(&handle, 200 * EXTENT, vec![6; length]).await.unwrap();
        assert!(read(&handle, 200 * EXTENT, length as u32).await.unwrap() == vec![6; length]);
        assert!(pair.up(0).volume.report().repaired_blocks > MAX_REPAIRED && !has_failed(&pair, 0));
    });
}

#[test]
fn r57_a_bad_first_block_does_not_fail_the_periodic_probe() {
    let area = MemoryArea::new(16 * EXTENT);
    decay(&area, 0..1);
    assert!(area.probe().is_ok());
    decay(&area, 0..16);
    assert!(area.probe().is_err());
}

#[test]
fn r57_a_repair_whose_stream_ends_waits_for_the_decision_about_the_peer() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = serving(&mut pair).await;
        decay(&pair.hosts[0].data, 100..101);
        pair.still(0).await;
        pair.cable.hold(true);
        let mut reading = pin!(read(&handle, FIRST, 4096));
        let wait = Duration::from_millis(300);
        assert!(timeout(wait, &mut reading).await.is_err());
        pair.cable.cut();
        assert!(timeout(wait, &mut reading).await.is_err(), "the peer is still required, and may return");
        pair.up(0).volume.fail_io();
        assert_eq!(reading.await, Err(BlockError::Io));
    });
}
