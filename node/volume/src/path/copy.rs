//! One server's replica of a volume: its data area, and its management area with the persistent part of the
//! journal. Used by the primary and by the receiver, from any thread.

use std::{
    collections::BTreeSet,
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use tasuki_core::{
    ids::{Epoch, Generation, Lineage, ServerName, VolumeName},
    mirror::{
        DiskState, activity::Entry, dirty_map::DirtyMap, geometry::Geometry, handshake::LocalCopy,
        history::History,
    },
};
use tasuki_storage::volume::{Area, AreaError, Fault, Management, MapPage};
use tokio::{sync::Notify, task::spawn_blocking};

use super::journal::Journal;

mod grow;

/// Writes up to this size go to the page cache on the calling thread, which is faster than a handover to
/// another.
const INLINE: usize = 128 * 1024;
/// If flushes take less than this, an otherwise idle thread may flush inline, since a handover would cost as
/// much. One slow flush outweighs many quick ones, because a disk that hangs inline blocks the volume's
/// thread (R34).
const QUICK: Duration = Duration::from_micros(1000);
/// If flushes typically come after fewer writes than this, writeback starts with each write.
const SOON: u64 = 64;

/// An error of a replica's disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct DiskError {
    pub why: String,
    /// The disk is out of space.
    pub full: bool,
}

impl From<io::Error> for DiskError {
    fn from(error: io::Error) -> Self {
        Self { full: matches!(Fault::of(&error), Fault::NoSpace), why: error.to_string() }
    }
}

impl From<AreaError> for DiskError {
    fn from(error: AreaError) -> Self {
        Self { full: false, why: error.to_string() }
    }
}

impl From<tokio::task::JoinError> for DiskError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self { full: false, why: error.to_string() }
    }
}

/// A modification of a byte range.
#[derive(Clone, Debug)]
pub enum Change {
    Bytes(Bytes),
    /// Zeroes this many bytes, and may deallocate them.
    Trim(u64),
    /// Zeroes a range.
    Zero {
        length: u64,
        /// The range may be deallocated.
        may_trim: bool,
    },
}

impl Change {
    /// How many bytes change.
    #[must_use]
    pub fn length(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Trim(length) | Self::Zero { length, .. } => *length,
        }
    }
}

/// The local replica.
pub struct ReplicaStore {
    /// The cluster ID (R24).
    pub lineage: Lineage,
    pub volume: VolumeName,
    /// This server.
    pub server: ServerName,
    data: Arc<dyn Area>,
    management: Arc<Management>,
    journal: Mutex<Journal>,
    /// Serialises writes of the activity log. A waiter's region goes into the next one.
    log_lock: tokio::sync::Mutex<()>,
    /// Serialises writes of dirty map pages.
    map_lock: tokio::sync::Mutex<()>,
    flusher: Mutex<Flusher>,
    flushed: Notify,
    /// Writes since the last flush began.
    writes_since_flush: AtomicU64,
}

#[derive(Debug)]
struct Flusher {
    requested: u64,
    completed: u64,
    running: bool,
    /// The last write that the current or latest flush covers.
    covers: u64,
    failed: Option<DiskError>,
    /// A slowly decaying maximum of the flush duration.
    peak_duration: Duration,
    /// A moving average of the writes between two flushes.
    average_writes: u64,
}

impl Default for Flusher {
    fn default() -> Self {
        // A disk counts as slow until it has proved quick.
        let took = QUICK * 64;
        Self {
            requested: 0,
            completed: 0,
            running: false,
            covers: 0,
            failed: None,
            peak_duration: took,
            average_writes: SOON * 16,
        }
    }
}

