//! Snapshots of a group's replicas on this server (R53).
//!
//! A write, or at least its flush, is acknowledged only when every replica in sync has it (R33). So stopping the writes
//! to this server's replicas gives a crash-consistent moment of the whole group, without help from the primary.

mod command;
mod revert;
mod store;

use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use futures::future::{join_all, try_join_all};
use tasuki_core::{
    config::SnapshotConfig,
    mirror::{
        DiskState,
        history::History,
        report::{BEFORE_RESYNC, VolumeSnapshot},
    },
    time::WallTime,
};
use tokio::{
    sync::{RwLock, RwLockReadGuard, mpsc},
    task::spawn_blocking,
    time::timeout,
};

use self::store::Store;
use super::copy::ReplicaStore;
use crate::block::{BlockError, Request};

/// How long the writes in flight may take to complete.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(800);
/// Each one makes a first write to a chunk slower.
const MAX_SNAPSHOTS: usize = 8;

/// The snapshots of one replica.
#[derive(Default)]
pub(super) struct Snapshots {
    config: Mutex<SnapshotConfig>,
    /// How long they may delay a write.
    max_delay: Option<Duration>,
    /// Every write holds it shared.
    writing: RwLock<()>,
    all: Mutex<Vec<Arc<Snapshot>>>,
}

struct Snapshot {
    name: String,
    taken_at: SystemTime,
    paused: Duration,
    /// The replica's, at that moment.
    history: History,
    content: Content,
    was_exported: AtomicBool,
}

enum Content {
    Stored(Box<Store>),
    External { command: PathBuf, location: Option<PathBuf> },
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Snapshot {
    fn store(&self) -> Option<&Store> {
        match &self.content {
            Content::Stored(store) => Some(store),
            Content::External { .. } => None,
        }
    }

    fn status(&self) -> VolumeSnapshot {
        let mut status = VolumeSnapshot::default();
        let since_1970 = self.taken_at.duration_since(UNIX_EPOCH).unwrap_or_default();
        (status.name, status.paused) = (self.name.clone(), self.paused);
        status.taken_at = WallTime(u64::try_from(since_1970.as_millis()).unwrap_or_default());
        match &self.content {
            Content::Stored(store) => {
                (status.used, status.limit) = (store.used.load(Ordering::Relaxed), store.limit);
                status.ended = store.ended();
            }
            Content::External { location, .. } => status.location.clone_from(location),
        }
        status
    }
}

impl Snapshots {
    /// Redundancy matters more than a snapshot, which therefore ends before this replica is dropped as too slow.
    pub fn yield_to(&mut self, peer_timeout: Duration) {
        self.max_delay = Some(peer_timeout / 2).filter(|delay| !delay.is_zero());
    }

    pub fn configure(&self, config: SnapshotConfig) {
        *lock(&self.config) = config;
    }

    pub fn list(&self) -> Vec<VolumeSnapshot> {
        lock(&self.all).iter().map(|snapshot| snapshot.status()).collect()
    }

    pub fn end_all(&self, why: &str) {
        lock(&self.all).iter().filter_map(|snapshot| snapshot.store()).for_each(|store| store.end(why));
    }

    fn find(&self, name: &str) -> Option<Arc<Snapshot>> {
        lock(&self.all).iter().find(|snapshot| snapshot.name == name).cloned()
    }
}

/// Takes one moment of all these replicas, or of none.
pub(super) async fn take(copies: &[Arc<ReplicaStore>], name: &str) -> Result<(), String> {
    let mut contents = try_join_all(copies.iter().map(|copy| copy.prepare_snapshot())).await?;
    let began = Instant::now();
    let pause = async {
        let mut paused = Vec::new();
        for copy in copies {
            paused.push(copy.snapshots.writing.write().await);
        }
        paused
    };
    let busy = |_| format!("the writes in flight have not completed within {PAUSE_TIMEOUT:?}");
    let paused = timeout(PAUSE_TIMEOUT, pause).await.map_err(busy)?;
    copies.iter().try_for_each(|copy| copy.check_may_snapshot(name))?;
    let taken_at = SystemTime::now();
    let results =
        join_all(copies.iter().zip(&mut contents).map(|(copy, it)| copy.run_command(it, name))).await;
    for ((copy, content), _) in copies.iter().zip(contents).zip(&results).filter(|(_, result)| result.is_ok())
    {
        let snapshot = Snapshot {
            name: name.to_owned(),
            taken_at,
            paused: began.elapsed(),
            history: copy.local().history,
            content,
            was_exported: false.into(),
        };
        lock(&copy.snapshots.all).push(Arc::new(snapshot));
    }
    drop(paused);
    let result = results.into_iter().collect::<Result<(), String>>();
    if result.is_err() {
        join_all(copies.iter().map(|copy| copy.delete_snapshot(name))).await;
    }
    result
}

impl ReplicaStore {
    /// Saves what the snapshots need of a range. The guard must be held until the write has completed.
    pub(super) async fn preserve(&self, range: (u64, u64)) -> RwLockReadGuard<'_, ()> {
        let writing = self.snapshots.writing.read().await;
        let snapshots = lock(&self.snapshots.all).clone();
        let deadline =
            self.snapshots.max_delay.filter(|_| !snapshots.is_empty()).map(|delay| Instant::now() + delay);
        for store in snapshots.iter().filter_map(|snapshot| snapshot.store()) {
            // Boxed, so that the future of an ordinary write stays small.
            Box::pin(store.preserve(self, range, deadline)).await;
        }
        writing
    }

