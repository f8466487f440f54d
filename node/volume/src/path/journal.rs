//! A replica's bookkeeping of writes: the activity log, each peer's dirty map, and the unflushed writes. No
//! I/O: [`super::copy`] persists it.

mod secondary;

use std::collections::{BTreeSet, VecDeque};

use tasuki_core::{
    ids::ServerName,
    mirror::{
        activity::{Activity, Entry},
        dirty_map::DirtyMap,
        geometry::Geometry,
    },
};

/// Unflushed writes that are tracked individually. Older ones are tracked only by their extents.
const MAX_TRACKED_WRITES: usize = 32 * 1024;
/// Unflushed extents that force a flush, since a lost peer would have to resync all of them.
const MAX_UNFLUSHED_EXTENTS: u64 = 1024 * 1024;

/// A write that a power loss could still undo.
#[derive(Clone, Copy, Debug)]
struct UnflushedWrite {
    number: u64,
    first: u64,
    end: u64,
}

/// Writes that a disk, local or remote, may have only in its cache.
#[derive(Debug, Default)]
struct Unflushed {
    recent: VecDeque<UnflushedWrite>,
    /// Overflow of `recent`.
    overflow: Option<UnflushedOverflow>,
}

/// Extents of older writes, and the number of the last of these.
#[derive(Debug)]
struct UnflushedOverflow {
    map: DirtyMap,
    through: u64,
}

impl Unflushed {
    fn push(&mut self, number: u64, (first, end): (u64, u64), extents: u64) {
        if let Some(last) = self.recent.back_mut().filter(|last| last.first <= first && first <= last.end) {
            // Merge an adjacent or repeated write, under the later number.
            last.end = last.end.max(end);
            last.number = number;
            return;
        }
        self.recent.push_back(UnflushedWrite { number, first, end });
        if self.recent.len() > MAX_TRACKED_WRITES
            && let Some(oldest) = self.recent.pop_front()
        {
            let old = self
                .overflow
                .get_or_insert_with(|| UnflushedOverflow { map: DirtyMap::new(extents), through: 0 });
            old.map.set(oldest.first, oldest.end);
            old.through = oldest.number;
        }
    }

    fn flushed(&mut self, through: u64) {
        // Drop them only when all are flushed: which write last touched an extent is not known.
        self.overflow.take_if(|old| old.through <= through);
        while self.recent.front().is_some_and(|it| it.number <= through) {
            self.recent.pop_front();
        }
    }

    fn spans(&self) -> Vec<(u64, u64)> {
        let mut spans = Vec::with_capacity(self.recent.len());
        if let Some(old) = &self.overflow {
            let mut from = 0;
            while let Some((first, end)) = old.map.next_run(from, u64::MAX) {
                spans.push((first, end));
                from = end;
            }
        }
        spans.extend(self.recent.iter().map(|it| (it.first, it.end)));
        spans
    }

    fn is_over_limit(&self) -> bool {
        self.overflow.as_ref().is_some_and(|old| old.map.count() > MAX_UNFLUSHED_EXTENTS)
    }
}

/// The bookkeeping for one peer.
#[derive(Debug)]
pub struct Leg {
    pub server: ServerName,
    /// The extents that it lacks.
    pub map: DirtyMap,
    /// Writes are being sent to it.
    receives_writes: bool,
    /// Every write up to this number is durable there, or in its dirty map.
    flushed: u64,
    unflushed: Unflushed,
    /// It no longer has a replica, so its map is not stored.
    is_removed: bool,
}

impl Leg {
    fn new(server: ServerName, map: DirtyMap) -> Self {
        Self {
            server,
            map,
            receives_writes: false,
            flushed: 0,
            unflushed: Unflushed::default(),
            is_removed: false,
        }
    }

    pub(super) fn is_removed(&self) -> bool {
        self.is_removed
    }
}

/// The bookkeeping of one replica.
#[derive(Debug)]
pub struct Journal {
    pub geometry: Geometry,
    /// The activity log: the regions that may be written.
    pub activity: Activity,
    pub legs: Vec<Leg>,
    /// The last write's number.
    last_write: u64,
    /// Writes that the local disk has not completed.
    pending: BTreeSet<u64>,
    /// Every write up to this number is durable locally.
    flushed: u64,
    local: Unflushed,
    /// On a secondary, until the primary confirms it (R62).
    checkpoint: Option<secondary::Checkpoint>,
    /// A safety rule that a test has disabled.
    #[cfg(feature = "planted")]
    pub planted: Option<super::Planted>,
}

