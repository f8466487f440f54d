//! With `acknowledge = "flush"`, a mirror behaves like a drive with a write cache (R33).

use std::io;

use tasuki_core::config::Acknowledge;
use tasuki_volume::block::{BlockError, VolumeHandle};
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

use crate::path_common::{
    EXTENT, Pair, begin_durable, begin_flush, begin_write, block, flush, name, read, run, write,
};

/// The first block is acknowledged, and the link holds it back from the peer.
async fn one_write_ahead() -> (Pair, VolumeHandle) {
    let mut pair = Pair::new(None);
    pair.acknowledge = Acknowledge::Flush;
    let handle = pair.promote(0).await;
    pair.cable.hold(true);
    write(&handle, 0, block(1)).await.unwrap();
    assert!(!pair.equal() && read(&handle, 0, 4096).await.unwrap() == block(1));
    (pair, handle)
}

async fn assert_waits(handle: &VolumeHandle, request: &mut Receiver<Result<(), BlockError>>) {
    // Give the primary ample time to acknowledge.
    for _ in 0..50 {
        read(handle, 0, 1).await.unwrap();
    }
    assert_eq!(request.try_recv(), Err(TryRecvError::Empty));
}

#[test]
fn r33_a_flush_and_a_fua_write_wait_until_both_replicas_keep_the_writes_before_them() {
    for is_fua in [false, true] {
        run(async {
            let (pair, handle) = one_write_ahead().await;
            let mut barrier = if is_fua {
                begin_durable(&handle, EXTENT, block(2)).await
            } else {
                begin_flush(&handle).await
            };
            assert_waits(&handle, &mut barrier).await;
            pair.cable.hold(false);
            barrier.await.unwrap().unwrap();
            assert!(pair.equal() && pair.hosts.iter().all(|host| host.data.unsynced() == 0));
        });
    }
}

#[test]
fn r33_a_flush_after_a_lost_write_waits_until_the_peer_is_outdated() {
    run(async {
        let (pair, handle) = one_write_ahead().await;
        pair.cable.cut();
        flush(&handle).await.unwrap();
        assert_eq!(pair.facts.lock().unwrap().good, [0].into());
        pair.cable.hold(false);
        pair.cable.restore();
        pair.both_good().await;
        assert!(pair.equal());
    });
}

#[test]
fn r33_a_failover_may_lose_an_unflushed_write_which_never_returns() {
    run(async {
        let (mut pair, handle) = one_write_ahead().await;
        drop(handle);
        pair.still(0).await;
        pair.cable.cut();
        pair.kill(0).await;
        pair.cable.hold(false);
        let handle = pair.promote(1).await;
        pair.boot(0);
        pair.cable.restore();
        pair.both_good().await;
        assert!(pair.equal() && read(&handle, 0, 4096).await.unwrap() == block(0));
    });
}

#[test]
fn r27_r33_a_primary_that_loses_its_disk_still_reads_what_it_has_acknowledged() {
    run(async {
        let (pair, handle) = one_write_ahead().await;
        pair.hosts[0].data.watch(|_| Err(io::Error::other("the disk is broken")));
        let release = async {
            pair.facts_are(|facts| !facts.good.contains(&0)).await;
            pair.cable.hold(false);
        };
        assert!(tokio::join!(read(&handle, 0, 4096), release).0.unwrap() == block(1));
    });
}

#[test]
fn r27_r33_a_primary_does_not_go_on_through_a_peer_that_has_missed_a_write() {
    run(async {
        let (mut pair, handle) = one_write_ahead().await;
        pair.still(0).await;
        pair.cable.cut();
        let mut flushed = begin_flush(&handle).await;
        assert_waits(&handle, &mut flushed).await;
        pair.cable.hold(false);
        pair.cable.restore();
        assert!(pair.up(0).volume.go_diskless(&name(1)).await.is_err());
        pair.up(0).volume.fail_io();
        assert_eq!(flushed.await.unwrap(), Err(BlockError::Io));
    });
}

#[test]
fn a_slow_peer_falls_only_a_few_writes_behind() {
    run(async {
        let (pair, handle) = one_write_ahead().await;
        let limit = Acknowledge::Flush.max_writes_ahead() as u64;
        for ahead in [1, 0] {
            for extent in ahead..limit {
                write(&handle, extent * EXTENT, block(2)).await.unwrap();
            }
            let mut one_more = begin_write(&handle, limit * EXTENT, block(3)).await;
            assert_waits(&handle, &mut one_more).await;
            pair.cable.hold(false);
            flush(&handle).await.unwrap();
            one_more.await.unwrap().unwrap();
            pair.cable.hold(true);
        }
    });
}

#[test]
fn r33_writes_wait_for_the_peer_as_soon_as_the_setting_is_withdrawn() {
    run(async {
        let (pair, handle) = one_write_ahead().await;
        pair.up(0).volume.set_acknowledge(Acknowledge::Write);
        pair.up(0).volume.answers().await.unwrap();
        let mut written = begin_write(&handle, EXTENT, block(2)).await;
        assert_waits(&handle, &mut written).await;
        pair.cable.hold(false);
        written.await.unwrap().unwrap();
        assert!(pair.equal());
    });
}
