//! The activity log (R29): a ring of blocks, each with the whole table of regions that are being written. The
//! newest intact block applies.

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
        let superblock = lock(&self.head).sequence;
        let mut newest = lock(&self.log_sequence);
        let sequence = *newest + 1;
        let slot = layout::log_place(sequence);
        let mut head = self.block_head(Kind::Log, sequence, superblock);
        head.place = u32::try_from(slot).unwrap_or_default();
        let payload: Vec<u8> = regions.iter().flat_map(|region| region.to_le_bytes()).collect();
        let fits = regions.len() <= LOG_SLOTS;
        let Some(block) = fits.then(|| seal(&head, &payload)).flatten() else {
            let why = format!("{} regions do not fit in the activity log", regions.len());
            return Err(self.error("write", std::io::Error::new(std::io::ErrorKind::InvalidInput, why)));
        };
        self.write_unless_failed(|area| area.write_durable(&block, layout::log(slot)))?;
        *newest = sequence;
        Ok(())
    }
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
            let found = open(Kind::Log, &read_block(area, layout::log(slot))?);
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
        let table = newest.map(|(_, table)| table.as_slice()).unwrap_or_default();
        Ok(Self {
            sequence,
            superblock: whole().map(|(head, _)| head.superblock).max().unwrap_or_default(),
            regions: table
                .chunks_exact(4)
                .filter_map(|region| Some(u32::from_le_bytes(region.try_into().ok()?)))
                .collect(),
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
