//! Flushes: when one completes, all writes acknowledged before it are durable on every disk (R32).

use std::rc::Rc;

use tasuki_core::mirror::state::PeerMode;

use super::{Engine, IoRoute};
use crate::{
    block::BlockError,
    path::{copy::DiskError, options::lacks, work::work},
};

impl Engine {
    /// Flushes both legs. Waits for an unreachable required peer until that is marked outdated.
    pub async fn flush(&self) -> Result<(), BlockError> {
        let number = self.copy.journal().number();
        self.flush_through(number).await
    }

    /// The same for the completed writes up to `number`.
    pub async fn flush_through(&self, number: u64) -> Result<(), BlockError> {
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

    /// Flushes the local disk, unless a flush that began ahead of its request covers the writes up to `number`.
    pub async fn flush_local(&self, number: u64) -> Result<(), DiskError> {
        self.copy.flush_that_covers(number).await;
        if self.copy.journal().is_flushed(number) { Ok(()) } else { self.copy.flush().await }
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
