//! A peer that is awaited without a timeout, as configured, is still reported.

use std::time::Duration;

use tasuki_volume::path::VolumeEvent;

use crate::path_common::{Pair, begin_write, block, flush, run, write};

/// The number of events that report a wait for the peer, and of those that report its end.
fn count_waits(events: &[VolumeEvent]) -> (usize, usize) {
    let count = |wanted| {
        let is =
            |event: &&VolumeEvent| matches!(event, VolumeEvent::PeerAwaited { over, .. } if *over == wanted);
        events.iter().filter(is).count()
    };
    (count(false), count(true))
}

#[test]
fn writes_waiting_for_a_slow_peer_are_reported_and_no_peer_is_evicted() {
    run(async {
        let mut pair = Pair::new(None);
        pair.kill(0).await;
        pair.peer_timeout = Duration::ZERO;
        pair.boot(0);
        let handle = pair.promote(0).await;
        pair.both_good().await;
        let mut events = pair.up(0).said.subscribe();
        write(&handle, 0, block(1)).await.unwrap();
        pair.cable.hold(true);
        let waiting = begin_write(&handle, 0, block(2)).await;
        events.wait_for(|events| count_waits(events) == (1, 0)).await.unwrap();
        pair.facts_are(|facts| facts.good.len() == 2).await;
        let slow = events.borrow().iter().any(|event| matches!(event, VolumeEvent::PeerSlow { .. }));
        assert!(!slow, "it would be put out");
        pair.cable.hold(false);
        waiting.await.unwrap().unwrap();
        events.wait_for(|events| count_waits(events) == (1, 1)).await.unwrap();
        // The wait also ends if the peer is lost: then the cluster decides.
        pair.cable.hold(true);
        let waiting = begin_write(&handle, 0, block(3)).await;
        events.wait_for(|events| count_waits(events) == (2, 1)).await.unwrap();
        pair.cable.cut();
        waiting.await.unwrap().unwrap();
        pair.facts_are(|facts| facts.good.len() == 1).await;
        events.wait_for(|events| count_waits(events) == (2, 2)).await.unwrap();
        pair.cable.hold(false);
        pair.cable.restore();
        pair.both_good().await;
        flush(&handle).await.unwrap();
        assert!(pair.equal());
    });
}
