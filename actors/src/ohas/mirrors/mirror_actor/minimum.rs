//! Applies `min_replicas`, and reports while too few replicas are in sync (R63).

use tasuki_core::{internal::min_replicas, mirror::state::Mirror};

use super::{State, down_peers};

impl State {
    pub(super) fn apply_min_replicas(&mut self) {
        let needed = min_replicas::of(&self.context.state(), &self.volume);
        let (Some(machine), Some(path)) = (&mut self.machine, self.volume_slot.path()) else { return };
        if self.applied_min_replicas.replace(needed) != Some(needed) {
            path.set_min_replicas(needed);
        }
        machine.min_replicas = needed;
    }

    /// Once a second.
    pub(super) fn watch_shortfall(&mut self) {
        let (Some(machine), Some(config)) = (&mut self.machine, &self.config) else { return };
        machine.away = down_peers(&self.context.state(), &machine.rules.peers);
        let report = self.volume_slot.path().and_then(|path| path.report());
        machine.has_no_pending_write = report.is_some_and(|it| it.has_no_pending_write);
        // No start waits for an offline resync.
        let shortfall = machine.shortfall().filter(|_| self.offline_epoch.is_none());
        let alert = machine.take_shortfall_alert().and(shortfall);
        let is_over = machine.is_shortfall_over();
        let actions = machine.time_shortfall(self.context.ports.clock.now(), config.disk.peer_timeout);
        self.volume_slot.inner().shortfall = shortfall;
        if let Some(shortfall) = alert {
            self.volume_slot.inner().has_shortfall_alert = true;
            self.emit_event("mirror-too-few-replicas", shortfall.to_string());
        } else if is_over && std::mem::take(&mut self.volume_slot.inner().has_shortfall_alert) {
            let text = format!("{} no longer waits for replicas on this server", self.volume);
            self.emit_event("mirror-enough-replicas", text);
        }
        if let Some(shortfall) = shortfall.filter(|it| it.is_in_use && !actions.is_empty()) {
            self.volume_slot.inner().end_use(&shortfall.to_string());
        }
        actions.into_iter().for_each(|action| self.perform(action));
    }

    /// The status must not show a shortfall until the next second, when it has ended already.
    pub(super) fn forget_ended_shortfall(&self) {
        if self.machine.as_ref().and_then(Mirror::shortfall).is_none() {
            self.volume_slot.inner().shortfall = None;
        }
    }
}
