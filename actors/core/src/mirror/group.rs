//! Keeps a *complete* server for each group: one that is up to date in all its volumes, and so can start it (R51).
//!
//! The last complete server is not outdated for being unreachable. A faulty drive or a single lost stream outdates it,
//! or it would stop a group that can still serve. That group is then *split*, and is resynced even while it does not run.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    ids::{Epoch, GroupName, Revision, ServerName, VolumeName},
    internal::min_replicas::lacks_replicas,
    registry::{
        Item, Key, Level, State,
        mirror::{Volume, VolumeCommand, volumes_of},
    },
    time::WallTime,
};

/// A force that has not reached all volumes after this long was interrupted.
const FORCE_TIME_MS: u64 = 30_000;

/// The up-to-date replicas and the revisions of a group's volumes. Empty below level 25, which restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupReplicas(BTreeMap<VolumeName, (BTreeSet<ServerName>, Revision)>);

impl GroupReplicas {
    /// For the group of `volume`. Empty if that has no other, or if `volume` is leaving it.
    #[must_use]
    pub fn around(state: &State, volume: &VolumeName) -> Self {
        let group = state.volumes.get(volume).map(|item| Self::of(state, &item.value.group));
        group.filter(|group| group.0.len() > 1 && group.0.contains_key(volume)).unwrap_or_default()
    }

    fn of(state: &State, group: &GroupName) -> Self {
        let volumes = registered_volumes(state, group).filter(|_| state.level() >= Level::COMPLETE_SERVERS);
        Self(volumes.map(|(name, item)| (name, (item.value.good.clone(), item.modified))).collect())
    }

    /// A volume in which `server` is not up to date, and the servers that are.
    pub(super) fn lacked_by(&self, server: &ServerName) -> Option<(&VolumeName, &BTreeSet<ServerName>)> {
        self.0.iter().map(|(name, (good, _))| (name, good)).find(|(_, good)| !good.contains(server))
    }

    /// The peers that are in sync with every volume in which `primary` is outdated, and which it thus serves diskless.
    #[must_use]
    pub fn diskless_peers(
        &self,
        primary: &ServerName,
        in_sync: impl Fn(&VolumeName) -> BTreeSet<ServerName>,
    ) -> BTreeSet<ServerName> {
        let diskless = self.0.iter().filter(|(_, (good, _))| !good.contains(primary));
        diskless.map(|(name, _)| in_sync(name)).reduce(|all, peers| &all & &peers).unwrap_or_default()
    }

    fn complete(&self) -> impl Iterator<Item = &ServerName> {
        let candidates = self.0.values().take(1).flat_map(|(good, _)| good);
        candidates.filter(|server| self.lacked_by(server).is_none())
    }

    fn is_split(&self) -> bool {
        self.0.len() > 1 && self.complete().next().is_none()
    }

    /// The complete servers, if outdating `going` would leave none.
    pub(super) fn last_among(&self, going: &BTreeSet<ServerName>) -> BTreeSet<ServerName> {
        let leaves_none = self.complete().all(|server| going.contains(server));
        self.complete().filter(|_| leaves_none).cloned().collect()
    }

    /// The further revisions that a command on `volume` must cite (R12). Volumes decide independently, so one that
    /// splits the group must show that it knew. Other commands cite none, and do not delay each other.
    #[must_use]
    pub fn required_reads(&self, volume: &VolumeName, command: &VolumeCommand) -> Vec<(Key, Revision)> {
        let (VolumeCommand::Outdate { copies: going, .. } | VolumeCommand::Open { without: going, .. }) =
            command
        else {
            return Vec::new();
        };
        let splits = !self.last_among(going).is_empty();
        let others = self.0.iter().filter(|(name, _)| splits && *name != volume);
        others.map(|(name, (_, revision))| (Key::Volume(name.clone()), *revision)).collect()
    }
}

