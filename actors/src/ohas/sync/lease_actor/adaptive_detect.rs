//! Adapts the failure detection timeout on the leader, following the core's [`adaptive_detect`].

use tasuki_core::{
    membership::adaptive_detect::{self, DetectSetting},
    registry::{Author, Command, Level, State as Registry},
    time::Timestamp,
};

use super::State;
use crate::{propose::propose, task};

impl State {
    /// Proposes a new `detect` if it is automatic and a change is due.
    pub(super) fn adjust_detect(&mut self) {
        let now = self.context.ports.clock.now();
        if let Some(late) = self.grantor.latest() {
            self.detect_controller.late(late, now);
        }
        let registry = self.context.state();
        let configured = registry.settings.as_ref().filter(|settings| settings.value.timing.automatic);
        let Some(configured) = configured.filter(|_| registry.level() >= Level::ADAPTIVE_DETECT) else {
            return;
        };
        let first = || DetectSetting::first(configured.value.timing.detect);
        let present = registry.knob.as_ref().map_or_else(first, |stored| stored.value.clone());
        let Some(setting) = self.next_setting(&registry, &present, now) else { return };
        let context = self.context.clone();
        task::spawn(async move {
            let text = setting.to_string();
            let command = Command::SetKnob { setting };
            let author = Author::Leader(context.me().clone());
            match propose(&context, author, command, None, Vec::new()).await {
                Ok(_) => context.tell("detect", "cluster", text),
                Err(error) => tracing::debug!(%error, "cannot change `detect`"),
            }
        });
    }

    fn next_setting(
        &mut self,
        registry: &Registry,
        present: &DetectSetting,
        now: Timestamp,
    ) -> Option<DetectSetting> {
        let (controller, least) = (&mut self.detect_controller, adaptive_detect::least(registry));
        if registry.level() < Level::ISOLATION {
            return controller.decide(present, least, now);
        }
        controller.enable_ride_through();
        let fit = self.grantor.fit(now, self.timing.lease);
        let servers = registry.servers.iter().filter(|(_, server)| server.config.value.role.runs_groups());
        let unfit: Vec<_> = servers.map(|(name, _)| name).filter(|name| !fit.contains(name)).collect();
        self.complete_since = unfit.is_empty().then(|| self.complete_since.unwrap_or(now));
        // A server whose store lags could not apply the change, and would lose its lease (R4).
        if unfit.iter().any(|name| registry.presence(name).is_some_and(|presence| presence.up)) {
            controller.postpone(now);
            return None;
        }
        let sync_time = self.context.store_probe.sync_time();
        controller.set_sync_time(sync_time.unwrap_or_default());
        let is_new = registry.knob.is_none() && sync_time.is_some();
        let first = self
            .complete_since
            .filter(|_| is_new)
            .and_then(|since| controller.start_low(present, least, since, now));
        first.or_else(|| controller.decide(present, least, now))
    }
}
