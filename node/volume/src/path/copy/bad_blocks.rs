//! Finds a replica's [bad blocks](tasuki_core::mirror::bad_blocks), and keeps their list true (R57).

use std::{
    ops::Range,
    sync::{MutexGuard, PoisonError},
};

use bytes::{Bytes, BytesMut};
use tasuki_core::mirror::bad_blocks::{BLOCK_SIZE, BadBlocks, MAX_REPAIRED, covered_by, touched_by};

use super::{DiskError, ReplicaStore};

/// The part of a range that could be read.
pub(in crate::path) struct PartialRead {
    pub offset: u64,
    /// The bytes of bad blocks mean nothing.
    pub bytes: Bytes,
    /// The numbers of the bad blocks, in order.
    pub bad: Vec<u64>,
}

impl PartialRead {
    /// The indices of a block's part of `bytes`.
    pub fn place_of(&self, block: u64) -> Range<usize> {
        let index =
            |block: u64| ((block * BLOCK_SIZE).saturating_sub(self.offset) as usize).min(self.bytes.len());
        index(block)..index(block + 1)
    }

    /// The offset and the content of each stretch between bad blocks.
    pub fn readable(&self) -> Vec<(u64, Bytes)> {
        let end = self.bytes.len();
        let (mut from, mut pieces) = (0, Vec::new());
        for gap in self.bad.iter().map(|block| self.place_of(*block)).chain(std::iter::once(end..end)) {
            if from < gap.start {
                pieces.push((self.offset + from as u64, self.bytes.slice(from..gap.start)));
            }
            from = gap.end;
        }
        pieces
    }
}

impl ReplicaStore {
    /// Locks the list. Hold it only briefly.
    pub(in crate::path) fn bad_blocks(&self) -> MutexGuard<'_, BadBlocks> {
        self.bad_blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn refuse_lost(&self, offset: u64, length: u64) -> Result<(), DiskError> {
        let Some(block) = self.bad_blocks().first_lost(touched_by(offset, length)) else { return Ok(()) };
        let why = format!("TSK-1869: no replica has the block at byte {}", block * BLOCK_SIZE);
        Err(DiskError { why, full: false })
    }

    /// Reads a range, and after an error each of its blocks alone. Fails only if the whole drive has failed.
    pub(in crate::path) async fn read_partly(
        &self,
        offset: u64,
        length: u32,
    ) -> Result<PartialRead, DiskError> {
        match self.read(offset, length).await {
            Ok(bytes) => Ok(PartialRead { offset, bytes, bad: Vec::new() }),
            // Boxed, so that the future of an ordinary read stays small.
            Err(error) => Box::pin(self.read_each_block(offset, length)).await.ok_or(error),
        }
    }

    async fn read_each_block(&self, offset: u64, length: u32) -> Option<PartialRead> {
        self.responds().await.then_some(())?;
        let (mut bytes, mut bad) = (BytesMut::new(), Vec::new());
        for block in touched_by(offset, length.into()) {
            let from = offset + bytes.len() as u64;
            let part = ((block + 1) * BLOCK_SIZE).min(offset + u64::from(length)) - from;
            match self.read_twice(from, part as u32).await? {
                Ok(content) => {
                    bytes.extend_from_slice(&content);
                    self.bad_blocks().on_read(block, true);
                }
                Err(_) => {
                    bytes.resize(bytes.len() + part as usize, 0);
                    bad.push(block);
                }
            }
        }
        self.responds().await.then_some(())?;
        for block in &bad {
            tracing::warn!(volume = %self.volume, "TSK-1869: cannot read the block at byte {}", block * BLOCK_SIZE);
            self.bad_blocks().on_read(*block, false);
        }
        Some(PartialRead { offset, bytes: bytes.freeze(), bad })
    }

    /// A drive that was away for a moment has no bad block, so only a second error counts. `None` if the drive has failed.
    async fn read_twice(&self, offset: u64, length: u32) -> Option<Result<Bytes, DiskError>> {
        match self.read(offset, length).await {
            Err(_) => self.responds().await.then_some(())?,
            read => return Some(read),
        }
        Some(self.read(offset, length).await)
    }

    /// Tells a drive with bad sectors from one that has failed, which can read neither of its ends.
    async fn responds(&self) -> bool {
        let last = self.geometry().size.saturating_sub(BLOCK_SIZE);
        self.read_drive(0, BLOCK_SIZE as u32).await.is_ok()
            || self.read_drive(last, BLOCK_SIZE as u32).await.is_ok()
    }

    /// Durably marks a block as lost. Returns false if the list is full.
    pub(in crate::path) async fn mark_lost(&self, block: u64) -> Result<bool, DiskError> {
        if !self.bad_blocks().mark_lost(block) {
            return Ok(false);
        }
        self.change_binding(move |binding| binding.lost.extend([block])).await.map(|()| true)
    }

    /// Follows every write. A block leaves the list only once its new content is durable.
    pub(super) async fn forget_bad_blocks(&self, (offset, length): (u64, u64)) -> Result<(), DiskError> {
        let blocks = covered_by(offset, length);
        if !self.bad_blocks().has_any(blocks.clone()) {
            return Ok(());
        }
        Box::pin(self.flush()).await?;
        let repaired = {
            let mut bad = self.bad_blocks();
            bad.on_written(blocks.clone());
            bad.repaired()
        };
        Box::pin(self.change_binding(move |binding| {
            binding.lost.retain(|block| !blocks.contains(block));
            binding.repaired = binding.repaired.max(repaired);
        }))
        .await
    }

    /// Fails for a drive with too many bad sectors. Call it only if another replica can take this one's place.
    pub(in crate::path) fn refuse_worn_out(&self) -> Result<(), DiskError> {
        if !self.bad_blocks().is_worn_out() {
            return Ok(());
        }
        Err(DiskError { why: format!("more than {MAX_REPAIRED} of its blocks were unreadable"), full: false })
    }
}
