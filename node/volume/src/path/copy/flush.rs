//! Flushes a replica's data area. Concurrent callers share a flush (group commit).

use std::sync::{MutexGuard, PoisonError};

use super::{DiskError, ReplicaStore, ring::Operation};

#[derive(Debug, Default)]
pub(super) struct Flusher {
    requested: u64,
    completed: u64,
    running: bool,
    /// The last write that the current or latest flush covers.
    covers: u64,
    failed: Option<DiskError>,
    /// Every write that has completed since the latest flush began was durable by itself.
    is_clean: bool,
}

impl ReplicaStore {
    /// Records that a write has completed, and may be in a volatile cache.
    pub(super) fn needs_flush(&self) {
        self.flusher().is_clean = false;
    }

    pub(super) fn is_clean(&self) -> bool {
        self.flusher().is_clean
    }

    /// Waits for a running flush, if it covers all writes up to `number`.
    pub async fn flush_that_covers(&self, number: u64) {
        loop {
            let done = self.flushed.notified();
            tokio::pin!(done);
            done.as_mut().enable();
            let covers = {
                let flusher = self.flusher();
                flusher.running && flusher.covers >= number
            };
            if !covers {
                return;
            }
            done.await;
        }
    }

    /// Makes all writes that completed before this call durable. Callers that wait for a running flush share
    /// the next one.
    ///
    /// # Errors
    /// If the disk fails, which is permanent.
    pub async fn flush(&self) -> Result<(), DiskError> {
        let ticket = {
            let mut flusher = self.flusher();
            flusher.requested += 1;
            flusher.requested
        };
        loop {
            let done = self.flushed.notified();
            tokio::pin!(done);
            done.as_mut().enable();
            let run = {
                let mut flusher = self.flusher();
                if let Some(why) = &flusher.failed {
                    return Err(why.clone());
                }
                if flusher.completed >= ticket {
                    return Ok(());
                }
                (!std::mem::replace(&mut flusher.running, true)).then_some(flusher.requested)
            };
            let Some(covers) = run else {
                done.await;
                continue;
            };
            let through = self.journal().finished();
            self.flusher().covers = through;
            let mut running = RunningFlush { store: self, covers: None };
            match self.sync_data().await {
                Ok(()) => {
                    self.journal().local_flushed(through);
                    running.covers = Some(covers);
                }
                Err(why) => self.flusher().failed = Some(why),
            }
        }
    }

    async fn sync_data(&self) -> Result<(), DiskError> {
        if std::mem::replace(&mut self.flusher().is_clean, true) {
            return Ok(());
        }
        if let Some((synced, _)) = self.on_ring(|| Operation::Sync).await? {
            return Ok(synced.map(drop)?);
        }
        let data = self.data.clone();
        self.on_thread(move || Ok(data.flush()?)).await
    }

    fn flusher(&self) -> MutexGuard<'_, Flusher> {
        self.flusher.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[doc(hidden)] // former name
    pub async fn flush_here(&self) -> Result<(), DiskError> {
        self.flush().await
    }

    #[doc(hidden)] // former name
    #[must_use]
    pub fn is_quick(&self) -> bool {
        false
    }
}

/// A running flush. If its caller is cancelled, another waiter takes over.
struct RunningFlush<'a> {
    store: &'a ReplicaStore,
    covers: Option<u64>,
}

impl Drop for RunningFlush<'_> {
    fn drop(&mut self) {
        let mut flusher = self.store.flusher();
        flusher.running = false;
        match self.covers {
            Some(covers) => flusher.completed = flusher.completed.max(covers),
            None => flusher.is_clean = false,
        }
        drop(flusher);
        self.store.flushed.notify_waiters();
    }
}
