//! A server reports its probes and its drift, which raises and resolves the alerts.

use std::sync::Arc;

use super::Change;
use crate::{
    alerts::derived::drift_alert,
    ids::ServerName,
    registry::{
        Refusal,
        alerts::AlertCommand,
        drift::{DriftFinding, DriftUpdate},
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
        // All of them, because below level 31 the restart of a node drops its active alerts.
        for (group, resource, drift) in report.all() {
            self.drift_alert(DriftFinding { server, group, resource, drift }, false);
        }
        let state = &mut *self.state;
        state.drift.insert(server.clone(), Arc::new(report));
        state.drift.retain(|server, _| state.servers.contains_key(server));
        Ok(())
    }

    fn drift_alert(&mut self, found: DriftFinding<'_>, is_resolved: bool) {
        if let Some(alert) = drift_alert(found, self.at, is_resolved) {
            self.alerts(AlertCommand::Note { alert });
        }
    }
}
