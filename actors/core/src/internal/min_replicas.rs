//! `min_replicas`: whether a group's mirrored disks have enough replicas to acknowledge a write (R63).
//!
//! These rules read the registry. The primary's own decisions are in `mirror/state/minimum.rs`.

use std::collections::BTreeSet;

use super::added_keys::{AddedKeys as _, ResourceKeys};
use crate::{
    config::{GroupConfig, ResourceKind},
    ids::{GroupName, ResourceName, ServerName, VolumeName},
    registry::{State, mirror::volumes_of},
};

/// The replicas, including the primary's, that must have a write before it is acknowledged.
#[must_use]
pub fn of(state: &State, volume: &VolumeName) -> usize {
    let mut configs = state.groups.values().filter_map(|entry| Some(&entry.config.as_ref()?.value));
    let resource = ResourceName::from(volume.as_str());
    configs
        .find(|config| config.resources.contains_key(&resource))
        .map_or(1, |config| of_group(state, config))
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
    let Some(config) = state.groups.get(group).and_then(|entry| entry.config.as_ref()) else { return false };
    let needed = of_group(state, &config.value);
    let counted =
        |volume: VolumeName| config.value.servers.iter().filter(|it| is_counted(&volume, it)).count();
    needed > 1 && volumes_of(&config.value).any(|volume| counted(volume) < needed)
}

fn is_up(state: &State, server: &ServerName) -> bool {
    state.presence(server).is_some_and(|presence| presence.up)
}

fn is_up_to_date(state: &State, volume: &VolumeName, server: &ServerName) -> bool {
    is_up(state, server) && state.volumes.get(volume).is_none_or(|item| item.value.good.contains(server))
}

/// Whether the group cannot run until another replica is up to date, on a server that is up.
pub(crate) fn lacks_replicas(state: &State, group: &GroupName) -> bool {
    is_unmet(state, group, |volume, server| is_up_to_date(state, volume, server))
}

/// For a forecast: whether the group cannot run without the `lost` servers. If none is lost, an outdated replica counts,
/// because a start resyncs it. A forecast of failures must not rely on a resync.
pub(crate) fn stays_down(state: &State, group: &GroupName, lost: &BTreeSet<ServerName>) -> bool {
    is_unmet(state, group, |volume, server| match lost.is_empty() {
        true => is_up(state, server),
        false => !lost.contains(server) && is_up_to_date(state, volume, server),
    })
}

/// Whether a request takes the group below its minimum. A replica whose areas it replaces must be resynced first.
pub(crate) fn falls_below(before: &State, after: &State, group: &GroupName) -> bool {
    let areas = |state: &State, volume: &VolumeName, server: &ServerName| {
        let config = &state.groups.get(group)?.config.as_ref()?.value;
        match &config.resources.get(&volume.as_str().into())?.kind {
            ResourceKind::MirrorDisk(disk) => Some(disk.areas(server)),
            _ => None,
        }
    };
    let is_kept = |volume: &VolumeName, server: &ServerName| {
        areas(before, volume, server).is_none_or(|old| Some(old) == areas(after, volume, server))
    };
    !lacks_replicas(before, group)
        && is_unmet(after, group, |volume, server| {
            is_up_to_date(after, volume, server) && is_kept(volume, server)
        })
}
