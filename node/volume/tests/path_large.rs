//! The activity log of a volume that is so large that its regions share the bits of the stored log (R29).

use std::sync::Arc;

use tasuki_core::{
    ids::Epoch,
    mirror::{
        activity::Entry,
        geometry::{Geometry, LOG_SLOTS},
    },
};
use tasuki_storage::volume::{Management, MemoryArea, Owner};
use tasuki_volume::path::{ReplicaStore, journal::Journal};

use crate::path_common::run;

/// The regions in each bit, at 2 TiB.
const PER_BIT: u32 = 17;

struct Log {
    journal: Journal,
    area: MemoryArea,
    management: Management,
}

fn owner() -> Owner {
    Owner { lineage: "line".into(), volume: "data".into(), server: "kiki".into() }
}

impl Log {
    /// Has stored one region of each of the first `bits` bits.
    fn with(bits: usize) -> Self {
        let (geometry, area) = (Geometry::of(2 << 40), MemoryArea::new(10 << 20));
        let management = Management::create(Arc::new(area.clone()), &owner(), geometry).unwrap();
        let mut log = Self { journal: Journal::new(geometry, Vec::new()), area, management };
        assert!((0..).take(bits).all(|bit| !log.admits(bit * PER_BIT + 5)));
        log.store(&log.journal.activity.table());
        log
    }

    fn store(&mut self, table: &[u32]) {
        self.management.log(table).unwrap();
        self.journal.activity.logged(table);
    }

    /// Whether a write may begin at once.
    fn admits(&mut self, region: u32) -> bool {
        let entry = self.journal.enter(region, region + 1);
        self.journal.activity.leave(region, region + 1);
        entry == Entry::In
    }
}

#[test]
fn r29_a_write_needs_no_metadata_exactly_if_a_crash_would_resync_its_region() {
    for (bits, resynced) in [(LOG_SLOTS, LOG_SLOTS), (LOG_SLOTS + 1, (LOG_SLOTS + 1) * PER_BIT as usize)] {
        let mut log = Log::with(bits);
        let reopened = Management::open(Arc::new(log.area.clone()), &owner()).unwrap();
        let active: Vec<u32> = reopened.active().regions().collect();
        assert_eq!(active.len(), resynced);
        for region in 990 * PER_BIT..1010 * PER_BIT {
            assert_eq!(log.admits(region), active.contains(&region), "region {region} with {bits} bits");
        }
    }
}

#[test]
fn r29_no_bit_is_shared_while_the_next_log_may_be_a_list_or_have_other_bits() {
    let changes: [fn(&mut Log); 4] = [
        |log| assert!(!log.journal.activity.settle(|region, _| region == 5)),
        |log| log.journal.activity.set_limit(LOG_SLOTS + 1),
        |log| log.journal.activity.set_geometry(Geometry::of(4 << 40)),
        |log| {
            let table = log.journal.activity.table();
            log.journal.activity.settle(|region, _| region == 5);
            log.store(&table);
        },
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let mut log = Log::with(LOG_SLOTS + 1);
        change(&mut log);
        assert!(!log.admits(500 * PER_BIT + 6), "case {case}");
    }
}

#[test]
fn a_new_epoch_begins_with_a_log_that_was_filled_before_a_growth() {
    let (before, after) = (Geometry::of(120 << 30), Geometry::of(130 << 30));
    let area = || Arc::new(MemoryArea::new(10 << 20));
    let management = Management::create(area(), &owner(), after).unwrap();
    let copy = Arc::new(ReplicaStore::open(area(), management, &[].into()).unwrap());
    {
        let activity = &mut copy.journal().activity;
        activity.set_geometry(before);
        activity.enter(0, 5000, |_, _| true);
        activity.logged(&activity.table());
        activity.set_geometry(after);
    }
    run(copy.begin_primary(Epoch(2))).unwrap();
}
