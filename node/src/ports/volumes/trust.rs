//! Checks a replica before it is opened: were its areas restored, changed or replaced (R50)? All functions block.

use std::{fs, io, os::unix::ffi::OsStrExt as _, path::Path};

use tasuki_actors::ports::volumes::{VolumeError, VolumeSpec};
use tasuki_core::internal::first_start::{
    Objection, asks_before_overwriting, must_examine_replica, objection_to_replica,
};
use tasuki_core::mirror::{
    DiskState,
    evidence::{Examination, Unproven},
    standing::Standing,
};
use tasuki_storage::internal::signature_of;
use tasuki_storage::volume::{
    Area, Management, Superblock,
    binding::{checksum, identity_of, is_blank},
    describe_content,
};

use super::areas::area_error;

pub(super) fn check(
    spec: &VolumeSpec,
    data: &dyn Area,
    management: &Management,
    checkpoint: &Path,
    standing: Standing,
) -> Result<(), VolumeError> {
    let is_newcomer = standing == Standing::Newcomer;
    refuse_foreign_content(spec, data, management, standing)?;
    check_checkpoint(spec, management, checkpoint)?;
    if spec.start_over && !spec.is_forced() {
        accept_rebuild(spec, management, is_newcomer)?;
    }
    check_binding(spec, data, management, standing)
}

/// Keeps a new replica closed while the first resync would destroy what its data area holds (R58). It is not marked as
/// failed, so it can still become the first primary.
fn refuse_foreign_content(
    spec: &VolumeSpec,
    data: &dyn Area,
    management: &Management,
    standing: Standing,
) -> Result<(), VolumeError> {
    let superblock = management.superblock();
    let was_refused = superblock.binding().is_some_and(|binding| binding.is_displaced);
    if !is_unused(&superblock)
        || !spec.may_be_new
        || !must_examine_replica(&spec.config, standing, was_refused)
    {
        return Ok(());
    }
    let Some(found) = signature_of(data).map_err(|error| unreadable(data, error))? else { return Ok(()) };
    let why = match objection_to_replica(&spec.config, standing, was_refused, &found) {
        None => return Ok(()),
        Some(Objection::OtherContent(_)) => {
            format!("but the disk's filesystem is {}", spec.config.filesystem)
        }
        Some(_) => "which the new mirror would overwrite".to_owned(),
    };
    if !was_refused {
        management.store(|superblock| superblock.bind().is_displaced = true).map_err(area_error)?;
    }
    Err(VolumeError::Area(format!("TSK-1811: {} holds {}, {why}", data.place().display(), found.description)))
}

/// A member of three replicas can count as a newcomer too. Its history stays, so that a split brain is still found.
fn accept_rebuild(spec: &VolumeSpec, management: &Management, is_newcomer: bool) -> Result<(), VolumeError> {
    if !is_newcomer || management.superblock().binding().is_none_or(|binding| !binding.is_displaced) {
        return management.store(Superblock::start_over).map_err(area_error);
    }
    mark_suspect(spec, management, "an operator has confirmed its data area")?;
    let accepted = management.store(|superblock| {
        let kept = (superblock.history.clone(), superblock.primary.take());
        superblock.start_over();
        (superblock.history, superblock.primary) = kept;
    });
    accepted.map_err(area_error)
}

/// Keeps a replica from being promoted, and has all of it compared. Its history stays, so it is not overwritten if it
/// has writes that the primary lacks. A forced one loses its history instead, so that it overwrites no peer unasked.
pub(super) fn mark_suspect(spec: &VolumeSpec, management: &Management, why: &str) -> Result<(), VolumeError> {
    let outcome =
        if spec.is_forced() { "it was forced, and is used as it is" } else { "all of it will be compared" };
    tracing::warn!(volume = %spec.volume, "{why}; {outcome}");
    management.set_peers(&spec.peers).and_then(|()| management.mark_all_dirty()).map_err(area_error)?;
    let marked = management.store(|superblock| match superblock.failed {
        _ if spec.is_forced() => superblock.start_over(),
        None => superblock.disk = DiskState::Inconsistent,
        Some(_) => {}
    });
    marked.map_err(area_error)
}

/// Trusts the metadata only if it is not older than this server has seen it.
fn check_checkpoint(spec: &VolumeSpec, management: &Management, path: &Path) -> Result<(), VolumeError> {
    if !management.is_older_than_checkpoint(path) {
        return Ok(());
    }
    let metadata = spec.config.areas(&spec.server).metadata;
    let why = format!("TSK-1831: {} was restored to an earlier state", metadata.display());
    if !spec.may_be_new && !spec.is_forced() {
        return Err(VolumeError::Area(why));
    }
    mark_suspect(spec, management, &why)?;
    // The sequence number is still lower, and the next opening must not find that again.
    let removed = fs::remove_file(path).and_then(|()| fs::File::open(path.with_file_name("."))?.sync_all());
    removed.map_err(|error| VolumeError::Area(format!("{why}; cannot delete {}: {error}", path.display())))
}

