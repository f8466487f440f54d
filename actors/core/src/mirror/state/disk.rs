//! Handles the failure of the primary's local disk, which counts as the loss of a replica (R27).

use super::{Action, Mirror, Note, PeerMode, PromoteError};
use crate::{
    ids::ServerName,
    mirror::{
        DiskState,
        mutant::{self, MirrorMutant},
    },
};

/// The state of the local disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OwnDisk {
    Works,
    Failed {
        why: String,
    },
    /// I/O goes through this peer, which records the extents that the local replica lacks.
    Through(ServerName),
}

impl OwnDisk {
    pub fn is_failed(&self) -> bool {
        *self != Self::Works
    }
}

impl Mirror {
    pub(super) fn on_disk_failed(&mut self, why: String, actions: &mut Vec<Action>) {
        if self.disk.is_failed() {
            return;
        }
        if let Some(own) = &mut self.own {
            own.disk = DiskState::Failed;
        }
        self.disk = OwnDisk::Failed { why: why.clone() };
        actions.push(Action::Tell(Note::DiskFailed(why.clone())));
        let volume = self.rules.volume.clone();
        if let Some(tenure) = self.tenure.as_mut().filter(|tenure| !tenure.promoted) {
            tenure.end(PromoteError::NoDisk(volume, why));
        }
        // A generation that was being stored is now kept in memory only.
        self.on_copy_stored();
    }

    /// A peer that can serve I/O in place of the local disk: good, in sync and required.
    pub(super) fn diskless_peer(&self) -> Option<ServerName> {
        let fits = |name: &&ServerName| {
            let peer = self.peers.get(*name);
            self.is_good(name)
                && peer.is_some_and(|peer| peer.is_in_step() && peer.is_set(PeerMode::Required))
        };
        self.peers.keys().find(fits).cloned()
    }

    /// Once the loss of the local disk is committed, continues diskless through a peer, or fails I/O.
    pub(super) fn handle_failed_disk(&mut self, actions: &mut Vec<Action>) {
        if !self.disk.is_failed() || self.pending.is_some() || !self.has_latest_generation() {
            return;
        }
        let others = self
            .volume
            .as_ref()
            .is_some_and(|(facts, _)| facts.good.iter().any(|server| *server != self.rules.me));
        if self.is_good(&self.rules.me) && others && !mutant::is_active(MirrorMutant::OwnDiskKeptGood) {
            return; // first commit it as outdated
        }
        let is_connected = |peer: &ServerName| self.peers.get(peer).is_some_and(|peer| !peer.is_lost());
        if let OwnDisk::Through(peer) = &self.disk
            && self.is_good(peer)
            && is_connected(peer)
        {
            return;
        }
        let has_generation =
            |peer: &ServerName| self.peers.get(peer).is_some_and(|peer| peer.generation >= self.generation());
        let ends = self.tenure.as_ref().is_none_or(|tenure| !tenure.promoted);
        match self.diskless_peer() {
            Some(peer) if self.rules.diskless && !ends => {
                if has_generation(&peer) {
                    actions.push(Action::GoDiskless { through: peer.clone() });
                    self.disk = OwnDisk::Through(peer);
                }
            }
            _ if self.rules.diskless && self.is_receiving_generation() => {}
            _ => self.fail_io(actions),
        }
    }

    /// Whether a good, in-sync peer is being sent the latest generation.
    fn is_receiving_generation(&self) -> bool {
        let being = |(name, peer): (&ServerName, &super::Peer)| {
            self.is_good(name) && peer.is_in_step() && peer.setting == Some(PeerMode::Required)
        };
        self.peers.iter().any(being)
    }

    /// Fails all I/O, because no replica is usable. The group then fails over (R34).
    pub(super) fn fail_io(&mut self, actions: &mut Vec<Action>) {
        let volume = self.rules.volume.clone();
        if let Some(tenure) = self.tenure.as_mut().filter(|tenure| !tenure.failing) {
            tenure.failing = true;
            actions.push(Action::FailIo);
            if !tenure.promoted {
                tenure.end(PromoteError::NoDisk(
                    volume,
                    "it failed while the volume was being opened".to_owned(),
                ));
            }
        }
    }
}
