//! Reads and writes a replica's data area.

use std::io;

use bytes::Bytes;
use tasuki_core::mirror::bad_blocks::BLOCK_SIZE;
use tasuki_storage::volume::{
    Area,
    direct::{ALIGNMENT, AlignedBuffer, is_aligned},
};
use tokio::{task::spawn_blocking, time::Instant};

use super::{
    DiskError, ReplicaStore,
    ring::{self, Completion, Operation},
};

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
    /// Makes a change, blocking. It is durable after the next flush.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn change_now(&self, offset: u64, change: &Change) -> Result<(), DiskError> {
        self.snapshots.end_all("the data area was changed without saving its old content");
        self.unsampled_now((offset, change.length()), || {
            let result = change_area(&*self.data, offset, change);
            self.needs_flush();
            result
        })
    }

    /// Makes a change. It is durable after the next flush.
    ///
    /// # Errors
    /// When the disk fails or is full.
    pub async fn change(&self, offset: u64, change: Change) -> Result<(), DiskError> {
        let range = (offset, change.length());
        let _not_during_a_snapshot = self.preserve(range).await;
        let write = || async {
            let result = self.change_volatile(offset, change).await;
            self.needs_flush();
            result
        };
        self.unsampled(range, write).await?;
        self.forget_bad_blocks(range).await
    }

    /// Makes a change that a flush will follow. If nothing else needs that flush, the write is made durable by itself,
    /// which leaves the flush nothing to do.
    ///
    /// # Errors
    /// When the disk fails or is full.
    pub async fn change_before_flush(&self, offset: u64, change: Change) -> Result<(), DiskError> {
        match change {
            Change::Bytes(bytes) if self.is_clean() => {
                let range = (offset, bytes.len() as u64);
                let _not_during_a_snapshot = self.preserve(range).await;
                self.unsampled(range, || self.write_durably(offset, bytes)).await?;
                self.forget_bad_blocks(range).await
            }
            change => self.change(offset, change).await,
        }
    }

    async fn write_durably(&self, offset: u64, bytes: Bytes) -> Result<(), DiskError> {
        let write = || Operation::WriteDurably(offset, at_aligned_address(&bytes));
        if self.transfer(offset, bytes.len(), write).await?.is_some() {
            return Ok(());
        }
        let data = self.data.clone();
        self.on_thread(move || Ok(data.write_durable(&at_aligned_address(&bytes), offset)?))
            .await
            .inspect_err(|_| self.needs_flush())
    }

    async fn change_volatile(&self, offset: u64, change: Change) -> Result<(), DiskError> {
        if let Change::Bytes(bytes) = &change
            && self
                .transfer(offset, bytes.len(), || Operation::Write(offset, at_aligned_address(bytes)))
                .await?
                .is_some()
        {
            return Ok(());
        }
        let data = self.data.clone();
        self.on_thread(move || change_area(&*data, offset, &change)).await
    }

    /// Reads from the disk itself, unless its file system has no direct I/O.
    ///
    /// # Errors
    /// If the disk fails, or the range has a bad block.
    pub async fn read(&self, offset: u64, length: u32) -> Result<Bytes, DiskError> {
        self.refuse_lost(offset, length.into())?;
        self.read_drive(offset, length).await
    }

    pub(super) async fn read_drive(&self, offset: u64, length: u32) -> Result<Bytes, DiskError> {
        let length = length as usize;
        let read = || Operation::Read(offset, AlignedBuffer::zeroed(length));
        if let Some(Operation::Read(_, buffer)) = self.transfer(offset, length, read).await? {
            return Ok(Bytes::from_owner(buffer));
        }
        let data = self.data.clone();
        self.on_thread(move || {
            let mut bytes = AlignedBuffer::zeroed(length);
            data.read_at(&mut bytes, offset)?;
            Ok(Bytes::from_owner(bytes))
        })
        .await
    }

    /// Reads or writes whole blocks through the ring. After `None`, the caller uses a blocking call: there is no ring,
    /// the transfer was short, or the kernel cannot do it that way.
    async fn transfer(
        &self,
        offset: u64,
        length: usize,
        operation: impl FnOnce() -> Operation,
    ) -> Result<Option<Operation>, DiskError> {
        if !is_aligned(offset, length) || offset.saturating_add(length as u64) > self.data.size() {
            return Ok(None);
        }
        use io::ErrorKind::{Interrupted, InvalidInput, Unsupported, WouldBlock};
        match self.on_ring(operation).await? {
            Some((Ok(done), operation)) if done == length => Ok(Some(operation)),
            Some((Err(error), _))
                if !matches!(error.kind(), Interrupted | InvalidInput | Unsupported | WouldBlock) =>
            {
                Err(error.into())
            }
            _ => Ok(None),
        }
    }

    pub(super) async fn on_ring(
        &self,
        operation: impl FnOnce() -> Operation,
    ) -> Result<Option<Completion>, DiskError> {
        let began = Instant::now();
        let completion = self.timeout.bound(async { Ok(ring::run(&self.data, operation).await) }).await?;
        Ok(completion.inspect(|_| self.timeout.record_latency(began)))
    }

    /// The first offset from `offset` on that may hold anything but zeroes. A lost block may, even in a hole.
    pub(in crate::path) async fn next_data(&self, offset: u64) -> Result<u64, DiskError> {
        let data = self.data.clone();
        let next =
            self.timeout.bound(async { Ok(spawn_blocking(move || data.next_data(offset)).await?) }).await?;
        let lost = self.bad_blocks().first_lost(offset / BLOCK_SIZE..u64::MAX);
        Ok(lost.map_or(next, |block| next.min(block * BLOCK_SIZE).max(offset)))
    }

    pub(in crate::path) fn backend(&self) -> &'static str {
        match self.data.direct_file() {
            None => "page cache",
            Some(_) if ring::is_available() => "io_uring",
            Some(_) => "threads",
        }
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
        self.on_thread(move || Ok(data.measure()?)).await
    }

    #[doc(hidden)] // former name
    #[must_use]
    pub fn is_inline(_: &Change) -> bool {
        false
    }
}

fn at_aligned_address(bytes: &Bytes) -> Bytes {
    match bytes.as_ptr().addr().is_multiple_of(ALIGNMENT) {
        true => bytes.clone(),
        false => Bytes::from_owner(AlignedBuffer::copy_of(bytes)),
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
