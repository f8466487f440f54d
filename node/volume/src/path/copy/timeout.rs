//! Notices a disk that hangs or is slow, and gives it up if another replica can take its place (R27).

use std::{
    cell::Cell,
    pin::pin,
    sync::{
        Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tasuki_core::mirror::report::Latency;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};

use super::{DiskError, ReplicaStore};

/// Waiting is counted in steps, so that a pause of the whole machine counts as one.
const STEP: Duration = Duration::from_millis(250);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct DiskTimeout {
    /// In milliseconds. Zero waits for ever.
    limit: AtomicU64,
    gives_up: AtomicBool,
    /// Permanent, because the abandoned request may still reach the disk.
    expired: OnceLock<DiskError>,
    trouble: watch::Sender<Trouble>,
    latency: Mutex<Latency>,
}

/// The symptoms that end by themselves.
#[derive(Debug, Default)]
struct Trouble {
    /// Requests that are still awaited, beyond the limit.
    overdue: usize,
    probe_error: Option<String>,
}

struct Overdue<'a>(&'a watch::Sender<Trouble>);

impl<'a> Overdue<'a> {
    fn begin(trouble: &'a watch::Sender<Trouble>) -> Self {
        trouble.send_modify(|trouble| trouble.overdue += 1);
        Self(trouble)
    }
}

impl Drop for Overdue<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|trouble| trouble.overdue -= 1);
    }
}

/// Tokio wakes its own thread, through the kernel, for a timer that precedes all others. So a busy thread always keeps
/// one that precedes those of its requests.
fn end_of_step() -> Instant {
    thread_local! {
        static EARLIEST: Cell<Option<Instant>> = const { Cell::new(None) };
    }
    let now = Instant::now();
    if EARLIEST.get().is_none_or(|earliest| earliest <= now) {
        EARLIEST.set(Some(now + STEP));
        tokio::spawn(sleep_until(now + STEP));
    }
    now + STEP
}

impl DiskTimeout {
    fn limit(&self) -> Duration {
        Duration::from_millis(self.limit.load(Ordering::Relaxed))
    }

    fn error(&self) -> DiskError {
        let why = format!("it has not answered a request for {:?} (`disk_timeout`)", self.limit());
        DiskError { why, full: false }
    }

    /// Waits for `request`, unless the disk is given up because of it or any other.
    pub(super) async fn bound<T>(
        &self,
        request: impl Future<Output = Result<T, DiskError>>,
    ) -> Result<T, DiskError> {
        let (mut request, mut waited, mut overdue) = (pin!(request), Duration::ZERO, None);
        loop {
            if let Some(error) = self.expired.get() {
                return Err(error.clone());
            }
            if let Ok(result) = timeout_at(end_of_step(), &mut request).await {
                return result;
            }
            waited += STEP;
            if self.limit().is_zero() || waited < self.limit() {
                continue;
            }
            if self.gives_up.load(Ordering::Relaxed) {
                self.expired.get_or_init(|| self.error());
            } else {
                overdue.get_or_insert_with(|| Overdue::begin(&self.trouble));
            }
        }
    }

    pub(super) fn record_latency(&self, began: Instant) {
        self.latency.lock().unwrap_or_else(PoisonError::into_inner).record(began.elapsed());
    }
}

impl ReplicaStore {
    /// A request that takes longer fails, and so does every later one. Zero waits for ever.
    pub fn set_timeout(&self, limit: Duration) {
        self.watch_requests(limit, true);
    }

    /// Unless it `gives_up`, a request that takes longer is still awaited, and the disk is unresponsive meanwhile.
    pub(in crate::path) fn watch_requests(&self, limit: Duration, gives_up: bool) {
        self.timeout.limit.store(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.timeout.gives_up.store(gives_up, Ordering::Relaxed);
    }

    pub(in crate::path) fn latency(&self) -> Option<Duration> {
        self.timeout.latency.lock().unwrap_or_else(PoisonError::into_inner).typical()
    }

    /// Why the disk cannot be relied on at present.
    pub(in crate::path) fn unresponsive(&self) -> Option<String> {
        let trouble = self.timeout.trouble.borrow();
        let hangs = (trouble.overdue > 0).then(|| format!("its disk hangs: {}", self.timeout.error()));
        hangs.or_else(|| trouble.probe_error.as_ref().map(|why| format!("its disk cannot be read: {why}")))
    }

    pub(in crate::path) async fn until_unresponsive(&self) -> String {
        let mut changes = self.timeout.trouble.subscribe();
        loop {
            if let Some(why) = self.unresponsive() {
                return why;
            }
            let _the_sender_is_ours = changes.changed().await;
        }
    }

    /// Stops waiting for `work` once the disk hangs. The work itself goes on, so that its writes keep their order, and
    /// the disk counts as unresponsive until they are done.
    pub(in crate::path) async fn unless_hung<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, DiskError>> + Send + 'static,
    ) -> Result<T, DiskError> {
        let mut trouble = self.timeout.trouble.subscribe();
        if trouble.borrow().overdue > 0 {
            return Err(self.timeout.error());
        }
        tokio::select! {
            done = tokio::spawn(work) => done?,
            () = async { drop(trouble.wait_for(|trouble| trouble.overdue > 0).await) } => Err(self.timeout.error()),
        }
    }

    pub(in crate::path) fn probe_interval(&self) -> Duration {
        Some(self.timeout.limit())
            .filter(|limit| !limit.is_zero())
            .map_or(PROBE_INTERVAL, |it| it.min(PROBE_INTERVAL))
    }

    /// Reads from both areas, which shows a hang or a failure that no write would meet before a failover.
    pub(in crate::path) async fn probe(&self) -> Result<(), DiskError> {
        let (data, management) = (self.data.clone(), self.management.clone());
        let probe = move || {
            data.probe()?;
            Ok(management.probe()?)
        };
        let result = self.on_thread(probe).await;
        let error = result.as_ref().err().map(DiskError::to_string);
        self.timeout
            .trouble
            .send_if_modified(|it| std::mem::replace(&mut it.probe_error, error.clone()) != error);
        result
    }
}
