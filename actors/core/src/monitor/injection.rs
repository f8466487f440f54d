//! The servers on which an operator can inject a monitor failure.

use super::concerns;
use crate::{
    ids::ServerName,
    registry::{State, state::MonitorEntry},
};

/// The servers on which the monitor is active and its recovery target runs; if there are none, all on which
/// it is active.
#[must_use]
pub fn can_fail_on(state: &State, entry: &MonitorEntry) -> Vec<ServerName> {
    let probing_servers = || {
        let reports = entry.reports.iter().filter(|(_, report)| report.value.state.looks());
        reports.map(|(server, _)| server.clone())
    };
    let runs = |server: &ServerName| !concerns(state, &entry.config.value, server).is_empty();
    let runs: Vec<ServerName> = probing_servers().filter(runs).collect();
    if runs.is_empty() { probing_servers().collect() } else { runs }
}
