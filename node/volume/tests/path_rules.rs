//! One scenario for each safety rule that the data path enforces. Each runs twice: with the rule, when
//! nothing may be lost, and without it, when something must be. That shows that the scenario depends on the
//! rule.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Condvar, Mutex, atomic::Ordering, mpsc},
    time::Duration,
};

use tasuki_core::{ids::Epoch, mirror::state::PeerMode};
use tasuki_storage::volume::{Area, memory::Operation};
use tasuki_volume::{
    block::BlockError,
    path::{Planted, VolumeEvent},
};
use tokio::time::timeout;

use crate::path_common::{
    EXTENT, Pair, begin_durable, begin_flush, begin_write, block, flush, name, read, run, until, write,
};

/// Runs a scenario with its rule and without it.
fn assert_rule_needed<F: Future<Output = bool>>(rule: Planted, story: impl Fn(Pair) -> F) {
    assert!(run(story(Pair::new(None))), "with the rule nothing may be lost");
    assert!(!run(story(Pair::new(Some(rule)))), "without {rule:?} something has to be lost");
}

/// A write reaches only the primary's disk, and the primary is killed. The peer takes over, and the old
/// primary returns. Both replicas must then be equal.
async fn half_a_write(mut pair: Pair) -> bool {
    let handle = pair.promote(0).await;
    write(&handle, 0, block(1)).await.unwrap();
    flush(&handle).await.unwrap();
    pair.cable.hold(true);
    let unanswered = begin_write(&handle, 5 * EXTENT, block(2)).await;
    let own = pair.hosts[0].data.clone();
    until(|| holds(&own, 5 * EXTENT, 2)).await;
    drop(handle);
    pair.still(0).await;
    pair.cable.cut();
    pair.kill(0).await;
    drop(unanswered);
    pair.cable.hold(false);
    pair.facts.lock().unwrap().good.insert(1);
    let handle = pair.promote(1).await;
    assert!(read(&handle, 5 * EXTENT, 4096).await.unwrap() == block(0));
    pair.boot(0);
    pair.cable.restore();
    pair.both_good().await;
    flush(&handle).await.unwrap();
    pair.equal()
}

fn holds(area: &impl Area, offset: u64, value: u8) -> bool {
    let mut bytes = vec![0; EXTENT as usize];
    area.read_at(&mut bytes, offset).unwrap();
    bytes == block(value)
}

#[test]
fn r29_the_log_names_a_region_before_either_leg_is_sent() {
    assert_rule_needed(Planted::R29NoLog, half_a_write);
}

#[test]
fn r30_a_resync_copies_the_extents_in_the_maps_and_logs_of_both_sides() {
    assert_rule_needed(Planted::R30NoUnion, half_a_write);
}

#[test]
fn r29_unflushed_writes_of_a_lost_peer_join_its_dirty_map() {
    assert_rule_needed(Planted::R29ForgetUnflushed, |mut pair| async move {
        let handle = pair.promote(0).await;
        write(&handle, 0, block(1)).await.unwrap();
        flush(&handle).await.unwrap();
        write(&handle, 3 * EXTENT, block(2)).await.unwrap();
        pair.cable.cut();
        pair.power(1, |_| false).await;
        assert!(!holds(&pair.hosts[1].data, 3 * EXTENT, 2));
        pair.boot(1);
        pair.cable.restore();
        pair.facts_are(|facts| facts.good.len() == 1).await;
        pair.both_good().await;
        flush(&handle).await.unwrap();
        pair.equal()
    });
}

#[test]
fn r30_a_resync_block_and_a_write_to_the_same_place_exclude_each_other() {
    assert_rule_needed(Planted::R30NoExclusion, |mut pair| async move {
        let handle = pair.promote(0).await;
        pair.cable.cut();
        write(&handle, 0, vec![1; 64 * 1024]).await.unwrap();
        // After its read, the resync asks the target for checksums. It is held there while a client writes to the
        // same range.
        let (release, released) = mpsc::channel::<()>();
        let (gate, far) = (Arc::new(Mutex::new(Some(released))), pair.hosts[1].data.clone());
        let unused = gate.clone();
        far.watch(move |operation| {
            if matches!(operation, Operation::Read(0, length) if length > EXTENT) {
                let first = unused.lock().unwrap().take();
                let _dropped = first.map(|released| released.recv());
            }
            Ok(())
        });
        pair.cable.restore();
        until(|| gate.lock().unwrap().is_none()).await;
        let written = begin_write(&handle, 0, block(9)).await;
        // Blocks and writes travel on separate streams, so only the target's disk shows that the write is ahead.
        let overtaken = until(|| holds(&far, 0, 9));
        match pair.planted {
            Some(_) => overtaken.await,
            // With the rule, the write waits for the block.
            None => drop(timeout(Duration::from_millis(500), overtaken).await),
        }
        drop(release);
        written.await.unwrap().unwrap();
        pair.both_good().await;
        flush(&handle).await.unwrap();
        pair.equal()
    });
}

