//! Demotion: removes the device, disconnects the peers and closes the volume.

use super::{
    Action, Mirror, PromoteError,
    opening::Device,
    proposals::{Answer, PendingProposal},
};
use crate::registry::mirror::VolumeCommand;

/// The progress of closing.
#[derive(Clone, Debug, Default)]
pub(super) struct CloseProgress {
    /// Why the promotion failed, if it did.
    pub why: Option<PromoteError>,
    /// `Demoted` has to be emitted.
    demoted: bool,
    /// The peers were disconnected, and `Close` was proposed.
    pub closing: bool,
    /// That proposal has an outcome.
    pub closed: bool,
}

impl Mirror {
    pub(super) fn demote(&mut self, actions: &mut Vec<Action>) {
        match &mut self.tenure {
            None => actions.push(Action::Demoted),
            Some(tenure) => tenure.ends.get_or_insert_with(CloseProgress::default).demoted = true,
        }
    }

    pub(super) fn on_detached(&mut self) {
        if let Some(tenure) = self.tenure.as_mut().filter(|tenure| tenure.device == Device::Leaving) {
            tenure.device = Device::None;
        }
    }

    /// Takes the next step of closing. Until the device is removed, writes may still be waiting for a commit.
    pub(super) fn close(&mut self, actions: &mut Vec<Action>) {
        let Some(tenure) = &mut self.tenure else { return };
        let Some(ends) = &mut tenure.ends else { return };
        match tenure.device {
            Device::Asked | Device::Leaving => return,
            Device::There => {
                tenure.device = Device::Leaving;
                actions.push(Action::Detach);
                return;
            }
            // Writes may be in flight, so this must not count as a clean close.
            Device::None if tenure.inherits_device && !tenure.failing => {
                tenure.failing = true;
                actions.push(Action::FailIo);
            }
            Device::None => {}
        }
        if !ends.closing && !ends.closed {
            // Wait for an earlier proposal, unless it was refused or its outcome is unknown.
            if self.pending.as_ref().is_some_and(|asked: &PendingProposal| asked.answer == Answer::None) {
                return;
            }
            self.pending = None;
            ends.closing = true;
            actions.extend(self.peers.keys().map(|peer| Action::Disconnect { peer: peer.clone() }));
            let (open, failing) = (tenure.epoch, tenure.failing);
            match (open, &self.volume) {
                (Some(epoch), Some(_)) if !failing => {
                    let server = self.rules.me.clone();
                    self.propose(VolumeCommand::Close { server, epoch }, actions);
                    return;
                }
                _ => ends.closed = true,
            }
        }
        self.finish_close(actions);
    }

    fn finish_close(&mut self, actions: &mut Vec<Action>) {
        let Some(tenure) = &self.tenure else { return };
        let Some(ends) = &tenure.ends else { return };
        if !ends.closed && self.pending.is_some() {
            return;
        }
        if !tenure.promoted {
            actions.push(Action::Promoted(Err(ends.why.clone().unwrap_or(PromoteError::Stopped))));
        }
        if ends.demoted {
            actions.push(Action::Demoted);
        }
        self.tenure = None;
        self.pending = None;
        self.storing = None;
        self.claimed.clear();
        self.peers.clear();
        self.inherited_peers.clear();
    }
}
