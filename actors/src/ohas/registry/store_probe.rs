//! Times a synced write beside the registry's store. Lease renewal does not wait for the store, so nothing else
//! would notice that it has stalled.

use std::{
    collections::VecDeque,
    fs::OpenOptions,
    io,
    os::unix::fs::FileExt as _,
    path::Path,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tasuki_core::time::Timestamp;
use tokio::{
    sync::Notify,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::context::{Context, StoreLocation};

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// A write that takes longer raises an alert.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The sync time is the shortest of this many, so that one stall does not distort it.
const SAMPLES: usize = 3;

/// The results of the latest probes.
#[derive(Default)]
pub(crate) struct StoreProbe {
    /// When each ended, and how long it took; the oldest first.
    samples: Mutex<VecDeque<(Timestamp, Duration)>>,
    /// When the probe in progress began, in nanoseconds of the boot clock; zero if there is none.
    began: AtomicU64,
    requested: Notify,
}

impl StoreProbe {
    fn samples(&self) -> MutexGuard<'_, VecDeque<(Timestamp, Duration)>> {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How long a sync usually takes.
    pub(crate) fn sync_time(&self) -> Option<Duration> {
        self.samples().iter().map(|(_, took)| *took).min()
    }

    /// Starts a probe now, or after the one in progress.
    pub(crate) fn request(&self) {
        self.requested.notify_one();
    }

    /// Whether a write that began before `since` is still in progress. Requests a probe, for the next call.
    pub(crate) fn is_stalled(&self, since: Timestamp) -> bool {
        self.request();
        (1..since.0).contains(&self.began.load(Ordering::Relaxed))
    }

    /// Whether a write has succeeded after `since`. Requests another probe, for the next call.
    pub(crate) fn has_worked(&self, since: Timestamp) -> bool {
        self.request();
        self.samples().back().is_some_and(|(ended, _)| *ended > since)
    }
}

/// Probes periodically and on request. Never returns.
pub(super) async fn run(context: Arc<Context>) {
    let (probe, clock, me) = (&context.store_probe, &context.ports.clock, context.me());
    loop {
        let began = clock.now();
        probe.began.store(began.0, Ordering::Relaxed);
        let mut write = pin!(write(&context.options.store));
        let written = match timeout(STALL_TIMEOUT, &mut write).await {
            Ok(written) => written,
            Err(_) => {
                let text = format!(
                    "TSK-1513: the store of {me} has not completed a write for {} ms: its services keep running, and changes wait",
                    STALL_TIMEOUT.as_millis()
                );
                context.tell("store-stalled", format!("server/{me}"), text);
                let written = write.await;
                let text = format!(
                    "the store of {me} responds again after {} ms",
                    clock.now().since(began).as_millis()
                );
                context.tell("store-back", format!("server/{me}"), text);
                written
            }
        };
        probe.began.store(0, Ordering::Relaxed);
        // A store that fails is Raft's to report.
        if written.is_ok() {
            let mut samples = probe.samples();
            samples.push_back((clock.now(), clock.now().since(began)));
            if samples.len() <= SAMPLES {
                continue;
            }
            samples.pop_front();
        }
        let _due_either_way = timeout(PROBE_INTERVAL, probe.requested.notified()).await;
    }
}

async fn write(store: &StoreLocation) -> io::Result<()> {
    match store {
        StoreLocation::Folder(dir) => {
            let path = dir.with_extension("probe");
            spawn_blocking(move || write_synced(&path)).await?
        }
        StoreLocation::Memory(disk) => {
            sleep(disk.sync_time()).await;
            Ok(())
        }
    }
}

fn write_synced(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    file.write_all_at(b"Tasuki times its writes to this file.\n", 0)?;
    file.sync_data()
}
