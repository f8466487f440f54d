//! Withholds the acknowledgement of a write or flush while fewer than `min_replicas` replicas are in sync (R63).
//!
//! The request itself completes first, and unlocks its range. So a resync can copy it to the replica that it waits for.

use std::{
    cell::Cell,
    sync::atomic::{AtomicUsize, Ordering},
};

use tasuki_core::mirror::state::PeerMode;

use super::Engine;
use crate::block::BlockError;

#[derive(Default)]
pub(super) struct Minimum {
    /// Zero and one hold nothing.
    replicas: Cell<usize>,
    /// Counts the beginning and the end of each client's write.
    write_events: Cell<u64>,
    /// That count at the beginning of the last flush that was acknowledged.
    flushed_events: Cell<u64>,
}

impl Minimum {
    fn count_write_event(&self) {
        self.write_events.set(self.write_events.get() + 1);
    }

    /// At the end of a term, so that the next one begins without writes to flush.
    pub(super) fn forget_writes(&self) {
        self.flushed_events.set(self.write_events.get());
    }
}

struct PendingWrite<'a>(&'a AtomicUsize);

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Engine {
    /// Counts an operation until the result is dropped. Every operation that can wait for a lost peer while a client
    /// waits for it must do this, because the node times a shortfall out only while one is counted.
    pub(in crate::path) fn pending_write(&self) -> impl Drop + '_ {
        self.shared.pending_writes.fetch_add(1, Ordering::Relaxed);
        PendingWrite(&self.shared.pending_writes)
    }

    pub fn set_min_replicas(&self, replicas: usize) {
        self.minimum.replicas.set(replicas);
        self.look_again();
    }

    /// Whether enough replicas have every write that has completed.
    pub(super) fn has_enough_replicas(&self) -> bool {
        let needed = self.minimum.replicas.get();
        if needed <= 1 {
            return true;
        }
        let peers = self.peers.borrow();
        let in_sync = peers.iter().enumerate().filter(|(slot, peer)| {
            peer.mode == PeerMode::Required && peer.in_use() && self.dirty_map_is_empty(*slot)
        });
        usize::from(self.has_own_disk()) + in_sync.count() >= needed
    }

    async fn await_enough_replicas(&self) -> Result<(), BlockError> {
        if self.has_enough_replicas() {
            return Ok(());
        }
        self.until(|| self.failing.get() || self.has_enough_replicas()).await;
        if self.failing.get() { Err(BlockError::Io) } else { Ok(()) }
    }

    /// A client's write, trim or zeroing.
    pub(super) async fn on_enough_replicas(
        &self,
        write: impl Future<Output = Result<(), BlockError>>,
    ) -> Result<(), BlockError> {
        self.minimum.count_write_event();
        let _pending = self.pending_write();
        let result = match write.await {
            Ok(()) => self.await_enough_replicas().await,
            failed => failed,
        };
        self.minimum.count_write_event();
        result
    }

    /// A client's flush. If it covers no write, it does not wait for a resync.
    pub(super) async fn flush_on_enough_replicas(&self) -> Result<(), BlockError> {
        let Minimum { write_events, flushed_events, .. } = &self.minimum;
        let covered = write_events.get();
        let _pending = self.pending_write();
        self.flush().await?;
        if covered > flushed_events.get() {
            self.await_enough_replicas().await?;
            flushed_events.set(flushed_events.get().max(covered));
        }
        Ok(())
    }
}
