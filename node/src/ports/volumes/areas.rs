//! Opens the data and management areas of a replica. All functions block.

use std::{
    fs,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use tasuki_actors::ports::volumes::{VolumeError, VolumeSpec};
use tasuki_core::mirror::{
    evidence::{Examination, Unproven},
    geometry::Geometry,
};
use tasuki_storage::volume::{
    Area, AreaError, Content, FileArea, Management, Owner, Superblock, binding::identity_of,
};

/// How long to wait for this process's previous data path thread to release the areas.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Retry interval.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// As [`open`], for a replica that this process has just closed. The areas are free only once the old data
/// path's thread has ended.
pub(super) fn reopen(spec: &VolumeSpec, data_dir: &Path) -> Result<(FileArea, Management), VolumeError> {
    let began = Instant::now();
    loop {
        match open(spec, data_dir) {
            Err(VolumeError::InUse(_)) if began.elapsed() < RELEASE_TIMEOUT => thread::sleep(RETRY_INTERVAL),
            opened => return opened,
        }
    }
}

/// Opens both areas of the local replica, creating missing ones if the replica may be new.
pub(super) fn open(spec: &VolumeSpec, data_dir: &Path) -> Result<(FileArea, Management), VolumeError> {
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
        Err(AreaError::Blank(path)) => return Err(VolumeError::Lost(path)),
        Err(error) => return Err(area_error(error)),
    };
    let checkpoint = data_dir.join("replicas").join(format!("{}.checkpoint", spec.volume));
    check_checkpoint(spec, &management, &checkpoint)?;
    management.set_checkpoint_file(checkpoint);
    if spec.start_over {
        management.store(Superblock::start_over).map_err(area_error)?;
    }
    let size = management.superblock().geometry.size;
    if data.size() < size {
        let found = data.size();
        let what = format!("the volume has {size}");
        return Err(area_error(AreaError::Size { path: areas.data, found, expected: what }));
    }
    check_binding(spec, &data, &management)?;
    Ok((data, management))
}

/// Trusts the metadata only if it is not older than this server has seen it (R50).
fn check_checkpoint(spec: &VolumeSpec, management: &Management, path: &Path) -> Result<(), VolumeError> {
    if !management.is_older_than_checkpoint(path) {
        return Ok(());
    }
    let metadata = spec.config.areas(&spec.server).metadata;
    let why = format!("TSK-1831: {} was restored to an earlier state", metadata.display());
    if !spec.may_be_new {
        return Err(VolumeError::Area(format!("{why}; to use it as it is, delete {}", path.display())));
    }
    tracing::warn!(volume = %spec.volume, "{why}; all of the replica will be compared");
    management.store(Superblock::start_over).map_err(area_error)?;
    // The sequence number is still lower, and the next opening must not find that again.
    let removed = fs::remove_file(path).and_then(|()| fs::File::open(path.with_file_name("."))?.sync_all());
    removed.map_err(|error| VolumeError::Area(format!("{why}; cannot delete {}: {error}", path.display())))
}

/// Trusts the data area only if it is the one that the metadata describes, and binds the two (R50).
fn check_binding(spec: &VolumeSpec, data: &FileArea, management: &Management) -> Result<(), VolumeError> {
    let read_error =
        |error| VolumeError::Disk(format!("TSK-1820: cannot read {}: {error}", data.place().display()));
    let superblock = management.superblock();
    if superblock.failed.is_some() {
        return Ok(());
    }
    // A replica that was never used has nothing to prove.
    let binding = superblock.binding().filter(|_| !superblock.history.0.is_empty());
    let found = binding.map(|binding| binding.examine(data)).transpose().map_err(read_error)?;
    if let Some(found) = found.filter(|found| !found.is_proven()) {
        let content = Content::of(data).map_err(read_error)?;
        let why = mismatch(data.place(), &found);
        match Unproven::decide(&found, !spec.may_be_new, content.is_some()) {
            Unproven::Resync => {
                tracing::warn!(volume = %spec.volume, "{why}; all of it will be compared");
                management.store(Superblock::start_over).map_err(area_error)?;
            }
            Unproven::AwaitOperator => {
                let why = format!(
                    "TSK-1832: {} is another device than before, and is not blank",
                    data.place().display()
                );
                return management.store(|superblock| superblock.fail(&why)).map_err(area_error);
            }
            _ => return Err(VolumeError::Area(why)),
        }
    }
    let (identity, is_examined) = (identity_of(data.place()), found.is_some());
    let bound = management.store(|superblock| {
        let binding = superblock.bind();
        binding.identity = identity;
        binding.samples.retain(|_| is_examined);
    });
    bound.map_err(area_error)
}

fn mismatch(path: &Path, found: &Examination) -> String {
    let what = match (found.has_same_identity, found.wrong) {
        (false, 0) => "it is another device".to_owned(),
        (false, wrong) => {
            format!("it is another device, and {wrong} of {} sampled blocks differ", found.samples)
        }
        (true, wrong) => format!("{wrong} of {} sampled blocks differ", found.samples),
    };
    format!("TSK-1831: {} is not the data area that the metadata describes: {what}", path.display())
}

fn area_error(error: AreaError) -> VolumeError {
    match error {
        AreaError::InUse { .. } => VolumeError::InUse(error.to_string()),
        disk if disk.is_disk() => VolumeError::Disk(disk.to_string()),
        other => VolumeError::Area(other.to_string()),
    }
}
