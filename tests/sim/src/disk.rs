//! Injected disk behaviour: slow syncs, a full disk, and syncs that lie.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tasuki_storage::memory::DiskModel;

/// A disk's behaviour, shared with the fault injector.
#[derive(Clone, Debug, Default)]
pub struct DiskPace(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    sync_millis: AtomicU64,
    full: AtomicBool,
    lies: AtomicBool,
}

impl DiskPace {
    /// Sets the sync latency.
    pub fn set_sync(&self, millis: u64) {
        self.0.sync_millis.store(millis, Ordering::Relaxed);
    }

    pub fn set_full(&self, full: bool) {
        self.0.full.store(full, Ordering::Relaxed);
    }

    /// Acknowledges syncs before the data is durable (an injected bug).
    pub fn set_lies(&self, lies: bool) {
        self.0.lies.store(lies, Ordering::Relaxed);
    }
}

impl DiskModel for DiskPace {
    fn sync(&self) -> Duration {
        Duration::from_millis(self.0.sync_millis.load(Ordering::Relaxed))
    }

    fn space(&self) -> io::Result<()> {
        if self.0.full.load(Ordering::Relaxed) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the simulated disk is full"));
        }
        Ok(())
    }

    fn lies(&self) -> bool {
        self.0.lies.load(Ordering::Relaxed)
    }
}
