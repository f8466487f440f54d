//! The source's side of a resync.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use tasuki_core::mirror::{
    LinkState, bad_blocks::BLOCK_SIZE, consistency::ConsistencyGroup, resync::RUN, state::PeerMode, wire,
};

use super::{MAX_RUNS_IN_FLIGHT, ResyncProgress, sums};
use crate::path::{
    copy::DiskError,
    events::VolumeEvent,
    frame::{Body, MAX_SPANS_PER_FRAME, Query},
    lacking::lacking,
    options::lacks,
    primary::{Engine, Session},
    ranges::RangeGuard,
    secondary::saved,
    work::work,
};

/// Bytes after which the target flushes and their dirty bits are cleared.
const FLUSH_INTERVAL_BYTES: u64 = 64 * 1024 * 1024;
/// Bytes per checksum.
const CHECKSUM_CHUNK_BYTES: u32 = 4096;
/// A shorter hole is not worth a query.
const MIN_HOLE_BYTES: u64 = 2 * RUN;
/// In a full resync, checksums are no longer worth requesting after this many runs in a row that mostly differ.
const MAX_MISSES: u32 = 16;
/// Then one run in this many is compared, until one is mostly equal.
const RUNS_PER_TRIAL: u32 = 64;

/// The pause before a resync tries again to read a block that the target cannot mark as lost.
const BAD_BLOCK_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Why a resync stops.
enum ResyncError {
    /// The stream has ended, which is reported separately.
    Stream,
    Disk(DiskError),
}

impl From<DiskError> for ResyncError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

/// Decides from recent results whether to request checksums from the target.
#[derive(Default)]
struct ChecksumHeuristic {
    /// A partial resync covers whole extents and regions, of which little may differ.
    always: bool,
    misses: Cell<u32>,
    calls: Cell<u32>,
}

impl ChecksumHeuristic {
    fn should_compare(&self) -> bool {
        self.calls.set(self.calls.get().wrapping_add(1));
        self.always || self.misses.get() < MAX_MISSES || self.calls.get().is_multiple_of(RUNS_PER_TRIAL)
    }

    fn record(&self, equal: bool) {
        self.misses.set(if equal { 0 } else { self.misses.get().saturating_add(1) });
    }
}

impl Engine {
    /// Begins a resync (R30); it ends with `Synced`, or with its stream. The pause of an earlier one does not apply.
    pub fn start_resync(self: &Rc<Self>, slot: usize, full: bool, save: bool) {
        let engine = self.clone();
        let work = work(async move {
            let Some(session) = engine.session(slot) else { return };
            match engine.resync(slot, &session, full, save).await {
                Ok(()) => {
                    let peer = engine.name_of(slot);
                    engine.set_progress(slot, None, None);
                    engine.shared.tell(VolumeEvent::Synced { peer });
                }
                Err(ResyncError::Stream) => {}
                Err(ResyncError::Disk(why)) => engine.disk_failed(&why),
            }
        });
        if let Some(peer) = self.peers.borrow_mut().get_mut(slot) {
            peer.stop_work();
            peer.resting.rests.set(false);
            peer.work = Some(work.abort_handle());
        }
    }

    /// Pauses or resumes a resync.
    pub fn pause_resync(&self, slot: usize, rest: bool) {
        if let Some(peer) = self.peers.borrow_mut().get_mut(slot) {
            peer.resting.rests.set(rest);
            peer.resting.changed.notify_waiters();
            if peer.sync_link.is_some() {
                peer.sync_link = Some(if rest { LinkState::Paused } else { LinkState::SyncSource });
            }
        }
        self.publish();
    }

    /// Stops a resync or verification. The dirty map is kept.
    pub fn stop_work(&self, slot: usize) {
        if let Some(peer) = self.peers.borrow_mut().get_mut(slot) {
            peer.stop_work();
        }
        self.changed();
    }

