//! Cross-checks the failure of an external target: a router that no server reaches is no reason to fail over.
//!
//! The owner's failure report acts as a request to the other servers of the group. Each probes at once and
//! reports again ([`asks`]). The failure counts only if one of them is healthy ([`elsewhere`]). If all of
//! them fail, nothing is stopped or counted.

use std::collections::BTreeSet;

use super::concerns::{concerns, recovers};
use crate::{
    ids::{GroupName, MonitorName, ServerName},
    membership::fencing::is_withheld,
    registry::{
        State,
        state::{MonitorEntry, MonitorState, Presence, ServerMode},
    },
};

/// The result of the cross-check on a group's other servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrossCheck {
    /// Not all of them have probed since the failure.
    Open,
    /// The probe succeeds on one of them.
    Better,
    /// It fails on all of them, or there are none.
    Nowhere,
}

/// Whether this monitor is healthy on another server of `group`. Once the wait is `over`, a server that has
/// not answered counts as healthy, because older versions do not know that they are asked.
#[must_use]
pub fn elsewhere(
    state: &State,
    monitor: &MonitorName,
    group: &GroupName,
    server: &ServerName,
    over: bool,
) -> CrossCheck {
    let Some(entry) = state.monitors.get(monitor) else { return CrossCheck::Nowhere };
    let here = entry.reports.get(server).filter(|report| report.value.state == MonitorState::Error);
    let mut open = false;
    for other in takeover_candidates(state, group, server) {
        let report = entry.reports.get(other);
        let fresh = here.zip(report).is_some_and(|(here, there)| there.modified > here.modified);
        match report.map(|report| report.value.state) {
            Some(MonitorState::Error) => {}
            // The monitor does not run there, so no failure is known.
            _ if !runs_on(entry, other) => return CrossCheck::Better,
            Some(MonitorState::Normal | MonitorState::Caution) if fresh => return CrossCheck::Better,
            _ if over => return CrossCheck::Better,
            _ => open = true,
        }
    }
    if open { CrossCheck::Open } else { CrossCheck::Nowhere }
}

/// The servers that need a cross-check from `me`: their probe fails, and they own an affected group that `me`
/// could take.
#[must_use]
pub fn asks(state: &State, monitor: &MonitorName, me: &ServerName) -> BTreeSet<ServerName> {
    let Some(entry) = state.monitors.get(monitor).filter(|entry| entry.config.value.kind.is_outside()) else {
        return BTreeSet::new();
    };
    let bad = entry.reports.iter().filter(|(server, report)| {
        *server != me && report.value.state == MonitorState::Error && runs_on(entry, me)
    });
    let requesters = bad.filter(|(server, _)| {
        let concerned = concerns(state, &entry.config.value, server);
        concerned.iter().any(|(group, _)| takeover_candidates(state, group, server).any(|other| other == me))
    });
    requesters.map(|(server, _)| server.clone()).collect()
}

/// Whether a monitor of an external target that affects a group is failing on a server.
#[must_use]
pub fn is_bad_for(state: &State, group: &GroupName, server: &ServerName) -> bool {
    state.monitors.values().any(|entry| {
        let config = &entry.config.value;
        let bad = entry.reports.get(server).is_some_and(|report| report.value.state == MonitorState::Error);
        bad && config.kind.is_outside() && recovers(state, config, group)
    })
}

fn runs_on(entry: &MonitorEntry, server: &ServerName) -> bool {
    let only = &entry.config.value.servers;
    only.is_empty() || only.contains(server)
}

/// The other servers in a group's list that could take it over.
fn takeover_candidates<'a>(
    state: &'a State,
    group: &GroupName,
    server: &'a ServerName,
) -> impl Iterator<Item = &'a ServerName> {
    let config = state.groups.get(group).and_then(|entry| entry.config.as_ref());
    let listed = config.into_iter().flat_map(|config| &config.value.servers);
    listed.filter(move |other| {
        let takes_part = |p: &Presence| p.up && p.mode == ServerMode::Active;
        *other != server
            && state.presence(other).is_some_and(takes_part)
            && state.standby(other).is_none()
            && !is_withheld(state, other)
    })
}

#[cfg(test)]
mod tests;
