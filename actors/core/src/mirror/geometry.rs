//! The division of a volume into extents and regions.

use serde::{Deserialize, Serialize};

/// The smallest extent, and the unit of a volume's size, in bytes.
pub const SMALLEST_EXTENT: u64 = 4096;
/// The most extents in a dirty map: 1 MiB of bits per peer.
pub const EXTENTS_LIMIT: u64 = 8 * 1024 * 1024;
/// The bytes that one slot of the activity log covers.
pub const REGION: u64 = 4 * 1024 * 1024;
/// The extents in one page of a dirty map: a block of the management area less its header. A multiple of 64.
pub const MAP_PAGE_BITS: u64 = (4096 - 64) * 8;
/// The fewest slots of an activity log: the regions that one block of the management area can list.
pub const LOG_SLOTS: usize = 1000;
/// The bits of such a block.
const LOG_BITS: u32 = 32_000;
/// The most replicas of a volume.
pub const COPIES_LIMIT: usize = 4;

/// A volume's size and granularity. The dirty map tracks extents, and the activity log tracks regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Geometry {
    /// The size in bytes; a multiple of [`SMALLEST_EXTENT`].
    pub size: u64,
    /// The size of an extent in bytes: a power of two.
    pub extent: u64,
}

impl Geometry {
    /// The geometry for `size` bytes, rounded down to a multiple of [`SMALLEST_EXTENT`].
    #[must_use]
    pub fn of(size: u64) -> Self {
        let size = size / SMALLEST_EXTENT * SMALLEST_EXTENT;
        let mut extent = SMALLEST_EXTENT;
        while size.div_ceil(extent) > EXTENTS_LIMIT {
            extent *= 2;
        }
        Self { size, extent }
    }

    /// How many extents there are; the last may be shorter.
    #[must_use]
    pub fn extents(&self) -> u64 {
        self.size.div_ceil(self.extent)
    }

    /// How many pages of a dirty map there are.
    #[must_use]
    pub fn map_pages(&self) -> u32 {
        u32::try_from(self.extents().div_ceil(MAP_PAGE_BITS)).unwrap_or(u32::MAX)
    }

    /// How many regions there are; the last may be shorter.
    #[must_use]
    pub fn regions(&self) -> u32 {
        u32::try_from(self.size.div_ceil(REGION)).unwrap_or(u32::MAX)
    }

    /// The regions that share a bit when the activity log is stored as a bitmap.
    #[must_use]
    pub fn regions_per_log_bit(&self) -> u32 {
        self.regions().div_ceil(LOG_BITS).max(1)
    }

    /// The most regions in the activity log. After a crash, a full log makes the resync compare 4 GiB or a quarter of
    /// the volume, whichever is more.
    #[must_use]
    pub fn log_slots(&self) -> usize {
        LOG_SLOTS.max((self.regions() / self.regions_per_log_bit() / 4) as usize)
    }

    /// The extents that a span of bytes touches: first, and one past the last.
    #[must_use]
    pub fn extents_of(&self, offset: u64, length: u64) -> (u64, u64) {
        (offset / self.extent, (offset + length).div_ceil(self.extent))
    }

    /// The regions that a span of bytes touches: first, and one past the last.
    #[must_use]
    pub fn regions_of(&self, offset: u64, length: u64) -> (u32, u32) {
        let number = |region: u64| u32::try_from(region).unwrap_or(u32::MAX);
        (number(offset / REGION), number((offset + length).div_ceil(REGION)))
    }

    /// The extents of a region: first, and one past the last.
    #[must_use]
    pub fn extents_in(&self, region: u32) -> (u64, u64) {
        let start = u64::from(region) * REGION;
        self.extents_of(start, REGION.min(self.size.saturating_sub(start)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_volumes_have_the_smallest_extents_and_large_ones_at_most_a_mebibyte_of_bits() {
        assert_eq!(Geometry::of(20 << 30).extent, 4096);
        assert_eq!(Geometry::of(32 << 30).extents(), EXTENTS_LIMIT);
        let large = Geometry::of(1 << 40);
        assert_eq!((large.extent, large.extents()), (128 * 1024, EXTENTS_LIMIT));
        assert_eq!(Geometry::of(10_000).size, 8192);
    }

    #[test]
    fn spans_touch_what_they_overlap() {
        let it = Geometry::of(16 << 20);
        assert_eq!(it.extents_of(4095, 2), (0, 2));
        assert_eq!(it.extents_of(4096, 4096), (1, 2));
        assert_eq!(it.regions_of(REGION - 1, 2), (0, 2));
        assert_eq!(it.extents_in(3), (3072, 4096));
        assert_eq!(it.regions(), 4);
    }
}
