//! The on-disk layout of a management area. It is the same for every volume size, so that a volume can grow:
//! the geometry keeps each dirty map below 1 MiB.
//!
//! ```text
//!  block 0            superblock, first copy
//!  blocks 1..=64      activity log: a ring
//!  block 65           superblock, second copy: far from the first, so that overwriting the
//!                     start of the disk by mistake is detected and does not destroy both
//!  blocks 66..        dirty maps: for each of three peers, for each page, two blocks
//! ```

use tasuki_core::mirror::geometry::{COPIES_LIMIT, EXTENTS_LIMIT, MAP_PAGE_BITS};

/// Bytes of a block.
pub const BLOCK: usize = 4096;
/// Bytes of a block's header.
pub const HEAD: usize = 64;
/// The format that this program writes, and the newest that it reads.
pub const FORMAT: u16 = 1;
/// Blocks of the activity log's ring.
pub const LOG_BLOCKS: u64 = 64;
/// Peers that a dirty map can be kept for.
pub const PEERS: usize = COPIES_LIMIT - 1;
/// Pages of the largest dirty map.
pub const MAP_PAGES: u64 = EXTENTS_LIMIT.div_ceil(MAP_PAGE_BITS);

const FIRST_LOG_BLOCK: u64 = 1;
const SECOND_SUPERBLOCK: u64 = FIRST_LOG_BLOCK + LOG_BLOCKS;
const FIRST_MAP_BLOCK: u64 = SECOND_SUPERBLOCK + 1;

/// Bytes that are used.
pub const USED: u64 = (FIRST_MAP_BLOCK + PEERS as u64 * MAP_PAGES * 2) * BLOCK as u64;
/// The minimum size of a management area, in bytes.
pub const MANAGEMENT_LEAST: u64 = 10_000_000;
/// The size of a newly created management file.
pub const MANAGEMENT_FILE: u64 = 10 * 1024 * 1024;

/// The offset of the superblock with this sequence number; two copies alternate.
pub fn superblock(sequence: u64) -> u64 {
    let block = if sequence.is_multiple_of(2) { 0 } else { SECOND_SUPERBLOCK };
    block * BLOCK as u64
}

/// The ring slot of this sequence number.
pub fn log_place(sequence: u64) -> u64 {
    sequence % LOG_BLOCKS
}

/// The offset of a ring slot.
pub fn log(slot: u64) -> u64 {
    (FIRST_LOG_BLOCK + slot) * BLOCK as u64
}

/// The offset of a dirty map page with this sequence number; two copies alternate.
pub fn map(peer: usize, page: u32, sequence: u64) -> u64 {
    (FIRST_MAP_BLOCK + (peer as u64 * MAP_PAGES + u64::from(page)) * 2 + sequence % 2) * BLOCK as u64
}

#[cfg(test)]
mod tests {
    use tasuki_core::mirror::geometry::Geometry;

    use super::*;

    #[test]
    fn nothing_overlaps_and_all_fits_in_ten_megabytes_for_volumes_from_a_gigabyte_to_sixteen_terabytes() {
        let mut offsets = vec![superblock(0), superblock(1)];
        offsets.extend((0..LOG_BLOCKS).map(log));
        for peer in 0..PEERS {
            for page in 0..u32::try_from(MAP_PAGES).unwrap_or(u32::MAX) {
                offsets.extend([map(peer, page, 0), map(peer, page, 1)]);
            }
        }
        let count = offsets.len() as u64;
        offsets.sort_unstable();
        offsets.dedup();
        assert_eq!(offsets.len() as u64, count, "no two at one place");
        assert_eq!(count * BLOCK as u64, USED, "and no holes");
        const { assert!(USED <= MANAGEMENT_LEAST) };
        for shift in 30..=44 {
            let geometry = Geometry::of(1 << shift);
            assert!(u64::from(geometry.map_pages()) <= MAP_PAGES, "{geometry:?}");
            assert!(u64::from(geometry.map_pages()) * MAP_PAGE_BITS >= geometry.extents());
        }
    }
}
