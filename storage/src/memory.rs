//! An in-memory registry store, for tests and simulations.
//!
//! A [`MemoryDisk`] outlives the node that uses it. Unsynced writes are visible to the next opener, like the
//! page cache after a killed process, and are lost on [`MemoryDisk::lose_power`]. A [`DiskModel`] models sync
//! latency and free space.

use std::{
    collections::BTreeMap,
    fmt::{self, Debug},
    io,
    ops::RangeBounds,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::{
    OptionalSend, RaftLogReader,
    entry::RaftEntry,
    storage::{IOFlushed, LogState, RaftLogStorage},
};

use crate::{
    StoreError,
    any_log::{AnyLog, OpenStore},
    raft_types::{Entry, LogId, Registry, Vote},
    registry::{Flush, SnapshotStore, StateMachine, index_range},
};

/// The behaviour of a simulated disk.
pub trait DiskModel: Send + Sync + 'static {
    /// The duration of a sync that starts now.
    fn sync(&self) -> Duration {
        Duration::ZERO
    }

    /// Checks for free space.
    ///
    /// # Errors
    /// The simulated write error.
    fn space(&self) -> io::Result<()> {
        Ok(())
    }

    /// Whether votes and entries are acknowledged before they are synced. This violates R23, to check that
    /// simulations notice.
    fn lies(&self) -> bool {
        false
    }
}

/// Syncs at once, and is never full.
struct Ideal;

impl DiskModel for Ideal {}

/// A simulated server's disk, which survives restarts. Cheap to clone.
#[derive(Clone)]
pub struct MemoryDisk {
    log: MemoryLog,
    snapshots: SnapshotStore,
}

impl Default for MemoryDisk {
    fn default() -> Self {
        Self::paced(Arc::new(Ideal))
    }
}

impl Debug for MemoryDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryDisk").finish_non_exhaustive()
    }
}

impl MemoryDisk {
    /// An empty disk with this behaviour.
    #[must_use]
    pub fn paced(pace: Arc<dyn DiskModel>) -> Self {
        let log = MemoryLog {
            state: Arc::default(),
            generation: 0,
            latest_generation: Arc::default(),
            sync_lock: Arc::default(),
            disk_model: pace,
        };
        Self { log, snapshots: SnapshotStore::in_memory() }
    }

    /// Opens the log and state machine for one run of a node. An earlier opener's pending writes have no
    /// effect any more.
    ///
    /// # Errors
    /// When the snapshot cannot be read.
    pub fn open(&self) -> Result<(MemoryLog, StateMachine), StoreError> {
        let snapshot = self.snapshots.newest()?;
        let machine = StateMachine::new(self.snapshots.clone(), snapshot, None, Flush::Inline)?;
        let opener = self.log.latest_generation.fetch_add(1, Ordering::Relaxed) + 1;
        // Like the real store, sync what the previous process wrote.
        self.log.lock_state().unsynced.clear();
        Ok((MemoryLog { generation: opener, ..self.log.clone() }, machine))
    }

    /// Like [`MemoryDisk::open`], but returns an [`OpenStore`].
    ///
    /// # Errors
    /// When `must_exist` is set and the disk is empty (R23), or the snapshot cannot be read.
    pub fn open_store(&self, must_exist: bool) -> Result<OpenStore, StoreError> {
        if must_exist && self.log.lock_state().vote.is_none() && self.snapshots.newest()?.is_none() {
            return Err(StoreError::Lost { dir: "memory".into(), server: "this server".into() });
        }
        let (log, machine) = self.open()?;
        Ok(OpenStore {
            log: AnyLog::Memory(log),
            state: machine.watch(),
            applied: machine.applied(),
            machine,
        })
    }

    /// How long a sync that starts now takes.
    #[must_use]
    pub fn sync_time(&self) -> Duration {
        self.log.disk_model.sync()
    }

    /// Simulates a power loss: unsynced writes are lost, except the first `survive`.
    pub fn lose_power(&self, survive: usize) {
        let mut kept = self.log.lock_state();
        while kept.unsynced.len() > survive {
            if let Some((_, undo)) = kept.unsynced.pop() {
                kept.undo(undo);
            }
        }
        kept.unsynced.clear();
    }

