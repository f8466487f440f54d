//! Resizes a replica.
//!
//! The new range is zeroed on every replica before it can be read, so it needs no resync. That happens in steps,
//! while writes continue. The management area is updated last: an earlier power loss leaves a volume of the old size in a longer data area.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use tasuki_core::mirror::{dirty_map::DirtyMap, geometry::Geometry};

use super::{Change, DiskError, ReplicaStore};

/// Other requests share the disk's queue with one piece at a time.
const PIECE_BYTES: u64 = 4 * 1024 * 1024;
const STEP: Duration = Duration::from_millis(250);

impl ReplicaStore {
    /// Takes one step in zeroing the data area from the volume's end up to `size`. Returns how far that is done.
    pub(in crate::path) async fn prepare_growth(self: &Arc<Self>, size: u64) -> Result<u64, DiskError> {
        // In its own task: a piece must not outlive the lock, or it could zero data of the grown volume.
        let copy = self.clone();
        tokio::spawn(async move { copy.zero_step(&mut *copy.zeroed_until.lock().await, size).await }).await?
    }

    async fn zero_step(&self, until: &mut u64, size: u64) -> Result<u64, DiskError> {
        let (began, room) = (Instant::now(), self.measure().await?);
        if room < size {
            let why = format!("the data area has {room} bytes, but the volume needs {size}");
            return Err(DiskError { why, full: true });
        }
        *until = (*until).min(room).max(self.geometry().size);
        while *until < size && began.elapsed() < STEP {
            let from = self.next_data(*until).await?.min(size);
            let length = (size - from).min(PIECE_BYTES);
            if length > 0 {
                self.change(from, Change::Trim(length)).await?;
            }
            *until = from + length;
        }
        self.flush().await?;
        Ok((*until).min(size))
    }

    /// Durably changes the geometry, and zeroes any new range. No write may be in flight.
    ///
    /// # Errors
    /// If the disk fails, or the data area is too short.
    pub async fn resize(self: &Arc<Self>, geometry: Geometry) -> Result<(), DiskError> {
        // In its own task, so that it completes even if the caller is cancelled.
        let copy = self.clone();
        tokio::spawn(async move { copy.resize_inner(geometry).await }).await?
    }

    async fn resize_inner(&self, geometry: Geometry) -> Result<(), DiskError> {
        let mut zeroed_until = self.zeroed_until.lock().await;
        let before = self.geometry();
        if before == geometry {
            return Ok(());
        }
        while before.size < geometry.size
            && self.zero_step(&mut zeroed_until, geometry.size).await? < geometry.size
        {}
        *zeroed_until = 0;
        let _no_log = self.log_lock.lock().await;
        let _no_pages = self.map_lock.lock().await;
        self.persist_peers().await?;
        let maps = {
            let journal = self.journal();
            let legs = journal.legs.iter().filter(|leg| !leg.is_removed());
            let words =
                legs.map(|leg| (leg.server.clone(), map_words(&converted(&leg.map, before, geometry))));
            words.collect::<BTreeMap<_, _>>()
        };
        self.with_management(move |it| it.resize(geometry, &maps)).await?;
        let mut journal = self.journal();
        for leg in &mut journal.legs {
            leg.map = converted(&leg.map, before, geometry);
        }
        journal.geometry = geometry;
        journal.activity.set_geometry(geometry);
        Ok(())
    }
}

/// Converts a dirty map to another extent size, dropping anything beyond the end.
fn converted(map: &DirtyMap, before: Geometry, geometry: Geometry) -> DirtyMap {
    let mut converted = DirtyMap::new(geometry.extents());
    let mut from = 0;
    while let Some((first, end)) = map.next_run(from, u64::MAX) {
        from = end;
        let (start, stop) = (first * before.extent, (end * before.extent).min(geometry.size));
        if start < stop {
            let (first, end) = geometry.extents_of(start, stop - start);
            converted.set(first, end);
        }
    }
    converted
}

fn map_words(map: &DirtyMap) -> Vec<u64> {
    let pages = map.extents().div_ceil(tasuki_core::mirror::geometry::MAP_PAGE_BITS);
    (0..u32::try_from(pages).unwrap_or(u32::MAX)).flat_map(|page| map.page(page).iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dirty_data_stays_dirty_in_larger_extents_and_in_a_shorter_volume() {
        let small = Geometry::of(32 << 30);
        let large = Geometry::of(33 << 30);
        assert_eq!((small.extent, large.extent), (4096, 8192));
        let mut map = DirtyMap::new(small.extents());
        map.set(3, 4);
        map.set(6, 9);
        map.set(small.extents() - 1, small.extents());
        let grown = converted(&map, small, large);
        let dirty: Vec<u64> = (0..8).filter(|extent| grown.contains(*extent)).collect();
        assert_eq!(dirty, [1, 3, 4]);
        assert!(grown.contains((32 << 30) / 8192 - 1) && !grown.contains((32 << 30) / 8192));
        let back = converted(&grown, large, Geometry::of(20 * 4096));
        assert_eq!((back.extents(), back.count()), (20, 6));
        assert_eq!(DirtyMap::from_words(large.extents(), &map_words(&grown)).count(), grown.count());
    }
}
