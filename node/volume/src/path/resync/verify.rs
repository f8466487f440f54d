//! Online verification: compares the replicas while writes continue.

use std::{cell::Cell, rc::Rc, time::Instant};

use bytes::Bytes;
use tasuki_core::{
    ids::ServerName,
    mirror::{LinkState, resync::RUN, state::PeerMode},
};

use super::{ResyncProgress, repair::Repair, sums};
use crate::path::{
    copy::DiskError,
    events::{VerifyReport, VolumeEvent},
    frame::Body,
    primary::{Engine, Session},
    work::work,
};

/// Bytes per checksum.
const CHECKSUM_CHUNK_BYTES: u32 = 4096;
/// Verification stops once more ranges than this differ.
const MAX_DIFFERING_SPANS: usize = 10_000;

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
            let (own, ranges) = self.compare_run(session, offset, length as u32).await?;
            ranges.iter().for_each(|range| append(&mut report.different, *range));
            match repair.as_mut().filter(|_| !ranges.is_empty()) {
                Some(repair) => repair.run(self, slot, (offset, own, held), &ranges).await?,
                None => drop(held),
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

    /// The local content of a run, and the ranges in it that differ.
    pub(super) async fn compare_run(
        &self,
        session: &Session,
        offset: u64,
        length: u32,
    ) -> Result<(Bytes, Vec<(u64, u64)>), String> {
        let own = async {
            let bytes = self.copy.read(offset, length).await?;
            Ok::<_, DiskError>((sums::of(bytes.clone(), CHECKSUM_CHUNK_BYTES).await?, bytes))
        };
        let asked = Body::Sums { offset, length, chunk: CHECKSUM_CHUNK_BYTES };
        let (own, theirs) = tokio::join!(own, session.ask(asked, Bytes::new()));
        let (own, bytes) =
            own.inspect_err(|why| self.disk_failed(why)).map_err(|why| format!("the disk failed: {why}"))?;
        let theirs = theirs.ok_or("the stream or the peer's disk failed")?.data;
        let (chunk, mut ranges) = (u64::from(CHECKSUM_CHUNK_BYTES), Vec::new());
        for (at, sum) in own.chunks(sums::SUM).enumerate() {
            if theirs.get(at * sums::SUM..(at + 1) * sums::SUM) != Some(sum) {
                let from = at as u64 * chunk;
                append(&mut ranges, (offset + from, (u64::from(length) - from).min(chunk)));
            }
        }
        Ok((bytes, ranges))
    }
}

/// Appends a range, or extends the last one.
fn append(ranges: &mut Vec<(u64, u64)>, (offset, length): (u64, u64)) {
    match ranges.last_mut().filter(|last| last.0 + last.1 == offset) {
        Some(last) => last.1 += length,
        None => ranges.push((offset, length)),
    }
}
