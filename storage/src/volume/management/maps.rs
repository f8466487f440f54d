//! The dirty maps: a bitmap for each peer of the extents that it lacks. Each page alternates between two
//! blocks, so that its previous version survives a torn write.

use std::collections::{BTreeMap, BTreeSet};

use tasuki_core::{ids::ServerName, mirror::geometry::Geometry};

use super::{Management, lock, read_block};
use crate::volume::{
    area::Area,
    block::{AreaId, DecodedBlock, Kind, PAYLOAD, open, seal},
    error::AreaError,
    layout::{self, PEERS},
    superblock::{PeerSlot, Superblock},
};

const WORDS_PER_PAGE: usize = PAYLOAD / 8;

/// A page of a dirty map to be written.
#[derive(Clone, Copy, Debug)]
pub struct MapPage<'a> {
    /// The page number: it covers the extents from `page * MAP_PAGE_BITS`.
    pub page: u32,
    /// Their bits, the first extent in the lowest bit of the first word. Missing words are zero.
    pub words: &'a [u64],
}

/// A dirty map as read from disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredDirtyMap {
    /// The bits of all extents, the first in the lowest bit of the first word; none beyond the last
    /// extent.
    pub words: Vec<u64>,
    /// Pages with no readable copy, or that were being rewritten for another extent size. All of their
    /// extents are dirty.
    pub unsure: Vec<u32>,
}

/// The newest sequence numbers of one peer's pages.
#[derive(Debug, Default)]
pub struct Pages(Vec<u64>);

impl Management {
    /// Durably sets the peers that have dirty maps: at most three. Other peers' maps are dropped, and new
    /// ones start empty.
    ///
    /// # Errors
    /// When the area fails, or there are more peers than slots.
    pub fn set_peers(&self, peers: &BTreeSet<ServerName>) -> Result<(), AreaError> {
        if peers.len() > PEERS {
            let why = format!("{} peers, but at most {PEERS} are supported", peers.len());
            return Err(self.error("write", std::io::Error::new(std::io::ErrorKind::InvalidInput, why)));
        }
        let mut pages = lock(&self.maps);
        let mut fresh = Vec::new();
        self.store(|superblock| {
            for peer in &mut superblock.peers {
                *peer = peer.take().filter(|peer| peers.contains(&peer.server));
            }
            for server in peers {
                if superblock.slot_of(server).is_some() {
                    continue;
                }
                let free = superblock.peers.iter().position(Option::is_none);
                if let Some(slot) = free
                    && let Some(peer) = superblock.peers.get_mut(slot)
                {
                    superblock.tenures += 1;
                    *peer = Some(PeerSlot { server: server.clone(), tenure: superblock.tenures });
                    fresh.push(slot);
                }
            }
        })?;
        for slot in fresh {
            if let Some(pages) = pages.get_mut(slot) {
                pages.0.clear();
            }
        }
        Ok(())
    }

    /// The peers that dirty maps are kept for.
    #[must_use]
    pub fn peers(&self) -> BTreeSet<ServerName> {
        lock(&self.head).superblock.peers.iter().flatten().map(|peer| peer.server.clone()).collect()
    }

