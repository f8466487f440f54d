//! Handles the data path's events.

use tasuki_core::{ids::ServerName, mirror::state::Event};

use super::{Phase, State};
use crate::ports::volumes::{VolumeError, VolumeEvent};

impl State {
    pub(super) fn on_volume_event(&mut self, event: VolumeEvent) {
        match event {
            VolumeEvent::PeerMet { welcome, differing } => {
                self.on_event(Event::PeerMet { welcome, differing })
            }
            VolumeEvent::PeerRefused { peer, why } => self.on_event(Event::PeerRefused { peer, why }),
            VolumeEvent::PeerLost { peer, why } => self.on_event(Event::PeerLost { peer, why }),
            VolumeEvent::PeerSlow { peer } => self.on_event(Event::PeerSlow { peer }),
            VolumeEvent::PeerAwaited { peer, over } => self.on_peer_awaited(&peer, over),
            VolumeEvent::Synced { peer } => self.on_event(Event::Synced { peer }),
            VolumeEvent::DiskFailed { why } => self.on_event(Event::DiskFailed { why }),
            VolumeEvent::PeerDiskFailed { peer, why } => self.on_event(Event::PeerDiskFailed { peer, why }),
            VolumeEvent::Primary { server, epoch } => match server {
                Some(server) => {
                    tracing::info!(volume = %self.volume, %server, %epoch, "accepted a primary")
                }
                None => {
                    tracing::info!(volume = %self.volume, %epoch, "the primary is gone");
                    self.record_failure();
                }
            },
            VolumeEvent::Verified(report) => self.on_verified(report),
            VolumeEvent::Saved(Ok(path)) => {
                let text = format!("the local replica's divergent data was saved as {}", path.display());
                self.emit_event("mirror-saved", text);
            }
            VolumeEvent::Saved(Err(why)) => {
                let text = format!(
                    "TSK-1860: cannot save the local replica's divergent data, so it is not overwritten: {why}"
                );
                self.emit_event("mirror-not-saved", text);
            }
            VolumeEvent::DeviceLost(why) => {
                self.emit_event("mirror-device-lost", format!("the device was lost: {why}"));
                self.volume_slot.inner().end_use(&why);
            }
            VolumeEvent::Ended { why } => self.on_path_crashed(&why),
        }
    }

    /// The data path has crashed: notifies the volume's users and reopens the replica, as after a process
    /// restart.
    pub(super) fn on_path_crashed(&mut self, why: &str) {
        if self.machine.is_none() {
            return; // it is being opened again
        }
        self.emit_event(
            "mirror-ended",
            format!("TSK-1870: the data path has failed and is being reopened: {why}"),
        );
        let tasks = self.event_task.take().into_iter().chain(self.liveness_task.take());
        tasks.chain(std::mem::take(&mut self.timers).into_values()).for_each(|task| task.abort());
        self.dialled.clear();
        (self.machine, self.path_queue, self.device) = (None, None, None);
        let open = {
            let mut inner = self.volume_slot.inner();
            inner.wanted = None;
            inner.end_use("the volume's data path has failed");
            inner.answer_promoting(|| Err(VolumeError::Ended.into()));
            inner.open.take()
        };
        self.forget_ended_shortfall();
        self.set_phase(Phase::Closed);
        self.close_and_open(open.map(|(path, _)| path));
        self.reconcile();
    }

    /// Reports that `peer_timeout` makes writes wait for an unresponsive peer.
    pub(super) fn on_peer_awaited(&mut self, peer: &ServerName, over: bool) {
        let waits = format!(
            "TSK-1862: writes are blocked, as `peer_timeout` requires: the replica on {peer} is not responding"
        );
        self.volume_slot.inner().problem = (!over).then(|| waits.clone());
        let text = if over { format!("writes no longer wait for the replica on {peer}") } else { waits };
        self.emit_event("mirror-waits", text);
    }

    pub(super) fn set_responsive(&mut self, set_responsive: bool) {
        let silent = "TSK-1871: the data path is not responding";
        let mut inner = self.volume_slot.inner();
        inner.problem = (!set_responsive).then(|| silent.to_owned());
        drop(inner);
        let text = if set_responsive { "the data path is responding again" } else { silent };
        self.emit_event("mirror-silent", text.to_owned());
    }
}
