//! Adopts a volume that an earlier node left open in the mirror process (R46).
//!
//! That node's proposals may still be committed. Only an "UpToDate" is dangerous: this node would go on without the
//! peer that it names. It is impossible while every peer is good. Otherwise a new epoch voids it first (R25).

use super::{
    Action, Mirror, Peer, PeerMode,
    opening::{Device, EpochStorage, Tenure},
    peers::Stream,
};
use crate::{
    ids::ServerName,
    mirror::{
        LinkState, Role,
        events::VolumeView,
        mutant::{self, MirrorMutant},
    },
};

/// What a new node does with an open data path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adoption {
    /// The volume is open under its old epoch, and nothing is interrupted.
    Resume,
    /// The device stays. The caller sends `Promote`.
    Promote,
    /// The caller fails the I/O, and makes the data path a secondary.
    Demote,
}

impl Mirror {
    /// For a new machine that has seen a registry which a quorum confirmed.
    pub fn adopt(&mut self, view: &VolumeView) -> (Adoption, Vec<Action>) {
        let me = &self.rules.me;
        let (Some((facts, _)), Some((owner, group_epoch))) = (&self.volume, &self.owner) else {
            return (Adoption::Demote, Vec::new());
        };
        let is_attached = view.role == Role::Primary && view.device.is_some();
        if !is_attached || owner != me || facts.owner.as_ref() != Some(me) {
            return (Adoption::Demote, Vec::new());
        }
        let is_in_sync = |name: &ServerName| {
            let expected = (name, LinkState::Connected, PeerMode::Required, 0);
            self.is_good(name)
                && view.peers.iter().any(|peer| (&peer.server, peer.link, peer.mode, peer.dirty) == expected)
        };
        let is_settled = facts.epoch == view.epoch
            && facts.generation == view.generation
            && view.failed.is_none()
            && self.is_good(me)
            && view.peers.len() == self.rules.peers.len()
            && (self.rules.peers.iter().all(is_in_sync) || mutant::is_active(MirrorMutant::AdoptsAnyPeer));
        if !is_settled {
            self.tenure = Some(Tenure { inherits_device: true, ..Tenure::of(*group_epoch) });
            self.inherited_peers = view.peers.iter().map(|peer| peer.server.clone()).collect();
            return (Adoption::Promote, Vec::new());
        }
        let stream = |name| if is_in_sync(name) { Stream::InStep } else { Stream::Calling };
        let peers = self.rules.peers.iter().map(|name| (name.clone(), Peer::adopted(stream(name)))).collect();
        self.tenure = Some(Tenure {
            owned: true,
            epoch: Some(view.epoch),
            stored: EpochStorage::Yes,
            device: Device::There,
            promoted: true,
            ..Tenure::of(*group_epoch)
        });
        self.peers = peers;
        let mut actions = Vec::new();
        self.reconcile(&mut actions);
        (Adoption::Resume, actions)
    }
}
