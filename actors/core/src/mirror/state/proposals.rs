//! Proposes volume commands one at a time, and tracks them until their outcome is known.

use std::collections::BTreeSet;

use super::{
    Action, Mirror, Outcome, OwnDisk, PromoteError, Wake,
    opening::Device,
    peers::{Grace, Stream},
};
use crate::{
    ids::{Revision, ServerName},
    mirror::mutant::{self, MirrorMutant},
    registry::mirror::VolumeCommand,
};

/// A proposal in flight.
#[derive(Clone, Debug)]
pub(super) struct PendingProposal {
    pub command: VolumeCommand,
    /// The volume revision that it read.
    read_revision: Revision,
    pub answer: Answer,
}

/// The reported outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// Pending, or accepted and not yet visible in the local registry.
    None,
    /// Refused or indeterminate. It is reconsidered after a delay.
    Again,
}

impl Mirror {
    pub(super) fn propose(&mut self, command: VolumeCommand, actions: &mut Vec<Action>) {
        let read = self.revision();
        self.pending =
            Some(PendingProposal { command: command.clone(), read_revision: read, answer: Answer::None });
        actions.push(Action::Propose { command, read: self.volume.as_ref().map(|(_, revision)| *revision) });
    }

    pub(super) fn on_outcome(
        &mut self,
        command: &VolumeCommand,
        on_outcome: Outcome,
        actions: &mut Vec<Action>,
    ) {
        let Some(asked) = self.pending.as_mut().filter(|asked| asked.command == *command) else { return };
        if matches!(command, VolumeCommand::Close { .. })
            && let Some(ends) = self.tenure.as_mut().and_then(|tenure| tenure.ends.as_mut())
        {
            ends.closed = true; // if it was not applied, the next primary assumes a crash
            self.pending = None;
            return;
        }
        if !matches!(on_outcome, Outcome::Accepted(_)) {
            asked.answer = Answer::Again;
            actions.push(Action::Wake(Wake::Again));
        }
    }

    /// Settles proposals that read an older revision: each has been applied, or will be refused (R25).
    pub(super) fn settle(&mut self) {
        let known = self.revision();
        let _settled = self.pending.take_if(|asked| asked.read_revision < known);
        self.claimed.retain(|_, read| *read >= known);
        if mutant::is_active(MirrorMutant::NotAsIfCommitted) {
            self.claimed.clear();
        }
    }

    /// Commits lost, stale and failed replicas as outdated. That precedes any write completed without them,
    /// and the first block of a resync (R26, R27, R28, R30).
    pub(super) fn propose_outdated(&mut self, actions: &mut Vec<Action>) {
        let ready = self.pending.is_none() && self.has_latest_generation();
        let Some((facts, _)) = self.volume.as_ref().filter(|_| ready) else { return };
        let Some(epoch) = self.epoch() else { return };
        let me = self.rules.me.clone();
        let may_be_good = facts.good.iter().chain(self.claimed.keys()).filter(|server| **server != me);
        let mut going: BTreeSet<ServerName> =
            may_be_good.filter(|peer| self.must_outdate(peer)).cloned().collect();
        if self.disk.is_failed()
            && facts.good.contains(&me)
            && !mutant::is_active(MirrorMutant::OwnDiskKeptGood)
        {
            going.insert(me.clone());
        }
        let leaves = |going: &BTreeSet<ServerName>| facts.good.difference(going).next().is_some();
        if !leaves(&going) && going.contains(&me) {
            going = BTreeSet::from([me.clone()]); // the unreachable replicas have all the data
        }
        if going.is_empty() || !leaves(&going) && !mutant::is_active(MirrorMutant::NoneGood) {
            return; // `mind_disk` fails I/O if no replica is usable
        }
        let last = self.group.last_among(&going);
        going.retain(|server| !(last.contains(server) && self.may_take_over(server)));
        if !going.is_empty() {
            self.propose(VolumeCommand::Outdate { server: me, epoch, copies: going }, actions);
        } else if last.is_subset(&self.diskless_peers) {
            self.begin_grace(&last, actions);
        } else {
            self.stand_down(actions);
        }
    }

