//! Finds the alerts that were expected during [planned work](crate::alerts::planned), and have outlasted it.

use super::{Finding, drift_alert, findings_of};
use crate::{
    alerts::{obsolete, planned::PlannedWork},
    events::kinds as event,
    membership::readiness::BLOCKED_PORTS,
    registry::{
        Key, Level, State,
        alerts::Alert,
        drift::DriftFinding,
        state::MonitorState::{Caution, Error},
    },
    time::WallTime,
};

/// The alerts that the leader should raise now. Each comes with the key that changes if its condition ends, for the read set of
/// the proposal.
#[must_use]
pub fn overdue_alerts(state: &State, now: WallTime) -> Vec<(Alert, Key)> {
    // Below this level, no alert is held back.
    if state.level() < Level::COMMITTED_INCIDENTS {
        return Vec::new();
    }
    let work = PlannedWork { state, now };
    let mut alerts = Vec::new();
    for key in keys_with_conditions(state) {
        let raised = findings_of(state, &key, &|_| true).into_iter().filter_map(|it| it.into_alert(now));
        alerts.extend(raised.map(|(alert, _)| (alert, key.clone())));
    }
    for server in state.servers.keys().filter(|server| work.is_overdue(server)) {
        let finding = Finding::new(
            "server-lost",
            server,
            format!("server/{server}"),
            Ok(event::server_is_overdue(server)),
        );
        alerts.extend(finding.into_alert(now).map(|(alert, _)| (alert, Key::Presence(server.clone()))));
    }
    for (server, report) in
        state.drift.iter().filter(|(server, _)| state.presence(server).is_some_and(|it| it.up))
    {
        let found =
            report.all().map(|(group, resource, drift)| DriftFinding { server, group, resource, drift });
        alerts.extend(found.filter_map(|found| Some((drift_alert(found, now, false)?, Key::Alerts))));
    }
    alerts.retain(|(alert, _)| {
        let is_missing = |it| !state.alerts.lasting.contains(&it) && obsolete::reason(state, &it).is_none();
        !alert.over && alert.lasting().is_some_and(is_missing) && !work.explains(alert)
    });
    alerts
}

/// The keys that hold the conditions which planned work can explain.
fn keys_with_conditions(state: &State) -> impl Iterator<Item = Key> {
    let failing = state.monitors.iter().filter(|(_, entry)| {
        entry.reports.values().any(|report| matches!(report.value.state, Caution | Error))
    });
    let records = state.databases().map(|(name, database)| Key::Note(database.record.name(name.as_str())));
    failing
        .map(|(name, _)| Key::MonitorReports(name.clone()))
        .chain(state.volumes.keys().cloned().map(Key::Volume))
        .chain(records)
        .chain([BLOCKED_PORTS.key()])
}
