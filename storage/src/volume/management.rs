//! The management area (metadata) of one replica: superblock, activity log and dirty maps.
//!
//! Everything is double-buffered and checksummed, so after a power loss a torn write is ignored and the
//! previous version is used. A write is durable when its call returns. After a failed write the content is
//! unknown: nothing more is written, and the replica has failed.
//!
//! The three parts have separate locks, so the log never waits for a map.

mod checkpoint;
mod log;
mod maps;
mod open;

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use tasuki_core::{ids::Epoch, mirror::handshake::LocalCopy};

pub use self::{
    log::ActiveRegions,
    maps::{MapPage, StoredDirtyMap},
};
use super::{
    area::Area,
    block::{AreaId, Head, Kind, seal},
    error::AreaError,
    layout::{self, BLOCK, PEERS},
    superblock::Superblock,
};

/// An open management area. Calls block on the disk, and may come from any thread.
#[derive(Debug)]
pub struct Management {
    area: Arc<dyn Area>,
    id: AreaId,
    /// Never held during I/O, so that a disk that hangs blocks no reader.
    head: Mutex<Numbered>,
    /// Serialises writes of the superblock.
    storing: Mutex<()>,
    newest_log: Mutex<log::Newest>,
    maps: Mutex<[maps::Pages; PEERS]>,
    active_at_open: ActiveRegions,
    write_error: OnceLock<String>,
    checkpoint: Mutex<Option<checkpoint::Checkpoint>>,
}

#[derive(Debug)]
struct Numbered {
    sequence: u64,
    superblock: Superblock,
}

impl Management {
    #[must_use]
    pub fn superblock(&self) -> Superblock {
        lock(&self.head).superblock.clone()
    }

    /// The state that replicas exchange.
    #[must_use]
    pub fn copy(&self) -> LocalCopy {
        lock(&self.head).superblock.copy()
    }

    /// Changes the superblock durably. An unchanged one is not written.
    ///
    /// # Errors
    /// When the area fails; the superblock in memory is then unchanged.
    pub fn store(&self, change: impl FnOnce(&mut Superblock)) -> Result<(), AreaError> {
        let _one_at_a_time = lock(&self.storing);
        let mut new = self.superblock();
        change(&mut new);
        if new == lock(&self.head).superblock {
            return Ok(());
        }
        let sequence = lock(&self.head).sequence + 1;
        self.write_superblock(sequence, &new)?;
        *lock(&self.head) = Numbered { sequence, superblock: new };
        Ok(())
    }

    /// Stores an epoch durably. An older epoch changes nothing (R31).
    ///
    /// # Errors
    /// When the area fails.
    pub fn store_epoch(&self, epoch: Epoch) -> Result<(), AreaError> {
        self.store(|superblock| superblock.epoch = superblock.epoch.max(epoch))
    }

    /// Reads one block from the medium, to show that it responds.
    ///
    /// # Errors
    /// When the area fails.
    pub fn probe(&self) -> Result<(), AreaError> {
        self.area.probe().map_err(|error| self.error("read", error))
    }

    /// The error of the first failed write, after which nothing is written.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.write_error.get().map(String::as_str)
    }

    fn write_superblock(&self, sequence: u64, superblock: &Superblock) -> Result<(), AreaError> {
        let payload = serde_json::to_vec(superblock).map_err(|error| self.error("write", error.into()))?;
        let head = self.block_head(Kind::Superblock, sequence, sequence);
        let Some(block) = seal(&head, &payload) else {
            let why = format!("{} bytes do not fit in a superblock", payload.len());
            return Err(self.error("write", io::Error::new(io::ErrorKind::InvalidInput, why)));
        };
        self.write_unless_failed(|area| area.write_durable(&block, layout::superblock(sequence)))
    }

    fn block_head(&self, kind: Kind, sequence: u64, superblock: u64) -> Head {
        Head { kind, area: self.id, place: 0, number: 0, tenure: 0, sequence, superblock }
    }

    /// Writes, unless a write has failed before.
    fn write_unless_failed(&self, write: impl FnOnce(&dyn Area) -> io::Result<()>) -> Result<(), AreaError> {
        if let Some(why) = self.write_error.get() {
            return Err(self.error("write", io::Error::other(format!("an earlier write failed: {why}"))));
        }
        write(&*self.area).map_err(|error| {
            let _the_first_counts = self.write_error.set(error.to_string());
            self.error("write", error)
        })
    }

    fn error(&self, what: &'static str, source: io::Error) -> AreaError {
        AreaError::io(what, self.area.place(), source)
    }
}

fn read_block(area: &dyn Area, offset: u64) -> Result<Vec<u8>, AreaError> {
    let mut block = vec![0; BLOCK];
    area.read_at(&mut block, offset).map_err(|error| AreaError::io("read", area.place(), error))?;
    Ok(block)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

// Former names.
#[doc(hidden)]
pub use self::{ActiveRegions as Active, StoredDirtyMap as MapFound};
