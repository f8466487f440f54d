//! What real drives need: growth beside writes, resyncs that send little, and probes of idle drives.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use tasuki_core::{ids::Epoch, mirror::geometry::LOG_SLOTS};
use tasuki_storage::volume::{Area, MemoryArea, memory::Operation};
use tasuki_volume::{
    block::BlockError,
    path::{Limits, VolumeEvent},
};

use crate::path_common::{EXTENT, Pair, SIZE, block, flush, read, run, trim, until, write};

/// Makes the selected operations wait while the returned flag is set, and counts them.
fn stall(area: &MemoryArea, selects: fn(Operation) -> bool) -> (Arc<AtomicBool>, Arc<AtomicU64>) {
    let (is_stalled, count) = (Arc::new(AtomicBool::new(true)), Arc::<AtomicU64>::default());
    let (flag, counter) = (is_stalled.clone(), count.clone());
    area.watch(move |operation| {
        counter.fetch_add(selects(operation).into(), SeqCst);
        while selects(operation) && flag.load(SeqCst) {
            thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    });
    (is_stalled, count)
}

fn shorten_disk_timeout(pair: &Pair, number: usize) {
    let disk_timeout = Duration::from_millis(250);
    pair.up(number).volume.set_limits(Limits { resync_floor: 1 << 30, resync_ceiling: 0, disk_timeout });
}

#[test]
fn writes_complete_while_the_new_range_is_being_zeroed() {
    for slow in 0..2 {
        run(async {
            let mut pair = Pair::new(None);
            let handle = pair.promote(0).await;
            pair.hosts.iter().for_each(|host| host.data.resize(2 * SIZE));
            let (is_stalled, zeroings) =
                stall(&pair.hosts[slow].data, |it| matches!(it, Operation::Zero(..)));
            let beside = async {
                until(|| zeroings.load(SeqCst) > 0).await;
                write(&handle, 0, block(1)).await.unwrap();
                flush(&handle).await.unwrap();
                assert_eq!(pair.up(0).volume.report().growth.map(|(_, total)| total), Some(SIZE));
                is_stalled.store(false, SeqCst);
            };
            assert_eq!(tokio::join!(pair.up(0).volume.resize(), beside).0, Ok(2 * SIZE));
        });
    }
}

#[test]
fn a_resync_after_a_crash_sends_only_the_blocks_that_differ() {
    run(async {
        let mut pair = Pair::new(None);
        pair.hosts.iter().for_each(|host| host.data.write_at(&vec![9; SIZE as usize], 0).unwrap());
        let handle = pair.promote(0).await;
        write(&handle, 0, block(1)).await.unwrap();
        flush(&handle).await.unwrap();
        drop(handle);
        pair.kill(0).await;
        let handle = pair.promote(1).await;
        for megabyte in 0..4 {
            write(&handle, (megabyte << 20) + EXTENT, block(2)).await.unwrap();
        }
        pair.boot(0);
        pair.both_good().await;
        assert!(pair.equal());
        assert_eq!(pair.up(1).volume.view().counters.sent_bytes, 4 * EXTENT);
    });
}

#[test]
fn an_idle_secondary_whose_metadata_hangs_is_outdated_and_returns_by_itself() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = pair.promote(0).await;
        shorten_disk_timeout(&pair, 1);
        let (is_stalled, _) = stall(&pair.hosts[1].management, |_| true);
        pair.facts_are(|facts| facts.good.len() == 1).await;
        assert!(pair.up(1).volume.report().degradation().is_some_and(|why| why.contains("hangs")));
        write(&handle, 0, block(1)).await.unwrap();
        is_stalled.store(false, SeqCst);
        pair.both_good().await;
        assert!(pair.equal());
    });
}

#[test]
fn a_promotion_fails_on_a_disk_that_hangs_and_succeeds_afterwards() {
    run(async {
        let mut pair = Pair::new(None);
        shorten_disk_timeout(&pair, 0);
        let (is_stalled, _) = stall(&pair.hosts[0].management, |_| true);
        let refused = pair.up(0).volume.store_epoch(Epoch(1)).await.unwrap_err();
        assert!(refused.to_string().contains("disk_timeout"), "{refused}");
        is_stalled.store(false, SeqCst);
        until(|| pair.up(0).volume.report().unresponsive.is_none()).await;
        let handle = pair.promote(0).await;
        write(&handle, 0, block(1)).await.unwrap();
        assert_eq!(read(&handle, 0, 4096).await.unwrap(), block(1));
    });
}

