//! The registry's state of mirrored volumes. Only commands of a volume's owner and of operators change it
//! (R25, R35).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::State;
pub use super::state::volumes::{ForcedReplica, Verification, Volume};
use crate::{
    config::{GroupConfig, MirrorAreas, ResourceKind},
    ids::{Epoch, GroupName, ResourceName, ServerName, VolumeName},
};

/// Finds a volume's group among `groups`, and the servers that hold a replica.
pub fn configured_volume<'a>(
    groups: impl IntoIterator<Item = (&'a GroupName, &'a GroupConfig)>,
    volume: &VolumeName,
) -> Option<(&'a GroupName, BTreeSet<ServerName>)> {
    let resource = ResourceName::from(volume.as_str());
    groups.into_iter().find_map(|(name, group)| {
        let kind = &group.resources.get(&resource)?.kind;
        let servers = group.servers.iter().cloned().collect();
        matches!(kind, ResourceKind::MirrorDisk(_)).then_some((name, servers))
    })
}

/// The areas of a server's replica of a volume.
pub(crate) fn areas_of(group: &GroupConfig, volume: &VolumeName, server: &ServerName) -> Option<MirrorAreas> {
    match &group.resources.get(&volume.as_str().into())?.kind {
        ResourceKind::MirrorDisk(disk) => Some(disk.areas(server)),
        _ => None,
    }
}

/// The mirrored volumes of a group.
pub fn volumes_of(group: &GroupConfig) -> impl Iterator<Item = VolumeName> {
    let mirrors = group.resources.iter().filter(|(_, one)| matches!(one.kind, ResourceKind::MirrorDisk(_)));
    mirrors.map(|(name, _)| VolumeName::from(name.as_str()))
}

impl State {
    /// The volumes in whose replicas a verification has found differences that are not repaired.
    pub fn differing_volumes(&self) -> impl Iterator<Item = (&VolumeName, &Volume)> {
        let volumes = self.volumes.iter().map(|(name, item)| (name, &item.value));
        volumes.filter(|(_, volume)| !volume.differences().is_empty())
    }

    /// Whether that server still owns the group. A crashed owner loses it when it is declared dead (R13).
    pub(crate) fn is_open_on_owner(&self, volume: &Volume) -> bool {
        let group = self.groups.get(&volume.group);
        let owner = group.and_then(|group| group.ownership.value.owner.as_ref());
        volume.owner.is_some() && volume.owner.as_ref() == owner
    }
}

/// A change to a volume's state. Each cites the epoch, and the proposal reads the volume's revision (R12,
/// R25).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeCommand {
    /// The group's owner creates the volume's state.
    Form {
        group: GroupName,
        server: ServerName,
        /// The group's epoch.
        group_epoch: Epoch,
        /// Its size in bytes.
        size: u64,
        /// The initially good replicas: the proposer's, or all if they are known to be identical.
        good: BTreeSet<ServerName>,
    },
    /// The group's owner or an [`offline_source`](crate::mirror::group::offline_source), whose replica must be good, opens the volume under the next epoch.
    Open {
        server: ServerName,
        /// The group's epoch.
        group_epoch: Epoch,
        /// The volume's new epoch.
        epoch: Epoch,
        /// Unreachable replicas, which the same entry marks as outdated (R28).
        without: BTreeSet<ServerName>,
    },
    /// The owner continues without these replicas: they become outdated, and a new generation begins. While the group
    /// has no owner, its only complete server may give up its own replica (R51).
    Outdate {
        server: ServerName,
        epoch: Epoch,
        /// Includes the owner's own replica if its disk has failed (R27). Never the last good one.
        copies: BTreeSet<ServerName>,
    },
    /// The resync of this replica has finished: it is good again.
    UpToDate { server: ServerName, epoch: Epoch, copy: ServerName },
    /// All connected replicas have grown.
    Resize {
        server: ServerName,
        epoch: Epoch,
        /// The new size in bytes; never smaller than before.
        size: u64,
    },
    /// The owner has compared the replicas. Needs level 13.
    Verified {
        server: ServerName,
        epoch: Epoch,
        /// The ranges that differ and were not repaired: offsets and lengths in bytes.
        different: Vec<(u64, u64)>,
        /// The whole volume was compared, so these replace the known differences instead of adding to them.
        complete: bool,
    },
    /// The owner has closed it cleanly.
    Close { server: ServerName, epoch: Epoch },
    /// An operator makes this replica the only good one, regardless of the others' data.
    Force { server: ServerName },
    /// Deletes the state of a volume that is closed and no longer configured.
    Forget,
}

// Former names.
#[doc(hidden)]
pub use self::ForcedReplica as Forced;