    async fn resync(
        self: &Rc<Self>,
        slot: usize,
        session: &Rc<Session>,
        full: bool,
        save: bool,
    ) -> Result<(), ResyncError> {
        let extents = self.copy.geometry().extents();
        if full && let Some(leg) = self.copy.journal().legs.get_mut(slot) {
            leg.map.set(0, extents);
        }
        // Flush writes that an earlier primary or process left unflushed here. Once the target has them
        // nothing tracks them, and a power loss would undo them on this replica alone.
        self.copy.flush().await?;
        // Persist the dirty map, so that the resync can resume after a crash.
        self.copy.keep_maps(false).await?;
        self.await_group(slot, ConsistencyGroup::begin_resync).await;
        // The loser of a split brain saves the ranges that will be overwritten.
        let named = || saved::places_of(&lacking(&self.copy, &self.name_of(slot)));
        let named = if save { named() } else { Bytes::new() };
        let begin = session.ask(Body::SyncBegin { full, save }, named).await.ok_or(ResyncError::Stream)?;
        {
            let mut journal = self.copy.journal();
            if let Some(leg) = journal.legs.get_mut(slot) {
                for (first, end) in begin.spans {
                    leg.map.set(first, end);
                }
            }
        }
        // The next step erases the evidence of a restore or a changed device, so the target's maps must cover that first.
        self.announce_extents(slot, session).await?;
        self.level_provenances(slot, session).await.ok_or(ResyncError::Stream)?;
        // A stopped resync's blocks in flight must arrive before newer writes.
        session.fence().await.ok_or(ResyncError::Stream)?;
        session.open_beside(begin.data).await;
        // The target is marked inconsistent now, so writes may go there too.
        self.in_group(slot, ConsistencyGroup::on_inconsistent);
        self.use_session(slot, session);
        // Holes are skipped without a lock, so the writes that went to this replica alone must have completed.
        drop(self.ranges.hold(0, u64::MAX).await);
        // Again, for the writes that went to this replica alone meanwhile.
        self.announce_extents(slot, session).await?;
        let geometry = self.copy.geometry();
        let total = self.copy.differing(&self.name_of(slot)) * geometry.extent;
        let progress = ResyncProgress::new(self, slot, LinkState::SyncSource, total);
        progress.publish(self);
        let heuristic = ChecksumHeuristic { always: total < geometry.size, ..ChecksumHeuristic::default() };
        loop {
            self.copy_all(slot, session, &progress, &heuristic).await?;
            let number = self.copy.journal().number();
            session.barrier(number).await.ok_or(ResyncError::Stream)?;
            if !session.is_used() {
                // It went out of use meanwhile, and new writes mark the dirty map again.
                return Err(ResyncError::Stream);
            }
            if self.copy.journal().legs.get(slot).is_none_or(|leg| leg.map.is_empty()) {
                break;
            }
            if progress.has_left_bad_blocks.take() {
                tokio::time::sleep(BAD_BLOCK_RETRY_DELAY).await;
            }
        }
        self.await_group(slot, ConsistencyGroup::end_resync).await;
        session.ask(Body::SyncEnd(self.history()), Bytes::new()).await.ok_or(ResyncError::Stream)?;
        self.copy.keep_maps(true).await?;
        Ok(())
    }

    /// Has the target mark all that will be overwritten as dirty for the other secondaries (R62).
    async fn announce_extents(&self, slot: usize, session: &Session) -> Result<(), ResyncError> {
        if self.copy.journal().peers().len() > 1 && session.speaks(wire::SECONDARY_MAPS) {
            for spans in lacking(&self.copy, &self.name_of(slot)).chunks(MAX_SPANS_PER_FRAME) {
                session.query(Query::MarkResync(spans.to_vec())).await.ok_or(ResyncError::Stream)?;
            }
        }
        Ok(())
    }

    /// Starts sending writes to this session, unless the peer was set to `Absent` meanwhile.
    fn use_session(&self, slot: usize, session: &Rc<Session>) {
        let wanted = self.peers.borrow().get(slot).is_some_and(|peer| {
            peer.mode != PeerMode::Absent && peer.session.as_ref().is_some_and(|it| Rc::ptr_eq(it, session))
        });
        if wanted && !session.is_used() {
            self.join(slot, session);
            self.land_all();
            self.changed();
        }
    }

