//! `min_replicas`: whether a group's mirrored disks have enough replicas to acknowledge a write (R63).
//!
//! These rules read the registry. The primary's own decisions are in `mirror/state/minimum.rs`.

use super::added_keys::{AddedKeys as _, ResourceKeys};
use crate::{
    ids::{GroupName, ServerName, VolumeName},
    registry::{State, mirror::volumes_of},
};

/// The replicas, including the primary's, that must have a write before it is acknowledged.
#[must_use]
pub fn of(state: &State, volume: &VolumeName) -> usize {
    ResourceKeys::in_registry(&state.types, volume.as_str()).min_replicas.unwrap_or(1)
}

/// Whether a full rebuild of these up-to-date replicas would block the writes of an open volume.
#[must_use]
pub fn blocks_writes(state: &State, volume: &VolumeName, rebuilt: &[&ServerName]) -> bool {
    let Some(facts) = state.volumes.get(volume).map(|item| &item.value) else { return false };
    let (needed, left) = (of(state, volume), facts.good.iter().filter(|it| !rebuilt.contains(it)).count());
    needed > 1 && left < needed && facts.good.len() >= needed
}

/// Whether a disk of the group has a `min_replicas` above one that the counted replicas do not reach.
fn is_unmet(state: &State, group: &GroupName, is_counted: impl Fn(&VolumeName, &ServerName) -> bool) -> bool {
    let Some(config) = state.groups.get(group).and_then(|entry| entry.config.as_ref()) else { return false };
    volumes_of(&config.value).any(|volume| {
        let counted = || config.value.servers.iter().filter(|server| is_counted(&volume, server)).count();
        let needed = of(state, &volume);
        needed > 1 && counted() < needed
    })
}

fn is_up(state: &State, server: &ServerName) -> bool {
    state.presence(server).is_some_and(|presence| presence.up)
}

/// Whether the group cannot run until another of its servers is up. Those that are `lost` count as down.
pub(crate) fn lacks_servers(state: &State, group: &GroupName, is_lost: impl Fn(&ServerName) -> bool) -> bool {
    is_unmet(state, group, |_, server| is_up(state, server) && !is_lost(server))
}

/// Whether the group cannot run until another replica is up to date, on a server that is up.
pub(crate) fn lacks_replicas(state: &State, group: &GroupName) -> bool {
    is_unmet(state, group, |volume, server| {
        is_up(state, server) && state.volumes.get(volume).is_none_or(|item| item.value.good.contains(server))
    })
}