/// More requests hang than any pool has threads.
#[test]
fn a_hung_drive_blocks_no_other_volume() {
    run(async {
        let (mut hung, mut other) = (Pair::named("hung"), Pair::named("other"));
        let (stuck, handle) = (hung.promote(0).await, other.promote(0).await);
        let (is_stalled, requests) = stall(&hung.hosts[0].data, |_| true);
        let reads = (0..1024).map(|number| read(&stuck, number * 4096 % SIZE, 4096));
        let beside = async {
            until(|| requests.load(SeqCst) > 0).await;
            write(&handle, 0, block(1)).await.unwrap();
            flush(&handle).await.unwrap();
            assert!(other.equal());
            is_stalled.store(false, SeqCst);
        };
        assert!(tokio::join!(futures::future::join_all(reads), beside).0.iter().all(Result::is_ok));
    });
}

/// A drive that must write its zeroes would otherwise have more work queued than it can do within its timeout.
#[test]
fn large_discards_reach_a_drive_one_at_a_time_and_small_ones_together() {
    for (length, expected) in [(64 << 20, 1), (1 << 20, 4)] {
        run(async {
            let mut pair = Pair::sized(None, 4 * length + SIZE, LOG_SLOTS);
            let handle = pair.promote(0).await;
            let (is_stalled, zeroings) = stall(&pair.hosts[1].data, |it| matches!(it, Operation::Zero(..)));
            let trims = (0..4).map(|number| trim(&handle, number * length, length));
            let beside = async {
                until(|| zeroings.load(SeqCst) >= expected).await;
                read(&handle, 4 * length, 4096).await.unwrap();
                tokio::time::sleep(Duration::from_millis(200)).await; // for more to arrive
                let running = zeroings.load(SeqCst);
                is_stalled.store(false, SeqCst);
                running
            };
            let (results, running) = tokio::join!(futures::future::try_join_all(trims), beside);
            assert_eq!((results.map(drop), running), (Ok(()), expected));
        });
    }
}

/// The kernel reports such an error once.
#[test]
fn a_flush_that_fails_after_its_stream_has_ended_fails_the_replica() {
    run(async {
        let mut pair = Pair::new(None);
        pair.cable.has_own_runtimes.store(true, SeqCst);
        let handle = pair.promote(0).await;
        write(&handle, 0, block(1)).await.unwrap();
        let (cable, events, is_first) = (pair.cable.clone(), pair.up(1).said.clone(), AtomicBool::new(true));
        pair.hosts[1].data.watch(move |operation| {
            if !matches!(operation, Operation::Flush) || !is_first.swap(false, SeqCst) {
                return Ok(());
            }
            cable.cut();
            while !events.borrow().iter().any(|it| matches!(it, VolumeEvent::Primary { server: None, .. })) {
                thread::sleep(Duration::from_millis(1));
            }
            Err(std::io::Error::other("the cache was lost"))
        });
        flush(&handle).await.unwrap();
        pair.cable.restore();
        tokio::select! {
            () = pair.both_good() => panic!("the error was lost"),
            () = until(|| pair.up(1).volume.view().failed.is_some()) => {}
        }
    });
}

#[test]
fn a_long_discard_is_declined_if_either_drive_would_have_to_read_it() {
    for slow in 0..2 {
        run(async {
            let mut pair = Pair::new(None);
            let handle = pair.promote(0).await;
            write(&handle, 0, [block(1), block(2)].concat()).await.unwrap();
            pair.hosts[slow].data.make_trims_slow();
            assert_eq!(trim(&handle, 0, SIZE).await, Err(BlockError::Invalid));
            trim(&handle, 0, EXTENT).await.unwrap();
            assert!(read(&handle, 0, 8192).await.unwrap() == [block(0), block(2)].concat() && pair.equal());
        });
    }
}
