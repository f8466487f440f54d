//! Whether a server can be removed. `tasuki server remove` refuses by these rules, and an incident advises it by them.

use crate::{
    config::{
        ClusterConfig, HeartbeatPath, ResourceKind,
        graph::{PoolFault, pool_problems},
    },
    ids::{GroupName, ServerName},
    membership::fencing::is_guarded,
    registry::State,
};

/// Everything in the configuration that needs the server, one sentence each.
#[must_use]
pub fn dependents(config: &ClusterConfig, server: &ServerName) -> Vec<String> {
    let remaining = match config.without_server(server) {
        Ok(remaining) => remaining,
        Err(blockers) => return blockers.iter().map(ToString::to_string).collect(),
    };
    let groups = config.groups.values().filter(|group| group.servers.contains(server));
    let mut dependents: Vec<String> = groups
        .flat_map(|group| &group.resources)
        .filter(|(_, resource)| matches!(resource.kind, ResourceKind::MirrorDisk(_)))
        .map(|(disk, _)| format!("it holds a replica of mirrored disk {disk}"))
        .collect();
    let is_serial = |path: &HeartbeatPath| matches!(path, HeartbeatPath::Com { .. });
    let runs_groups = config.servers.get(server).is_some_and(|it| it.role.runs_groups());
    if runs_groups && config.settings.heartbeats.iter().any(is_serial) {
        dependents.push("it is one end of the serial heartbeat".to_owned());
    }
    let too_small =
        pool_problems(&remaining).into_iter().filter(|it| matches!(it.fault, PoolFault::TooFew { .. }));
    dependents.extend(too_small.map(|it| format!("server pool {} would stay below its `min`", it.pool)));
    dependents
}

/// A group that may still run on a server that is down, because the server is not known to have stopped (R13).
///
/// `apply` refuses by this rule, so a change to it needs a new feature level.
pub(crate) fn group_that_may_run(state: &State, server: &ServerName) -> Option<GroupName> {
    let is_isolated = state.is_awaited(server) && !is_guarded(state, server);
    state.owned_by(server).next().filter(|_| !is_isolated).map(|(group, _)| group.clone())
}

/// Whether a server that is down can be removed. The quorum never needs such a server.
pub(crate) fn is_removable(state: &State, server: &ServerName) -> bool {
    group_that_may_run(state, server).is_none()
        && state.config().is_some_and(|config| dependents(&config, server).is_empty())
}
