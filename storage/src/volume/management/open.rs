//! Creates and opens management areas.

use std::sync::{Arc, Mutex, OnceLock};

use tasuki_core::mirror::geometry::Geometry;

use super::{Management, Numbered, log, maps, read_block};
use crate::volume::{
    area::Area,
    block::{AreaId, DecodedBlock, Head, Kind, open},
    content::Content,
    error::AreaError,
    layout::{self, FORMAT, MANAGEMENT_LEAST, PEERS, USED},
    superblock::{Owner, Superblock},
};

impl Management {
    /// Initialises a blank management area, or one whose initialisation was interrupted.
    ///
    /// # Errors
    /// When the area is not blank, is too small, or fails.
    pub fn create(area: Arc<dyn Area>, owner: &Owner, geometry: Geometry) -> Result<Self, AreaError> {
        match scan_superblocks(&*area)? {
            SuperblockScan::Blank => {}
            SuperblockScan::Here(_, found) => return Err(wrong_owner_error(&*area, found.owner, owner)),
        }
        let error = |what| move |error| (what, error);
        let made = (|| {
            // From here on a torn block can only be one of ours.
            area.write_zeroes(0, USED).map_err(error("write"))?;
            area.flush().map_err(error("flush"))?;
            AreaId::fresh().map_err(error("generate an id for"))
        })();
        let id = made.map_err(|(what, source)| AreaError::io(what, area.place(), source))?;
        let management = Self {
            id,
            head: Mutex::new(Numbered { sequence: 2, superblock: Superblock::new(owner.clone(), geometry) }),
            newest_log: Mutex::new(log::Newest::at(0)),
            maps: Mutex::default(),
            active_at_open: log::ActiveRegions::default(),
            storing: Mutex::default(),
            write_error: OnceLock::new(),
            checkpoint: Mutex::default(),
            area,
        };
        // Write both copies, so that from now on at most one can be torn.
        for sequence in 1..=2 {
            management.write_superblock(sequence, &management.superblock())?;
        }
        Ok(management)
    }

    /// Opens the management area of this server's replica.
    ///
    /// # Errors
    /// [`AreaError::Blank`] if it was never initialised; otherwise when it has another owner or is damaged.
    pub fn open(area: Arc<dyn Area>, owner: &Owner) -> Result<Self, AreaError> {
        let (head, superblock) = match scan_superblocks(&*area)? {
            SuperblockScan::Blank => return Err(AreaError::Blank(area.place().to_owned())),
            SuperblockScan::Here(head, superblock) => (head, *superblock),
        };
        if superblock.owner != *owner {
            return Err(wrong_owner_error(&*area, superblock.owner, owner));
        }
        let ring = log::Ring::read(&*area, head.area)?;
        let newest = maps::newest_superblock(&*area, head.area, &superblock)?.max(ring.superblock);
        if newest > head.sequence {
            let what =
                format!("superblock {newest} was written, the newest that can be read is {}", head.sequence);
            return Err(AreaError::Damaged { path: area.place().to_owned(), what });
        }
        let found = ring.active(superblock.geometry);
        let mut pages: [maps::Pages; PEERS] = Default::default();
        for (slot, peer) in superblock.peers.iter().enumerate() {
            if let (Some(peer), Some(pages)) = (peer, pages.get_mut(slot)) {
                *pages = maps::Pages::read(&*area, head.area, slot, peer.tenure, superblock.geometry)?;
            }
        }
        Ok(Self {
            id: head.area,
            head: Mutex::new(Numbered { sequence: head.sequence, superblock }),
            newest_log: Mutex::new(log::Newest::at(ring.sequence)),
            maps: Mutex::new(pages),
            active_at_open: found,
            storing: Mutex::default(),
            write_error: OnceLock::new(),
            checkpoint: Mutex::default(),
            area,
        })
    }

    /// The owner of a management area; `None` if it is blank.
    ///
    /// # Errors
    /// When it holds something else, is damaged, or fails.
    pub fn owner_of(area: &dyn Area) -> Result<Option<Owner>, AreaError> {
        Ok(match scan_superblocks(area)? {
            SuperblockScan::Blank => None,
            SuperblockScan::Here(_, superblock) => Some(superblock.owner),
        })
    }
}

enum SuperblockScan {
    Blank,
    Here(Head, Box<Superblock>),
}

/// Reads the newest intact superblock.
fn scan_superblocks(area: &dyn Area) -> Result<SuperblockScan, AreaError> {
    let path = || area.place().to_owned();
    if area.size() < MANAGEMENT_LEAST {
        let expected = format!("a management area needs at least {MANAGEMENT_LEAST}");
        return Err(AreaError::Size { path: path(), found: area.size(), expected });
    }
    let mut newest: Option<(Head, Vec<u8>)> = None;
    let (mut blank, mut torn, mut unrecognised) = (0, 0, false);
    for copy in 0..2 {
        match open(Kind::Superblock, &read_block(area, layout::superblock(copy))?) {
            DecodedBlock::Blank => blank += 1,
            DecodedBlock::Torn => torn += 1,
            DecodedBlock::Strange => unrecognised = true,
            DecodedBlock::Newer(found) => {
                return Err(AreaError::NewerFormat { path: path(), found, known: FORMAT });
            }
            DecodedBlock::Whole(head, payload) => {
                if newest.as_ref().is_none_or(|(other, _)| other.sequence < head.sequence) {
                    newest = Some((head, payload));
                }
            }
        }
    }
    let damaged = |what: &str| AreaError::Damaged { path: path(), what: what.to_owned() };
    let Some((head, payload)) = newest else {
        let content = Content::of(area).map_err(|error| AreaError::io("read", path(), error))?;
        // A torn superblock still has its magic number.
        return match content.filter(|content| *content != Content::MANAGEMENT) {
            // The first write was torn: initialisation never finished.
            None if blank == 2 || (blank == 1 && torn == 1) => Ok(SuperblockScan::Blank),
            None if torn > 0 => Err(damaged("neither of its superblocks can be read")),
            None => {
                let what = "unrecognised data that is not all zeroes".to_owned();
                Err(AreaError::Foreign { path: path(), what })
            }
            Some(content) => Err(AreaError::Foreign { path: path(), what: content.to_string() }),
        };
    };
    if unrecognised {
        let content = Content::of(area).map_err(|error| AreaError::io("read", path(), error))?;
        let by = content.map_or_else(|| "something else".to_owned(), |content| content.to_string());
        return Err(damaged(&format!("one of its superblocks was overwritten by {by}")));
    }
    // Both copies are written before anything else, so one may be blank only during initialisation.
    if blank > 0 && head.sequence > 1 {
        return Err(damaged("one of its superblocks is missing"));
    }
    let superblock = serde_json::from_slice(&payload)
        .map_err(|error| damaged(&format!("its superblock is intact but cannot be parsed: {error}")))?;
    Ok(SuperblockScan::Here(head, Box::new(superblock)))
}

fn wrong_owner_error(area: &dyn Area, found: Owner, expected: &Owner) -> AreaError {
    AreaError::NotOurs { path: area.place().to_owned(), found, expected: expected.clone() }
}
