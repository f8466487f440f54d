//! Reads around bad blocks, and repairs each from a replica that has it, as RAID 1 does (R57).

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use tasuki_core::mirror::bad_blocks::{BLOCK_SIZE, covered_by, touched_by};

use super::{Barrier, Engine};
use crate::{
    block::BlockError,
    path::{
        copy::{Change, DiskError, PartialRead},
        frame::{Body, FRAME_LIMIT},
    },
};

/// Why a peer has returned no data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerReadError {
    #[error("the stream has ended")]
    Stream,
    #[error("the peer cannot read a block")]
    BadBlock,
}

impl Engine {
    pub async fn read_from_peer(
        &self,
        slot: usize,
        offset: u64,
        length: u32,
    ) -> Result<Bytes, PeerReadError> {
        let mut whole = BytesMut::new();
        let mut done = 0;
        while done < length {
            let part = (length - done).min(FRAME_LIMIT as u32);
            let session = self.session(slot).ok_or(PeerReadError::Stream)?;
            let asked = Body::Read { offset: offset + u64::from(done), length: part };
            let bytes = session.ask(asked, Bytes::new()).await.ok_or(PeerReadError::Stream)?.data;
            if bytes.len() != part as usize {
                return Err(PeerReadError::BadBlock);
            }
            if part == length {
                return Ok(bytes);
            }
            whole.extend_from_slice(&bytes);
            done += part;
        }
        Ok(whole.freeze())
    }

    /// For a diskless primary whose peer in `slot` cannot read a range. Nothing is repaired.
    pub(super) async fn read_from_another_peer(
        &self,
        slot: usize,
        offset: u64,
        length: u32,
    ) -> Result<Bytes, BlockError> {
        for peer in self.in_sync_peers().into_iter().filter(|peer| peer.slot != slot) {
            if let Ok(bytes) = self.read_from_peer(peer.slot, offset, length).await
                && self.is_still_in_sync(&peer)
            {
                return Ok(bytes);
            }
        }
        Err(BlockError::Io)
    }

    /// Completes a client's read with the peers' copies of its bad blocks.
    pub(super) async fn complete_read(self: &Rc<Self>, read: PartialRead) -> Result<Bytes, BlockError> {
        let mut bytes = BytesMut::from(&read.bytes[..]);
        for block in &read.bad {
            let (content, place) = (self.repair_block(*block).await?, read.place_of(*block));
            let skipped = read.offset.saturating_sub(block * BLOCK_SIZE) as usize;
            bytes[place.clone()].copy_from_slice(&content[skipped..][..place.len()]);
        }
        Ok(bytes.freeze())
    }

    /// Fails if a write would replace only part of a bad block, and so could not be read back.
    pub(super) async fn refuse_part_of_bad_block(
        self: &Rc<Self>,
        offset: u64,
        length: u64,
    ) -> Result<(), BlockError> {
        if self.has_own_disk() {
            let is_split = self.copy.bad_blocks().is_split_by(offset, length);
            return if is_split { Err(BlockError::Io) } else { Ok(()) };
        }
        // Only the peer knows its bad blocks. A diskless primary never gets its disk back, so these reads repair nothing,
        // and take no lock.
        let covered = covered_by(offset, length);
        for block in touched_by(offset, length).filter(|block| !covered.contains(block)) {
            self.read(block * BLOCK_SIZE, BLOCK_SIZE as u32).await?;
        }
        Ok(())
    }

    /// Writes a block to all replicas again, from one that can read it, and returns its content. This is an ordinary
    /// write, so the activity log covers it. The caller must hold no range, and must not be cancelled.
    pub(in crate::path) async fn repair_block(self: &Rc<Self>, block: u64) -> Result<Bytes, BlockError> {
        let offset = block * BLOCK_SIZE;
        let _pending = self.pending_write();
        let _no_write_in_flight = self.ranges.hold(offset, offset + BLOCK_SIZE).await;
        let content = self.current_block(offset).await?;
        self.change_locked(offset, Change::Bytes(content.clone()), Barrier::Awaited, None).await?;
        match self.copy.read(offset, BLOCK_SIZE as u32).await {
            Ok(_) => {
                tracing::warn!(volume = %self.copy.volume, "TSK-1869: repaired the block at byte {offset}")
            }
            Err(error) if self.has_substitute() => {
                let why = format!("the block at byte {offset} stays unreadable after a write: {error}");
                self.disk_failed(&DiskError { why, ..error });
            }
            Err(_) => {}
        }
        Ok(content)
    }

    /// Like a write, this waits for the cluster's decision about a peer whose stream has ended.
    async fn current_block(&self, offset: u64) -> Result<Bytes, BlockError> {
        loop {
            self.wait_until_serving().await?;
            // A drive that has failed meanwhile may have missed a write.
            let own = self.copy.read(offset, BLOCK_SIZE as u32).await.ok().filter(|_| self.has_own_disk());
            let content = if own.is_some() { own } else { self.current_block_of_any_peer(offset).await };
            if content.is_some() || self.can_serve() {
                return content.ok_or(BlockError::Io);
            }
        }
    }

    /// A peer that gets the writes has the current content, unless its dirty map names the block, or it may be an
    /// incomplete copy (R50).
    pub(in crate::path) async fn current_block_of_any_peer(&self, offset: u64) -> Option<Bytes> {
        let slots = self.peers.borrow().len();
        for slot in 0..slots {
            let is_current = {
                let journal = self.copy.journal();
                let is_dirty = journal
                    .legs
                    .get(slot)
                    .is_none_or(|leg| leg.map.contains(offset / journal.geometry.extent));
                !is_dirty && self.session(slot).is_some_and(|session| session.is_used())
            };
            let is_copy = self
                .peers
                .borrow()
                .get(slot)
                .and_then(|peer| peer.provenance)
                .is_some_and(|it| it.is_unverified);
            if is_current
                && !is_copy
                && let Ok(content) = self.read_from_peer(slot, offset, BLOCK_SIZE as u32).await
            {
                return Some(content);
            }
        }
        None
    }
}
