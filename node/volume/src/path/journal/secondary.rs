//! The bookkeeping of a secondary: what a diskless primary lacks (R27), and what the other secondaries may lack (R62).

use tasuki_core::{ids::ServerName, mirror::geometry::Geometry};

use super::{Journal, Leg, Unflushed};

/// A point in the primary's stream, which the primary may later confirm to be durable on other secondaries.
#[derive(Debug)]
pub(super) struct Checkpoint {
    /// A growth may change the size of the extents.
    geometry: Geometry,
    later_writes: Unflushed,
}

impl Journal {
    #[doc(hidden)] // A secondary now marks a write when it arrives, and registers it once its regions are logged.
    pub fn begin_for(&mut self, slot: usize, extents: (u64, u64), regions: (u32, u32)) -> u64 {
        if let Some(leg) = self.legs.get_mut(slot) {
            leg.map.set(extents.0, extents.1);
        }
        self.begin_as_secondary(regions)
    }

    /// Registers a write in regions that it has entered, and returns its number.
    pub(in crate::path) fn begin_as_secondary(&mut self, regions: (u32, u32)) -> u64 {
        self.last_write += 1;
        self.activity.write(regions.0, regions.1, self.last_write);
        self.pending.insert(self.last_write);
        for leg in self.legs.iter_mut().filter(|leg| !leg.receives_writes) {
            leg.flushed = self.last_write;
        }
        self.last_write
    }

    fn other_secondaries(&mut self, primary: &ServerName) -> impl Iterator<Item = &mut Leg> {
        self.legs.iter_mut().filter(move |leg| !leg.is_removed && leg.server != *primary)
    }

    /// Whether the stored dirty maps for the other secondaries name these extents already. Always true in a pair.
    pub(in crate::path) fn is_stored_for_secondaries(
        &mut self,
        primary: &ServerName,
        (first, end): (u64, u64),
    ) -> bool {
        // The next confirmation would clear them.
        let may_be_cleared = self.checkpoint.is_some();
        self.other_secondaries(primary).all(|leg| {
            !may_be_cleared
                && leg.map.is_kept(first, end)
                && (first..end).all(|extent| leg.map.contains(extent))
        })
    }

    /// Marks a write, in the order of the stream. The activity log covers it until the maps are stored.
    pub(in crate::path) fn mark_for_secondaries(&mut self, primary: &ServerName, extents: (u64, u64)) {
        for leg in self.other_secondaries(primary) {
            leg.map.set(extents.0, extents.1);
        }
        if let Some(checkpoint) = &mut self.checkpoint {
            checkpoint.later_writes.push(self.last_write, extents, checkpoint.geometry.extents());
        }
    }

    /// Marks the extents of a resync, which voids the checkpoint. Returns whether there is another secondary.
    pub(in crate::path) fn mark_resync(&mut self, primary: &ServerName, spans: &[(u64, u64)]) -> bool {
        self.checkpoint = None;
        for leg in self.other_secondaries(primary) {
            for (first, end) in spans {
                leg.map.set(*first, *end);
            }
        }
        self.other_secondaries(primary).next().is_some()
    }

    /// Begins a checkpoint, unless this replica does not mark its writes for all of `peers` yet.
    pub(in crate::path) fn begin_checkpoint(&mut self, peers: &[ServerName]) -> bool {
        let known = self.peers();
        let checkpoint = Checkpoint { geometry: self.geometry, later_writes: Unflushed::default() };
        self.checkpoint = peers.iter().all(|peer| known.contains(peer)).then_some(checkpoint);
        self.checkpoint.is_some()
    }

    /// These peers durably have all that this replica had at the checkpoint. Returns `false` if that is void.
    pub(in crate::path) fn confirm_checkpoint(&mut self, peers: &[ServerName]) -> bool {
        let Some(checkpoint) = self.checkpoint.take().filter(|it| it.geometry == self.geometry) else {
            return false;
        };
        let later_writes = checkpoint.later_writes.spans();
        for leg in self.legs.iter_mut().filter(|leg| peers.contains(&leg.server)) {
            leg.map.clear(0, leg.map.extents());
            for (first, end) in &later_writes {
                leg.map.set(*first, *end);
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use tasuki_core::mirror::dirty_map::DirtyMap;

    use super::*;

    /// The journal of lala, whose primary is kiki.
    fn journal() -> Journal {
        let geometry = Geometry::of(64 << 20);
        Journal::new(
            geometry,
            ["kiki", "mimi"].map(|peer| (peer.into(), DirtyMap::new(geometry.extents()))).into(),
        )
    }

    fn write(journal: &mut Journal, extent: u64) {
        journal.mark_for_secondaries(&"kiki".into(), (extent, extent + 1));
    }

    fn dirty(journal: &Journal, slot: usize) -> Vec<u64> {
        (0..16).filter(|extent| journal.legs[slot].map.contains(*extent)).collect()
    }

    #[test]
    fn r62_a_confirmation_leaves_the_writes_after_its_checkpoint_dirty() {
        let (mut journal, mimi) = (journal(), ["mimi".into()]);
        write(&mut journal, 1);
        write(&mut journal, 3);
        assert!(journal.begin_checkpoint(&mimi));
        write(&mut journal, 3);
        write(&mut journal, 7);
        assert_eq!((dirty(&journal, 0), dirty(&journal, 1)), (vec![], vec![1, 3, 7]));
        assert!(journal.confirm_checkpoint(&mimi));
        assert_eq!(dirty(&journal, 1), [3, 7]);
        assert!(!journal.confirm_checkpoint(&mimi), "a checkpoint is confirmed once");
    }

    #[test]
    fn r62_a_resync_or_an_unknown_peer_voids_a_checkpoint() {
        let (mut journal, mimi) = (journal(), ["mimi".into()]);
        assert!(journal.begin_checkpoint(&mimi));
        assert!(journal.mark_resync(&"kiki".into(), &[(2, 4)]));
        assert!(!journal.confirm_checkpoint(&mimi));
        assert!(!journal.begin_checkpoint(&["mimi".into(), "momo".into()]));
        assert!(!journal.confirm_checkpoint(&mimi));
        assert_eq!(dirty(&journal, 1), [2, 3]);
    }

    #[test]
    fn r62_only_stored_bits_that_no_confirmation_can_clear_spare_the_activity_log() {
        let (mut journal, kiki) = (journal(), ServerName::from("kiki"));
        journal.mark_resync(&kiki, &[(2, 4)]);
        assert!(!journal.is_stored_for_secondaries(&kiki, (2, 4)));
        journal.legs[1].map.keep(0);
        journal.legs[1].map.kept(0);
        assert!(journal.is_stored_for_secondaries(&kiki, (2, 4)));
        assert!(!journal.is_stored_for_secondaries(&kiki, (2, 5)));
        journal.begin_checkpoint(&["mimi".into()]);
        assert!(!journal.is_stored_for_secondaries(&kiki, (2, 4)));
    }
}
