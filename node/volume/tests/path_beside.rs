//! A resync uses its own stream, separate from the writes.

use std::sync::{Arc, Condvar, Mutex, atomic::Ordering};

use tasuki_storage::volume::memory::Operation;
use tasuki_volume::path::VolumeEvent;

use crate::path_common::{EXTENT, Pair, begin_write, block, flush, name, run, until, write};

/// The peer misses a write, then reconnects.
async fn misses_one(pair: &Pair, handle: &tasuki_volume::block::VolumeHandle, at: u64, value: u8) {
    pair.cable.cut();
    write(handle, at * EXTENT, block(value)).await.unwrap();
    pair.facts_are(|facts| facts.good.len() == 1).await;
    pair.cable.restore();
    pair.both_good().await;
    flush(handle).await.unwrap();
}

#[test]
fn a_resync_is_beside_the_writes_and_the_end_of_its_stream_ends_the_session() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = pair.promote(0).await;
        pair.both_good().await;
        assert_eq!(pair.cable.besides.load(Ordering::SeqCst), 0, "nothing has to be copied");
        misses_one(&pair, &handle, 3, 1).await;
        assert_eq!(pair.cable.besides.load(Ordering::SeqCst), 1);
        // The next resync reuses the open streams.
        let (volume, mut events) = (pair.up(0).volume.clone(), pair.up(0).said.subscribe());
        let synced = |events: &Vec<VolumeEvent>| {
            events.iter().filter(|event| matches!(event, VolumeEvent::Synced { .. })).count()
        };
        let before = synced(&events.borrow());
        volume.start_resync(&name(1), true, false);
        events.wait_for(|events| synced(events) > before).await.unwrap();
        assert_eq!(pair.cable.besides.load(Ordering::SeqCst), 1);
        // The resync stream fails on its next use. That ends the session, and a new one follows.
        let lost = |events: &Vec<VolumeEvent>| {
            events.iter().filter(|it| matches!(it, VolumeEvent::PeerLost { .. })).count()
        };
        let (before, met) = (lost(&events.borrow()), synced(&events.borrow()));
        pair.cable.cut_beside.send_modify(|count| *count += 1);
        volume.start_resync(&name(1), true, false);
        events.wait_for(|events| lost(events) > before).await.unwrap();
        events.wait_for(|events| synced(events) > met).await.unwrap();
        assert!(pair.cable.besides.load(Ordering::SeqCst) > 1);
        pair.both_good().await;
        write(&handle, 9 * EXTENT, block(4)).await.unwrap();
        flush(&handle).await.unwrap();
        assert!(pair.equal());
    });
}

#[test]
fn a_peer_that_cannot_be_called_twice_gets_the_blocks_behind_the_writes() {
    run(async {
        let mut pair = Pair::new(None);
        pair.cable.single.store(true, Ordering::SeqCst);
        let handle = pair.promote(0).await;
        misses_one(&pair, &handle, 3, 1).await;
        assert_eq!(pair.cable.besides.load(Ordering::SeqCst), 0);
        assert!(pair.equal());
    });
}

/// While a resync block waits for the target's disk, a write elsewhere completes.
#[test]
fn a_block_that_takes_long_does_not_delay_a_write() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = pair.promote(0).await;
        pair.cable.cut();
        // Too large to be written inline by the thread that reads frames.
        write(&handle, 0, vec![1; 512 * 1024]).await.unwrap();
        pair.facts_are(|facts| facts.good.len() == 1).await;
        let gate = Arc::new((Mutex::new((false, false)), Condvar::new()));
        let (wait, far) = (gate.clone(), pair.hosts[1].data.clone());
        far.watch(move |operation| {
            if matches!(operation, Operation::Write(0, length) if length > 4 * EXTENT) {
                let mut guard = wait.0.lock().unwrap();
                guard.0 = true;
                drop(wait.1.wait_while(guard, |(_, open)| !*open).unwrap());
            }
            Ok(())
        });
        pair.cable.restore();
        until(|| gate.0.lock().unwrap().0).await;
        write(&handle, 8 << 20, block(7)).await.unwrap();
        // A write to the same range waits for the block (R30).
        let mut same = begin_write(&handle, 0, block(8)).await;
        write(&handle, 9 << 20, block(7)).await.unwrap();
        assert!(same.try_recv().is_err());
        gate.0.lock().unwrap().1 = true;
        gate.1.notify_all();
        same.await.unwrap().unwrap();
        pair.both_good().await;
        flush(&handle).await.unwrap();
        assert!(pair.equal());
    });
}
