//! Reads and writes a replica's data area.

use std::{io, sync::atomic::Ordering};

use bytes::Bytes;
use tasuki_storage::volume::Area;
use tokio::task::spawn_blocking;

use super::{DiskError, ReplicaStore, flush::EAGER_WRITEBACK_THRESHOLD};

/// Writes up to this size go to the page cache on the calling thread, which is faster than a handover to
/// another.
const MAX_INLINE_WRITE_BYTES: usize = 128 * 1024;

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

impl ReplicaStore {
    /// Whether a change is made on the calling thread.
    #[must_use]
    pub fn is_inline(change: &Change) -> bool {
        matches!(change, Change::Bytes(bytes) if bytes.len() <= MAX_INLINE_WRITE_BYTES)
    }

    /// Makes a change, blocking. It is durable after the next flush.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn change_now(&self, offset: u64, change: &Change) -> Result<(), DiskError> {
        change_area(&*self.data, offset, change)?;
        let writes = self.writes_since_flush.fetch_add(1, Ordering::Relaxed);
        if writes < EAGER_WRITEBACK_THRESHOLD && self.flusher().average_writes < EAGER_WRITEBACK_THRESHOLD {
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
        if bytes.len() <= MAX_INLINE_WRITE_BYTES && self.data.read_at_nowait(&mut bytes, offset)? {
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

    /// The current size of the data area, in bytes.
    ///
    /// # Errors
    /// If it cannot be determined.
    pub async fn measure(&self) -> Result<u64, DiskError> {
        let data = self.data.clone();
        Ok(spawn_blocking(move || data.measure()).await??)
    }
}

fn change_area(area: &dyn Area, offset: u64, change: &Change) -> Result<(), DiskError> {
    match change {
        Change::Bytes(bytes) => area.write_at(bytes, offset)?,
        Change::Trim(length) | Change::Zero { length, may_trim: true } => area.trim(offset, *length)?,
        Change::Zero { length, may_trim: false } => area.zero(offset, *length)?,
    }
    Ok(())
}
