//! Flushes: when one completes, all writes acknowledged before it are durable on every disk (R32).

use std::rc::Rc;

use tasuki_core::mirror::state::PeerMode;
use tokio::task::yield_now;

use super::{Engine, IoRoute, Peer};
use crate::{
    block::BlockError,
    path::{copy::DiskError, options::lacks, work::work},
};

/// The tasks on this thread that a frame passes on its way to the kernel: the session's and the transport's.
const SEND_PATH_TASKS: usize = 4;

impl Engine {
    /// Flushes both legs. Waits for an unreachable required peer until that is marked outdated.
    pub async fn flush(&self) -> Result<(), BlockError> {
        let number = self.copy.journal().number();
        self.flush_peers(number);
        loop {
            if self.failing.get() {
                return Err(BlockError::Io);
            }
            if self.route.get() != IoRoute::Own || self.copy.journal().is_flushed(number) {
                break;
            }
            match self.flush_local(number).await {
                // It covers all acknowledged writes. Those in flight need not be covered.
                Ok(()) => break,
                Err(why) => self.disk_failed(&why),
            }
        }
        if !lacks!(self.shared.options, R32OwnOnly) && !self.peers_have_flushed(number) {
            self.until(|| self.failing.get() || self.peers_have_flushed(number)).await;
        }
        if self.failing.get() { Err(BlockError::Io) } else { Ok(()) }
    }

    /// Flushes the local disk: inline if this thread is otherwise idle, after the frames to peers have gone
    /// out.
    async fn flush_local(&self, number: u64) -> Result<(), DiskError> {
        // A predicted flush may be running already.
        self.copy.flush_that_covers(number).await;
        if self.copy.journal().is_flushed(number) {
            return Ok(());
        }
        if self.requests_in_flight.get() > 1 || !self.copy.is_quick() {
            return self.copy.flush().await;
        }
        if self.has_peers() {
            yield_to_senders().await;
        }
        self.copy.flush_here().await
    }

    /// Starts a predicted flush. With a peer it overlaps the peer's flush, which was sent after the write.
    /// Without one it starts after the write's reply has gone out.
    pub async fn flush_ahead(&self) {
        if !self.has_peers() {
            yield_to_senders().await;
        }
        if self.flush_predictor.get().waits() {
            let _it_fails_with_the_request = self.flush().await;
        }
    }

    /// Whether writes go to a peer too.
    pub fn has_peers(&self) -> bool {
        self.peers.borrow().iter().any(Peer::in_use)
    }

    pub fn flush_peers(&self, number: u64) {
        for peer in self.peers.borrow().iter() {
            if let Some(session) = peer.session.as_ref().filter(|_| peer.in_use()) {
                session.flush(number);
            }
        }
    }

    /// Whether every peer that must has flushed all writes up to `number`. Ignores the local disk.
    fn peers_have_flushed(&self, number: u64) -> bool {
        // A session that began meanwhile must flush too.
        self.flush_peers(number);
        let peers = self.peers.borrow();
        let through = match self.route.get() {
            IoRoute::Own => None,
            IoRoute::Nowhere => return false,
            IoRoute::Peer(slot) => Some(slot),
        };
        peers.iter().enumerate().all(|(slot, peer)| {
            let session = peer.session.as_ref().filter(|_| peer.in_use());
            match session {
                Some(session) => session.has_flushed(number),
                None => peer.mode != PeerMode::Required && through != Some(slot),
            }
        })
    }

    /// Starts a background flush, to bound the bookkeeping of unflushed writes.
    pub fn flush_soon(self: &Rc<Self>) {
        if self.flushing.replace(true) {
            return;
        }
        let engine = self.clone();
        work(async move {
            let _it_fails_with_the_requests = engine.flush().await;
            engine.flushing.set(false);
        });
    }
}

/// Yields, so that this thread's pending output is sent first.
async fn yield_to_senders() {
    for _ in 0..SEND_PATH_TASKS {
        yield_now().await;
    }
}