    /// Simulates a VM snapshot, which includes unsynced writes. A server that starts from it has a
    /// rolled-back store (R23).
    #[must_use]
    pub fn copied(&self) -> Self {
        let kept = self.log.lock_state();
        let copy = MemoryLogState {
            entries: kept.entries.clone(),
            vote: kept.vote,
            committed: kept.committed,
            purged: kept.purged,
            writes: kept.writes,
            unsynced: Vec::new(),
        };
        let log = MemoryLog {
            state: Arc::new(Mutex::new(copy)),
            generation: 0,
            latest_generation: Arc::default(),
            sync_lock: Arc::default(),
            disk_model: self.log.disk_model.clone(),
        };
        Self { log, snapshots: self.snapshots.deep_clone() }
    }

    /// The term and index of an entry of the log, while it is there.
    #[must_use]
    pub fn log_id(&self, index: u64) -> Option<LogId> {
        let kept = self.log.lock_state();
        let at = kept.entries.get(&index).map(|entry| entry.log_id);
        at.or(kept.purged.filter(|purged| purged.index == index))
    }

    /// The vote, synced or not.
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        self.log.lock_state().vote
    }
}

/// The log in memory. Clones share it.
#[derive(Clone)]
pub struct MemoryLog {
    state: Arc<Mutex<MemoryLogState>>,
    /// This handle's generation: an older handle can no longer write.
    generation: u64,
    latest_generation: Arc<AtomicU64>,
    /// One sync at a time.
    sync_lock: Arc<tokio::sync::Mutex<()>>,
    disk_model: Arc<dyn DiskModel>,
}

#[derive(Default)]
struct MemoryLogState {
    entries: BTreeMap<u64, Entry>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// Counts the writes.
    writes: u64,
    /// Undo records of the unsynced writes, oldest first.
    unsynced: Vec<(u64, Undo)>,
}

enum Undo {
    Vote(Option<Vote>),
    /// These indexes were added.
    Append(Vec<u64>),
    /// These entries were removed.
    Truncate(BTreeMap<u64, Entry>),
}

impl MemoryLogState {
    fn record_undo(&mut self, undo: Undo) -> u64 {
        self.writes += 1;
        self.unsynced.push((self.writes, undo));
        self.writes
    }

    fn mark_synced(&mut self, upto: u64) {
        self.unsynced.retain(|(write, _)| *write > upto);
    }

    fn undo(&mut self, undo: Undo) {
        match undo {
            Undo::Vote(before) => self.vote = before,
            Undo::Append(indexes) => {
                for index in indexes {
                    self.entries.remove(&index);
                }
            }
            Undo::Truncate(entries) => self.entries.extend(entries),
        }
    }
}

impl MemoryLog {
    fn lock_state(&self) -> MutexGuard<'_, MemoryLogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state for a write; fails if the disk has been reopened since.
    fn lock_for_write(&self) -> io::Result<MutexGuard<'_, MemoryLogState>> {
        if self.latest_generation.load(Ordering::Relaxed) == self.generation || self.generation == 0 {
            return Ok(self.lock_state());
        }
        Err(io::Error::other("the store has been reopened since"))
    }

    /// Returns once this write, and all before it, are synced.
    async fn sync(&self, write: u64) -> io::Result<()> {
        if self.disk_model.lies() {
            drop(tokio::spawn(self.clone().sync_now(write)));
            return Ok(());
        }
        self.clone().sync_now(write).await
    }

    async fn sync_now(self, write: u64) -> io::Result<()> {
        let _turn = self.sync_lock.lock().await;
        let upto = {
            let kept = self.lock_state();
            if kept.unsynced.first().is_none_or(|(first, _)| *first > write) {
                return Ok(()); // the previous sync covered it
            }
            kept.writes
        };
        let takes = self.disk_model.sync();
        if !takes.is_zero() {
            tokio::time::sleep(takes).await;
        }
        self.lock_for_write()?.mark_synced(upto);
        Ok(())
    }
}

impl RaftLogReader<Registry> for MemoryLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        Ok(self.lock_state().entries.range(index_range(&range)).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.lock_state().vote)
    }
}