    /// Copies every run that is dirty now.
    async fn copy_all(
        self: &Rc<Self>,
        slot: usize,
        session: &Rc<Session>,
        progress: &Rc<ResyncProgress>,
        heuristic: &ChecksumHeuristic,
    ) -> Result<(), ResyncError> {
        let geometry = self.copy.geometry();
        let most = (RUN / geometry.extent).max(1);
        let mut from = 0;
        let mut copied: Vec<(u64, u64)> = Vec::new();
        let mut bytes = 0;
        let mut in_flight = FuturesUnordered::new();
        let mut began = Instant::now();
        let count = |copied: &mut Vec<(u64, u64)>, (first, end): (u64, u64)| {
            copied.push((first, end));
            (end * geometry.extent).min(geometry.size) - first * geometry.extent
        };
        loop {
            if self.is_paused(slot) {
                // Hold no range during a pause, so that writes continue.
                while let Some(run) = in_flight.next().await {
                    copied.push(run?);
                }
                self.wait_while_paused(slot).await;
            }
            let next = self.next_run(slot, from, most);
            if let Some((first, end)) = next {
                let data = self.end_of_shared_hole(session, first * geometry.extent).await?;
                let skipped = if data < geometry.size { data / geometry.extent } else { geometry.extents() };
                if skipped > first {
                    progress.skip(self.dirty_extents(slot, first, skipped) * geometry.extent);
                    copied.push((first, skipped));
                    from = skipped;
                    continue;
                }
                from = end;
                in_flight.push(async move { self.copy_run(session, progress, heuristic, first, end).await });
            }
            if in_flight.len() >= MAX_RUNS_IN_FLIGHT || next.is_none() {
                let Some(run) = in_flight.next().await else { break };
                let mut length = count(&mut copied, run?);
                if !progress.pause(self, length, began).is_zero() {
                    while let Some(run) = in_flight.next().await {
                        length += count(&mut copied, run?);
                    }
                    progress.throttle(self, length, began).await;
                }
                bytes += length;
                began = Instant::now();
            }
            if bytes >= FLUSH_INTERVAL_BYTES {
                self.flush_and_clear(slot, session, &mut copied).await?;
                bytes = 0;
            }
        }
        self.flush_and_clear(slot, session, &mut copied).await
    }

    /// The offset up to which both replicas have only zeroes, and so are equal.
    async fn end_of_shared_hole(&self, session: &Session, offset: u64) -> Result<u64, DiskError> {
        let own = self.copy.next_data(offset).await?;
        if own < offset + MIN_HOLE_BYTES {
            return Ok(offset);
        }
        Ok(session.query(Query::NextData(offset)).await.map_or(offset, |theirs| theirs.min(own)))
    }

    fn dirty_extents(&self, slot: usize, first: u64, end: u64) -> u64 {
        let next =
            |from: u64| self.next_run(slot, from, end.saturating_sub(from).max(1)).filter(|run| run.0 < end);
        std::iter::successors(next(first), |run| next(run.1)).map(|run| run.1.min(end) - run.0).sum()
    }

    fn next_run(&self, slot: usize, from: u64, most: u64) -> Option<(u64, u64)> {
        let journal = self.copy.journal();
        journal.legs.get(slot).and_then(|leg| leg.map.next_run(from, most))
    }

    /// Clears dirty bits after the target's flush. Clears nothing if the session is out of use: writes may
    /// have set the same bits again.
    async fn flush_and_clear(
        &self,
        slot: usize,
        session: &Rc<Session>,
        copied: &mut Vec<(u64, u64)>,
    ) -> Result<(), ResyncError> {
        if copied.is_empty() {
            return Ok(());
        }
        let number = self.copy.journal().number();
        session.barrier(number).await.ok_or(ResyncError::Stream)?;
        if !session.is_used() {
            return Err(ResyncError::Stream);
        }
        let mut journal = self.copy.journal();
        if let Some(leg) = journal.legs.get_mut(slot) {
            for (first, end) in copied.drain(..) {
                leg.map.clear(first, end);
            }
        }
        Ok(())
    }

    fn is_paused(&self, slot: usize) -> bool {
        self.peers.borrow().get(slot).is_some_and(|peer| peer.resting.rests.get())
    }

    async fn wait_while_paused(&self, slot: usize) {
        let resting = self.peers.borrow().get(slot).map(|peer| peer.resting.clone());
        let Some(resting) = resting else { return };
        while resting.rests.get() {
            let changed = resting.changed.notified();
            if resting.rests.get() {
                changed.await;
            }
        }
    }

