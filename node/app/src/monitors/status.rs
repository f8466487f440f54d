//! The status of monitors, with their recovery counters.

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::{MonitorConfig, RecoveryTarget},
    ids::{GroupName, MonitorName, ResourceName, ServerName},
    monitor::{CrossCheck, concerns, elsewhere},
    registry::{
        State,
        state::{GroupEntry, MonitorEntry, MonitorState},
    },
    time::WallTime,
};

use crate::wording::say;

/// One monitor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitorStatus {
    pub name: MonitorName,
    /// Its type, as in the configuration.
    #[serde(rename = "type")]
    pub kind: String,
    /// The resource that it watches.
    pub watches: Option<ResourceName>,
    /// Its recovery target: a resource, a group, or `cluster`.
    #[doc(alias = "recovery_target")]
    pub mends: String,
    /// The state across all servers.
    pub state: MonitorState,
    /// Each server that runs it, by number.
    pub servers: Vec<MonitorOnServer>,
    /// An operator has suspended it.
    #[serde(default)]
    pub suspended: bool,
    /// The end of the suspension; `None` means until it is resumed.
    #[serde(default)]
    pub suspended_until: Option<WallTime>,
}

impl MonitorStatus {
    /// Describes its suspension, if any.
    #[must_use]
    pub fn aside(&self) -> Option<String> {
        self.suspended.then(|| match self.suspended_until {
            Some(until) => say!("suspended until {until}", until),
            None => say!("suspended"),
        })
    }
}

/// One monitor on one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitorOnServer {
    pub server: ServerName,
    pub state: MonitorState,
    pub detail: String,
    /// Restarts that it has triggered on this server.
    pub restarts: u32,
    /// Failovers that it has triggered on this server.
    pub failovers: u32,
}

/// Every monitor, by name.
#[must_use]
pub fn all(state: &State) -> Vec<MonitorStatus> {
    state.monitors.iter().map(|(name, entry)| build_status(state, name, entry)).collect()
}

/// The monitors whose target or recovery target is the group or one of its resources.
#[must_use]
pub fn of_group(state: &State, group: &GroupName, entry: &GroupEntry) -> Vec<MonitorStatus> {
    let Some(config) = entry.config.as_ref().map(|config| &config.value) else { return Vec::new() };
    let concerns = |monitor: &MonitorConfig| {
        let watched = monitor.target.as_ref().is_some_and(|target| config.resources.contains_key(target));
        watched
            || match &monitor.recovery.target {
                RecoveryTarget::Resource(resource) => config.resources.contains_key(resource),
                RecoveryTarget::Group(name) => name == group,
                RecoveryTarget::Cluster => false,
            }
    };
    let ours = state.monitors.iter().filter(|(_, entry)| concerns(&entry.config.value));
    ours.map(|(name, entry)| build_status(state, name, entry)).collect()
}

pub(crate) fn build_status(state: &State, name: &MonitorName, entry: &MonitorEntry) -> MonitorStatus {
    let config = &entry.config.value;
    let runners = state.servers.iter().filter(|(_, entry)| entry.config.value.role.runs_groups());
    let mut numbered: Vec<(u32, &ServerName)> =
        runners.map(|(server, entry)| (entry.config.value.number, server)).collect();
    numbered.sort_unstable();
    let probes_on = |server: &ServerName| config.servers.is_empty() || config.servers.contains(server);
    let servers: Vec<MonitorOnServer> = numbered
        .into_iter()
        .filter(|(_, server)| probes_on(server))
        .map(|(_, server)| status_on_server(state, name, entry, server))
        .collect();
    MonitorStatus {
        name: name.clone(),
        kind: config.kind.type_name().to_owned(),
        watches: config.target.clone(),
        mends: recovery_target_name(config),
        state: aggregate_state(servers.iter().map(|on| on.state)),
        servers,
        suspended: entry.suspended.is_some(),
        suspended_until: entry.suspended.as_ref().and_then(|suspended| suspended.value.until),
    }
}

fn status_on_server(
    state: &State,
    name: &MonitorName,
    entry: &MonitorEntry,
    server: &ServerName,
) -> MonitorOnServer {
    let up = state.presence(server).is_some_and(|presence| presence.up);
    // Ignore the stale report of a server that is down.
    let report = entry.reports.get(server).filter(|_| up);
    // A monitor may recover several groups: sum their counters.
    let (restarts, failovers) = state
        .groups
        .values()
        .map(|group| group.failures.value.of_monitor(name, server))
        .fold((0, 0), |(restarts, failovers), count| (restarts + count.retries, failovers + count.failovers));
    let mut detail = report.map_or_else(String::new, |report| report.value.detail.clone());
    if report.is_some_and(|report| report.value.state == MonitorState::Error)
        && has_no_better_server(state, name, entry, server)
    {
        detail.push_str("; no other server is better off, so there is no failover");
    }
    MonitorOnServer {
        server: server.clone(),
        state: report.map_or(MonitorState::Unknown, |report| report.value.state),
        detail,
        restarts,
        failovers,
    }
}

/// Whether an external failure triggers no recovery because no other server is better.
fn has_no_better_server(
    state: &State,
    name: &MonitorName,
    entry: &MonitorEntry,
    server: &ServerName,
) -> bool {
    let config = &entry.config.value;
    let concerned = if config.kind.is_outside() { concerns(state, config, server) } else { Vec::new() };
    let nowhere =
        |(group, _): &(GroupName, _)| elsewhere(state, name, group, server, false) == CrossCheck::Nowhere;
    !concerned.is_empty() && concerned.iter().all(nowhere)
}

/// The state across servers: Caution if the monitor fails on some, Error if on all where it is active.
pub(crate) fn aggregate_state(states: impl Iterator<Item = MonitorState>) -> MonitorState {
    let states: Vec<MonitorState> = states.collect();
    let active: Vec<MonitorState> = states
        .iter()
        .copied()
        .filter(|state| !matches!(state, MonitorState::Unused | MonitorState::Unknown))
        .collect();
    let all = |wanted| active.iter().all(|state| *state == wanted);
    match active.is_empty() {
        true if states.contains(&MonitorState::Unused) => MonitorState::Unused,
        true => MonitorState::Unknown,
        false if all(MonitorState::Normal) => MonitorState::Normal,
        false if all(MonitorState::Error) => MonitorState::Error,
        false => MonitorState::Caution,
    }
}

/// A monitor's recovery target: a resource, a group, or `cluster`.
pub(crate) fn recovery_target_name(config: &MonitorConfig) -> String {
    match &config.recovery.target {
        RecoveryTarget::Resource(resource) => resource.to_string(),
        RecoveryTarget::Group(group) => group.to_string(),
        RecoveryTarget::Cluster => "cluster".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_servers_together_are_one_word() {
        use MonitorState::{Caution, Error, Normal, Unknown, Unused};
        for (states, expected) in [
            (&[Normal, Normal, Normal][..], Normal),
            (&[Normal, Error, Normal], Caution),
            (&[Normal, Caution], Caution),
            (&[Error, Error], Error),
            // A monitor is active only where its target runs.
            (&[Unused, Normal, Unused], Normal),
            (&[Unused, Error, Unused], Error),
            (&[Unused, Unused], Unused),
            (&[Unused, Unknown], Unused),
            (&[Unknown, Normal], Normal),
            (&[Unknown, Unknown], Unknown),
            (&[], Unknown),
        ] {
            assert_eq!(aggregate_state(states.iter().copied()), expected, "{states:?}");
        }
    }
}
