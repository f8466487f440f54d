//! Online verification: compares the replicas while writes continue.

use std::{cell::Cell, rc::Rc, time::Instant};

use bytes::Bytes;
use tasuki_core::{
    ids::ServerName,
    mirror::{LinkState, bad_blocks::BLOCK_SIZE, resync::RUN, state::PeerMode},
};

use super::{ResyncProgress, repair::Repair, sums};
use crate::path::{
    copy::DiskError,
    events::{VerifyReport, VolumeEvent},
    frame::Body,
    primary::{Engine, Session},
    work::work,
};

/// Bytes per checksum: one block.
const CHECKSUM_CHUNK_BYTES: u32 = BLOCK_SIZE as u32;
/// Verification stops once more ranges than this differ.
const MAX_DIFFERING_SPANS: usize = 10_000;

/// The result of comparing one run.
pub(super) struct Comparison {
    /// The local content.
    own: Bytes,
    /// Offsets and lengths in bytes.
    pub different: Vec<(u64, u64)>,
    /// The blocks that either replica cannot read. They do not count as different.
    bad_blocks: Vec<u64>,
}

impl Engine {
    /// Compares a peer's replica with the local one, and ends with `Verified`. With a `source`, the differences are
    /// repaired from that server's replica.
    pub fn verify(self: &Rc<Self>, slot: usize, source: Option<ServerName>) {
        let peer = self.name_of(slot);
        let mut repair = source.and_then(|source| Repair::new(self, &peer, source));
        let mut report = VerifyReport { peer: Some(peer), ..VerifyReport::default() };
        // This would end a running resync.
        let is_required = self.peers.borrow().get(slot).is_some_and(|peer| peer.mode == PeerMode::Required);
        let Some(session) = self.session(slot).filter(|session| session.is_used() && is_required) else {
            report.problem = Some("the peer is not in sync, so there is nothing to compare".to_owned());
            return self.shared.tell(VolumeEvent::Verified(report));
        };
        let engine = self.clone();
        let stopped = Rc::new(Cell::new(false));
        let stop = stopped.clone();
        let work = work(async move {
            report.problem =
                engine.compare(slot, &session, &stopped, repair.as_mut(), &mut report).await.err();
            report.saved = repair.and_then(|repair| repair.image());
            report.repaired = report.saved.is_some() && report.problem.is_none();
            if report.repaired || report.problem.is_none() && report.different.is_empty() {
                engine.mark_verified(slot, &session).await;
            }
            engine.set_progress(slot, None, None);
            engine.shared.tell(VolumeEvent::Verified(report));
        });
        if let Some(peer) = self.peers.borrow_mut().get_mut(slot) {
            peer.stop_work();
            peer.work = Some(work.abort_handle());
            peer.check = Some(stop);
        }
    }

    /// Stops the running verifications, which report their partial results.
    pub fn stop_verify(&self) {
        for peer in self.peers.borrow().iter() {
            if let Some(stop) = &peer.check {
                stop.set(true);
            }
        }
    }

    /// The error says why it ended early.
    async fn compare(
        self: &Rc<Self>,
        slot: usize,
        session: &Rc<Session>,
        stopped: &Cell<bool>,
        mut repair: Option<&mut Repair>,
        report: &mut VerifyReport,
    ) -> Result<(), String> {
        let size = self.copy.geometry().size;
        let progress = ResyncProgress::new(self, slot, LinkState::Connected, size);
        progress.publish(self);
        for offset in (0..size).step_by(RUN as usize) {
            if stopped.get() {
                return Err("it was stopped".to_owned());
            }
            let (began, length) = (Instant::now(), (size - offset).min(RUN));
            // With the range locked, no write is in flight, so any difference is real.
            let held = self.ranges.hold(offset, offset + length).await;
            let Comparison { own, different, bad_blocks } =
                self.compare_run(session, offset, length as u32).await?;
            different.iter().for_each(|range| append(&mut report.different, *range));
            match repair.as_mut().filter(|_| !different.is_empty()) {
                Some(repair) => repair.run(self, slot, (offset, own, held), &different).await?,
                None => drop(held),
            }
            for block in bad_blocks {
                // In its own task, which keeps the block locked even if the verification is cancelled.
                let engine = self.clone();
                let _the_report_lists_what_stays_bad =
                    work(async move { drop(engine.repair_block(block).await) }).await;
            }
            report.compared += length;
            if report.different.len() > MAX_DIFFERING_SPANS {
                return Err("too many differences to report".to_owned());
            }
            progress.advance(self, length, 0);
            progress.throttle(self, length, began).await;
        }
        Ok(())
    }

    pub(super) async fn compare_run(
        &self,
        session: &Session,
        offset: u64,
        length: u32,
    ) -> Result<Comparison, String> {
        let own = async {
            let read = self.copy.read_partly(offset, length).await?;
            Ok::<_, DiskError>((sums::of_partial(&read, CHECKSUM_CHUNK_BYTES).await?, read.bytes))
        };
        let asked = Body::Sums { offset, length, chunk: CHECKSUM_CHUNK_BYTES };
        let (own, theirs) = tokio::join!(own, session.ask(asked, Bytes::new()));
        let (own, bytes) =
            own.inspect_err(|why| self.disk_failed(why)).map_err(|why| format!("the disk failed: {why}"))?;
        let theirs = theirs.ok_or("the stream or the peer's disk failed")?.data;
        let mut found = Comparison { own: bytes, different: Vec::new(), bad_blocks: Vec::new() };
        for (at, own_sum) in own.chunks(sums::SUM).enumerate() {
            let (their_sum, from) =
                (theirs.get(at * sums::SUM..(at + 1) * sums::SUM), at as u64 * BLOCK_SIZE);
            if [Some(own_sum), their_sum].contains(&Some(&sums::UNREADABLE[..])) {
                found.bad_blocks.push((offset + from) / BLOCK_SIZE);
            } else if their_sum != Some(own_sum) {
                append(&mut found.different, (offset + from, (u64::from(length) - from).min(BLOCK_SIZE)));
            }
        }
        Ok(found)
    }
}

/// Appends a range, or extends the last one.
fn append(ranges: &mut Vec<(u64, u64)>, (offset, length): (u64, u64)) {
    match ranges.last_mut().filter(|last| last.0 + last.1 == offset) {
        Some(last) => last.1 += length,
        None => ranges.push((offset, length)),
    }
}
