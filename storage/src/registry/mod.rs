//! The registry's store: the Raft log and vote in sled, and snapshots in plain files.
//!
//! ```text
//! DIR/lock           held while the store is open
//! DIR/registry.sled  log, vote, identity (see `keys` for the layout)
//! DIR/snapshots/     the last two snapshots (see `snapshot`)
//! ```
//!
//! **After a storage error** (full disk, I/O error) this handle acknowledges nothing more. Raft stays `Fatal`
//! from the first failed write, and the flusher fails all later ones, because the disk's content is unknown
//! after a failed sync. No acknowledged write is lost. To recover, shut Raft down, drop the
//! [`RegistryStore`], await [`RegistryStore::closing`], and retry [`open`] until there is space.

mod check;
mod engine;
mod flusher;
mod forced_recovery;
mod identity;
pub mod keys;
mod log_store;
mod migrate;
mod snapshot;
mod spare;
mod state_machine;

use std::{io, path::Path, sync::Arc, time::Duration};

use tasuki_core::registry::State;
use tokio::{sync::watch, task::spawn_blocking};

use self::{engine::Engine, flusher::Flusher};
pub use self::{
    flusher::sync_durations,
    forced_recovery::{SurvivingRegistry, begin_with, left_over},
    identity::{ExpectedIdentity, Identity},
    log_store::LogStore,
    state_machine::{SnapshotBuilder, StateMachine},
};
pub(crate) use self::{log_store::index_range, snapshot::SnapshotStore};
use crate::StoreError;

/// How writes are synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flush {
    /// By one thread that completes all waiting writes with one sync (group commit).
    #[default]
    Grouped,
    /// By the writer itself, synchronously: for simulations, which must not depend on threads.
    Inline,
}

impl Flush {
    /// Runs slow or blocking work off the async runtime's threads.
    async fn offload<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        match self {
            Self::Grouped => spawn_blocking(work).await.map_err(io::Error::other),
            Self::Inline => Ok(work()),
        }
    }
}

#[derive(Clone, Debug)]
pub struct OpenOptions {
    pub flush: Flush,
    /// The expected identity. Checked only if the store has one.
    pub expected: Option<ExpectedIdentity>,
    /// Refuse an empty directory: this server has voted before (R23).
    pub must_exist: bool,
    /// Writes are refused as "disk full" while less than this is free, in bytes, so that there is
    /// always room to open the store and to write a snapshot.
    pub reserve: u64,
    /// Memory for sled's cache, in bytes.
    pub cache: u64,
    /// How long to wait for another opener that may be closing. Opening blocks the thread.
    pub patience: Duration,
}

impl Default for OpenOptions {
    fn default() -> Self {
        Self {
            flush: Flush::Grouped,
            expected: None,
            must_exist: false,
            reserve: 4 * 1024 * 1024,
            cache: 16 * 1024 * 1024,
            patience: Duration::from_secs(1),
        }
    }
}

/// An open store. Give `log` and `machine` to Raft; keep the rest.
pub struct RegistryStore {
    /// Log and vote. Cheap to clone.
    pub log: LogStore,
    /// The state machine and its snapshots. Cheap to clone.
    pub machine: StateMachine,
    /// The registry as this server has applied it. At first as the last snapshot has it: Raft
    /// applies the rest of the committed log when it starts.
    pub state: watch::Receiver<Arc<State>>,
    /// Index of the last applied entry; zero before the first.
    pub applied: watch::Receiver<u64>,
    engine: Arc<Engine>,
}

/// Opens the store in `dir`, creating it or upgrading its format if necessary.
///
/// Everything that the store reads is durable when this returns: entries that a killed process wrote but did
/// not sync are synced before Raft counts them.
///
/// # Errors
/// See [`StoreError`].
pub fn open(dir: &Path, options: &OpenOptions) -> Result<RegistryStore, StoreError> {
    let engine = Arc::new(Engine::open(dir, options)?);
    migrate::to_current_format(&engine)?;
    identity::check(&engine, options)?;
    let snapshots = SnapshotStore::on_disk(&dir.join("snapshots"))?;
    let snapshot = snapshots.newest()?;
    let purged = check::verify_log(&engine, snapshot.as_ref())?;
    engine.sync()?;

    let flusher = Flusher::start(&engine, options.flush)?;
    let log = LogStore::new(Arc::clone(&engine), flusher, snapshots.clone(), purged);
    let machine = StateMachine::new(snapshots, snapshot, Some(Arc::clone(&engine)), options.flush)?;
    Ok(RegistryStore { log, state: machine.watch(), applied: machine.applied(), machine, engine })
}

impl RegistryStore {
    /// Durably binds the store to an identity; binding the same one again is allowed.
    ///
    /// # Errors
    /// [`StoreError::OtherServer`] when another identity is bound; an I/O error.
    pub fn bind_identity(&self, identity: &Identity) -> Result<(), StoreError> {
        identity::bind(&self.engine, identity)
    }

    /// The identity that the store is bound to, if any.
    ///
    /// # Errors
    /// When the record cannot be read.
    pub fn identity(&self) -> Result<Option<Identity>, StoreError> {
        identity::read(&self.engine)
    }

    /// Resolves when the store's last user, including Raft's tasks, has dropped it, so that it can be
    /// reopened. Call this before dropping the store.
    pub fn closing(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut held = self.engine.drop_signal();
        async move { while held.changed().await.is_ok() {} }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{ExpectedIdentity as Expected, SurvivingRegistry as LeftOver};