/// Trusts the data area only if nothing shows that the metadata describes another, and binds the two. On a server that
/// joins the volume, an area that fails this check must be blank, even if it is that server's former drive (R52).
fn check_binding(
    spec: &VolumeSpec,
    data: &dyn Area,
    management: &Management,
    standing: Standing,
) -> Result<(), VolumeError> {
    let (is_newcomer, read_error) = (standing == Standing::Newcomer, |error| unreadable(data, error));
    let superblock = management.superblock();
    let is_displaced = superblock.binding().is_some_and(|binding| binding.is_displaced);
    if superblock.failed.is_some() && !is_displaced && !spec.is_forced() {
        return Ok(());
    }
    let has_data = || is_blank(data).map(|is_blank| !is_blank).map_err(read_error);
    let has_signature = || describe_content(data).map(|content| content.is_some()).map_err(read_error);
    let may_be_foreign = match standing {
        _ if spec.start_over => false,
        Standing::Newcomer => (is_unused(&superblock) || superblock.binding().is_none()) && has_data()?,
        _ => {
            let is_fresh = spec.may_be_new && is_unused(&superblock);
            is_fresh && asks_before_overwriting(standing) && has_signature()?
        }
    };
    if may_be_foreign {
        // The next opening must not recognise the device as this replica's.
        let unbound = management.store(|superblock| {
            let binding = superblock.bind();
            (binding.identity, binding.samples) = (None, Vec::new());
        });
        unbound.map_err(area_error)?;
        return await_operator(data, management);
    }
    // A replica that was never used has nothing to prove, and may be prepared by hand.
    let Some(binding) = superblock.binding().filter(|_| !is_unused(&superblock)) else {
        return bind(data, management, None);
    };
    let found = binding.examine(data).map_err(read_error)?;
    let is_relied_on = !spec.may_be_new;
    let is_new_path = binding.path.is_some_and(|old| old != path_hash(data));
    let looks_foreign = || match is_newcomer || is_displaced && !is_new_path {
        true => has_data(),
        false => has_signature(),
    };
    // Zeroes tell no drive from another.
    let is_unknown = found.significant == 0 && (found.is_anonymous || !found.has_same_identity);
    let is_ours = found.is_proven() && (!is_unknown || is_relied_on || !looks_foreign()?);
    let why = match superblock.failed.clone().filter(|_| is_ours) {
        Some(failure) => format!("the replica had failed ({failure})"),
        None if is_ours => return bind(data, management, Some(&found)),
        None => mismatch(data.place(), &found),
    };
    if spec.is_forced() && is_unknown && !found.has_same_identity && !is_new_path {
        return Err(VolumeError::Area(format!(
            "{why}; a force uses it only if you also zero the metadata area"
        )));
    }
    if !is_ours && !spec.is_forced() {
        // An operator has named a new path, so only what looks like a mistake needs a second word.
        let has_content = is_relied_on || if is_new_path { looks_foreign()? } else { has_data()? };
        match Unproven::decide(&found, is_relied_on, has_content) {
            Unproven::Resync if is_newcomer && has_content => return await_operator(data, management),
            Unproven::Resync => {}
            Unproven::AwaitOperator => return await_operator(data, management),
            _ => return Err(VolumeError::Area(why)),
        }
    }
    mark_suspect(spec, management, &why)?;
    bind(data, management, None)
}

fn is_unused(superblock: &Superblock) -> bool {
    superblock.history.0.is_empty() && superblock.disk == DiskState::Consistent
}

fn unreadable(data: &dyn Area, error: io::Error) -> VolumeError {
    VolumeError::Disk(format!("TSK-1820: cannot read {}: {error}", data.place().display()))
}

fn await_operator(data: &dyn Area, management: &Management) -> Result<(), VolumeError> {
    let why = format!(
        "TSK-1832: {} is not known to be this replica's device, or to be blank",
        data.place().display()
    );
    let marked = management.store(|superblock| {
        superblock.fail(&why);
        superblock.bind().is_displaced = true;
    });
    marked.map_err(area_error)
}

/// The samples stay if they have `matched`.
fn bind(data: &dyn Area, management: &Management, matched: Option<&Examination>) -> Result<(), VolumeError> {
    let identity = identity_of(data.place());
    let bound = management.store(|superblock| {
        if superblock.failed.take().is_some() {
            superblock.disk = DiskState::Inconsistent;
        }
        let binding = superblock.bind();
        // Without an identity, only a new path shows that it is another device.
        let is_new_path = binding.path.is_some_and(|old| old != path_hash(data));
        let is_changed = binding.identity != identity || identity.is_none() && is_new_path;
        (binding.identity, binding.path, binding.is_displaced) = (identity, Some(path_hash(data)), false);
        binding.is_unverified |= is_changed && matched.is_some();
        binding.repaired = if is_changed { 0 } else { binding.repaired };
        binding.samples.retain(|_| matched.is_some());
    });
    bound.map_err(area_error)
}

fn path_hash(data: &dyn Area) -> u32 {
    checksum(data.place().as_os_str().as_bytes())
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