#[test]
fn r31_a_frame_of_an_older_primary_changes_nothing() {
    assert_rule_needed(Planted::R31OlderFrames, |mut pair| async move {
        let handle = pair.promote(0).await;
        write(&handle, 0, block(1)).await.unwrap();
        pair.cable.hold(true);
        let unanswered = begin_write(&handle, EXTENT, block(2)).await;
        let own = pair.hosts[0].data.clone();
        until(|| holds(&own, EXTENT, 2)).await;
        // The old primary is stalled; the other server is about to be promoted.
        pair.up(1).volume.store_epoch(Epoch(7)).await.unwrap();
        let delivered = pair.cable.delivered.load(Ordering::SeqCst);
        pair.cable.hold(false);
        // Its frame arrives, or its stream has ended.
        let lost = |events: &Vec<VolumeEvent>| {
            events.iter().any(|event| matches!(event, VolumeEvent::PeerLost { .. }))
        };
        let events = pair.up(0).said.subscribe();
        let far = pair.hosts[1].data.clone();
        until(|| {
            lost(&events.borrow())
                || (holds(&far, EXTENT, 2) && pair.cable.delivered.load(Ordering::SeqCst) > delivered)
        })
        .await;
        drop(unanswered);
        !holds(&pair.hosts[1].data, EXTENT, 2)
    });
}

/// Begins a barrier while the peer's disk cannot flush. Returns whether it completes only after that flush.
async fn waits_for_the_far_disk(mut pair: Pair, durable: bool) -> bool {
    let handle = pair.promote(0).await;
    let gate = Arc::new((Mutex::new(false), Condvar::new()));
    let (wait, far) = (gate.clone(), pair.hosts[1].data.clone());
    far.watch(move |operation| {
        if operation == Operation::Flush {
            let guard = wait.0.lock().unwrap();
            drop(wait.1.wait_while(guard, |open| !*open).unwrap());
        }
        Ok(())
    });
    let mut barrier = if durable {
        begin_durable(&handle, 0, block(1)).await
    } else {
        write(&handle, 0, block(1)).await.unwrap();
        begin_flush(&handle).await
    };
    let own = pair.hosts[0].data.clone();
    until(|| own.unsynced() == 0 && holds(&own, 0, 1)).await;
    // Give the primary ample time to acknowledge.
    for _ in 0..50 {
        read(&handle, 0, 1).await.unwrap();
    }
    let early = barrier.try_recv().is_ok();
    *gate.0.lock().unwrap() = true;
    gate.1.notify_all();
    if !early {
        barrier.await.unwrap().unwrap();
        assert_eq!(far.unsynced(), 0);
    }
    !early
}

#[test]
fn r32_a_flush_is_answered_when_both_have_flushed() {
    assert_rule_needed(Planted::R32OwnOnly, |pair| waits_for_the_far_disk(pair, false));
}

#[test]
fn r32_a_durable_write_is_answered_when_both_have_flushed() {
    assert_rule_needed(Planted::R32OwnOnly, |pair| waits_for_the_far_disk(pair, true));
}

/// A write that was only sent to the peer is not acknowledged: it could be lost in the next failover.
#[test]
fn r33_a_write_is_acknowledged_when_both_replicas_have_it() {
    assert_rule_needed(Planted::R33Early, |mut pair| async move {
        let handle = pair.promote(0).await;
        pair.both_good().await;
        pair.cable.hold(true);
        let mut written = begin_write(&handle, 0, block(2)).await;
        let own = pair.hosts[0].data.clone();
        until(|| holds(&own, 0, 2)).await;
        // Give the primary ample time to acknowledge.
        for _ in 0..50 {
            read(&handle, EXTENT, 1).await.unwrap();
        }
        let answered = written.try_recv() == Ok(Ok(()));
        drop(handle);
        pair.still(0).await;
        pair.cable.cut();
        pair.kill(0).await;
        pair.cable.hold(false);
        let handle = pair.promote(1).await;
        !answered || read(&handle, 0, 4096).await.unwrap() == block(2)
    });
}

