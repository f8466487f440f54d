//! The bytes in flight on a volume are bounded: a peer that never answers causes backpressure, not memory
//! growth.

use bytes::Bytes;
use tasuki_volume::{
    block::{BlockError, Request, VolumeHandle},
    path::Options,
};
use tokio::sync::{mpsc::error::TrySendError, oneshot};

use crate::path_common::{self, Pair, block, flush, run, until, write};

const LENGTH: usize = 64 * 1024;
/// More than can be in flight or queued in the handle.
const MANY: usize = 8192;

type Answer = oneshot::Receiver<Result<(), BlockError>>;

/// Submits writes until the handle accepts no more.
fn fill(handle: &VolumeHandle, data: &Bytes, answers: &mut Vec<Answer>) {
    while answers.len() < MANY {
        let (answer, answered) = oneshot::channel();
        let slots = path_common::SIZE / LENGTH as u64;
        let offset = answers.len() as u64 % slots * LENGTH as u64;
        let request = Request::Write { offset, data: data.clone(), durable: false, answer };
        match handle.requests.try_send(request) {
            Ok(()) => answers.push(answered),
            Err(TrySendError::Full(_)) => return,
            Err(TrySendError::Closed(_)) => panic!("it is closed"),
        }
    }
}

#[test]
fn a_peer_that_never_answers_holds_no_more_than_what_may_be_under_way() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = pair.promote(0).await;
        pair.both_good().await;
        write(&handle, 0, block(1)).await.unwrap();
        flush(&handle).await.unwrap();
        pair.cable.hold(true);
        let volume = pair.up(0).volume.clone();
        let in_flight = || volume.view().counters.in_flight;
        let bound = Options::default().in_flight as u64;
        let (data, mut answers) = (Bytes::from(vec![9; LENGTH]), Vec::new());
        until(|| {
            fill(&handle, &data, &mut answers);
            assert!(in_flight() <= bound, "{} bytes", in_flight());
            in_flight() == bound
        })
        .await;
        fill(&handle, &data, &mut answers);
        assert!(answers.len() < MANY, "the door took all of them");
        assert_eq!(in_flight(), bound);
        println!("{} writes were taken, with {bound} bytes under way", answers.len());
        pair.cable.hold(false);
        for answer in answers {
            answer.await.unwrap().unwrap();
        }
        flush(&handle).await.unwrap();
        assert!(pair.equal());
        assert_eq!(in_flight(), 0);
    });
}
