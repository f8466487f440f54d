//! One server's replica of a volume: its data area, and its management area with the persistent part of the
//! journal. Used by the primary and by the receiver, from any thread.

use std::{
    collections::BTreeSet,
    io,
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use tasuki_core::{
    ids::{Epoch, Generation, Lineage, ServerName, VolumeName},
    mirror::{
        DiskState, bad_blocks::BadBlocks, dirty_map::DirtyMap, geometry::Geometry, handshake::LocalCopy,
        history::History,
    },
};
use tasuki_storage::volume::{Area, AreaError, Fault, Management};
use tokio::{sync::Notify, task::spawn_blocking, time::Instant};

use super::{journal::Journal, snapshot::Snapshots};

mod bad_blocks;
mod data;
mod evidence;
mod flush;
mod grow;
mod persist;
mod ring;
mod secondary_maps;
mod timeout;

pub(super) use bad_blocks::PartialRead;
pub use data::Change;
use evidence::Evidence;
use flush::Flusher;
pub use persist::EnterError;
use timeout::DiskTimeout;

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
    timeout: DiskTimeout,
    evidence: Option<Arc<Evidence>>,
    bad_blocks: Mutex<BadBlocks>,
    /// From the volume's end up to here, the data area has been zeroed for a growth.
    zeroed_until: tokio::sync::Mutex<u64>,
    /// Its disk has failed, and the registry no longer counts it as up to date.
    is_given_up: AtomicBool,
    pub(super) snapshots: Snapshots,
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
        secondary_maps::distrust_maps_of_older_version(&management)?;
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
        let bad_blocks = superblock.binding().map(|it| BadBlocks::new(it.lost.clone(), it.repaired));
        let owner = superblock.owner;
        Ok(Self {
            lineage: owner.lineage,
            volume: owner.volume,
            server: owner.server,
            data,
            evidence: Evidence::of(&management),
            bad_blocks: Mutex::new(bad_blocks.unwrap_or_default()),
            management: Arc::new(management),
            journal: Mutex::new(journal),
            log_lock: tokio::sync::Mutex::default(),
            map_lock: tokio::sync::Mutex::default(),
            flusher: Mutex::default(),
            flushed: Notify::new(),
            timeout: DiskTimeout::default(),
            zeroed_until: tokio::sync::Mutex::default(),
            is_given_up: AtomicBool::new(superblock.failed.is_some()),
            snapshots: Snapshots::default(),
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

    /// Whether a peer lacks data that this replica has. The dirty map of one that cannot be a source shows no such data.
    pub(super) fn is_ahead_of(&self, peer: &ServerName) -> bool {
        self.differing(peer) > 0
            && !self.is_given_up.load(Ordering::Acquire)
            && self.local().disk != DiskState::Inconsistent
    }

    pub(super) fn give_up(&self) {
        self.is_given_up.store(true, Ordering::Release);
    }

    async fn with_management<T: Send + 'static>(
        &self,
        what: impl FnOnce(&Management) -> Result<T, AreaError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let management = self.management.clone();
        self.on_thread(move || Ok(what(&management)?)).await
    }

    /// Runs a blocking call on another thread.
    async fn on_thread<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let began = Instant::now();
        let result = self.timeout.bound(async { spawn_blocking(call).await? }).await;
        self.timeout.record_latency(began);
        result
    }

    /// Sets the servers that have the other replicas. Slots keep their numbers, and the metadata follows with the next
    /// write of the dirty maps. A new peer `lacks_all`, or nothing.
    pub(super) fn set_peers(&self, peers: &BTreeSet<ServerName>, lacks_all: bool) {
        self.journal().set_peers(peers, lacks_all);
    }

    pub(super) fn trims_cheaply(&self) -> bool {
        self.data.trims_cheaply()
    }

    pub(super) fn data_path(&self) -> &Path {
        self.data.place()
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
                if superblock.disk == DiskState::Inconsistent {
                    superblock.disk = DiskState::Consistent; // an operator has forced it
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

    /// The error after which the metadata is no longer written.
    pub(super) fn metadata_failure(&self) -> Option<String> {
        self.management.failure().map(|why| format!("its metadata cannot be written: {why}"))
    }
}

// Former names.
#[doc(hidden)]
pub use self::{EnterError as NotEntered, ReplicaStore as Copy};