impl Journal {
    /// For these peers, with their persisted dirty maps.
    pub fn new(geometry: Geometry, peers: Vec<(ServerName, DirtyMap)>) -> Self {
        let mut activity = Activity::new(geometry.log_slots());
        activity.set_geometry(geometry);
        Self {
            geometry,
            activity,
            legs: peers.into_iter().map(|(server, map)| Leg::new(server, map)).collect(),
            last_write: 0,
            pending: BTreeSet::new(),
            flushed: 0,
            local: Unflushed::default(),
            checkpoint: None,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }

    /// Adds and removes peers. Legs keep their indices.
    pub(super) fn set_peers(&mut self, peers: &BTreeSet<ServerName>, lacks_all: bool) {
        let (extents, known) = (self.geometry.extents(), self.peers());
        for server in peers.difference(&known) {
            let mut map = DirtyMap::new(extents);
            map.set(0, if lacks_all { extents } else { 0 });
            match self.legs.iter_mut().find(|leg| leg.server == *server) {
                Some(leg) => leg.map = map,
                None => self.legs.push(Leg { flushed: self.last_write, ..Leg::new(server.clone(), map) }),
            }
        }
        self.legs.iter_mut().for_each(|leg| leg.is_removed = !peers.contains(&leg.server));
    }

    pub(super) fn peers(&self) -> BTreeSet<ServerName> {
        self.legs.iter().filter(|leg| !leg.is_removed).map(|leg| leg.server.clone()).collect()
    }

    /// The index of a peer's leg.
    pub fn slot(&self, server: &ServerName) -> Option<usize> {
        self.legs.iter().position(|leg| leg.server == *server)
    }

    /// Marks the regions of an old activity log dirty for every peer.
    pub fn fold(&mut self, regions: impl IntoIterator<Item = u32>) {
        for region in regions {
            let (first, end) = self.geometry.extents_in(region);
            for leg in &mut self.legs {
                leg.map.set(first, end);
            }
        }
    }

    /// May a write begin in these regions? See [`Activity::enter`].
    pub fn enter(&mut self, first: u32, end: u32) -> Entry {
        #[cfg(feature = "planted")]
        if self.planted == Some(super::Planted::R29NoLog) {
            return Entry::In;
        }
        #[cfg(feature = "planted")]
        if self.planted == Some(super::Planted::R29LeavesEarly) {
            return self.activity.enter(first, end, |_, _| true);
        }
        let Self { activity, legs, geometry, flushed, .. } = self;
        activity.enter(first, end, |region, last| is_settled(legs, geometry, *flushed, region, last))
    }

    /// Removes settled regions from the activity log. Returns whether it is empty.
    pub fn settle(&mut self) -> bool {
        let Self { activity, legs, geometry, flushed, .. } = self;
        activity.settle(|region, last| is_settled(legs, geometry, *flushed, region, last))
    }

    /// Registers a write in regions that it has entered, and returns its number. Its extents become dirty for
    /// each peer that it is not sent to.
    pub fn begin(&mut self, extents: (u64, u64), regions: (u32, u32)) -> u64 {
        self.last_write += 1;
        self.activity.write(regions.0, regions.1, self.last_write);
        self.pending.insert(self.last_write);
        let all = self.geometry.extents();
        self.local.push(self.last_write, extents, all);
        for leg in &mut self.legs {
            if leg.receives_writes {
                leg.unflushed.push(self.last_write, extents, all);
            } else {
                leg.map.set(extents.0, extents.1);
                leg.flushed = self.last_write;
            }
        }
        self.last_write
    }

    /// The local write has completed or failed.
    pub fn local_done(&mut self, number: u64) {
        self.pending.remove(&number);
    }

    /// The last write's number.
    pub fn number(&self) -> u64 {
        self.last_write
    }

    /// The number up to which all local writes have completed, and which a flush would cover now.
    pub fn finished(&self) -> u64 {
        self.pending.first().map_or(self.last_write, |first| first - 1)
    }

    /// Whether all writes up to `number` are durable locally.
    pub fn is_flushed(&self, number: u64) -> bool {
        self.flushed >= number
    }

    /// Records a completed local flush.
    pub fn local_flushed(&mut self, through: u64) {
        self.flushed = self.flushed.max(through);
        self.local.flushed(through);
    }

    /// The extents that the local disk may lose if it fails.
    pub fn local_unflushed(&self) -> Vec<(u64, u64)> {
        self.local.spans()
    }

    /// Starts sending writes to this peer.
    pub fn join(&mut self, slot: usize) {
        if let Some(leg) = self.legs.get_mut(slot) {
            leg.receives_writes = true;
            leg.flushed = self.last_write;
        }
    }

    /// Stops sending writes to this peer. Its unflushed writes become dirty (R29).
    pub fn part(&mut self, slot: usize) {
        #[cfg(feature = "planted")]
        let forget = self.planted == Some(super::Planted::R29ForgetUnflushed);
        #[cfg(not(feature = "planted"))]
        let forget = false;
        let number = self.last_write;
        if let Some(leg) = self.legs.get_mut(slot) {
            leg.receives_writes = false;
            for (first, end) in std::mem::take(&mut leg.unflushed).spans() {
                if !forget {
                    leg.map.set(first, end);
                }
            }
            leg.flushed = number;
        }
    }

    /// Records that the peer has flushed all writes up to `through`.
    pub fn peer_flushed(&mut self, slot: usize, through: u64) {
        if let Some(leg) = self.legs.get_mut(slot) {
            leg.flushed = leg.flushed.max(through);
            leg.unflushed.flushed(through);
        }
    }

    /// Whether too many extents are unflushed.
    pub fn needs_flush(&self) -> bool {
        self.local.is_over_limit() || self.legs.iter().any(|leg| leg.unflushed.is_over_limit())
    }
}

/// Whether a region's writes up to `last` are durable on every disk, or durably marked dirty (R29).
fn is_settled(legs: &[Leg], geometry: &Geometry, flushed: u64, region: u32, last: u64) -> bool {
    let (first, end) = geometry.extents_in(region);
    flushed >= last
        && legs.iter().all(|leg| leg.flushed >= last && (leg.is_removed || leg.map.is_kept(first, end)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn journal() -> Journal {
        let geometry = Geometry::of(64 << 20);
        Journal::new(geometry, vec![(ServerName::from("lala"), DirtyMap::new(geometry.extents()))])
    }

    fn write(it: &mut Journal, extent: u64) -> u64 {
        while it.enter(0, 1) != Entry::In {
            let table = it.activity.table();
            it.activity.logged(&table);
        }
        let number = it.begin((extent, extent + 1), (0, 1));
        it.local_done(number);
        it.activity.leave(0, 1);
        number
    }

    #[test]
    fn r29_unflushed_writes_are_missing_on_the_peer_when_the_stream_ends() {
        let mut it = journal();
        it.join(0);
        let one = write(&mut it, 1);
        it.peer_flushed(0, one);
        write(&mut it, 5);
        assert!(it.legs[0].map.is_empty());
        it.part(0);
        assert!(it.legs[0].map.contains(5) && !it.legs[0].map.contains(1));
        write(&mut it, 7);
        assert!(it.legs[0].map.contains(7));
    }

    #[test]
    fn r29_more_writes_than_are_remembered_one_by_one_are_remembered_as_extents_until_they_are_flushed() {
        let mut it = journal();
        it.join(0);
        let (mut early, last) = (0, MAX_TRACKED_WRITES as u64 + 100);
        // Not adjacent, so that each is tracked separately.
        for count in 0..last {
            let number = write(&mut it, count % 500 * 2);
            if count == 50 {
                early = number;
            }
        }
        assert!(!it.needs_flush());
        it.peer_flushed(0, early);
        it.local_flushed(early);
        let spans: BTreeSet<u64> = it.local_unflushed().into_iter().map(|(first, _)| first).collect();
        assert_eq!(spans.len(), 500, "a flush of some of the old ones forgets none");
        let number = it.number();
        it.local_flushed(number);
        assert!(it.local_unflushed().is_empty());
        it.part(0);
        assert_eq!(it.legs[0].map.count(), 500);
    }

    #[test]
    fn r29_a_region_stays_in_the_log_until_both_legs_are_flushed_or_its_bits_are_kept() {
        let mut it = journal();
        it.join(0);
        let one = write(&mut it, 1);
        assert!(!it.settle());
        it.local_flushed(one);
        assert!(!it.settle(), "the peer has not flushed it");
        it.part(0);
        assert!(!it.settle(), "it is recorded, but not durably");
        it.legs[0].map.keep(0);
        assert!(!it.settle(), "it is being written");
        it.legs[0].map.kept(0);
        assert!(it.settle());
    }

    #[test]
    fn a_flush_covers_what_the_own_disk_has_finished() {
        let mut it = journal();
        it.join(0);
        it.enter(0, 1);
        let table = it.activity.table();
        it.activity.logged(&table);
        it.enter(0, 1);
        let one = it.begin((1, 2), (0, 1));
        let two = it.begin((2, 3), (0, 1));
        it.local_done(two);
        assert_eq!(it.finished(), one - 1);
        it.local_done(one);
        assert_eq!(it.finished(), two);
    }
}