fn registered_volumes<'a>(
    state: &'a State,
    group: &GroupName,
) -> impl Iterator<Item = (VolumeName, &'a Item<Volume>)> {
    let config = state.groups.get(group).and_then(|entry| entry.config.as_ref());
    let names = config.into_iter().flat_map(|config| volumes_of(&config.value));
    names.filter_map(|name| state.volumes.get(&name).map(|item| (name, item)))
}

/// The only server that can start the group of a closed volume. If its replica is unusable, no primary would ever
/// outdate that, so an operator's rebuild may. `None` below level 27.
#[must_use]
pub fn only_complete_server(state: &State, name: &VolumeName) -> Option<ServerName> {
    let is_closed = !state.is_open(&state.volumes.get(name)?.value);
    let group = GroupReplicas::around(state, name);
    let is_due = is_closed && state.level() >= Level::OFFLINE_REBUILD && group.complete().count() == 1;
    group.complete().next().filter(|_| is_due).cloned()
}

/// Whether a diskless primary may depend on this server's replica, so that closing it would fail the primary's I/O.
#[must_use]
pub fn backs_diskless_primary(state: &State, volume: &Volume, server: &ServerName) -> bool {
    let is_diskless = volume.owner.as_ref().is_some_and(|primary| !volume.good.contains(primary));
    is_diskless && volume.good.contains(server) && state.is_open(volume)
}

/// The server that opens a volume of a split group without a device, to resync it, and the group's epoch.
///
/// An owner may be serving diskless, so no other server is chosen while there is one. Otherwise the last primary is
/// preferred, which has the dirty maps.
///
/// The owner does the same while the start of another volume waits for `min_replicas`, because the volumes of a group
/// are only resynced together.
#[must_use]
pub fn offline_source<'a>(state: &'a State, volume: &'a Volume) -> Option<(&'a ServerName, Epoch)> {
    let ownership = &state.groups.get(&volume.group)?.ownership.value;
    let is_fit = |server: &&ServerName| {
        volume.good.contains(*server) && state.presence(server).is_some_and(|it| it.up)
    };
    let source = match &ownership.owner {
        Some(owner) => Some(owner).filter(is_fit),
        None => volume.opened_by.iter().chain(&volume.good).find(is_fit),
    }?;
    let replicas = GroupReplicas::of(state, &volume.group);
    let is_due = replicas.is_split() || replicas.0.len() > 1 && owner_awaits_replicas(state, &volume.group);
    is_due.then_some((source, ownership.epoch))
}

fn owner_awaits_replicas(state: &State, group: &GroupName) -> bool {
    let ownership = state.groups.get(group).map(|entry| &entry.ownership.value);
    ownership.is_some_and(|it| it.owner.is_some() && it.release.is_none()) && lacks_replicas(state, group)
}

/// Whether the source may open the volume now. That would outdate an up-to-date replica whose server is down,
/// interrupt a force, which takes one command for each volume, and overwrite an area during maintenance. For a start that
/// waits for replicas, the opening outdates only those that the start itself would outdate.
#[must_use]
pub fn may_open_offline(state: &State, volume: &Volume, now: WallTime) -> bool {
    let mut forces =
        registered_volumes(state, &volume.group).filter_map(|(_, item)| item.value.forced.as_ref());
    forces.all(|forced| now.0.abs_diff(forced.at.0) >= FORCE_TIME_MS)
        && !state.is_unmanaged(&volume.group)
        && (volume.good.iter().all(|server| state.presence(server).is_some_and(|it| it.up))
            || owner_awaits_replicas(state, &volume.group))
}

impl State {
    /// Whether the server that opened a volume may still have it open: for its group, or for an offline resync.
    #[must_use]
    pub fn is_open(&self, volume: &Volume) -> bool {
        self.is_open_on_owner(volume)
            || offline_source(self, volume).is_some_and(|(source, _)| volume.owner.as_ref() == Some(source))
    }
}
