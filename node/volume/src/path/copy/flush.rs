//! Flushes a replica's data area. Concurrent callers share a flush (group commit).

use std::{
    io,
    sync::{MutexGuard, PoisonError, atomic::Ordering},
    time::{Duration, Instant},
};

use tasuki_storage::volume::Area;
use tokio::task::spawn_blocking;

use super::{DiskError, ReplicaStore};

/// If flushes take less than this, an otherwise idle thread may flush inline, since a handover would cost as
/// much. One slow flush outweighs many quick ones, because a disk that hangs inline blocks the volume's
/// thread (R34).
const INLINE_FLUSH_THRESHOLD: Duration = Duration::from_micros(1000);
/// If flushes typically come after fewer writes than this, writeback starts with each write.
pub(super) const EAGER_WRITEBACK_THRESHOLD: u64 = 64;

#[derive(Debug)]
pub(super) struct Flusher {
    requested: u64,
    completed: u64,
    running: bool,
    /// The last write that the current or latest flush covers.
    covers: u64,
    failed: Option<DiskError>,
    /// A slowly decaying maximum of the flush duration.
    peak_duration: Duration,
    /// A moving average of the writes between two flushes.
    pub(super) average_writes: u64,
}

impl Default for Flusher {
    fn default() -> Self {
        // A disk counts as slow until it has proved quick.
        let took = INLINE_FLUSH_THRESHOLD * 64;
        Self {
            requested: 0,
            completed: 0,
            running: false,
            covers: 0,
            failed: None,
            peak_duration: took,
            average_writes: EAGER_WRITEBACK_THRESHOLD * 16,
        }
    }
}

impl ReplicaStore {
    /// Makes all writes that completed before this call durable. Callers that wait for a running flush share
    /// the next one.
    ///
    /// # Errors
    /// If the disk fails, which is permanent.
    pub async fn flush(&self) -> Result<(), DiskError> {
        self.flush_on(false).await
    }

    /// The same for an otherwise idle thread, which flushes a quick disk inline.
    ///
    /// # Errors
    /// As [`Self::flush`].
    pub async fn flush_here(&self) -> Result<(), DiskError> {
        self.flush_on(true).await
    }

    /// Whether [`Self::flush_here`] would flush inline.
    #[must_use]
    pub fn is_quick(&self) -> bool {
        let flusher = self.flusher();
        flusher.peak_duration < INLINE_FLUSH_THRESHOLD && !flusher.running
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

    async fn flush_on(&self, this_thread: bool) -> Result<(), DiskError> {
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
                let quick = flusher.peak_duration < INLINE_FLUSH_THRESHOLD;
                (!std::mem::replace(&mut flusher.running, true)).then_some((flusher.requested, quick))
            };
            let Some((covers, quick)) = run else {
                done.await;
                continue;
            };
            let through = self.journal().finished();
            self.flusher().covers = through;
            let writes = self.writes_since_flush.swap(0, Ordering::Relaxed);
            let mut running = RunningFlush { store: self, covers: None };
            let flushed = if this_thread && quick {
                timed_flush(&*self.data)
            } else {
                let data = self.data.clone();
                spawn_blocking(move || timed_flush(&*data)).await?
            };
            match flushed {
                Ok(took) => {
                    self.journal().local_flushed(through);
                    let mut flusher = self.flusher();
                    flusher.peak_duration = took.max(flusher.peak_duration * 7 / 8);
                    flusher.average_writes = (flusher.average_writes * 3 + writes) / 4;
                    running.covers = Some(covers);
                }
                Err(why) => self.flusher().failed = Some(why.into()),
            }
        }
    }

    pub(super) fn flusher(&self) -> MutexGuard<'_, Flusher> {
        self.flusher.lock().unwrap_or_else(PoisonError::into_inner)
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
        if let Some(covers) = self.covers {
            flusher.completed = flusher.completed.max(covers);
        }
        drop(flusher);
        self.store.flushed.notify_waiters();
    }
}

fn timed_flush(area: &dyn Area) -> io::Result<Duration> {
    let began = Instant::now();
    area.flush()?;
    Ok(began.elapsed())
}
