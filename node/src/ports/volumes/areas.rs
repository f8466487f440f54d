//! Opens the data and management areas of a replica. All functions block.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use tasuki_actors::ports::volumes::{VolumeError, VolumeSpec};
use tasuki_core::mirror::{geometry::Geometry, standing::Standing};
use tasuki_storage::volume::{Area, AreaError, FileArea, Management, Owner};

use super::trust;

/// How long to wait for this process's previous data path thread to release the areas.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Retry interval.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// As [`open`], for a replica that this process has just closed. The areas are free only once the old data
/// path's thread has ended.
pub(super) fn reopen(
    spec: &VolumeSpec,
    data_dir: &Path,
    standing: Standing,
) -> Result<(FileArea, Management), VolumeError> {
    let began = Instant::now();
    loop {
        match open(spec, data_dir, standing) {
            Err(VolumeError::InUse(_)) if began.elapsed() < RELEASE_TIMEOUT => thread::sleep(RETRY_INTERVAL),
            opened => return opened,
        }
    }
}

/// Opens both areas of the local replica, creating missing ones if the replica may be new.
pub(super) fn open(
    spec: &VolumeSpec,
    data_dir: &Path,
    standing: Standing,
) -> Result<(FileArea, Management), VolumeError> {
    let areas = spec.config.areas(&spec.server);
    let larger = |found: u64| spec.config.size.is_some_and(|size| found > size);
    let (data, grown) = match FileArea::data(&areas.data, spec.config.size) {
        // The area was enlarged for a resize; an existing volume records its own size.
        Err(error @ AreaError::Size { found, .. }) if larger(found) => {
            (FileArea::data(&areas.data, None).map_err(area_error)?, Some(error))
        }
        data => (data.map_err(area_error)?, None),
    };
    let area: Arc<dyn Area> = Arc::new(FileArea::management(&areas.metadata).map_err(area_error)?);
    let owner =
        Owner { lineage: spec.lineage.clone(), volume: spec.volume.clone(), server: spec.server.clone() };
    let management = match Management::open(area.clone(), &owner) {
        Ok(management) => management,
        Err(AreaError::Blank(_)) if spec.may_be_new && grown.is_some() => {
            return Err(grown.map_or(VolumeError::Ended, area_error));
        }
        Err(AreaError::Blank(_)) if spec.may_be_new => {
            tracing::info!(volume = %spec.volume, "creating a new replica");
            Management::create(area, &owner, Geometry::of(data.size())).map_err(area_error)?
        }
        Err(AreaError::Blank(_)) if spec.is_forced() => {
            let management =
                Management::create(area, &owner, Geometry::of(data.size())).map_err(area_error)?;
            trust::mark_suspect(spec, &management, "its metadata area was blank")?;
            management
        }
        Err(AreaError::Blank(path)) => return Err(VolumeError::Lost(path)),
        Err(error) => return Err(area_error(error)),
    };
    shrink_unused(spec, &data, &management)?;
    let size = management.superblock().geometry.size;
    if data.size() < size {
        let found = data.size();
        let what = format!("the volume has {size}");
        return Err(area_error(AreaError::Size { path: areas.data, found, expected: what }));
    }
    let checkpoint = data_dir.join("replicas").join(format!("{}.checkpoint", spec.volume));
    trust::check(spec, &data, &management, &checkpoint, standing)?;
    management.set_checkpoint_file(checkpoint);
    Ok((data, management))
}

/// A newcomer whose path has led to a wrong drive has taken that drive's size, which the right one need not have.
fn shrink_unused(spec: &VolumeSpec, data: &FileArea, management: &Management) -> Result<(), VolumeError> {
    let superblock = management.superblock();
    let was_refused =
        superblock.history.0.is_empty() && superblock.binding().is_some_and(|it| it.is_displaced);
    if spec.may_be_new && was_refused && data.size() < superblock.geometry.size {
        management.resize(Geometry::of(data.size()), &BTreeMap::new()).map_err(area_error)?;
    }
    Ok(())
}

pub(super) fn area_error(error: AreaError) -> VolumeError {
    match error {
        AreaError::InUse { .. } => VolumeError::InUse(error.to_string()),
        disk if disk.is_disk() => VolumeError::Disk(disk.to_string()),
        other => VolumeError::Area(other.to_string()),
    }
}
