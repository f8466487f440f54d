//! Keeps and compares the [write counters](tasuki_core::mirror::rollback), and has a replica on a
//! [changed device](tasuki_core::mirror::changed_device) resynced or verified (R50). No write waits for any of this.

use std::time::Duration;

use tasuki_core::mirror::{
    changed_device::ChangedDevice,
    handshake::Welcome,
    rollback::{INCREMENTS, Rollback},
    state::PeerMode,
};
use tokio::task::AbortHandle;

use super::{Engine, InSyncPeer, Session, peers::Peer};
use crate::path::frame::{Provenance, Query};

/// The counters do not show a restore that loses only the writes of this last period.
pub(super) const COUNT_INTERVAL: Duration = Duration::from_secs(5);

impl Engine {
    /// Of this replica and of the peer, if both keep one.
    fn provenances(&self, slot: usize) -> Option<(Provenance, Provenance)> {
        Some((self.copy.provenance(&self.name_of(slot))?, self.peers.borrow().get(slot)?.provenance?))
    }

    /// Amends a handshake if one replica was restored, or if only the peer's device has changed.
    pub(super) fn compare_provenances(&self, slot: usize, welcome: &mut Welcome, theirs: Option<Provenance>) {
        let has_peer_changed = theirs.is_some_and(|theirs| theirs.is_unverified);
        let is_peer_in_doubt =
            ChangedDevice::of(self.copy.is_on_changed_device(), has_peer_changed) == ChangedDevice::Secondary;
        if let Some(peer) = self.peers.borrow_mut().get_mut(slot) {
            (peer.provenance, peer.is_in_doubt) = (theirs, is_peer_in_doubt);
        }
        self.report_changed_devices();
        let found =
            self.provenances(slot).and_then(|(own, theirs)| Rollback::find(own.counter, theirs.counter));
        let Some(rollback) = found.or(is_peer_in_doubt.then_some(Rollback::Secondary)) else { return };
        let server = if rollback == Rollback::Primary { &self.copy.server } else { &welcome.server };
        tracing::warn!(volume = %self.copy.volume, "TSK-1831: the replica on {server} was restored or replaced");
        rollback.amend(welcome);
        if let Some(leg) = self.copy.journal().legs.get_mut(slot) {
            leg.map.set(0, welcome.differing);
        }
    }

    fn report_changed_devices(&self) {
        let peers = self.peers.borrow();
        let changed = peers.iter().filter(|peer| peer.provenance.is_some_and(|it| it.is_unverified));
        self.shared.activity().peers_on_changed_devices = changed.map(|peer| peer.server.clone()).collect();
    }

    /// For a resync whose dirty map is durable, and whose target is marked inconsistent. From now on that map covers
    /// what the handshake has found, so an interrupted resync does not start again. `None` after a failure.
    pub(in crate::path) async fn level_provenances(&self, slot: usize, session: &Session) -> Option<()> {
        if self.peers.borrow().get(slot).is_some_and(|peer| peer.is_in_doubt) {
            self.mark_peer_verified(slot, session).await?;
        }
        let Some((own, theirs)) = self.provenances(slot) else { return Some(()) };
        self.raise_counters(slot, session, own.counter.max(theirs.counter).unwrap_or_default()).await
    }

    /// Raises the counters once the peer gets the writes, and then after writes and throughout a resync.
    pub(super) async fn keep_counting(&self, slot: usize, session: &Session) -> ! {
        let mut counted = None;
        while self.provenances(slot).is_some() {
            tokio::time::sleep(COUNT_INTERVAL).await;
            let (writes, _) = self.timed();
            let mode = self.peers.borrow().get(slot).map(|peer| peer.mode);
            let state = Some((writes, mode));
            if session.is_used()
                && self.has_own_disk()
                && (counted != state || mode == Some(PeerMode::Syncing))
            {
                counted = state;
                let _the_stream_or_the_disk_has_failed = self.increment_counters(slot, session).await;
            }
        }
        std::future::pending().await
    }

    async fn increment_counters(&self, slot: usize, session: &Session) -> Option<()> {
        for _ in 0..INCREMENTS {
            let (own, theirs) = self.provenances(slot)?;
            self.raise_counters(slot, session, own.counter.or(theirs.counter).unwrap_or_default() + 1)
                .await?;
        }
        Some(())
    }

    /// Raises the counters that the secondaries keep for each other. They are equal, so a lower counter first catches up.
    pub(super) async fn increment_counters_between(&self, increments: u32) -> Option<()> {
        let peers = self.in_sync_peers();
        let raise = async |on: &InSyncPeer, peer: &InSyncPeer, to| {
            on.session.query(Query::RaiseCounterFor(peer.server.clone(), to)).await
        };
        for (at, one) in peers.iter().enumerate() {
            for other in &peers[..at] {
                let current = raise(one, other, 0).await?.max(raise(other, one, 0).await?);
                for to in current..=current + u64::from(increments) {
                    raise(one, other, to).await?;
                    raise(other, one, to).await?;
                }
            }
        }
        Some(())
    }

    async fn raise_counters(&self, slot: usize, session: &Session, to: u64) -> Option<()> {
        session.query(Query::RaiseCounter(to)).await?;
        self.copy.raise_counter(self.name_of(slot), to).await.inspect_err(|why| self.disk_failed(why)).ok()
    }

    pub(super) fn needs_verification(&self, slot: usize) -> bool {
        let theirs = self.peers.borrow().get(slot).and_then(|peer| peer.provenance);
        let both = [self.copy.provenance(&self.name_of(slot)), theirs];
        let is_idle = |peer: &Peer| peer.work.as_ref().is_none_or(AbortHandle::is_finished);
        self.has_own_disk()
            && self.peers.borrow().get(slot).is_some_and(is_idle)
            && both.iter().flatten().any(|it| it.is_unverified)
    }

    /// The replicas are equal. A failure only causes another comparison.
    pub(in crate::path) async fn mark_verified(&self, slot: usize, session: &Session) {
        let _the_next_write_reports_it = self.copy.mark_verified().await;
        self.mark_peer_verified(slot, session).await;
    }

    async fn mark_peer_verified(&self, slot: usize, session: &Session) -> Option<()> {
        let was_unverified = {
            let mut peers = self.peers.borrow_mut();
            let provenance = peers.get_mut(slot)?.provenance.as_mut();
            provenance.is_some_and(|it| std::mem::take(&mut it.is_unverified))
        };
        self.report_changed_devices();
        if was_unverified { session.query(Query::Verified).await.map(drop) } else { Some(()) }
    }
}
