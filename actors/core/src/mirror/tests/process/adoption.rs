//! Restarts a node under a surviving data path, which the new node adopts (R46).

use super::{Phase, Process};
use crate::mirror::{
    LinkState, Role,
    events::{PeerView, VolumeCounters, VolumeView},
    state::Adoption,
    tests::{Side, disk::name, path::Copying, world::World},
};

impl World {
    /// Replaces the state machine, and drops its mailbox, orders and timers. The data path keeps its streams,
    /// modes and requests, and the dead node's proposals may still arrive.
    pub fn restart_node(&mut self, side: Side) -> bool {
        if self.process(side).is_none() {
            return false;
        }
        self.register_node(side);
        let newest = self.shown.len() - 1;
        let server = &mut self.servers[side];
        let Some(Process { path, lost, epoch, phase, .. }) = server.process.take() else { return false };
        let new = Process::new(side, server.incarnation, &server.disk, newest, &self.settings);
        server.process = Some(Process { path, lost, epoch, ..new });
        self.look(side);
        if phase != Phase::Closed {
            self.adopt(side);
        }
        true
    }

    fn adopt(&mut self, side: Side) {
        let Some(view) = self.view(side) else { return };
        let owner = self.shown.last().and_then(|shown| shown.owner.as_ref());
        let group_epoch = owner.map(|(_, epoch)| *epoch).unwrap_or_default();
        let Some(process) = self.process(side) else { return };
        let (adoption, actions) = process.machine.adopt(&view);
        if adoption == Adoption::Resume {
            (process.phase, process.tried) = (Phase::Open(group_epoch), Some(group_epoch));
        }
        if self.telling {
            self.say(format!("{}: adopts the data path: {adoption:?}", name(side)));
        }
        self.perform_all(side, actions);
        match adoption {
            Adoption::Resume => self.counts.resumed += 1,
            Adoption::Promote => {
                self.counts.promoted_again += 1;
                self.promote(side, group_epoch);
            }
            Adoption::Demote => {
                self.fail_io(side);
                self.let_go(side);
            }
        }
    }

    /// The snapshot that a new node gets. It omits a device that is being detached or whose I/O fails.
    fn view(&self, side: Side) -> Option<VolumeView> {
        let server = &self.servers[side];
        let (disk, path) = (&server.disk, &server.process.as_ref()?.path);
        let link = |peer: Side| match self.stream_of(side, peer) {
            None => LinkState::Disconnected,
            Some(_) if !path.carries[peer] => LinkState::Handshaking,
            Some(_) if path.resync[peer] != Copying::No => LinkState::SyncSource,
            Some(_) => LinkState::Connected,
        };
        let peer_view = |peer: Side| PeerView {
            server: name(peer),
            link: link(peer),
            mode: path.modes[peer],
            dirty: path.maps[peer].count() * 4096,
            progress: None,
        };
        let serves = path.attached && !path.detaching && !path.failing;
        Some(VolumeView {
            role: if path.primary.is_some() { Role::Primary } else { Role::Secondary },
            disk: disk.state,
            failed: disk.failed.then(|| "test".to_owned()),
            size: disk.size,
            epoch: disk.epoch,
            generation: disk.history.generation(),
            device: serves.then(|| "/dev/data".into()),
            export: None,
            frozen: path.is_frozen(),
            peers: (0..self.sides()).filter(|peer| *peer != side).map(peer_view).collect(),
            counters: VolumeCounters::default(),
        })
    }
}
