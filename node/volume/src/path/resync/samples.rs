//! Compares a few blocks with a peer whose metadata claims that they are equal (R50). A difference does not show
//! which replica is right.

use std::{rc::Rc, time::Duration};

use tasuki_core::mirror::evidence::SAMPLE_SIZE;
use tokio::time::timeout;

use crate::path::{
    events::{VerifyReport, VolumeEvent},
    journal::Leg,
    primary::{Engine, Session},
    work::work,
};

/// Writes to a block wait while it is compared, and no other timeout covers a peer that hangs in a read.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

impl Engine {
    /// Compares with a peer that counts as up to date. Either replica may be the wrong one, so an operator decides.
    pub(in crate::path) fn report_different_samples(self: &Rc<Self>, slot: usize, session: Rc<Session>) {
        let engine = self.clone();
        work(async move {
            let different = engine.different_samples(slot, &session).await;
            if !different.is_empty() {
                let problem =
                    Some("sampled blocks differ; `tasuki mirror verify` finds all that do".to_owned());
                let report = VerifyReport {
                    peer: Some(engine.name_of(slot)),
                    different,
                    problem,
                    ..VerifyReport::default()
                };
                engine.shared.tell(VolumeEvent::Verified(report));
            }
        });
    }

    async fn different_samples(&self, slot: usize, session: &Session) -> Vec<(u64, u64)> {
        let mut blocks = self.copy.sampled_blocks();
        blocks.extend(self.peers.borrow().get(slot).into_iter().flat_map(|peer| &peer.last_shared));
        blocks.sort_unstable();
        blocks.dedup();
        let mut different = Vec::new();
        for offset in blocks.into_iter().map(|block| block * SAMPLE_SIZE) {
            let _no_write_in_flight = self.ranges.hold(offset, offset + SAMPLE_SIZE).await;
            let is_shared = || {
                let journal = self.copy.journal();
                let is_clean = |leg: &Leg| !leg.map.contains(offset / journal.geometry.extent);
                offset < journal.geometry.size && journal.legs.get(slot).is_some_and(is_clean)
            };
            if !session.is_used() || !self.has_own_disk() {
                break;
            }
            if is_shared() {
                let compared =
                    timeout(READ_TIMEOUT, self.compare_run(&[session], offset, SAMPLE_SIZE as u32)).await;
                let Ok(Ok(found)) = compared else { break };
                different.extend(found.different.into_iter().filter(|_| is_shared() && self.has_own_disk()));
            }
        }
        different
    }
}
