//! Grows a volume online.
//!
//! ```text
//!  measure all data areas ──► block writes ──► flush ──► resize the local replica ──► resize the peers
//!     ──► accept requests beyond the old end
//! ```
//!
//! A peer that is lost meanwhile, or connects later, adopts the primary's size during the handshake.

use std::rc::Rc;

use bytes::Bytes;
use tasuki_core::mirror::{geometry::Geometry, state::PeerMode};

use super::{Engine, IoRoute, Session};
use crate::path::{frame::Body, volume::PathError};

impl Engine {
    /// Grows the volume to the smallest data area in use, and returns its size in bytes. It never shrinks.
    pub async fn resize(self: &Rc<Self>) -> Result<u64, PathError> {
        let refused = |why: &str| Err(PathError::Peer(why.to_owned()));
        if self.primary.get().is_none() || self.route.get() != IoRoute::Own || !self.can_serve() {
            return refused(
                "a volume can grow only on its primary, with a working disk and no peer to wait for",
            );
        }
        if self.is_resyncing_or_verifying() {
            return refused("a resync or a verification is running: try again when it has ended");
        }
        let mut room = self.copy.measure().await?;
        for session in self.sessions_in_use() {
            let gone = || PathError::Peer("its stream has ended".to_owned());
            let answer = session.ask(Body::Measure, Bytes::new()).await.ok_or_else(gone)?;
            let bytes = answer.data.first_chunk::<8>().copied().ok_or_else(gone)?;
            room = room.min(u64::from_le_bytes(bytes));
        }
        let (before, geometry) = (self.geometry.get(), Geometry::of(room));
        if geometry.size <= before.size {
            return Ok(before.size);
        }
        let _nobody_writes = self.ranges.hold(0, u64::MAX).await;
        // Unflushed writes are tracked in extents of the old size.
        self.flush().await.map_err(|why| PathError::Disk(why.to_string()))?;
        if self.is_resyncing_or_verifying()
            || self.route.get() != IoRoute::Own
            || self.primary.get().is_none()
        {
            return refused("another operation has started: try again");
        }
        self.copy.resize(geometry).await?;
        self.geometry.set(geometry);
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