impl ReplicaStore {
    /// Opens a replica for these peers. The regions in a previous process's activity log are added to every
    /// peer's dirty map. The log itself is unchanged until [`Self::begin_primary`] or [`Self::in_step`].
    ///
    /// # Errors
    /// If the management area fails.
    pub fn open(
        data: Arc<dyn Area>,
        management: Management,
        peers: &BTreeSet<ServerName>,
    ) -> Result<Self, AreaError> {
        let superblock = management.superblock();
        let geometry = superblock.geometry;
        if management.peers() != *peers {
            management.set_peers(peers)?;
        }
        let mut maps = Vec::new();
        for peer in peers {
            let words = management.read_map(peer)?.words;
            maps.push((peer.clone(), DirtyMap::from_words(geometry.extents(), &words)));
        }
        let mut journal = Journal::new(geometry, maps);
        if superblock.primary.is_some() {
            journal.fold(management.active().regions());
        }
        let owner = superblock.owner;
        Ok(Self {
            lineage: owner.lineage,
            volume: owner.volume,
            server: owner.server,
            data,
            management: Arc::new(management),
            journal: Mutex::new(journal),
            log_lock: tokio::sync::Mutex::default(),
            map_lock: tokio::sync::Mutex::default(),
            flusher: Mutex::default(),
            flushed: Notify::new(),
            writes_since_flush: AtomicU64::new(0),
        })
    }

    /// Locks the journal. Hold it only briefly.
    pub fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The replica's state according to its management area.
    #[must_use]
    pub fn local(&self) -> LocalCopy {
        self.management.copy()
    }

    #[must_use]
    pub fn geometry(&self) -> Geometry {
        self.journal().geometry
    }

    /// The number of extents in a peer's dirty map.
    #[must_use]
    pub fn differing(&self, peer: &ServerName) -> u64 {
        let journal = self.journal();
        journal.slot(peer).and_then(|slot| journal.legs.get(slot)).map_or(0, |leg| leg.map.count())
    }

