//! Tells the secondaries which writes they have in common, so that they can clear their dirty maps for each other (R62).
//!
//! ```text
//!  Checkpoint to each secondary ──► each flushes ──► Confirm: each keeps only the writes after its checkpoint dirty
//! ```
//!
//! No write waits for this. Without a confirmation, a secondary's maps only stay larger than necessary.

use std::{rc::Rc, time::Duration};

use futures::future::join_all;
use tasuki_core::{
    ids::ServerName,
    mirror::{rollback::INCREMENTS, state::PeerMode},
};
use tokio::time::{Instant, sleep, timeout};

use super::{Engine, Session, provenance::COUNT_INTERVAL};
use crate::path::frame::Query;

/// After the primary's crash, the survivors compare the writes of about this last period.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// How long the closing of the volume waits for the last confirmation.
const LAST_CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(2);

/// A peer that gets every write, and lacks no earlier one.
#[derive(Clone)]
pub(in crate::path) struct InSyncPeer {
    pub slot: usize,
    pub server: ServerName,
    pub session: Rc<Session>,
}

impl Engine {
    pub(in crate::path) fn in_sync_peers(&self) -> Vec<InSyncPeer> {
        let peers = self.peers.borrow();
        let required =
            peers.iter().enumerate().filter(|(_, peer)| peer.mode == PeerMode::Required && peer.in_use());
        required
            .filter(|(slot, _)| self.dirty_map_is_empty(*slot))
            .filter_map(|(slot, peer)| {
                Some(InSyncPeer { slot, server: peer.server.clone(), session: peer.session.clone()? })
            })
            .collect()
    }

    /// Whether a peer is in sync now, in the same session.
    pub(in crate::path) fn is_still_in_sync(&self, peer: &InSyncPeer) -> bool {
        self.in_sync_peers().iter().any(|now| Rc::ptr_eq(&now.session, &peer.session))
    }

    /// Confirms a checkpoint after writes, and after a peer has come into sync. Never returns.
    pub async fn keep_confirming_checkpoints(self: Rc<Self>) {
        let (mut confirmed, mut counted, mut next_count) = (None, None, Instant::now());
        loop {
            sleep(CHECKPOINT_INTERVAL).await;
            let peers = self.in_sync_peers();
            let sessions: Vec<_> = peers.iter().map(|peer| (peer.slot, peer.session.id)).collect();
            let state = Some((self.copy.journal().number(), sessions));
            if confirmed != state && self.confirm_checkpoint().await.is_some() {
                confirmed = state;
            }
            if counted != confirmed && Instant::now() >= next_count {
                (counted, next_count) = (confirmed.clone(), Instant::now() + COUNT_INTERVAL);
                let _a_stream_has_ended = self.increment_counters_between(INCREMENTS).await;
            }
        }
    }

    /// For a volume that takes no more writes. The next primary then finds all secondaries in sync.
    pub async fn confirm_last_checkpoint(&self) {
        let confirmation = async {
            self.confirm_checkpoint().await?;
            // A replica that was just rebuilt has no counter for the other secondary yet, and would seem restored (R50).
            self.increment_counters_between(0).await
        };
        let _the_next_primary_resyncs_otherwise = timeout(LAST_CHECKPOINT_TIMEOUT, confirmation).await;
    }

    /// `None` if a secondary has dropped out, does not know the others yet, or is too old for checkpoints.
    async fn confirm_checkpoint(&self) -> Option<()> {
        // A confirmation refers to the last checkpoint on its stream.
        let _one_at_a_time = self.checkpoint_lock.lock().await;
        let peers = self.in_sync_peers();
        if peers.len() < 2 {
            return Some(());
        }
        let tell_all = async |query: fn(Vec<ServerName>) -> Query| {
            let others = |peer: &InSyncPeer| {
                peers
                    .iter()
                    .filter(|other| other.slot != peer.slot)
                    .map(|other| other.server.clone())
                    .collect()
            };
            let answers =
                join_all(peers.iter().map(|peer| peer.session.query_after_writes(query(others(peer))))).await;
            answers.iter().all(|answer| *answer == Some(1)).then_some(())
        };
        tell_all(Query::Checkpoint).await?;
        let last_write = self.copy.journal().number();
        let flushes = join_all(peers.iter().map(|peer| peer.session.barrier(last_write))).await;
        if flushes.contains(&None) || !peers.iter().all(|peer| self.is_still_in_sync(peer)) {
            return None;
        }
        tell_all(Query::ConfirmCheckpoint).await
    }
}
