//! The in-memory table of the activity log: the regions of a volume that are being written. After a crash,
//! only these may differ between the replicas (R29).
//!
//! ```text
//!            enter                 logged                  settled: flushed everywhere, or recorded
//!  (out) ────────────► Wanted ────────────► In, used ──► In, idle ───────────────────────► (out)
//! ```
//!
//! A region is written only while it is `In`, that is, while a log on disk lists it. It is evicted only when
//! its writes are on every disk, or its dirty bits are durable. The log on disk lists an evicted region until
//! it is next written, which is harmless.
//!
//! A long table is stored as a bitmap, in which the regions of a large volume share bits. A region whose bit is set
//! already is `In` at once.

use std::collections::BTreeMap;

use super::geometry::{Geometry, LOG_SLOTS};

/// Writes are numbered from one.
pub type WriteNumber = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Region {
    /// The log on disk covers it, and so does any that is being written.
    logged: bool,
    /// Writes in flight.
    in_flight: u32,
    /// The last write in it.
    last_write: WriteNumber,
    /// The value of `uses` at its last use, for LRU eviction.
    last_used: u64,
}

#[derive(Clone, Debug)]
pub struct Activity {
    limit: usize,
    regions: BTreeMap<u32, Region>,
    use_counter: u64,
    regions_per_bit: u32,
    /// The log on disk is a bitmap with these bits, and so is any that is being written.
    is_bitmap: bool,
}

/// Whether a write may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// Yes: all its regions are in the log. They are in use now.
    In,
    /// Its regions have slots, but the log has to be written first.
    Log,
    /// No slot is free until some regions settle.
    Full,
}

