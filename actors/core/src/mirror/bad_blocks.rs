//! The blocks that a replica cannot read (R57).
//!
//! A block is *unreadable* if the drive returns an error for it. It is *lost* if the source of a resync could not read
//! it: the target's drive then returns something, but not the volume's data. Both kinds fail every read, until a write
//! replaces the whole block.

use std::{collections::BTreeSet, ops::Range};

/// The size of a block, in bytes.
pub const BLOCK_SIZE: u64 = 4096;
/// The most lost blocks that the superblock has room for.
pub const MAX_LOST: usize = 32;
/// A drive on which more blocks were rewritten has failed, if another replica can take its place.
pub const MAX_REPAIRED: u64 = 256;
/// Further unreadable blocks still fail their reads, but are not listed.
const MAX_UNREADABLE: usize = 1024;

/// The blocks that a byte range touches.
#[must_use]
pub fn touched_by(offset: u64, length: u64) -> Range<u64> {
    let first = offset / BLOCK_SIZE;
    first..if length == 0 { first } else { (offset + length).div_ceil(BLOCK_SIZE) }
}

/// The blocks that a byte range covers completely.
#[must_use]
pub fn covered_by(offset: u64, length: u64) -> Range<u64> {
    let first = offset.div_ceil(BLOCK_SIZE);
    first..first.max((offset + length) / BLOCK_SIZE)
}

/// The bad blocks of one replica, by number.
#[derive(Clone, Debug, Default)]
pub struct BadBlocks {
    unreadable: BTreeSet<u64>,
    lost: BTreeSet<u64>,
    repaired: u64,
}

impl BadBlocks {
    /// From the metadata. Unreadable blocks are not stored, because the drive reports them again.
    #[must_use]
    pub fn new(lost: BTreeSet<u64>, repaired: u64) -> Self {
        Self { unreadable: BTreeSet::new(), lost, repaired }
    }

    /// Records whether the drive could read a block.
    pub fn on_read(&mut self, block: u64, is_readable: bool) {
        if is_readable {
            self.unreadable.remove(&block);
        } else if !self.lost.contains(&block) && self.unreadable.len() < MAX_UNREADABLE {
            self.unreadable.insert(block);
        }
    }

    /// Returns false, and changes nothing, if there is no room for another lost block.
    pub fn mark_lost(&mut self, block: u64) -> bool {
        let has_room = self.lost.len() < MAX_LOST || self.lost.contains(&block);
        self.lost.extend(has_room.then_some(block));
        has_room
    }

    /// Records a durable write of these whole blocks.
    pub fn on_written(&mut self, blocks: Range<u64>) {
        self.repaired += self.unreadable.range(blocks.clone()).count() as u64;
        self.unreadable.retain(|block| !blocks.contains(block));
        self.lost.retain(|block| !blocks.contains(block));
    }

    #[must_use]
    pub fn first_lost(&self, blocks: Range<u64>) -> Option<u64> {
        self.lost.range(blocks).next().copied()
    }

    /// Whether any of these blocks is unreadable or lost.
    #[must_use]
    pub fn has_any(&self, blocks: Range<u64>) -> bool {
        self.unreadable.range(blocks.clone()).chain(self.lost.range(blocks)).next().is_some()
    }

    /// Whether a write would replace only part of a bad block, which would therefore stay bad.
    #[must_use]
    pub fn is_split_by(&self, offset: u64, length: u64) -> bool {
        let (touched, covered) = (touched_by(offset, length), covered_by(offset, length));
        let mut bad = self.unreadable.range(touched.clone()).chain(self.lost.range(touched));
        bad.any(|block| !covered.contains(block))
    }

    #[must_use]
    pub fn lost(&self) -> &BTreeSet<u64> {
        &self.lost
    }

    /// The number of unreadable blocks that were rewritten.
    #[must_use]
    pub fn repaired(&self) -> u64 {
        self.repaired
    }

    #[must_use]
    pub fn is_worn_out(&self) -> bool {
        self.repaired > MAX_REPAIRED
    }

    /// The offsets of all bad blocks in bytes, in order.
    #[must_use]
    pub fn offsets(&self) -> Vec<u64> {
        self.unreadable.union(&self.lost).map(|block| block * BLOCK_SIZE).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn r57_only_the_rewrite_of_an_unreadable_block_counts_against_the_drive() {
        let mut bad = BadBlocks::new([3].into(), MAX_REPAIRED - 1);
        [3, 5, 6].into_iter().for_each(|block| bad.on_read(block, false));
        bad.on_written(0..6);
        assert_eq!((bad.offsets(), bad.is_worn_out()), (vec![6 * BLOCK_SIZE], false));
        bad.on_written(6..7);
        assert!(bad.is_worn_out());
    }

    #[test]
    fn r57_a_full_list_takes_no_other_block_and_forgets_none() {
        let mut bad = BadBlocks::new((0..MAX_LOST as u64).collect(), 0);
        assert!(bad.mark_lost(0) && !bad.mark_lost(100));
        assert_eq!(bad.lost(), &(0..MAX_LOST as u64).collect());
    }

    proptest! {
        #[test]
        fn r57_a_lost_block_stays_lost_unless_a_write_replaces_all_of_it(offset in 0..20_000u64, length in 0..20_000u64) {
            let (start, end) = (2 * BLOCK_SIZE, 3 * BLOCK_SIZE);
            let written = (offset..offset + length).filter(|byte| (start..end).contains(byte)).count() as u64;
            let mut bad = BadBlocks::new([2].into(), 0);
            prop_assert_eq!(bad.first_lost(touched_by(offset, length)).is_some(), written > 0);
            prop_assert_eq!(bad.is_split_by(offset, length), 0 < written && written < BLOCK_SIZE);
            bad.on_written(covered_by(offset, length));
            prop_assert_eq!(bad.lost().is_empty(), written == BLOCK_SIZE);
        }
    }
}
