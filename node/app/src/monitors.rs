//! The status of monitors with their recovery counters, and the operations that suspend, resume and fail
//! them.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tasuki_actors::handle::Accepted;
use tasuki_core::{
    config::{MonitorConfig, RecoveryTarget},
    ids::{GroupName, MonitorName, ResourceName, ServerName},
    monitor::{CrossCheck, can_fail_on, concerns, elsewhere},
    registry::{
        Command, Refusal, State,
        state::{GroupEntry, MonitorEntry, MonitorState},
    },
    time::WallTime,
};

use super::{
    App, AppError, Caller, Role, fences::confirmation_required, user_space, wall_after, wording::say,
};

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

impl App {
    /// The status of one monitor or all, as applied on this server.
    ///
    /// # Errors
    /// Not allowed, or no such monitor.
    pub fn monitor_status(
        &self,
        by: &Caller,
        name: Option<&MonitorName>,
    ) -> Result<Vec<MonitorStatus>, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.state_for_display();
        let guards = user_space::status(&state);
        let Some(name) = name else { return Ok(all(&state).into_iter().chain(guards).collect()) };
        if let Some(guards) = guards.filter(|guards| guards.name == *name) {
            return Ok(vec![guards]);
        }
        let entry = state.monitors.get(name).ok_or_else(|| unknown_monitor(name))?;
        Ok(vec![build_status(&state, name, entry)])
    }

    /// Suspends a monitor for a time, or until it is resumed.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn monitor_suspend(
        &self,
        by: &Caller,
        monitor: MonitorName,
        span: Option<Duration>,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        user_space::refuse_built_in(&self.applied(), &monitor)?;
        let until = span.map(wall_after);
        self.propose_with_reason(by, Command::MonitorSuspend { monitor, until }, because).await
    }

    /// Resumes a suspended monitor.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn monitor_resume(
        &self,
        by: &Caller,
        monitor: MonitorName,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        user_space::refuse_built_in(&self.applied(), &monitor)?;
        self.propose_with_reason(by, Command::MonitorResume { monitor }, because).await
    }

    /// Injects a failure of a monitor, on the given server or on the only one where it would trigger
    /// recovery.
    ///
    /// # Errors
    /// Not allowed, not confirmed, refused, no quorum, or the server is ambiguous.
    pub async fn monitor_fail(
        &self,
        by: &Caller,
        monitor: MonitorName,
        server: Option<ServerName>,
        because: String,
        acknowledged: bool,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.applied();
        user_space::refuse_built_in(&state, &monitor)?;
        let entry = state.monitors.get(&monitor).ok_or_else(|| unknown_monitor(&monitor))?;
        let server = match server {
            Some(server) => server,
            None => only_server(&state, &monitor, entry)?,
        };
        if !acknowledged {
            return Err(confirmation_required(format!(
                "{monitor} would report a failure on {server}, and {} may be restarted, moved or stopped",
                recovery_target_name(&entry.config.value)
            )));
        }
        self.propose_with_reason(by, Command::MonitorFail { monitor, server }, because).await
    }
}

fn unknown_monitor(name: &MonitorName) -> AppError {
    AppError::Refused(Refusal::NoSuchMonitor(name.clone()))
}

/// The only server on which a failure can be injected, for a request that names none.
fn only_server(state: &State, name: &MonitorName, entry: &MonitorEntry) -> Result<ServerName, AppError> {
    if entry.suspended.is_some() {
        return Err(AppError::Refused(Refusal::MonitorSuspended(name.clone())));
    }
    let mut servers = can_fail_on(state, entry);
    match (servers.pop(), servers.is_empty()) {
        (Some(only), true) => Ok(only),
        (Some(last), false) => {
            let others: Vec<&str> = servers.iter().map(ServerName::as_str).collect();
            let others = others.join(", ");
            Err(AppError::Invalid(format!(
                "{name} is active on {others} and {last}: name the server (--on SERVER)"
            )))
        }
        (None, _) => Err(AppError::Invalid(format!(
            "{name} is not active on any server, so it cannot report a failure"
        ))),
    }
}

/// A monitor's recovery target: a resource, a group, or `cluster`.
fn recovery_target_name(config: &MonitorConfig) -> String {
    match &config.recovery.target {
        RecoveryTarget::Resource(resource) => resource.to_string(),
        RecoveryTarget::Group(group) => group.to_string(),
        RecoveryTarget::Cluster => "cluster".to_owned(),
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

fn build_status(state: &State, name: &MonitorName, entry: &MonitorEntry) -> MonitorStatus {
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
pub(super) fn aggregate_state(states: impl Iterator<Item = MonitorState>) -> MonitorState {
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

// Former names.
#[doc(hidden)]
pub use self::MonitorOnServer as MonitorOn;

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