    /// False if the fault lies with this replica of the peer, and not with its server or the link.
    fn may_take_over(&self, name: &ServerName) -> bool {
        self.peers.get(name).is_some_and(|peer| {
            let has_lost_one_stream = peer.grace == Grace::Over && self.diskless_peers.contains(name);
            !peer.is_unfit() && !has_lost_one_stream
        })
    }

    /// Writes stay blocked meanwhile.
    fn begin_grace(&mut self, servers: &BTreeSet<ServerName>, actions: &mut Vec<Action>) {
        for (name, peer) in &mut self.peers {
            if servers.contains(name) && peer.grace == Grace::NotBegun {
                peer.grace = Grace::Running;
                actions.push(Action::Wake(Wake::Meet));
            }
        }
    }

    /// Leaves the group to its last complete server, without acknowledging a write that this lacks (R51).
    fn stand_down(&mut self, actions: &mut Vec<Action>) {
        if let Some(tenure) = self.tenure.as_mut().filter(|tenure| !tenure.promoted)
            && let Some((volume, good)) = self.group.lacked_by(&self.rules.me)
        {
            tenure.end(PromoteError::NotGood { volume: volume.clone(), good: good.clone() });
        }
        self.fail_io(actions);
    }

    /// Whether a peer that may be good must be committed as outdated.
    fn must_outdate(&self, name: &ServerName) -> bool {
        let waited = self.tenure.as_ref().is_some_and(|tenure| tenure.waited || tenure.promoted);
        let Some(peer) = self.peers.get(name) else { return true }; // no longer configured
        if self.is_left_good(name, peer) || self.stays_good(name) {
            return false;
        }
        match &peer.stream {
            Stream::Calling => waited && !self.is_starting_on_changed_device(),
            // R50: a peer whose newer data has ended this promotion must remain able to take over.
            Stream::Apart if !self.is_serving() => false,
            Stream::Resting | Stream::Apart => true,
            // It reconnected while the outcome of its "UpToDate" proposal was unknown.
            Stream::Met(..) => self.claimed.contains_key(name),
            Stream::InStep => false,
            Stream::Behind { .. } => peer.is_behind() && !mutant::is_active(MirrorMutant::TargetStaysGood),
        }
    }

    /// Proposes a resynced replica as up to date. It counts as good from this point (R26).
    pub(super) fn propose_up_to_date(&mut self, actions: &mut Vec<Action>) {
        let ends = self.tenure.as_ref().is_some_and(|tenure| tenure.ends.is_some());
        if self.pending.is_some() || !self.has_latest_generation() || ends || self.disk.is_failed() {
            return;
        }
        let back = self.peers.iter().find(|(name, peer)| peer.is_back() && !self.is_good(name));
        let (Some((copy, _)), Some(epoch)) = (back, self.epoch()) else { return };
        let copy = copy.clone();
        self.claimed.insert(copy.clone(), self.revision());
        let server = self.rules.me.clone();
        self.propose(VolumeCommand::UpToDate { server, epoch, copy }, actions);
    }

    /// Commits a larger size after the volume has grown.
    pub(super) fn propose_resize(&mut self, actions: &mut Vec<Action>) {
        let is_there = self.tenure.as_ref().is_some_and(|tenure| tenure.device == Device::There);
        let (Some(own), Some((facts, _)), Some(epoch)) = (&self.own, &self.volume, self.epoch()) else {
            return;
        };
        let size = own.geometry.size;
        if is_there && self.pending.is_none() && self.disk == OwnDisk::Works && size > facts.size {
            let server = self.rules.me.clone();
            self.propose(VolumeCommand::Resize { server, epoch, size }, actions);
        }
    }
}
