//! Writes and flushes wait while fewer than `min_replicas` replicas are in sync (R63).

use tasuki_core::config::Acknowledge;
use tasuki_volume::block::Request;
use tokio::sync::oneshot;

use super::*;
use crate::{
    path_bad_blocks::decay,
    path_common::{begin_durable, begin_flush, until},
};

/// A primary with `min_replicas = 2` that has gone on without both peers.
async fn alone() -> (Three, VolumeHandle) {
    let three = Three::new().await;
    three.servers[0].volume.set_min_replicas(2);
    let handle = three.promote(0, 1, &[1, 2]).await;
    three.drop_peer(0, 2).await;
    write(&handle, 0, block(1)).await.unwrap();
    flush(&handle).await.unwrap();
    three.drop_peer(0, 1).await;
    (three, handle)
}

/// Returns once the requests before it have had their turn on the local disk.
async fn settle(three: &Three, handle: &VolumeHandle, extents: u64) {
    until(|| {
        three.servers[0].volume.lacks(three.name(1)).iter().map(|it| it.1).sum::<u64>() >= extents * EXTENT
    })
    .await;
    for _ in 0..100 {
        read(handle, 0, 4096).await.unwrap();
    }
}

#[test]
fn r63_no_change_is_acknowledged_until_a_resync_has_copied_it() {
    run(async {
        let (three, handle) = alone().await;
        let (answer, zeroed) = oneshot::channel();
        let zero = Request::Zero { offset: 0, length: 4096, may_trim: false, durable: false, answer };
        handle.requests.send(zero).await.unwrap();
        let mut answers = [
            zeroed,
            begin_write(&handle, EXTENT, block(2)).await,
            begin_durable(&handle, 2 * EXTENT, block(3)).await,
            begin_flush(&handle).await,
        ];
        settle(&three, &handle, 3).await;
        assert!(answers.iter_mut().all(|answer| answer.try_recv().is_err()));
        three.resync(0, 2, 1).await;
        for answer in answers {
            answer.await.unwrap().unwrap();
        }
        assert!(three.equal(0, 2) && !three.equal(0, 1));
    });
}

#[test]
fn r63_a_flush_waits_only_if_it_covers_a_write() {
    run(async {
        let (three, handle) = alone().await;
        flush(&handle).await.unwrap();
        three.resync(0, 1, 1).await;
        write(&handle, EXTENT, block(2)).await.unwrap();
        three.drop_peer(0, 1).await;
        let mut flushed = begin_flush(&handle).await;
        settle(&three, &handle, 1).await;
        assert!(flushed.try_recv().is_err());
        three.servers[0].volume.set_min_replicas(1);
        flushed.await.unwrap().unwrap();
    });
}

#[test]
fn r63_no_write_is_acknowledged_ahead_of_a_peer_below_the_minimum() {
    run(async {
        let three = Three::new().await;
        let volume = &three.servers[0].volume;
        volume.set_min_replicas(3);
        volume.set_acknowledge(Acknowledge::Flush);
        let handle = three.promote(0, 1, &[1, 2]).await;
        three.drop_peer(0, 1).await;
        // The remaining peer answers later than the local disk.
        let (release, released) = std::sync::mpsc::channel::<()>();
        let released = std::sync::Mutex::new(released);
        three.servers[2].data.watch(move |_| {
            let _ends_when_the_sender_is_dropped = released.lock().unwrap().recv();
            Ok(())
        });
        let mut held = begin_write(&handle, EXTENT, block(2)).await;
        settle(&three, &handle, 1).await;
        assert!(held.try_recv().is_err());
        drop(release);
        three.resync(0, 1, 1).await;
        held.await.unwrap().unwrap();
    });
}

#[test]
fn r63_a_held_write_fails_when_the_volume_is_closed() {
    run(async {
        let (three, handle) = alone().await;
        let is_idle = || three.servers[0].volume.report().has_no_pending_write;
        assert!(is_idle());
        let held = begin_write(&handle, EXTENT, block(2)).await;
        settle(&three, &handle, 1).await;
        assert!(!is_idle());
        three.servers[0].volume.become_secondary().await.unwrap();
        assert_eq!(held.await.unwrap(), Err(BlockError::Io));
        assert!(is_idle());
    });
}

#[test]
fn a_read_that_repairs_a_block_counts_as_a_write_while_it_waits_for_a_lost_peer() {
    run(async {
        let three = Three::new().await;
        let volume = &three.servers[0].volume;
        volume.set_min_replicas(3);
        let handle = three.promote(0, 1, &[1, 2]).await;
        decay(&three.servers[0].data, 5..6);
        volume.disconnect(three.name(1));
        until(|| volume.view().frozen).await;
        let (answer, mut repaired) = oneshot::channel();
        handle.requests.send(Request::Read { offset: 5 * EXTENT, length: 4096, answer }).await.unwrap();
        until(|| !volume.report().has_no_pending_write).await;
        assert!(repaired.try_recv().is_err());
    });
}