    /// Copies one run, with its range locked (R30). Returns the extents that the target now has: all, or none.
    async fn copy_run(
        &self,
        session: &Rc<Session>,
        progress: &ResyncProgress,
        heuristic: &ChecksumHeuristic,
        first: u64,
        end: u64,
    ) -> Result<(u64, u64), ResyncError> {
        let geometry = self.copy.geometry();
        let (start, stop) = (first * geometry.extent, (end * geometry.extent).min(geometry.size));
        let held = Rc::new(self.ranges.hold(start, stop).await);
        let held = (!lacks!(self.shared.options, R30NoExclusion)).then_some(held);
        let (mut sent, mut is_complete) = (0, true);
        for at in (start..stop).step_by(RUN as usize) {
            let read = self.copy.read_partly(at, (stop - at).min(RUN) as u32).await?;
            for (offset, bytes) in read.readable() {
                sent += self.copy_part(session, heuristic, offset, bytes, held.as_ref()).await?;
            }
            for block in read.bad {
                let offset = block * BLOCK_SIZE;
                match self.current_block_of_any_peer(offset).await {
                    Some(bytes) => {
                        sent += self.copy_part(session, heuristic, offset, bytes, held.as_ref()).await?
                    }
                    // R57: whatever the target has in such a block must never be read as the volume's data.
                    None => is_complete &= session.query(Query::MarkLost(block)).await == Some(1),
                }
            }
        }
        drop(held);
        if !is_complete {
            progress.has_left_bad_blocks.set(true);
            return Ok((first, first));
        }
        progress.advance(self, stop - start, sent);
        Ok((first, end))
    }

    /// Copies at most one frame. Returns the bytes sent.
    async fn copy_part(
        &self,
        session: &Rc<Session>,
        heuristic: &ChecksumHeuristic,
        offset: u64,
        bytes: Bytes,
        held: Option<&Rc<RangeGuard>>,
    ) -> Result<u64, ResyncError> {
        let length = bytes.len() as u64;
        let send =
            async |body, data| session.block(body, data, held.cloned()).await.ok_or(ResyncError::Stream);
        if sums::is_zero(&bytes) {
            send(Body::SyncZero { offset, length }, Bytes::new()).await?;
            return Ok(0);
        }
        if !heuristic.should_compare() {
            send(Body::SyncBlock { offset }, bytes).await?;
            return Ok(length);
        }
        let asked = Body::Sums { offset, length: length as u32, chunk: CHECKSUM_CHUNK_BYTES };
        let own = sums::of(bytes.clone(), CHECKSUM_CHUNK_BYTES);
        let (own, theirs) = tokio::join!(own, session.ask_beside(asked, Bytes::new()));
        let own = own.map_err(DiskError::from)?;
        let theirs = theirs.ok_or(ResyncError::Stream)?.data;
        let differ = differing(&own, &theirs, bytes.len());
        heuristic.record(differ.iter().map(|(from, to)| to - from).sum::<usize>() < bytes.len() / 2);
        let sent = RefCell::new(0);
        let parts = differ.into_iter().map(|(from, to)| {
            *sent.borrow_mut() += (to - from) as u64;
            send(Body::SyncBlock { offset: offset + from as u64 }, bytes.slice(from..to))
        });
        futures::future::try_join_all(parts).await?;
        Ok(sent.into_inner())
    }
}

/// The byte ranges whose checksums differ, with adjacent ones merged.
pub fn differing(own: &[u8], theirs: &[u8], length: usize) -> Vec<(usize, usize)> {
    let mut spans: Vec<(usize, usize)> = Vec::new();
    for (at, sum) in own.chunks(sums::SUM).enumerate() {
        if theirs.get(at * sums::SUM..(at + 1) * sums::SUM) == Some(sum) {
            continue;
        }
        let from = at * CHECKSUM_CHUNK_BYTES as usize;
        let to = (from + CHECKSUM_CHUNK_BYTES as usize).min(length);
        match spans.last_mut().filter(|last| last.1 == from) {
            Some(last) => last.1 = to,
            None => spans.push((from, to)),
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_differs_is_sent() {
        let chunk = CHECKSUM_CHUNK_BYTES as usize;
        let own: Vec<u8> = (0..4 * chunk).map(|at| (at / 1000) as u8).collect();
        let mut theirs = own.clone();
        theirs[chunk + 5] ^= 1;
        theirs[2 * chunk] ^= 1;
        let (a, b) = (sums::of_now(&own, CHECKSUM_CHUNK_BYTES), sums::of_now(&theirs, CHECKSUM_CHUNK_BYTES));
        assert_eq!(differing(&a, &b, own.len()), [(chunk, 3 * chunk)]);
        assert_eq!(differing(&a, &a, own.len()), []);
        assert_eq!(differing(&a, &[], own.len()), [(0, own.len())], "no answer is no equality");
    }

    #[test]
    fn asking_stops_where_nothing_is_equal_and_is_tried_again_now_and_then() {
        let worth = ChecksumHeuristic::default();
        let asked =
            (0..200).filter(|_| worth.should_compare().then(|| worth.record(false)).is_some()).count();
        assert_eq!(asked, 19);
        worth.record(true);
        assert!((0..100).all(|_| worth.should_compare()), "equal data is not sent");
    }
}