    /// Does all that can be done before writes are paused.
    async fn prepare_snapshot(&self) -> Result<Content, String> {
        let config = lock(&self.snapshots.config).clone();
        if let Some(command) = config.command {
            self.flush().await.map_err(|error| error.why)?;
            return Ok(Content::External { command, location: None });
        }
        let (directory, size) =
            (config.directory.ok_or("it has no `snapshot_directory`")?, self.geometry().size);
        let create = move || {
            let store = Store::create(&directory, size, config.limit);
            store.map_err(|error| format!("no store can be created in {}: {error}", directory.display()))
        };
        spawn_blocking(create).await.map_err(|error| error.to_string())?.map(Box::new).map(Content::Stored)
    }

    fn check_may_snapshot(&self, name: &str) -> Result<(), String> {
        let (volume, local) = (&self.volume, self.local());
        if local.disk != DiskState::Consistent || local.history.0.is_empty() {
            return Err(format!("the replica of {volume} is not consistent"));
        }
        if self.snapshots.find(name).is_some() {
            return Err(format!("{volume} has a snapshot of that name already"));
        }
        match lock(&self.snapshots.all).len() < MAX_SNAPSHOTS {
            true => Ok(()),
            false => Err(format!("{volume} has {MAX_SNAPSHOTS} snapshots, which is the limit")),
        }
    }

    async fn run_command(&self, content: &mut Content, name: &str) -> Result<(), String> {
        let Content::External { command, location } = content else { return Ok(()) };
        self.flush().await.map_err(|error| error.why)?;
        *location = command::create(command, self.data_path(), name).await?;
        Ok(())
    }

    /// Does nothing if there is none of that name.
    pub(super) async fn delete_snapshot(&self, name: &str) -> Result<(), String> {
        match self.snapshots.find(name).as_ref().map(|snapshot| &snapshot.content) {
            Some(Content::Stored(store)) => store.end("it was deleted"),
            Some(Content::External { command, .. }) => {
                command::delete(command, self.data_path(), name).await?
            }
            None => {}
        }
        lock(&self.snapshots.all).retain(|snapshot| snapshot.name != name);
        Ok(())
    }

    /// A resync that is resumed keeps its snapshot. Redundancy matters more than the snapshot, so nothing fails.
    pub(super) async fn snapshot_before_resync(self: &Arc<Self>) {
        let (is_wanted, local) = (lock(&self.snapshots.config).before_resync, self.local());
        if !is_wanted || local.disk != DiskState::Consistent || local.history.0.is_empty() {
            return;
        }
        if self.is_on_changed_device() {
            return; // it may be an incomplete copy, which is no state to go back to (R50)
        }
        let replace = async {
            self.delete_resync_snapshot().await?;
            take(std::slice::from_ref(self), BEFORE_RESYNC).await
        };
        if let Err(why) = Box::pin(replace).await {
            tracing::warn!(volume = %self.volume, "TSK-1866: the resync begins without a snapshot: {why}");
        }
    }

    /// One that an operator has exported is theirs to delete.
    async fn delete_resync_snapshot(&self) -> Result<(), String> {
        match self.snapshots.find(BEFORE_RESYNC).is_some_and(|it| it.was_exported.load(Ordering::Relaxed)) {
            true => Ok(()),
            false => self.delete_snapshot(BEFORE_RESYNC).await,
        }
    }

    pub(super) fn drop_resync_snapshot(self: &Arc<Self>) {
        let copy = self.clone();
        tokio::spawn(async move {
            if let Err(why) = copy.delete_resync_snapshot().await {
                tracing::warn!(volume = %copy.volume, "TSK-1866: the snapshot {BEFORE_RESYNC} is left: {why}");
            }
        });
    }

    /// The size of a snapshot in the built-in store, and a future that serves `requests` from it.
    pub(super) fn read_snapshot(
        self: &Arc<Self>,
        name: &str,
        mut requests: mpsc::Receiver<Request>,
    ) -> Result<(u64, impl Future<Output = ()> + use<>), String> {
        let (snapshot, copy) = (self.snapshots.find(name).ok_or("there is no such snapshot")?, self.clone());
        let store = snapshot.store().ok_or("`snapshot_command` has taken it")?;
        let size = store.ended().map_or(Ok(store.size), |why| Err(format!("it has ended: {why}")))?;
        snapshot.was_exported.store(true, Ordering::Relaxed);
        let serve = async move {
            while let (Some(request), Some(store)) = (requests.recv().await, snapshot.store()) {
                match request {
                    Request::Read { offset, length, answer } => {
                        let result = match offset.checked_add(length.into()).is_some_and(|end| end <= size) {
                            true => store.read(&copy, offset, length).await.map_err(|_| BlockError::Io),
                            false => Err(BlockError::Invalid),
                        };
                        drop(answer.send(result));
                    }
                    Request::Flush { answer } => drop(answer.send(Ok(()))),
                    Request::Write { answer, .. }
                    | Request::Trim { answer, .. }
                    | Request::Zero { answer, .. } => {
                        let _the_client_is_gone = answer.send(Err(BlockError::ReadOnly));
                    }
                }
            }
        };
        Ok((size, serve))
    }
}
