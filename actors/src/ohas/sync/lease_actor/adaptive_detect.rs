//! Adapts the failure detection timeout on the leader, following the core's [`adaptive_detect`].

use tasuki_core::{
    membership::adaptive_detect::{self, DetectSetting},
    registry::{Author, Command, Level},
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
        let Some(configured) = configured.filter(|_| registry.level() >= Level::KNOB) else { return };
        let first = || DetectSetting::first(configured.value.timing.detect);
        let present = registry.knob.as_ref().map_or_else(first, |stored| stored.value.clone());
        let Some(setting) = self.detect_controller.decide(&present, adaptive_detect::least(&registry), now)
        else {
            return;
        };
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
}