    /// Writes pages of a peer's dirty map durably. After a failure or a power loss, each page is either old
    /// or new.
    ///
    /// # Errors
    /// When the area fails, or the server is not a peer.
    pub fn write_map_pages(&self, peer: &ServerName, pages: &[MapPage<'_>]) -> Result<(), AreaError> {
        if pages.is_empty() {
            return Ok(());
        }
        let mut known = lock(&self.maps);
        let (superblock, slot, tenure, count) = {
            let head = lock(&self.head);
            let slot = head.superblock.slot_of(peer).ok_or_else(|| self.unknown_peer_error(peer))?;
            (head.sequence, slot.0, slot.1, head.superblock.geometry.map_pages())
        };
        let known = known.get_mut(slot).ok_or_else(|| self.unknown_peer_error(peer))?;
        // Write each page only once, so that one of its two copies stays intact.
        let pages: BTreeMap<u32, &[u64]> = pages.iter().map(|page| (page.page, page.words)).collect();
        let mut blocks = Vec::with_capacity(pages.len());
        for (page, words) in &pages {
            let sequence = known.newest_sequence(*page) + 1;
            let mut head = self.block_head(Kind::Map, sequence, superblock);
            (head.place, head.number, head.tenure) = (u32::try_from(slot).unwrap_or_default(), *page, tenure);
            let payload: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
            let Some(block) = seal(&head, &payload).filter(|_| *page < count) else {
                let why = format!("page {page} of {} words is not one of {count} pages", words.len());
                return Err(self.error("write", std::io::Error::new(std::io::ErrorKind::InvalidInput, why)));
            };
            blocks.push((*page, sequence, block));
        }
        self.write_unless_failed(|area| {
            if let [(page, sequence, block)] = blocks.as_slice() {
                return area.write_durable(block, layout::map(slot, *page, *sequence));
            }
            for (page, sequence, block) in &blocks {
                area.write_at(block, layout::map(slot, *page, *sequence))?;
            }
            area.flush()
        })?;
        for (page, sequence, _) in blocks {
            known.set_sequence(page, sequence);
        }
        Ok(())
    }

    /// Durably marks every extent in every peer's map, so that the next resync compares everything.
    ///
    /// # Errors
    /// When the area fails.
    pub fn mark_all_dirty(&self) -> Result<(), AreaError> {
        let geometry = self.superblock().geometry;
        let mut all = StoredDirtyMap {
            words: vec![u64::MAX; geometry.map_pages() as usize * WORDS_PER_PAGE],
            unsure: Vec::new(),
        };
        all.truncate_to(geometry);
        let pages: Vec<_> = (0..geometry.map_pages())
            .map(|page| MapPage { page, words: page_words(&all.words, page) })
            .collect();
        self.peers().iter().try_for_each(|peer| self.write_map_pages(peer, &pages))
    }

    /// Reads a peer's dirty map.
    ///
    /// # Errors
    /// When the area fails, or this is no peer.
    pub fn read_map(&self, peer: &ServerName) -> Result<StoredDirtyMap, AreaError> {
        let _nothing_is_written_meanwhile = lock(&self.maps);
        let superblock = self.superblock();
        let (slot, tenure) = superblock.slot_of(peer).ok_or_else(|| self.unknown_peer_error(peer))?;
        let geometry = superblock.geometry;
        let mut found = StoredDirtyMap::default();
        for page in 0..geometry.map_pages() {
            let newest = match read_newest_page(&*self.area, self.id, slot, tenure, page)? {
                Newest::Page(_, payload) => payload,
                Newest::Never => Vec::new(),
                Newest::Lost => {
                    found.unsure.push(page);
                    vec![u8::MAX; PAYLOAD]
                }
            };
            let mut words: Vec<u64> = newest.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
            words.resize(WORDS_PER_PAGE, 0);
            found.words.extend(words);
        }
        if superblock.maps_unsure {
            found.unsure = (0..geometry.map_pages()).collect();
            found.words.fill(u64::MAX);
        }
        found.truncate_to(geometry);
        Ok(found)
    }

    /// Resizes the volume. If the extent size changes, the maps are rewritten from `maps`, which must cover
    /// all peers in the new geometry. A power loss before that ends leaves all extents dirty.
    ///
    /// # Errors
    /// When the area fails.
    pub fn resize(&self, geometry: Geometry, maps: &BTreeMap<ServerName, Vec<u64>>) -> Result<(), AreaError> {
        if self.superblock().geometry.extent == geometry.extent {
            return self.store(|superblock| superblock.geometry = geometry);
        }
        {
            let mut pages = lock(&self.maps);
            self.store(|superblock| {
                superblock.geometry = geometry;
                superblock.maps_unsure = true;
                // A new tenure invalidates the pages of the old extent size.
                for peer in superblock.peers.iter_mut().flatten() {
                    superblock.tenures += 1;
                    peer.tenure = superblock.tenures;
                }
            })?;
            *pages = Default::default();
        }
        for peer in self.peers() {
            let words = maps.get(&peer).map(Vec::as_slice).unwrap_or_default();
            let pages: Vec<MapPage<'_>> = (0..geometry.map_pages())
                .map(|page| MapPage { page, words: page_words(words, page) })
                .collect();
            self.write_map_pages(&peer, &pages)?;
        }
        self.store(|superblock| superblock.maps_unsure = false)
    }

    fn unknown_peer_error(&self, peer: &ServerName) -> AreaError {
        let why = format!("{peer} has no dirty map here");
        self.error("use", std::io::Error::new(std::io::ErrorKind::NotFound, why))
    }
}

/// The words of a page, out of those of a whole map.
fn page_words(words: &[u64], page: u32) -> &[u64] {
    let start = usize::try_from(page).unwrap_or(usize::MAX).saturating_mul(WORDS_PER_PAGE).min(words.len());
    words.get(start..words.len().min(start + WORDS_PER_PAGE)).unwrap_or_default()
}

impl StoredDirtyMap {
    /// Clears the bits beyond the last extent.
    fn truncate_to(&mut self, geometry: Geometry) {
        let extents = geometry.extents();
        let word_count = usize::try_from(extents.div_ceil(64)).unwrap_or(usize::MAX);
        self.words.truncate(word_count);
        let over = extents % 64;
        if let Some(last) = self.words.last_mut().filter(|_| over > 0) {
            *last &= (1 << over) - 1;
        }
    }