    async fn with_management<T: Send + 'static>(
        &self,
        what: impl FnOnce(&Management) -> Result<T, AreaError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let management = self.management.clone();
        Ok(spawn_blocking(move || what(&management)).await??)
    }

    /// Stores an epoch, unless a newer one is stored (R31).
    ///
    /// # Errors
    /// If the management area fails.
    pub async fn store_epoch(&self, epoch: Epoch) -> Result<(), DiskError> {
        self.with_management(move |it| it.store_epoch(epoch)).await
    }

    /// Stores a new generation, for a replica that continues alone.
    ///
    /// # Errors
    /// If the management area fails.
    pub async fn store_step(&self, generation: Generation, by: ServerName) -> Result<(), DiskError> {
        let change = move |it: &Management| {
            it.store(|superblock| {
                if superblock.history.generation() < generation {
                    superblock.history.step(generation, &by);
                }
            })
        };
        self.with_management(change).await
    }

    /// Stores the replica's state, and its history if one is given.
    ///
    /// # Errors
    /// If the management area fails.
    pub async fn store_state(&self, disk: DiskState, history: Option<History>) -> Result<(), DiskError> {
        let change = move |it: &Management| {
            it.store(|superblock| {
                superblock.disk = disk;
                if let Some(history) = history {
                    superblock.history = history;
                }
            })
        };
        self.with_management(change).await
    }

    /// Records for the next process that the disk has failed. The cluster no longer relies on this replica.
    ///
    /// # Errors
    /// If the management area fails too.
    pub async fn store_failure(&self, why: String) -> Result<(), DiskError> {
        self.with_management(move |it| it.store(|superblock| superblock.fail(&why))).await
    }

    /// The recorded reason of a disk failure, if any.
    #[must_use]
    pub fn failed(&self) -> Option<String> {
        self.management.superblock().failed
    }

    /// Prepares to be primary under `epoch`. Flushes the data before any is read, makes the old activity
    /// log's regions durable in the dirty maps, and then replaces the log.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn begin_primary(self: &Arc<Self>, epoch: Epoch) -> Result<(), DiskError> {
        self.flush().await?;
        self.keep_maps(false).await?;
        let _one_at_a_time = self.log_lock.lock().await;
        let table = self.journal().activity.table();
        let logged = table.clone();
        self.with_management(move |it| {
            it.log(&table)?;
            it.store(|superblock| superblock.primary = Some(epoch))
        })
        .await?;
        self.journal().activity.logged(&logged);
        Ok(())
    }

    /// After the last write: flushes, persists the dirty maps, and removes the settled regions from the
    /// activity log. The replica counts as cleanly closed only if the log is then empty.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn end_primary(self: &Arc<Self>) -> Result<(), DiskError> {
        self.flush().await?;
        self.keep_maps(true).await?;
        let _one_at_a_time = self.log_lock.lock().await;
        let (empty, table) = {
            let mut journal = self.journal();
            (journal.settle(), journal.activity.table())
        };
        self.with_management(move |it| {
            it.log(&table)?;
            if empty { it.store(|superblock| superblock.primary = None) } else { Ok(()) }
        })
        .await
    }

    /// Completes a resync from `peer`. Makes durable, in this order: the data, the consistent state with
    /// `history`, the empty dirty map for the peer, and the settled activity log.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn in_step(self: &Arc<Self>, peer: &ServerName, history: History) -> Result<(), DiskError> {
        self.flush().await?;
        {
            let mut journal = self.journal();
            let extents = journal.geometry.extents();
            if let Some(leg) = journal.slot(peer).and_then(|slot| journal.legs.get_mut(slot)) {
                leg.map.clear(0, extents);
            }
        }
        self.with_management(move |it| {
            it.store(|superblock| {
                superblock.disk = DiskState::Consistent;
                superblock.history = history;
            })
        })
        .await?;
        self.keep_maps(true).await?;
        let _one_at_a_time = self.log_lock.lock().await;
        let table = {
            let mut journal = self.journal();
            journal.settle();
            journal.activity.table()
        };
        self.with_management(move |it| {
            it.log(&table)?;
            if table.is_empty() { it.store(|superblock| superblock.primary = None) } else { Ok(()) }
        })
        .await
    }

    /// Pins these regions, and returns once the activity log on disk has them, so that a write may begin
    /// (R29). [`Journal::begin`] and `leave` follow.
    ///
    /// # Errors
    /// If the log is full, or the disk fails.
    pub async fn enter(&self, first: u32, end: u32) -> Result<(), EnterError> {
        loop {
            let entry = self.journal().enter(first, end);
            match entry {
                Entry::In => return Ok(()),
                Entry::Log => self.write_activity_log(first, end).await?,
                Entry::Full => return Err(EnterError::Full),
            }
        }
    }

    async fn write_activity_log(&self, first: u32, end: u32) -> Result<(), DiskError> {
        let _one_at_a_time = self.log_lock.lock().await;
        let table = {
            let mut journal = self.journal();
            match journal.enter(first, end) {
                Entry::In => {
                    // Another writer's log included them meanwhile. The caller enters again.
                    journal.activity.leave(first, end);
                    return Ok(());
                }
                Entry::Log | Entry::Full => journal.activity.table(),
            }
        };
        let logged = table.clone();
        self.with_management(move |it| it.log(&table)).await?;
        self.journal().activity.logged(&logged);
        Ok(())
    }

    /// Writes the dirty map pages with newly set bits. With `all`, also those whose bits were only cleared.
    ///
    /// # Errors
    /// If the management area fails.
    pub async fn keep_maps(self: &Arc<Self>, all: bool) -> Result<(), DiskError> {
        // In its own task: even if the caller is cancelled, a write that has begun must finish before the
        // next starts.
        let copy = self.clone();
        tokio::spawn(async move { copy.persist_maps(all).await }).await?
    }

    async fn persist_maps(&self, all: bool) -> Result<(), DiskError> {
        let _one_at_a_time = self.map_lock.lock().await;
        let legs = self.journal().legs.len();
        for slot in 0..legs {
            let (peer, pages) = {
                let mut journal = self.journal();
                let Some(leg) = journal.legs.get_mut(slot) else { break };
                let wanted = if all { leg.map.pages_changed() } else { leg.map.pages_set() };
                let pages: Vec<(u32, Vec<u64>)> =
                    wanted.into_iter().map(|page| (page, leg.map.page(page).to_vec())).collect();
                for (page, _) in &pages {
                    leg.map.keep(*page);
                }
                (leg.server.clone(), pages)
            };
            if pages.is_empty() {
                continue;
            }
            let numbers: Vec<u32> = pages.iter().map(|(page, _)| *page).collect();
            let written = self.write_pages(peer, pages).await;
            let mut journal = self.journal();
            if let Some(leg) = journal.legs.get_mut(slot) {
                for page in numbers {
                    if written.is_ok() { leg.map.kept(page) } else { leg.map.not_kept(page) }
                }
            }
            written?;
        }
        Ok(())
    }

    async fn write_pages(&self, peer: ServerName, pages: Vec<(u32, Vec<u64>)>) -> Result<(), DiskError> {
        self.with_management(move |it| {
            let pages: Vec<MapPage<'_>> =
                pages.iter().map(|(page, words)| MapPage { page: *page, words }).collect();
            it.write_map_pages(&peer, &pages)
        })
        .await
    }

    /// Whether a change is made on the calling thread.
    #[must_use]
    pub fn is_inline(change: &Change) -> bool {
        matches!(change, Change::Bytes(bytes) if bytes.len() <= INLINE)
    }

    /// Makes a change, blocking. It is durable after the next flush.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn change_now(&self, offset: u64, change: &Change) -> Result<(), DiskError> {
        change_area(&*self.data, offset, change)?;
        let writes = self.writes_since_flush.fetch_add(1, Ordering::Relaxed);
        if writes < SOON && self.flusher().average_writes < SOON {
            self.data.start_writing(offset, change.length());
        }
        Ok(())
    }

    /// Makes a change on another thread.
    ///
    /// # Errors
    /// When the disk fails or is full.
    pub async fn change(&self, offset: u64, change: Change) -> Result<(), DiskError> {
        let data = self.data.clone();
        spawn_blocking(move || change_area(&*data, offset, &change)).await?
    }

    /// Reads inline if the data is short and cached, and otherwise on another thread.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn read(&self, offset: u64, length: u32) -> Result<Bytes, DiskError> {
        let mut bytes = vec![0; length as usize];
        if bytes.len() <= INLINE && self.data.read_at_nowait(&mut bytes, offset)? {
            return Ok(bytes.into());
        }
        let data = self.data.clone();
        spawn_blocking(move || {
            data.read_at(&mut bytes, offset)?;
            Ok(bytes.into())
        })
        .await?
    }

    /// Reads, blocking.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn read_now(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.data.read_at(bytes, offset)
    }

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
        flusher.peak_duration < QUICK && !flusher.running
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
                let quick = flusher.peak_duration < QUICK;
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

    fn flusher(&self) -> MutexGuard<'_, Flusher> {
        self.flusher.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current size of the data area, in bytes.
    ///
    /// # Errors
    /// If it cannot be determined.
    pub async fn measure(&self) -> Result<u64, DiskError> {
        let data = self.data.clone();
        Ok(spawn_blocking(move || data.measure()).await??)
    }
}

/// Why a write may not begin yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EnterError {
    /// The activity log is full. Flush both legs and persist the dirty maps so that regions settle, then
    /// retry.
    Full,
    /// The management area failed.
    Disk(DiskError),
}

impl From<DiskError> for EnterError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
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

fn change_area(area: &dyn Area, offset: u64, change: &Change) -> Result<(), DiskError> {
    match change {
        Change::Bytes(bytes) => area.write_at(bytes, offset)?,
        Change::Trim(length) | Change::Zero { length, may_trim: true } => area.trim(offset, *length)?,
        Change::Zero { length, may_trim: false } => area.zero(offset, *length)?,
    }
    Ok(())
}

// Former names.
#[doc(hidden)]
pub use self::{EnterError as NotEntered, ReplicaStore as Copy};
