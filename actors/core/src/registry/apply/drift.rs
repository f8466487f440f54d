//! A server reports its probes and its drift, which raises and resolves the alerts.

use std::sync::Arc;

use super::Change;
use crate::{
    alerts::{derived::of_event, kinds},
    ids::ServerName,
    registry::{
        Refusal,
        alerts::AlertCommand,
        drift::{Drift, DriftFinding, DriftUpdate},
    },
};

impl Change<'_> {
    pub(super) fn report_drift(&mut self, server: &ServerName, update: &DriftUpdate) -> Result<(), Refusal> {
        self.presence(server)?;
        let mut report = self.state.drift.get(server).map(|known| (**known).clone()).unwrap_or_default();
        report.probed = update.probed;
        report.unprobed.clone_from(&update.unprobed);
        for (group, resource, drift) in &update.changes {
            let of_group = report.found.entry(group.clone()).or_default();
            let before = match drift {
                Some(drift) => of_group.insert(resource.clone(), *drift),
                None => of_group.remove(resource),
            };
            if let Some(before) = before.filter(|before| Some(*before) != *drift) {
                self.drift_alert(DriftFinding { server, group, resource, drift: before }, true);
            }
        }
        report.found.retain(|_, of_group| !of_group.is_empty());
        // All of them, because the restart of a node drops its active alerts.
        for (group, resource, drift) in report.all() {
            self.drift_alert(DriftFinding { server, group, resource, drift }, false);
        }
        let state = &mut *self.state;
        state.drift.insert(server.clone(), Arc::new(report));
        state.drift.retain(|server, _| state.servers.contains_key(server));
        Ok(())
    }

    fn drift_alert(&mut self, found: DriftFinding<'_>, is_resolved: bool) {
        let (raises, resolves) = match found.drift {
            Drift::Stray => kinds::STRAY,
            Drift::PossibleStray => kinds::POSSIBLE_STRAY,
            Drift::Unconfined => kinds::UNCONFINED,
            Drift::NoProcess => kinds::NO_PROCESS,
        };
        let (event, text) = match is_resolved {
            true => (resolves, format!("no longer reported: {found}")),
            false => (raises, found.to_string()),
        };
        let object = format!("resource/{}/{}", found.group, found.resource);
        if let Some((alert, _)) = of_event(self.at, found.server, event, &object, &text) {
            self.alerts(AlertCommand::Note { alert });
        }
    }
}