/// A write waits for an unresponsive peer, and the primary self-fences. The write must fail, or its caller
/// would wait for ever.
#[test]
fn r34_writes_waiting_for_a_peer_fail_when_the_volume_stands_down() {
    assert_rule_needed(Planted::R34Waits, |mut pair| async move {
        let handle = pair.promote(0).await;
        pair.cable.hold(true);
        let mut waiting = begin_write(&handle, 0, block(1)).await;
        let own = pair.hosts[0].data.clone();
        until(|| holds(&own, 0, 1)).await;
        let volume = pair.up(0).volume.clone();
        volume.fail_io();
        volume.answers().await.unwrap();
        let answer = waiting.try_recv();
        pair.cable.hold(false);
        answer == Ok(Err(BlockError::Io))
    });
}

#[test]
fn r27_the_side_that_has_the_data_records_what_a_primary_without_a_disk_lacks() {
    assert_rule_needed(Planted::R27NoRecord, |mut pair| async move {
        let handle = pair.promote(0).await;
        write(&handle, 0, block(1)).await.unwrap();
        flush(&handle).await.unwrap();
        let own = pair.hosts[0].data.clone();
        own.watch(|_| Err(io::Error::other("the disk is broken")));
        write(&handle, 2 * EXTENT, block(2)).await.unwrap();
        assert_eq!(pair.facts.lock().unwrap().good, BTreeSet::from([1]), "committed before the answer");
        // In a region that is not in the primary's own activity log.
        write(&handle, 8 << 20, block(3)).await.unwrap();
        assert!(read(&handle, 2 * EXTENT, 4096).await.unwrap() == block(2));
        flush(&handle).await.unwrap();
        drop(handle);
        pair.kill(0).await;
        own.unwatch();
        let handle = pair.promote(1).await;
        assert!(read(&handle, 8 << 20, 4096).await.unwrap() == block(3));
        pair.boot(0);
        pair.both_good().await;
        flush(&handle).await.unwrap();
        pair.equal()
    });
}

#[test]
fn r29_the_peer_of_a_diskless_primary_takes_no_write_that_it_cannot_log() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = pair.promote(0).await;
        pair.hosts[0].data.watch(|_| Err(io::Error::other("the disk is broken")));
        write(&handle, 0, block(1)).await.unwrap();
        pair.still(0).await;
        pair.hosts[1].management.watch(|_| Err(io::Error::other("the metadata's disk is broken")));
        let written = begin_write(&handle, 8 << 20, block(2)).await;
        tokio::select! {
            result = written => panic!("the write has ended with {result:?}"),
            () = until(|| pair.up(0).volume.view().frozen) => assert!(!holds(&pair.hosts[1].data, 8 << 20, 2)),
        }
    });
}

#[test]
fn r26_a_peer_whose_stream_ended_after_the_resync_is_not_taken_for_good() {
    assert_rule_needed(Planted::R26Blind, |mut pair| async move {
        let handle = pair.promote(0).await;
        pair.cable.cut();
        write(&handle, 0, block(1)).await.unwrap();
        pair.still(0).await;
        let mut events = pair.up(0).said.subscribe();
        let before = events.borrow().len();
        pair.cable.restore();
        let met = |events: &Vec<VolumeEvent>| {
            events[before..].iter().any(|event| matches!(event, VolumeEvent::PeerMet { .. }))
        };
        events.wait_for(met).await.unwrap();
        let volume = pair.up(0).volume.clone();
        volume.set_peer(&name(1), PeerMode::Syncing).await;
        volume.start_resync(&name(1), false, false);
        events
            .wait_for(|events| events.iter().any(|event| matches!(event, VolumeEvent::Synced { .. })))
            .await
            .unwrap();
        // After the resync ends, but before the peer is required again, it is lost and a write is
        // acknowledged without it.
        pair.cable.cut();
        write(&handle, EXTENT, block(2)).await.unwrap();
        let in_step = volume.set_peer(&name(1), PeerMode::Required).await;
        !in_step || pair.equal()
    });
}
