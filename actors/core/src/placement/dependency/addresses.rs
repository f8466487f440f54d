//! The addresses at which a unit is reachable. Its programs get them when they start.

use std::{collections::BTreeSet, net::IpAddr};

use crate::{
    config::{GroupConfig, StartKind},
    ids::{GroupName, ServerName},
    placement::snapshot::{Snapshot, UnitId},
    registry::State,
};

/// The floating IP addresses of a unit and of its local hard dependencies on a server, nearest first; then
/// the server's own addresses on the same networks.
#[must_use]
pub fn addresses_of(state: &State, unit: &GroupName, server: &ServerName) -> Vec<IpAddr> {
    let entry = state.groups.get(unit).and_then(|entry| entry.config.as_ref());
    let Some(config) = entry.map(|entry| &entry.value) else { return Vec::new() };
    let needs = config.start.iter().any(|one| matches!(one.kind, StartKind::Hard { global: false, .. }));
    // This runs at every start and stop, and most units have no dependencies.
    let all = if needs { with_local_dependencies(state, unit, server) } else { vec![config] };
    let floating = all.into_iter().flat_map(|config| config.addresses_on(server));
    let mut found: Vec<IpAddr> = floating.map(|(_, address)| address).collect();
    let networks = state.settings.iter().flat_map(|settings| &settings.value.networks);
    let same = networks.filter(|(_, network)| found.iter().any(|address| network.contains(*address)));
    let fixed = state.servers.get(server).map(|entry| &entry.config.value.addresses);
    let fixed: Vec<IpAddr> = same.filter_map(|(name, _)| fixed?.get(name).copied()).collect();
    found.extend(fixed);
    let mut seen = BTreeSet::new();
    found.retain(|address| seen.insert(*address));
    found
}

/// A unit, followed by its transitive local hard dependencies that are up on the server.
fn with_local_dependencies<'a>(
    state: &'a State,
    unit: &GroupName,
    server: &ServerName,
) -> Vec<&'a GroupConfig> {
    let snapshot = Snapshot::new(state);
    let mut near: Vec<UnitId> = snapshot.unit(unit).into_iter().collect();
    let at = snapshot.server(server);
    let mut next = 0;
    while let Some(unit) = near.get(next).copied() {
        next += 1;
        for (target, kind) in &snapshot.units[unit].start {
            let StartKind::Hard { global: false, .. } = kind else { continue };
            let members = at.and_then(|at| snapshot.targets[*target].at.get(&at));
            for member in members.into_iter().flatten() {
                // Skip an address that has only failed over to this server (`Intermediate`).
                if !near.contains(&member.unit) && member.state.is_up(false) {
                    near.push(member.unit);
                }
            }
        }
    }
    near.into_iter().filter_map(|unit| snapshot.units[unit].config).collect()
}
