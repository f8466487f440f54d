//! Grows a volume online.
//!
//! ```text
//!  measure all data areas ──► zero the new range everywhere ──► block writes ──► flush
//!     ──► resize the local replica ──► resize the peers ──► accept requests beyond the old end
//! ```
//!
//! A peer of protocol version 1 zeroes its range only while writes are blocked. A peer that is not in use, or is lost
//! meanwhile, adopts the primary's size during its next handshake.

use std::rc::Rc;

use bytes::Bytes;
use futures::future::join_all;
use tasuki_core::mirror::{geometry::Geometry, state::PeerMode};

use super::{Engine, IoRoute, Session};
use crate::path::{
    frame::{Body, Query},
    volume::PathError,
};

impl Engine {
    /// Zeroes the range by which the volume can grow, on every replica in use. Returns the geometry that they allow.
    pub async fn prepare_growth(&self) -> Result<Geometry, PathError> {
        self.check_may_grow()?;
        let mut room = self.copy.measure().await?;
        for session in self.sessions_in_use() {
            let gone = || PathError::Peer("its stream has ended".to_owned());
            let answer = session.ask(Body::Measure, Bytes::new()).await.ok_or_else(gone)?;
            let bytes = answer.data.first_chunk::<8>().copied().ok_or_else(gone)?;
            room = room.min(u64::from_le_bytes(bytes));
        }
        let geometry = Geometry::of(room);
        let zeroed = self.zero_new_range(geometry.size).await;
        self.shared.activity().growth = None;
        zeroed.map(|()| geometry)
    }

    async fn zero_new_range(&self, size: u64) -> Result<(), PathError> {
        let before = self.geometry.get().size;
        let mut done = before;
        while done < size {
            self.shared.activity().growth = Some((done.saturating_sub(before), size - before));
            let sessions = self.sessions_in_use();
            let theirs = join_all(sessions.iter().map(|session| session.query(Query::PrepareGrowth(size))));
            let (own, theirs) = tokio::join!(self.copy.prepare_growth(size), theirs);
            done = theirs.into_iter().flatten().fold(own?, u64::min);
            self.check_may_grow()?;
        }
        Ok(())
    }

    fn check_may_grow(&self) -> Result<(), PathError> {
        let refused = |why: &str| Err(PathError::Peer(why.to_owned()));
        if self.primary.get().is_none() || self.route.get() != IoRoute::Own || !self.can_serve() {
            return refused(
                "a volume can grow only on its primary, with a working disk and no peer to wait for",
            );
        }
        if self.is_resyncing_or_verifying() {
            return refused("a resync or a verification is running: try again when it has ended");
        }
        Ok(())
    }

    /// Grows the volume to the smallest data area in use, and returns its size in bytes. It never shrinks.
    pub async fn resize(self: &Rc<Self>) -> Result<u64, PathError> {
        let geometry = self.prepare_growth().await?;
        if geometry.size <= self.geometry.get().size {
            return Ok(self.geometry.get().size);
        }
        let _pending = self.pending_write();
        let _nobody_writes = self.ranges.hold(0, u64::MAX).await;
        // Unflushed writes are tracked in extents of the old size.
        self.flush().await.map_err(|why| PathError::Disk(why.to_string()))?;
        if self.is_resyncing_or_verifying()
            || self.route.get() != IoRoute::Own
            || self.primary.get().is_none()
            || geometry.size <= self.geometry.get().size
        {
            return Err(PathError::Peer("another operation has started: try again".to_owned()));
        }
        self.copy.resize(geometry).await?;
        self.geometry.set(geometry);
        // An idle peer would otherwise be resynced at its old size, and in its old extents.
        for peer in self.peers.borrow().iter().filter(|peer| !peer.in_use()) {
            peer.session.iter().for_each(|session| session.abort.notify_one());
        }
        for session in self.sessions_in_use() {
            // A peer whose stream ends adopts the size when it reconnects.
            let _it_is_lost = session.ask(Body::Resize(geometry), Bytes::new()).await;
        }
        self.changed();
        Ok(geometry.size)
    }

    /// Whether a resync or a verification is running.
    fn is_resyncing_or_verifying(&self) -> bool {
        let peers = self.peers.borrow();
        peers.iter().any(|peer| peer.work.as_ref().is_some_and(|work| !work.is_finished()))
    }

    /// The sessions that writes go to.
    fn sessions_in_use(&self) -> Vec<Rc<Session>> {
        let peers = self.peers.borrow();
        let used = peers.iter().filter(|peer| peer.mode != PeerMode::Absent && peer.in_use());
        used.filter_map(|peer| peer.session.clone()).collect()
    }
}
