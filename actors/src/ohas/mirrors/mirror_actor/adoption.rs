//! Takes over a replica that an earlier node left open in the mirror process (R46).

use tasuki_core::{
    ids::Epoch,
    mirror::{
        LinkState,
        state::{Action, Adoption, Event, ResyncRequest},
    },
};

use super::{super::wiring::listen_addresses, Phase, State};
use crate::ports::volumes::{VolumePath, VolumeView};

impl State {
    /// Does nothing for a replica that this node has opened. The caller reconciles afterwards.
    pub(super) fn adopt(&mut self, path: &dyn VolumePath) {
        let (Some(spec), Some(machine)) = (path.adopted(), &mut self.machine) else { return };
        let view = path.view();
        let (adoption, actions) = machine.adopt(&view);
        let group_epoch = self
            .context
            .state()
            .group_created_as(&machine.rules.group)
            .map(|entry| entry.ownership.value.epoch);
        tracing::info!(volume = %self.volume, ?adoption, role = %view.role, "the mirror process has this replica open");
        if let Some(opened_as) = &mut self.volume_slot.inner().opened_as {
            opened_as.disk = spec.config;
            if path.report().is_none() {
                opened_as.rules.peers = spec.peers;
            }
        }
        self.listen_addresses = spec.at;
        match (adoption, group_epoch, view.device.clone()) {
            (Adoption::Resume | Adoption::Promote, Some(group_epoch), Some(device)) => {
                self.device = Some(device.clone());
                {
                    let mut inner = self.volume_slot.inner();
                    (inner.wanted, inner.up) = (Some(group_epoch), Some((group_epoch, device)));
                }
                match adoption {
                    Adoption::Resume => self.resume(group_epoch, &view, actions),
                    // At once, because a replica that seems closed may be reopened.
                    _ => self.reconcile(),
                }
            }
            // On a secondary, this only undoes a promotion that had just begun.
            _ => {
                path.fail_io();
                self.set_phase(Phase::Closing);
                self.perform(Action::Demoted);
            }
        }
        if view.peers.iter().any(|peer| peer.link == LinkState::Paused) {
            self.on_event(Event::Wish(ResyncRequest::Pause));
        }
        self.volume_slot.end_adoption();
    }

    fn resume(&mut self, group_epoch: Epoch, view: &VolumeView, actions: Vec<Action>) {
        self.epoch = view.epoch;
        self.set_phase(Phase::Open(group_epoch));
        if let Some(replica) = &self.config {
            let config = self.context.config();
            let dialled = |peer| (listen_addresses(&config, &replica.disk, peer), view.epoch);
            self.dialled = replica.rules.peers.iter().map(|peer| (peer.clone(), dialled(peer))).collect();
        }
        actions.into_iter().for_each(|action| self.perform(action));
    }
}