impl RaftLogStorage<Registry> for MemoryLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Registry>, io::Error> {
        let kept = self.lock_state();
        let last = kept.entries.values().next_back().map(|entry| entry.log_id);
        Ok(LogState { last_purged_log_id: kept.purged, last_log_id: last.or(kept.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    // R23: synced before the vote is sent.
    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let write = {
            let mut kept = self.lock_for_write()?;
            let before = kept.vote.replace(*vote);
            kept.record_undo(Undo::Vote(before))
        };
        self.sync(write).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.lock_for_write()?.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        // A power loss may have removed the committed entry; the leader resends the commit index.
        let kept = self.lock_state();
        let last = kept.entries.keys().next_back().copied().max(kept.purged.map(|purged| purged.index));
        Ok(kept.committed.filter(|committed| last.is_some_and(|last| committed.index <= last)))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Registry>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.disk_model.space()?;
        let write = {
            let mut kept = self.lock_for_write()?;
            let mut added = Vec::new();
            for entry in entries {
                added.push(entry.index());
                kept.entries.insert(entry.index(), entry);
            }
            kept.record_undo(Undo::Append(added))
        };
        let log = self.clone();
        let sync = async move {
            let synced = log.sync(write).await;
            flushed.io_completed(synced);
        };
        // In a runtime the sync is asynchronous, as with the real store's flusher.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn(sync)),
            Err(_) => sync.await,
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let write = {
            let mut kept = self.lock_for_write()?;
            let removed = kept.entries.split_off(&last.map_or(0, |last| last.index + 1));
            kept.record_undo(Undo::Truncate(removed))
        };
        self.sync(write).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let mut kept = self.lock_for_write()?;
        kept.purged = Some(upto);
        kept.entries = kept.entries.split_off(&(upto.index + 1));
        Ok(())
    }
}

// Former names.
#[doc(hidden)]
pub use self::DiskModel as Pace;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use openraft::{storage::RaftLogStorageExt, type_config::TypeConfigExt};

    use super::*;

    struct Slow;

    impl DiskModel for Slow {
        fn sync(&self) -> Duration {
            Duration::from_millis(20)
        }
    }

    fn entry(index: u64) -> Entry {
        Entry::new(LogId::new(1.into(), index), openraft::EntryPayload::Blank)
    }

    #[tokio::test]
    async fn r23_only_synced_data_survives_a_power_loss() {
        let disk = MemoryDisk::paced(Arc::new(Slow));
        let (mut log, _machine) = disk.open().unwrap();
        log.blocking_append([entry(0), entry(1)]).await.unwrap();
        let (done, _waiting) = Registry::oneshot();
        log.append([entry(2)], IOFlushed::signal(done)).await.unwrap();
        assert_eq!(log.try_get_log_entries(0..9).await.unwrap().len(), 3, "readable before it is synced");
        disk.lose_power(0);
        let (mut log, _machine) = disk.open().unwrap();
        assert_eq!(log.try_get_log_entries(0..9).await.unwrap().len(), 2);
    }

    #[tokio::test]
    async fn a_cloned_disk_is_independent() {
        let disk = MemoryDisk::default();
        let (mut log, _machine) = disk.open().unwrap();
        log.blocking_append([entry(0)]).await.unwrap();
        let copy = disk.copied();
        log.blocking_append([entry(1)]).await.unwrap();
        copy.lose_power(0);
        let (mut old, _machine) = copy.open().unwrap();
        assert_eq!(old.try_get_log_entries(0..9).await.unwrap().len(), 1);
        assert_eq!(log.try_get_log_entries(0..9).await.unwrap().len(), 2);
    }

    #[tokio::test]
    async fn a_killed_process_loses_nothing_and_writes_nothing_more() {
        let disk = MemoryDisk::paced(Arc::new(Slow));
        let (mut before, _machine) = disk.open().unwrap();
        let (done, _waiting) = Registry::oneshot();
        before.append([entry(0)], IOFlushed::signal(done)).await.unwrap();
        let (mut log, _machine) = disk.open().unwrap();
        assert_eq!(log.try_get_log_entries(0..9).await.unwrap().len(), 1);
        assert!(before.save_vote(&Vote::new(7, 1)).await.is_err());
        assert_eq!(log.read_vote().await.unwrap(), None);
    }
}
