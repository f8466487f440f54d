//! The servers that have a replica, and the group's other volumes, with which this one keeps step (R51).

use std::{collections::BTreeSet, rc::Rc, sync::Arc};

use tasuki_core::{
    ids::{Generation, ServerName, VolumeName},
    mirror::consistency::ConsistencyGroup,
};

use super::{Engine, Session, peers::Peer};
use crate::path::{group::VolumeGroup, options::Shared};

/// A step of a resync that may have to wait for other volumes.
type Step = fn(&mut ConsistencyGroup, &VolumeName) -> Result<(), Vec<VolumeName>>;

/// Withdraws the report of a wait, also if the resync is stopped.
struct Waiting<'a>(&'a Shared, ServerName);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.activity().waits_for.remove(&self.1);
    }
}

impl Engine {
    /// A removed peer keeps its mode until the caller changes that.
    pub fn set_topology(&self, peers: &BTreeSet<ServerName>, group: Arc<VolumeGroup>) {
        self.copy.set_peers(peers, self.primary.get().is_some());
        let known = self.peers.borrow().len();
        let added: Vec<Peer> =
            self.copy.journal().legs.iter().skip(known).map(|leg| Peer::new(leg.server.clone())).collect();
        self.peers.borrow_mut().extend(added);
        if !Arc::ptr_eq(&group, &self.group()) {
            group.join(&self.copy);
            self.group.replace(group).leave(&self.copy);
            for slot in (0..known).filter(|_| self.primary.get().is_some()) {
                match self
                    .session(slot)
                    .is_some_and(|session| session.is_used() && self.dirty_map_is_empty(slot))
                {
                    true => drop(self.in_group(slot, ConsistencyGroup::admit)),
                    false => self.fall_behind(slot),
                }
            }
        }
        self.changed();
    }

    pub fn group(&self) -> Arc<VolumeGroup> {
        self.group.borrow().clone()
    }

    pub fn in_group<T>(
        &self,
        slot: usize,
        change: impl FnOnce(&mut ConsistencyGroup, &VolumeName) -> T,
    ) -> T {
        self.group().change(&self.name_of(slot), |group| change(group, &self.copy.volume))
    }

    /// Must precede the first write that is acknowledged without this peer.
    pub(super) fn fall_behind(&self, slot: usize) {
        let is_new = self.history().generation() <= Generation(1);
        self.in_group(slot, |group, volume| group.fall_behind(volume, is_new));
    }

    /// Whether a peer cannot be in sync, because it lacks writes of another volume. After a failover, that is the usual
    /// state of the third replica of an idle volume. Saying so in the handshake spares the promotion a timeout.
    pub(super) fn must_resync_with_group(&self, slot: usize) -> bool {
        let has_third_replica = self.copy.journal().peers().len() > 1;
        has_third_replica
            && self.has_own_disk()
            && self.in_group(slot, |group, volume| !group.clone().admit(volume))
    }

    /// Ends the sessions with peers that have missed a write of another volume. A diskless volume has no other replica.
    pub(super) fn follow_group(&self) {
        let peers = self.peers.borrow().len();
        for slot in (0..peers).filter(|_| self.has_own_disk()) {
            let withholds = |_: &Rc<Session>| {
                self.group.borrow().withholds(&self.peers.borrow()[slot].server, &self.copy.volume)
            };
            if let Some(session) = self.session(slot).filter(|session| session.is_used()).filter(withholds) {
                self.part(slot);
                session.rest();
                session.abort.notify_one();
            }
        }
    }

    /// Returns when the session must end. An idle volume falls behind with the others too.
    pub(super) async fn until_withheld(&self, session: &Session) {
        loop {
            let mut changes = self.group().changes();
            self.follow_group();
            tokio::select! {
                () = session.abort.notified() => return,
                _or_the_group_is_gone = changes.changed() => {}
            }
        }
    }

    /// Waits until the group's other volumes allow a step.
    pub async fn await_group(&self, slot: usize, step: Step) {
        let waiting = Waiting(&self.shared, self.name_of(slot));
        loop {
            let mut changes = self.group().changes();
            let Err(volumes) = self.in_group(slot, step) else { return };
            self.shared.activity().waits_for.insert(waiting.1.clone(), volumes);
            let _or_the_group_is_gone = changes.changed().await;
        }
    }
}
