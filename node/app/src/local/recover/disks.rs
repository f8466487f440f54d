//! Inspects this server's replicas of mirrored disks, and migrates them to the new cluster ID. Blocking I/O.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::ResourceKind,
    ids::{Generation, Lineage, ResourceName, ServerName, VolumeName},
    mirror::DiskState,
    registry::{State, forced_recovery::SurvivingReplica},
};
use tasuki_storage::volume::{AreaError, FileArea, Management, Owner};

/// A replica to migrate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    pub volume: VolumeName,
    /// Its metadata area.
    pub metadata: PathBuf,
    /// The new generation, if the disk continues from this replica.
    pub generation: Option<Generation>,
}

/// The metadata areas of a server's replicas.
pub fn metadata_areas(state: &State, me: &ServerName) -> BTreeMap<VolumeName, PathBuf> {
    let configs = state.groups.values().filter_map(|group| Some(&group.config.as_ref()?.value));
    let groups: Vec<_> = configs.filter(|group| group.servers.contains(me)).collect();
    let metadata_path = |volume: &VolumeName| {
        let resource = ResourceName::from(volume.as_str());
        groups.iter().find_map(|group| match &group.resources.get(&resource)?.kind {
            ResourceKind::MirrorDisk(disk) => Some(disk.areas(me).metadata),
            _ => None,
        })
    };
    state.volumes.keys().filter_map(|volume| Some((volume.clone(), metadata_path(volume)?))).collect()
}

/// Reads a replica's state from its metadata area.
pub fn read_replica_state(
    volume: &VolumeName,
    metadata: &Path,
    lineage: &Lineage,
    me: &ServerName,
) -> SurvivingReplica {
    let owner = Owner { lineage: lineage.clone(), volume: volume.clone(), server: me.clone() };
    match open(metadata, &owner) {
        Ok(management) => SurvivingReplica::Copy(management.copy()),
        Err(error) => SurvivingReplica::Unusable(error),
    }
}

fn open(metadata: &Path, owner: &Owner) -> Result<Management, String> {
    // Opening a missing area would create it.
    if !metadata.exists() {
        return Err(format!("there is no {}", metadata.display()));
    }
    let opened = FileArea::management(metadata).and_then(|area| Management::open(Arc::new(area), owner));
    opened.map_err(|error| error.to_string())
}

/// Writes the new cluster ID, and any new generation, to a replica's superblock. Idempotent.
///
/// # Errors
/// When its metadata area cannot be read or written.
pub fn migrate_replica(disk: &Disk, me: &ServerName, from: &Lineage, to: &Lineage) -> Result<(), AreaError> {
    let area = Arc::new(FileArea::management(&disk.metadata)?);
    if Management::owner_of(&*area)?.is_some_and(|owner| owner.lineage == *to) {
        return Ok(());
    }
    let owner = Owner { lineage: from.clone(), volume: disk.volume.clone(), server: me.clone() };
    Management::open(area, &owner)?.store(|superblock| {
        superblock.owner.lineage = to.clone();
        if let Some(generation) = disk.generation {
            superblock.history.step(generation, me);
            superblock.disk = DiskState::Consistent;
            superblock.failed = None;
        }
    })
}
