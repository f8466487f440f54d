//! Online verification: compares the replicas while writes continue.

use std::{cell::Cell, iter, rc::Rc, time::Instant};

use bytes::Bytes;
use futures::future::join_all;
use tasuki_core::{
    ids::ServerName,
    internal::replica_sets::BlockMajorities,
    mirror::{LinkState, bad_blocks::BLOCK_SIZE, resync::RUN},
};

use super::{ResyncProgress, repair::Repair, sums};
use crate::path::{
    copy::DiskError,
    events::{VerifyReport, VolumeEvent},
    frame::Body,
    primary::{Engine, InSyncPeer, Session},
    work::work,
};

/// Bytes per checksum: one block.
const CHECKSUM_CHUNK_BYTES: u32 = BLOCK_SIZE as u32;
/// Verification stops once more ranges than this differ.
const MAX_DIFFERING_SPANS: usize = 10_000;

/// The result of comparing one run.
#[derive(Default)]
pub(super) struct Comparison {
    /// The local content.
    own: Bytes,
    /// Offsets and lengths in bytes.
    pub different: Vec<(u64, u64)>,
    /// The blocks that a replica cannot read. They do not count as different.
    bad_blocks: Vec<u64>,
    /// Position 0 is the local replica, and the peers follow.
    majorities: BlockMajorities,
}

/// A verification of all replicas that were in sync when it began.
struct Verification {
    /// The peer that shows its progress.
    slot: usize,
    peers: Vec<InSyncPeer>,
    is_stopped: Rc<Cell<bool>>,
    repair: Option<Repair>,
    report: VerifyReport,
    majorities: BlockMajorities,
}

impl Engine {
    /// Compares the replicas that are in sync, of which the peer in `slot` must be one, and ends with `Verified`. With a
    /// `source`, the differences are repaired from that server's replica.
    pub fn verify(self: &Rc<Self>, slot: usize, source: Option<ServerName>) {
        let peers = self.in_sync_peers();
        let only_peer = (peers.len() < 2).then(|| self.name_of(slot));
        let mut report = VerifyReport { peer: only_peer, ..VerifyReport::default() };
        let repair = source.as_ref().and_then(|source| Repair::new(self, &peers, source));
        // This would end a running resync.
        if !peers.iter().any(|peer| peer.slot == slot) {
            report.problem = Some("the peer is not in sync, so there is nothing to compare".to_owned());
        } else if let Some(source) = source.filter(|_| repair.is_none()) {
            report.problem = Some(format!("{source} is not in sync, so nothing is repaired from it"));
        }
        if report.problem.is_some() {
            return self.shared.tell(VolumeEvent::Verified(report));
        }
        let (engine, is_stopped) = (self.clone(), Rc::new(Cell::new(false)));
        let mut verification = Verification {
            slot,
            peers,
            is_stopped: is_stopped.clone(),
            repair,
            report,
            majorities: BlockMajorities::default(),
        };
        let work = work(async move {
            verification.report.problem = engine.compare(&mut verification).await.err();
            engine.finish_verification(verification).await;
        });
        if let Some(peer) = self.peers.borrow_mut().get_mut(slot) {
            peer.stop_work();
            peer.work = Some(work.abort_handle());
            peer.check = Some(is_stopped);
        }
    }

    async fn finish_verification(&self, verification: Verification) {
        let Verification { slot, peers, repair, mut report, majorities, .. } = verification;
        report.saved = repair.and_then(|repair| repair.saved());
        report.repaired = report.saved.is_some() && report.problem.is_none();
        let are_equal = report.repaired || report.problem.is_none() && report.different.is_empty();
        for peer in peers.iter().filter(|_| are_equal) {
            self.mark_verified(peer.slot, &peer.session).await;
        }
        let servers = iter::once(&self.copy.server).chain(peers.iter().map(|peer| &peer.server));
        let outvoted = servers.enumerate().filter(|(at, _)| !are_equal && majorities.is_outvoted(*at));
        self.shared.activity().outvoted = outvoted.map(|(_, server)| server.clone()).collect();
        self.set_progress(slot, None, None);
        self.shared.tell(VolumeEvent::Verified(report));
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
    async fn compare(self: &Rc<Self>, verification: &mut Verification) -> Result<(), String> {
        let Verification { slot, peers, is_stopped, repair, report, majorities } = verification;
        let size = self.copy.geometry().size;
        let sessions: Vec<&Session> = peers.iter().map(|peer| &*peer.session).collect();
        let progress = ResyncProgress::new(self, *slot, LinkState::Connected, size);
        progress.publish(self);
        for offset in (0..size).step_by(RUN as usize) {
            if is_stopped.get() {
                return Err("it was stopped".to_owned());
            }
            let (began, length) = (Instant::now(), (size - offset).min(RUN));
            // With the range locked, no write is in flight, so any difference between replicas in sync is real.
            let held = self.ranges.hold(offset, offset + length).await;
            if let Some(peer) = peers.iter().find(|peer| !self.is_still_in_sync(peer)) {
                return Err(format!("{} is no longer in sync", peer.server));
            }
            let found = self.compare_run(&sessions, offset, length as u32).await?;
            found.different.iter().for_each(|range| append(&mut report.different, *range));
            majorities.merge(found.majorities);
            match repair.as_mut().filter(|_| !found.different.is_empty()) {
                Some(repair) => repair.run(self, peers, (offset, found.own, held), &found.different).await?,
                None => drop(held),
            }
            for block in found.bad_blocks {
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
        match self.in_sync_peers().into_iter().find(|now| peers.iter().all(|peer| peer.slot != now.slot)) {
            Some(late) => Err(format!("{} has come into sync meanwhile, and was not compared", late.server)),
            None => Ok(()),
        }
    }

    pub(super) async fn compare_run(
        &self,
        sessions: &[&Session],
        offset: u64,
        length: u32,
    ) -> Result<Comparison, String> {
        let own = async {
            let read = self.copy.read_partly(offset, length).await?;
            Ok::<_, DiskError>((sums::of_partial(&read, CHECKSUM_CHUNK_BYTES).await?, read.bytes))
        };
        let request = Body::Sums { offset, length, chunk: CHECKSUM_CHUNK_BYTES };
        let answers = join_all(sessions.iter().map(|session| session.ask(request.clone(), Bytes::new())));
        let (own, answers) = tokio::join!(own, answers);
        let (own, bytes) =
            own.inspect_err(|why| self.disk_failed(why)).map_err(|why| format!("the disk failed: {why}"))?;
        let answers: Vec<_> =
            answers.into_iter().collect::<Option<_>>().ok_or("the stream or the peer's disk failed")?;
        let mut found = Comparison { own: bytes, ..Comparison::default() };
        for (at, own_sum) in own.chunks(sums::SUM).enumerate() {
            let their_sums =
                answers.iter().map(|answer| answer.data.get(at * sums::SUM..(at + 1) * sums::SUM));
            let (all_sums, from) = (iter::once(Some(own_sum)).chain(their_sums), at as u64 * BLOCK_SIZE);
            if all_sums.clone().any(|sum| sum == Some(&sums::UNREADABLE[..])) {
                found.bad_blocks.push((offset + from) / BLOCK_SIZE);
            } else if all_sums.clone().any(|sum| sum != Some(own_sum)) {
                append(&mut found.different, (offset + from, (u64::from(length) - from).min(BLOCK_SIZE)));
                found.majorities.add_block(&all_sums.collect::<Vec<_>>());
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
