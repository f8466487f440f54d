//! `min_replicas`: whether a group's mirrored disks have enough replicas to acknowledge a write (R63).
//!
//! These rules read the registry. The primary's own decisions are in `mirror/state/minimum.rs`.

use std::{collections::BTreeSet, time::Duration};

use super::added_keys::{AddedKeys as _, ResourceKeys};
use crate::{
    config::GroupConfig,
    ids::{GroupName, ServerName, VolumeName},
    mirror::report::ReplicaReport,
    registry::{
        State,
        mirror::{areas_of, configured_volume, volumes_of},
    },
};

/// The replicas, including the primary's, that must have a write before it is acknowledged.
#[must_use]
pub fn of(state: &State, volume: &VolumeName) -> usize {
    let configs = state.groups.keys().filter_map(|group| Some((group, state.group_config(group)?)));
    let config = configured_volume(configs, volume).and_then(|(group, _)| state.group_config(group));
    config.map_or(1, |config| of_group(state, config))
}

/// How long a write waits for enough replicas. It is never unlimited, because an unmount would then wait for ever.
pub(crate) fn write_timeout(peer_timeout: Duration) -> Duration {
    if peer_timeout.is_zero() { Duration::from_secs(10) } else { peer_timeout }
}

/// The problem of a primary whose data path is too old to enforce the minimum.
#[must_use]
pub fn ignored(state: &State, volume: &VolumeName, report: Option<&ReplicaReport>) -> Option<&'static str> {
    (!report.is_some_and(|it| it.knows_min_replicas) && of(state, volume) > 1)
        .then_some("TSK-1874: an older mirror process serves it, and ignores min_replicas")
}

/// The highest value applies to all disks of a group. A disk with a lower one would outdate the replicas that the others
/// keep up to date for a takeover.
pub(crate) fn of_group(state: &State, config: &GroupConfig) -> usize {
    let key_of = |volume: VolumeName| ResourceKeys::in_registry(&state.types, volume.as_str()).min_replicas;
    volumes_of(config).filter_map(key_of).max().unwrap_or(1)
}

/// Whether a full rebuild of these up-to-date replicas would block the writes of an open volume.
#[must_use]
pub fn blocks_writes(state: &State, volume: &VolumeName, rebuilt: &[&ServerName]) -> bool {
    let Some(facts) = state.volumes.get(volume).map(|item| &item.value) else { return false };
    let (needed, left) = (of(state, volume), facts.good.iter().filter(|it| !rebuilt.contains(it)).count());
    needed > 1 && left < needed && facts.good.len() >= needed
}

/// Whether the group's minimum is above one, and the counted replicas of some disk do not reach it.
fn is_unmet(state: &State, group: &GroupName, is_counted: impl Fn(&VolumeName, &ServerName) -> bool) -> bool {
    let Some(config) = state.group_config(group) else { return false };
    let needed = of_group(state, config);
    let counted = |volume: VolumeName| config.servers.iter().filter(|it| is_counted(&volume, it)).count();
    needed > 1 && volumes_of(config).any(|volume| counted(volume) < needed)
}

fn is_up(state: &State, server: &ServerName) -> bool {
    state.presence(server).is_some_and(|presence| presence.up)
}

fn is_up_to_date(state: &State, volume: &VolumeName, server: &ServerName) -> bool {
    is_up(state, server) && state.volumes.get(volume).is_none_or(|item| item.value.good.contains(server))
}

/// Whether the group cannot write until another replica is up to date, on a server that is up.
#[must_use]
pub fn lacks_replicas(state: &State, group: &GroupName) -> bool {
    is_unmet(state, group, |volume, server| is_up_to_date(state, volume, server))
}

/// Whether the group cannot write until a server returns. Otherwise a resync is enough.
pub(crate) fn lacks_servers(state: &State, group: &GroupName) -> bool {
    is_unmet(state, group, |_, server| is_up(state, server))
}

/// The group's servers that are down, if it cannot write until one of them returns. Otherwise none.
#[must_use]
pub fn awaited_servers<'a>(state: &'a State, group: &GroupName) -> Vec<&'a ServerName> {
    let config = state.group_config(group).filter(|_| lacks_servers(state, group));
    config.iter().flat_map(|config| &config.servers).filter(|server| !is_up(state, server)).collect()
}

/// Whether the group's minimum leaves it no server to spare.
#[must_use]
pub fn needs_every_server(state: &State, group: &GroupName) -> bool {
    state.group_config(group).is_some_and(|config| of_group(state, config) >= config.servers.len().max(2))
}

/// Whether the group could not write without the `lost` servers. It does not rely on a resync.
pub(crate) fn needs_any_of(state: &State, group: &GroupName, lost: &BTreeSet<ServerName>) -> bool {
    is_unmet(state, group, |volume, server| !lost.contains(server) && is_up_to_date(state, volume, server))
}

/// For a forecast: whether the group cannot run. The forecast of a request loses no server, and counts an outdated
/// replica, because a start resyncs it.
pub(crate) fn stays_down(state: &State, group: &GroupName, lost: &BTreeSet<ServerName>) -> bool {
    if lost.is_empty() { lacks_servers(state, group) } else { needs_any_of(state, group, lost) }
}

/// Whether a request takes the group below its minimum. A replica whose areas it replaces must be resynced first.
pub(crate) fn falls_below(before: &State, after: &State, group: &GroupName) -> bool {
    let areas = |state: &State, volume: &VolumeName, server: &ServerName| {
        areas_of(state.group_config(group)?, volume, server)
    };
    let is_kept = |volume: &VolumeName, server: &ServerName| {
        areas(before, volume, server).is_none_or(|old| Some(old) == areas(after, volume, server))
    };
    !lacks_replicas(before, group)
        && is_unmet(after, group, |volume, server| {
            is_up_to_date(after, volume, server) && is_kept(volume, server)
        })
}