impl Activity {
    /// A table of at most `limit` regions.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            limit: limit.max(2),
            regions: BTreeMap::new(),
            use_counter: 0,
            regions_per_bit: 1,
            is_bitmap: false,
        }
    }

    /// Sets the limit and the bitmap's granularity. No log may be on its way to the disk.
    pub fn set_geometry(&mut self, geometry: Geometry) {
        self.set_limit(geometry.log_slots());
        (self.regions_per_bit, self.is_bitmap) = (geometry.regions_per_log_bit(), false);
    }

    /// Changes the limit. If that is lower, the next write evicts the surplus.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit.max(2);
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.regions.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.regions.is_empty()
    }

    /// Admits a write to the regions `first..end`. With [`Entry::In`] they are in use until [`Self::leave`];
    /// otherwise the caller retries later. `settled` says whether an idle region may be evicted: its writes
    /// up to the given one are flushed everywhere, or durably recorded as dirty.
    pub fn enter(
        &mut self,
        first: u32,
        end: u32,
        mut settled: impl FnMut(u32, WriteNumber) -> bool,
    ) -> Entry {
        self.use_counter += 1;
        let uses = self.use_counter;
        let missing: Vec<u32> = (first..end).filter(|region| !self.regions.contains_key(region)).collect();
        let surplus = (self.regions.len() + missing.len()).saturating_sub(self.limit);
        if surplus > 0 {
            let mut idle: Vec<(u64, u32, WriteNumber)> = self
                .regions
                .iter()
                .filter(|(at, it)| it.in_flight == 0 && it.logged && !(first..end).contains(at))
                .map(|(at, it)| (it.last_used, *at, it.last_write))
                .collect();
            idle.sort_unstable();
            let leaving: Vec<u32> = idle
                .into_iter()
                .filter(|(_, region, last)| settled(*region, *last))
                .map(|(_, region, _)| region)
                .take(surplus.max(self.limit / 16))
                .collect();
            if leaving.len() < surplus {
                return Entry::Full;
            }
            for region in leaving {
                self.regions.remove(&region);
            }
            self.is_bitmap &= self.len() > LOG_SLOTS;
        }
        for region in missing {
            let logged = self.is_bit_set(region);
            self.regions.insert(region, Region { logged, in_flight: 0, last_write: 0, last_used: uses });
        }
        let mut entry = Entry::In;
        for (_, it) in self.regions.range_mut(first..end) {
            it.last_used = uses;
            if !it.logged {
                entry = Entry::Log;
            }
        }
        if entry == Entry::In {
            for (_, it) in self.regions.range_mut(first..end) {
                it.in_flight += 1;
            }
        }
        entry
    }

    fn is_bit_set(&self, region: u32) -> bool {
        let first = region - region % self.regions_per_bit;
        let sharing = first..first.saturating_add(self.regions_per_bit);
        self.is_bitmap && self.regions.range(sharing).any(|(_, it)| it.logged)
    }

    /// Records the number of an admitted write.
    pub fn write(&mut self, first: u32, end: u32, number: WriteNumber) {
        for (_, it) in self.regions.range_mut(first..end) {
            it.last_write = it.last_write.max(number);
        }
    }

    /// Ends a write.
    pub fn leave(&mut self, first: u32, end: u32) {
        for (_, it) in self.regions.range_mut(first..end) {
            it.in_flight = it.in_flight.saturating_sub(1);
        }
    }

    /// The regions to log, sorted. Write them, then call [`Self::logged`] with the same list, before the next
    /// table is taken.
    #[must_use]
    pub fn table(&self) -> Vec<u32> {
        self.regions.keys().copied().collect()
    }

    /// A log with these regions is on the disk.
    pub fn logged(&mut self, table: &[u32]) {
        for (region, it) in self.regions.iter_mut().filter(|(_, it)| !it.logged) {
            it.logged = table.binary_search(region).is_ok();
        }
        self.is_bitmap = table.len().min(self.len()) > LOG_SLOTS;
    }

    /// Evicts every idle region that has settled. Returns whether the table is empty.
    pub fn settle(&mut self, mut settled: impl FnMut(u32, WriteNumber) -> bool) -> bool {
        self.regions.retain(|region, it| it.in_flight > 0 || !it.logged || !settled(*region, it.last_write));
        self.is_bitmap &= self.len() > LOG_SLOTS;
        self.regions.is_empty()
    }

    /// The idle regions: those to flush or record when the table is full.
    #[must_use]
    pub fn idle(&self) -> Vec<u32> {
        self.regions.iter().filter(|(_, it)| it.in_flight == 0).map(|(at, _)| *at).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(activity: &mut Activity) {
        let table = activity.table();
        activity.logged(&table);
    }

    #[test]
    fn r29_a_write_begins_only_when_the_log_names_its_regions() {
        let mut it = Activity::new(4);
        assert_eq!(it.enter(0, 2, |_, _| true), Entry::Log);
        let before = it.table();
        assert_eq!(it.enter(2, 3, |_, _| true), Entry::Log);
        it.logged(&before);
        assert_eq!(it.enter(0, 2, |_, _| true), Entry::In);
        assert_eq!(it.enter(1, 3, |_, _| true), Entry::Log, "2 came after that table");
        log(&mut it);
        assert_eq!(it.enter(1, 3, |_, _| true), Entry::In);
    }

    #[test]
    fn r29_used_or_unsettled_regions_stay_and_the_least_recently_used_goes() {
        let mut it = Activity::new(3);
        for region in 0..3 {
            it.enter(region, region + 1, |_, _| true);
            log(&mut it);
            assert_eq!(it.enter(region, region + 1, |_, _| true), Entry::In);
            it.write(region, region + 1, u64::from(region) + 1);
        }
        assert_eq!(it.enter(9, 10, |_, _| true), Entry::Full, "all are used");
        it.leave(0, 1);
        it.leave(1, 2);
        assert_eq!(it.enter(9, 10, |_, last| last > 2), Entry::Full, "neither has settled");
        assert_eq!(it.enter(9, 10, |_, _| true), Entry::Log);
        assert_eq!(it.table(), [1, 2, 9]);
        log(&mut it);
        assert!(!it.settle(|_, _| true), "2 is used");
        assert_eq!(it.table(), [2]);
    }

    #[test]
    fn no_region_is_evicted_before_a_log_has_named_it() {
        let mut it = Activity::new(2);
        it.enter(0, 2, |_, _| true);
        assert_eq!(it.enter(5, 6, |_, _| true), Entry::Full);
    }
}
