//! Group commit: one thread syncs for all waiting writers.
//!
//! A writer queues its completion. The thread takes all queued completions, flushes and syncs once, and
//! completes them; later arrivals form the next group. Votes and truncations use the same queue, so
//! completions keep the order of the writes.

use std::{
    fs, io,
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use openraft::storage::IOFlushed;
use rustix::process::{Pid, setpriority_process};
use tasuki_core::measure::Histogram;
use tokio::sync::oneshot;

use super::{Flush, engine::Engine};
use crate::{StoreError, error::clone_io_error, raft_types::Registry};

/// The flusher's nice value: every acknowledgement and vote waits for this thread.
const NICE: i32 = -15;
/// The name prefix of the threads that do sled's writes.
const SLED_THREADS: &str = "sled-io-";
/// A sync that takes longer may have waited for a new thread of sled, which starts at its creator's priority.
const SLOW_SYNC: Duration = Duration::from_millis(50);

static SYNC_DURATIONS: Mutex<Histogram> = Mutex::new(Histogram::DELAYS);

/// How long each group commit of this process has taken, across reopened stores.
#[must_use]
pub fn sync_durations() -> Histogram {
    SYNC_DURATIONS.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// A completion that waits for the next sync.
pub(crate) enum Waiter {
    Append(IOFlushed<Registry>),
    Barrier(oneshot::Sender<io::Result<()>>),
}

impl Waiter {
    fn complete(self, result: io::Result<()>) {
        match self {
            Self::Append(flushed) => flushed.io_completed(result),
            // The receiver may have been dropped.
            Self::Barrier(done) => drop(done.send(result)),
        }
    }
}

/// A handle to the flusher. Cheap to clone; the thread ends with the last clone.
#[derive(Clone)]
pub(crate) enum Flusher {
    Grouped(mpsc::Sender<Waiter>),
    Inline(Arc<Engine>),
}

impl Flusher {
    pub(crate) fn start(engine: &Arc<Engine>, flush: Flush) -> Result<Self, StoreError> {
        if flush == Flush::Inline {
            return Ok(Self::Inline(Arc::clone(engine)));
        }
        let (queue, waiting) = mpsc::channel();
        let syncing = Arc::clone(engine);
        thread::Builder::new()
            .name("registry-flush".to_owned())
            .spawn(move || {
                // The same priority as the threads that wait for it.
                let _may_be_forbidden = setpriority_process(None, NICE);
                set_nice_of_threads(SLED_THREADS, NICE);
                flush_groups(&syncing, &waiting);
            })
            .map_err(|e| StoreError::io("start the flusher of", engine.dir(), e))?;
        Ok(Self::Grouped(queue))
    }

    /// Completes `flushed` once everything written so far is on the disk.
    pub(crate) fn complete(&self, flushed: IOFlushed<Registry>) -> io::Result<()> {
        self.submit(Waiter::Append(flushed))
    }

    /// Returns once everything written so far is on the disk.
    pub(crate) async fn barrier(&self) -> io::Result<()> {
        let (done, waiting) = oneshot::channel();
        self.submit(Waiter::Barrier(done))?;
        waiting.await.map_err(|_| flusher_ended())?
    }

    fn submit(&self, waiter: Waiter) -> io::Result<()> {
        match self {
            Self::Grouped(queue) => queue.send(waiter).map_err(|_| flusher_ended()),
            Self::Inline(engine) => {
                waiter.complete(engine.sync().map_err(io::Error::from));
                Ok(())
            }
        }
    }
}

/// Sets the nice value of this process's threads with this name prefix. Every sync waits for sled's threads, so on a
/// busy server they would otherwise delay commits, and with them leases, by hundreds of milliseconds.
fn set_nice_of_threads(prefix: &str, nice: i32) {
    for task in fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
        let is_named =
            fs::read_to_string(task.path().join("comm")).is_ok_and(|name| name.starts_with(prefix));
        let id = task.file_name().to_str().and_then(|id| Pid::from_raw(id.parse().ok()?));
        if let Some(id) = id.filter(|_| is_named) {
            let _may_be_forbidden = setpriority_process(Some(id), nice);
        }
    }
}

fn flusher_ended() -> io::Error {
    io::Error::other("the registry's flusher has ended")
}

fn flush_groups(engine: &Engine, waiting: &mpsc::Receiver<Waiter>) {
    // After a failed sync the kernel may mark the pages clean, so a later success would prove nothing. The
    // first failure is returned for all later syncs, until the store is reopened.
    let mut failed: Option<io::Error> = None;
    while let Ok(first) = waiting.recv() {
        let group: Vec<Waiter> = std::iter::once(first).chain(waiting.try_iter()).collect();
        let began = Instant::now();
        if failed.is_none()
            && let Err(error) = engine.sync()
        {
            tracing::error!(%error, "sync failed: the registry accepts no writes until it is reopened");
            failed = Some(error.into());
        }
        for waiter in group {
            waiter.complete(failed.as_ref().map_or(Ok(()), |error| Err(clone_io_error(error))));
        }
        let took = began.elapsed();
        // This thread never waits for a reader.
        if let Ok(mut durations) = SYNC_DURATIONS.try_lock() {
            durations.record(took);
        }
        if took > SLOW_SYNC {
            set_nice_of_threads(SLED_THREADS, NICE);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use rustix::process::getpriority_process;

    use super::*;

    /// Lowers the priority, which needs no privilege.
    #[test]
    fn only_the_named_threads_get_the_priority() {
        let own = getpriority_process(None).unwrap();
        let nice_after = |name: &str| {
            let named = thread::Builder::new().name(name.to_owned()).spawn(|| {
                set_nice_of_threads("chosen-", 19);
                getpriority_process(None).unwrap()
            });
            named.unwrap().join().unwrap()
        };
        assert_eq!((nice_after("chosen-1"), nice_after("other-1")), (19, own));
    }
}