    /// How many extents are dirty.
    #[must_use]
    pub fn dirty(&self) -> u64 {
        self.words.iter().map(|word| u64::from(word.count_ones())).sum()
    }
}

impl Pages {
    /// Reads the sequence numbers of all pages of a peer.
    pub fn read(
        area: &dyn Area,
        id: AreaId,
        slot: usize,
        tenure: u32,
        geometry: Geometry,
    ) -> Result<Self, AreaError> {
        let mut pages = Self::default();
        for page in 0..geometry.map_pages() {
            match read_newest_page(area, id, slot, tenure, page)? {
                Newest::Page(sequence, _) => pages.set_sequence(page, sequence),
                // The next two writes overwrite both copies.
                Newest::Never | Newest::Lost => pages.set_sequence(page, 0),
            }
        }
        Ok(pages)
    }

    fn newest_sequence(&self, page: u32) -> u64 {
        let at = usize::try_from(page).unwrap_or(usize::MAX);
        self.0.get(at).copied().unwrap_or_default()
    }

    fn set_sequence(&mut self, page: u32, sequence: u64) {
        let at = usize::try_from(page).unwrap_or_default();
        if self.0.len() <= at {
            self.0.resize(at + 1, 0);
        }
        if let Some(known) = self.0.get_mut(at) {
            *known = sequence;
        }
    }
}

enum Newest {
    Page(u64, Vec<u8>),
    Never,
    Lost,
}

fn read_newest_page(
    area: &dyn Area,
    id: AreaId,
    slot: usize,
    tenure: u32,
    page: u32,
) -> Result<Newest, AreaError> {
    let (mut newest, mut unreadable) = (Newest::Never, 0);
    for copy in 0..2 {
        match open(Kind::Map, &read_block(area, layout::map(slot, page, copy))?) {
            DecodedBlock::Whole(head, payload) if head.area == id && head.number == page => {
                let newer = match &newest {
                    Newest::Page(sequence, _) => *sequence < head.sequence,
                    Newest::Never | Newest::Lost => true,
                };
                // A page of an earlier tenure counts as blank.
                if head.tenure == tenure && newer {
                    newest = Newest::Page(head.sequence, payload);
                }
            }
            DecodedBlock::Blank => {}
            DecodedBlock::Whole(..) | DecodedBlock::Torn | DecodedBlock::Newer(_) | DecodedBlock::Strange => {
                unreadable += 1
            }
        }
    }
    // One torn copy is a write that never became durable. A power loss cannot tear both.
    Ok(if unreadable == 2 { Newest::Lost } else { newest })
}

/// The newest superblock that any page refers to.
pub fn newest_superblock(area: &dyn Area, id: AreaId, superblock: &Superblock) -> Result<u64, AreaError> {
    let mut newest = 0;
    for (slot, _) in superblock.peers.iter().enumerate().filter(|(_, peer)| peer.is_some()) {
        for page in 0..superblock.geometry.map_pages() {
            for copy in 0..2 {
                if let DecodedBlock::Whole(head, _) =
                    open(Kind::Map, &read_block(area, layout::map(slot, page, copy))?)
                    && head.area == id
                {
                    newest = newest.max(head.superblock);
                }
            }
        }
    }
    Ok(newest)
}

#[cfg(test)]
mod tests {
    use tasuki_core::mirror::geometry::MAP_PAGE_BITS;

    use super::*;

    #[test]
    fn a_page_is_whole_words_and_what_a_block_holds() {
        assert_eq!(MAP_PAGE_BITS, WORDS_PER_PAGE as u64 * 64);
    }
}
