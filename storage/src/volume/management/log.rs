//! The activity log (R29): a ring of blocks, each with the whole table of regions that are being written. The
//! newest intact block applies.
//!
//! A short table is a list. A long one is a bitmap, whose `number` says how many regions each bit stands for. A
//! release that knows only lists takes two such blocks for damage, and resyncs everything. It would take a single
//! one for a torn write, and trust the list before it, so the first bitmap after a list is written twice.

use tasuki_core::mirror::geometry::{Geometry, LOG_SLOTS};

use super::{Management, lock, read_block};
use crate::volume::{
    area::Area,
    block::{AreaId, DecodedBlock, Head, Kind, open, seal},
    error::AreaError,
    layout::{self, LOG_BLOCKS},
};

/// The regions that may differ between the replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ActiveRegions {
    /// Nothing was ever written, or the log was emptied.
    #[default]
    None,
    /// These, in the order in which they were given.
    Regions(Vec<u32>),
    /// The log is more damaged than a power loss can explain: any region may differ.
    All {
        /// How many regions the volume has.
        regions: u32,
    },
}

impl ActiveRegions {
    pub fn regions(&self) -> impl Iterator<Item = u32> + '_ {
        let (some, all) = match self {
            Self::None => (&[][..], 0),
            Self::Regions(regions) => (regions.as_slice(), 0),
            Self::All { regions } => (&[][..], *regions),
        };
        some.iter().copied().chain(0..all)
    }
}

/// The newest block of the ring.
#[derive(Debug)]
pub(super) struct Newest {
    sequence: u64,
    /// This process wrote it as a bitmap.
    is_bitmap: bool,
}

impl Newest {
    pub(super) fn at(sequence: u64) -> Self {
        Self { sequence, is_bitmap: false }
    }
}

impl Management {
    /// The regions that the log listed when the area was opened. They stay on disk until the first
    /// [`Management::log`].
    #[must_use]
    pub fn active(&self) -> &ActiveRegions {
        &self.active_at_open
    }

    /// Durably replaces the table of regions that may be written. The caller must include the regions found
    /// at opening, or have moved them to the dirty maps.
    ///
    /// # Errors
    /// When the area fails, or there are more regions than the table has slots.
    pub fn log(&self, regions: &[u32]) -> Result<(), AreaError> {
        let (superblock, geometry) = {
            let head = lock(&self.head);
            (head.sequence, head.superblock.geometry)
        };
        let too_long = || {
            let why = format!("{} regions do not fit in the activity log", regions.len());
            self.error("write", std::io::Error::new(std::io::ErrorKind::InvalidInput, why))
        };
        if regions.len() > geometry.log_slots() {
            return Err(too_long());
        }
        let is_bitmap = regions.len() > LOG_SLOTS;
        let (kind, number, payload) = match is_bitmap {
            true => (Kind::LogBitmap, geometry.regions_per_log_bit(), to_bitmap(regions, geometry)),
            false => (Kind::Log, 0, regions.iter().flat_map(|region| region.to_le_bytes()).collect()),
        };
        let mut newest = lock(&self.newest_log);
        for _ in 0..=usize::from(is_bitmap && !newest.is_bitmap) {
            let sequence = newest.sequence + 1;
            let slot = layout::log_place(sequence);
            let place = u32::try_from(slot).unwrap_or_default();
            let head = Head { place, number, ..self.block_head(kind, sequence, superblock) };
            let block = seal(&head, &payload).ok_or_else(too_long)?;
            self.write_unless_failed(|area| area.write_durable(&block, layout::log(slot)))?;
            *newest = Newest { sequence, is_bitmap };
        }
        Ok(())
    }
}

fn to_bitmap(regions: &[u32], geometry: Geometry) -> Vec<u8> {
    let per_bit = geometry.regions_per_log_bit();
    let mut bitmap = vec![0; geometry.regions().div_ceil(per_bit).div_ceil(8) as usize];
    for bit in regions.iter().map(|region| (region / per_bit) as usize) {
        if let Some(byte) = bitmap.get_mut(bit / 8) {
            *byte |= 1 << (bit % 8);
        }
    }
    bitmap
}

fn regions_in(head: &Head, table: &[u8]) -> Vec<u32> {
    if head.kind == Kind::Log {
        return table.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
    }
    let bits = table.iter().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1 == 1));
    let first_of = |bit: u32| bit.saturating_mul(head.number);
    (0..)
        .zip(bits)
        .filter(|(_, is_set)| *is_set)
        .flat_map(|(bit, _)| first_of(bit)..first_of(bit + 1))
        .collect()
}

/// The ring as read from disk.
pub struct Ring {
    /// Of the newest block; zero when there is none.
    pub sequence: u64,
    /// The newest superblock that any block refers to.
    pub superblock: u64,
    regions: Vec<u32>,
    intact: bool,
}

impl Ring {
    pub fn read(area: &dyn Area, id: AreaId) -> Result<Self, AreaError> {
        let mut blocks: Vec<Option<(Head, Vec<u8>)>> = Vec::new();
        let mut blank = Vec::new();
        for slot in 0..LOG_BLOCKS {
            let block = read_block(area, layout::log(slot))?;
            let found = match open(Kind::Log, &block) {
                DecodedBlock::Strange => open(Kind::LogBitmap, &block),
                found => found,
            };
            blank.push(found == DecodedBlock::Blank);
            blocks.push(match found {
                DecodedBlock::Whole(head, table) => {
                    let fits = head.area == id && layout::log_place(head.sequence) == slot;
                    fits.then_some((head, table))
                }
                _ => None,
            });
        }
        let whole = || blocks.iter().flatten();
        let newest = whole().max_by_key(|(head, _)| head.sequence);
        let sequence = newest.map_or(0, |(head, _)| head.sequence);
        // All earlier blocks must be intact; only the slot after the newest can be torn.
        let as_written = (0..LOG_BLOCKS).zip(&blocks).zip(&blank).all(|((slot, block), blank)| {
            let expected = (sequence.saturating_sub(LOG_BLOCKS - 1)..=sequence)
                .find(|number| *number > 0 && layout::log_place(*number) == slot);
            let next = layout::log_place(sequence + 1) == slot;
            match (block, expected) {
                (Some((head, _)), Some(expected)) => head.sequence == expected,
                (Some((head, _)), None) => next && head.sequence + LOG_BLOCKS == sequence + 1,
                (None, Some(expected)) => next && expected + LOG_BLOCKS == sequence + 1,
                (None, None) => *blank || next,
            }
        });
        Ok(Self {
            sequence,
            superblock: whole().map(|(head, _)| head.superblock).max().unwrap_or_default(),
            regions: newest.map(|(head, table)| regions_in(head, table)).unwrap_or_default(),
            intact: as_written,
        })
    }

    pub fn active(&self, geometry: Geometry) -> ActiveRegions {
        let regions = geometry.regions();
        if !self.intact {
            return ActiveRegions::All { regions };
        }
        match self.regions.is_empty() {
            true => ActiveRegions::None,
            false => ActiveRegions::Regions(
                self.regions.iter().copied().filter(|region| *region < regions).collect(),
            ),
        }
    }
}
