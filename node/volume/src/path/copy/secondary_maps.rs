//! The dirty maps that a secondary keeps for the other secondaries (R62).
//!
//! Every replica marks each change of its own data for every other replica, until it is told that the other has the same.
//! So the maps of any two replicas together cover all that differs between them, whichever server was the primary meanwhile.

use std::sync::Arc;

use tasuki_core::{ids::ServerName, mirror::dirty_map::DirtyMap};
use tasuki_storage::volume::{AreaError, Management, MapPage};

use super::{DiskError, ReplicaStore};

/// A confirmation that clears this much is stored at once, as after a long resync. Otherwise a crash would bring those bits
/// back. Fewer bits wait for the next write of the maps.
const STORED_CLEARING_BYTES: u64 = 256 << 20;

/// Marks everything as dirty if an older version has used this replica beside two others, and so kept no such maps.
pub(super) fn distrust_maps_of_older_version(management: &Management) -> Result<(), AreaError> {
    let superblock = management.superblock();
    if superblock.failed.is_some() || superblock.binding().is_none_or(|binding| binding.has_secondary_maps) {
        return Ok(());
    }
    let peers = management.peers();
    if peers.len() > 1 {
        let mut all = DirtyMap::new(superblock.geometry.extents());
        all.set(0, all.extents());
        let pages: Vec<_> =
            all.pages_set().into_iter().map(|page| MapPage { page, words: all.page(page) }).collect();
        peers.iter().try_for_each(|peer| management.write_map_pages(peer, &pages))?;
    }
    management.store(|superblock| superblock.bind().has_secondary_maps = true)
}

impl ReplicaStore {
    /// Durably marks the extents that a resync from `primary` will overwrite.
    ///
    /// Those that it finds equal are marked too. The replica may have been replaced or restored, so they need not be what
    /// the other secondaries last shared with it.
    pub(in crate::path) async fn mark_resync(
        self: &Arc<Self>,
        primary: &ServerName,
        spans: &[(u64, u64)],
    ) -> Result<(), DiskError> {
        if !self.journal().mark_resync(primary, spans) {
            return Ok(());
        }
        self.keep_maps(false).await?;
        if spans.contains(&(0, self.geometry().extents())) {
            // After a restore, these counters would make the others refuse this replica as a primary (R50).
            let primary = primary.clone();
            self.change_binding(move |binding| binding.counters.retain(|peer, _| *peer == primary)).await?;
        }
        Ok(())
    }

    /// Clears the dirty maps for these secondaries, except for the writes since the checkpoint.
    /// Returns `false` if the checkpoint is void.
    pub(in crate::path) fn confirm_checkpoint(self: &Arc<Self>, peers: &[ServerName]) -> bool {
        let dirty_extents = || peers.iter().map(|peer| self.differing(peer)).sum::<u64>();
        let before = dirty_extents();
        let is_confirmed = self.journal().confirm_checkpoint(peers);
        if before.saturating_sub(dirty_extents()) * self.geometry().extent >= STORED_CLEARING_BYTES {
            let copy = self.clone();
            tokio::spawn(async move { drop(copy.keep_maps(true).await) });
        }
        is_confirmed
    }
}
