//! Online verification: compares the replicas while writes continue.

use std::{cell::Cell, rc::Rc, time::Instant};

use bytes::Bytes;
use tasuki_core::mirror::{LinkState, resync::RUN};

use super::{ResyncProgress, sums};
use crate::path::{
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
    /// Compares a peer's replica with the local one, and ends with `Verified`. With `repair`, differences are
    /// marked for the next resync.
    pub fn verify(self: &Rc<Self>, slot: usize, repair: bool) {
        let engine = self.clone();
        let stopped = Rc::new(Cell::new(false));
        let stop = stopped.clone();
        let work = work(async move {
            let peer = engine.name_of(slot);
            let mut report = VerifyReport { peer: Some(peer), ..VerifyReport::default() };
            match engine.session(slot).filter(|session| session.is_used()) {
                Some(session) => engine.compare(slot, &session, &stopped, &mut report).await,
                None => {
                    report.problem =
                        Some("the peer is not being replicated to, so there is nothing to compare".to_owned())
                }
            }
            if repair && !report.different.is_empty() {
                let geometry = engine.copy.geometry();
                let spans =
                    report.different.iter().map(|(offset, length)| geometry.extents_of(*offset, *length));
                if let Some(peer) = engine.peers.borrow_mut().get_mut(slot) {
                    peer.marked.extend(spans);
                    report.repaired = true;
                }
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

    async fn compare(
        self: &Rc<Self>,
        slot: usize,
        session: &Rc<Session>,
        stopped: &Cell<bool>,
        report: &mut VerifyReport,
    ) {
        let size = self.copy.geometry().size;
        let progress = ResyncProgress::new(self, slot, LinkState::Connected, size);
        let mut offset = 0;
        while offset < size {
            if stopped.get() {
                report.problem = Some("it was stopped".to_owned());
                return;
            }
            let began = Instant::now();
            let length = (size - offset).min(RUN);
            let length32 = u32::try_from(length).unwrap_or(u32::MAX);
            // With the range locked, no write is in flight, so any difference is real.
            let _nobody_writes = self.ranges.hold(offset, offset + length).await;
            let asked = Body::Sums { offset, length: length32, chunk: CHECKSUM_CHUNK_BYTES };
            let own =
                async { Ok(sums::of(self.copy.read(offset, length32).await?, CHECKSUM_CHUNK_BYTES).await?) };
            let (own, theirs): (Result<Bytes, crate::path::copy::DiskError>, _) =
                tokio::join!(own, session.ask(asked, Bytes::new()));
            let (Ok(own), Some(theirs)) = (own, theirs) else {
                report.problem = Some("the stream or a disk failed".to_owned());
                return;
            };
            record_differences(report, offset, length, &own, &theirs.data);
            report.compared += length;
            if report.different.len() > MAX_DIFFERING_SPANS {
                report.problem = Some("too many differences to report".to_owned());
                return;
            }
            offset += length;
            drop(_nobody_writes);
            progress.advance(self, length, 0);
            progress.throttle(length, began).await;
        }
    }
}

fn record_differences(report: &mut VerifyReport, offset: u64, length: u64, own: &[u8], theirs: &[u8]) {
    for (at, sum) in own.chunks(sums::SUM).enumerate() {
        if theirs.get(at * sums::SUM..(at + 1) * sums::SUM) == Some(sum) {
            continue;
        }
        let from = at as u64 * u64::from(CHECKSUM_CHUNK_BYTES);
        let part = (length - from).min(u64::from(CHECKSUM_CHUNK_BYTES));
        match report.different.last_mut().filter(|last| last.0 + last.1 == offset + from) {
            Some(last) => last.1 += part,
            None => report.different.push((offset + from, part)),
        }
    }
}
