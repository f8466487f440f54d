//! Limits work that may hang in uninterruptible I/O, such as a read from a dead disk or mount. Each target
//! has one slot, so repeated probes do not pile up on it, and the number of slots is bounded.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tasuki_core::monitor::ProbeError;
use tasuki_system::running_timeout::within;
use tokio::{sync::Notify, task::spawn_blocking};

/// Maximum slots in use at a time.
pub const MOST: usize = 128;

/// The slots of one helper.
#[derive(Clone, Debug, Default)]
pub struct BlockingSlots(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// When each slot was taken, by key.
    taken: Mutex<BTreeMap<String, Instant>>,
    freed: Notify,
}

/// A slot, released on drop.
#[derive(Debug)]
pub struct BlockingSlot {
    slots: BlockingSlots,
    key: String,
}

impl Drop for BlockingSlot {
    fn drop(&mut self) {
        self.slots.taken().remove(&self.key);
        self.slots.0.freed.notify_waiters();
    }
}

impl BlockingSlots {
    fn taken(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.0.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of slots in use.
    #[must_use]
    pub fn count(&self) -> usize {
        self.taken().len()
    }

    /// Takes the slot for `key`, waiting at most `limit`.
    ///
    /// # Errors
    /// If earlier work still holds that slot, or all slots are in use.
    pub async fn take(&self, key: String, what: &str, limit: Duration) -> Result<BlockingSlot, ProbeError> {
        let mut why = Ok(());
        let taking = async {
            loop {
                let mut freed = std::pin::pin!(self.0.freed.notified());
                freed.as_mut().enable(); // so that no release is missed
                why = self.try_take(&key, what);
                if why.is_ok() {
                    return;
                }
                freed.await;
            }
        };
        let _why_says_it = within(limit, taking).await;
        why.map(|()| BlockingSlot { slots: self.clone(), key })
    }

    fn try_take(&self, key: &str, what: &str) -> Result<(), ProbeError> {
        let mut taken = self.taken();
        if let Some(since) = taken.get(key) {
            let seconds = since.elapsed().as_secs();
            let why = format!("{what}: an earlier check began {seconds} s ago and has not returned");
            return Err(ProbeError::Failed(why));
        }
        if taken.len() >= MOST {
            return Err(ProbeError::Late(format!("{MOST} health checks are hung and cannot be cancelled")));
        }
        taken.insert(key.to_owned(), Instant::now());
        Ok(())
    }

    /// Runs blocking work in a thread. After a timeout the thread is left running, and keeps its slot.
    ///
    /// # Errors
    /// If the work takes longer than `limit`, or gets no slot.
    pub async fn run<T: Send + 'static>(
        &self,
        what: &str,
        limit: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ProbeError> {
        let slot = self.take(what.to_owned(), what, limit).await?;
        let working = spawn_blocking(move || {
            let _until_it_is_done = slot;
            work()
        });
        match within(limit, working).await {
            Some(done) => done.map_err(|error| ProbeError::NotRun(format!("{what}: {error}"))),
            None => Err(ProbeError::Failed(format!("{what} took longer than {limit:?}"))),
        }
    }

    /// Like [`Self::run`], for work that the probe itself needs, such as reading a password. A timeout says
    /// nothing about the target.
    pub(crate) async fn prepare<T: Send + 'static>(
        &self,
        what: &str,
        limit: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ProbeError> {
        self.run(what, limit, work).await.map_err(|error| match error {
            ProbeError::Failed(why) => ProbeError::Late(why),
            other => other,
        })
    }
}

// Former names.
#[doc(hidden)]
pub use self::{BlockingSlot as Place, BlockingSlots as Places};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::mpsc;

    use super::*;

    const SHORT: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn a_hung_path_is_waited_for_once() {
        let slots = BlockingSlots::default();
        let (end, hangs) = mpsc::channel::<()>();
        let first = slots.run("reading /mnt", SHORT, move || hangs.recv()).await;
        assert_eq!(first.unwrap_err().to_string(), "reading /mnt took longer than 50ms");
        for _ in 0..3 {
            let again = slots.run("reading /mnt", SHORT, || unreachable!("not beside the first")).await;
            let again: Result<(), ProbeError> = again;
            assert!(matches!(again, Err(ProbeError::Failed(why)) if why.contains("has not returned")));
        }
        assert_eq!(slots.count(), 1);
        assert_eq!(slots.run("reading /srv", SHORT, || 7).await, Ok(7), "others go on");
        end.send(()).unwrap();
        assert_eq!(slots.run("reading /mnt", Duration::from_secs(5), || 8).await, Ok(8), "once it is back");
    }

    #[tokio::test]
    async fn only_so_many_hang() {
        let slots = BlockingSlots::default();
        let mut held = Vec::new();
        for number in 0..MOST {
            held.push(slots.take(number.to_string(), "a disk", SHORT).await.unwrap());
        }
        assert!(matches!(slots.take("one".into(), "a disk", SHORT).await, Err(ProbeError::Late(_))));
        held.pop();
        slots.take("one".into(), "a disk", SHORT).await.unwrap();
    }
}
