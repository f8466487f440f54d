//! SCSI-3 persistent reservations. Every server registers its own key with the shared disks, and only
//! registered servers may write. Fencing preempts the target's key and aborts its outstanding commands; the
//! target does not register again unless it is told to. A disk tracks each path separately, so a server
//! registers one key on all its paths, and a preemption removes them all.
//!
//! This protects only the disks. The target may keep running, and must stop through lease expiry.

mod paths;

use std::{
    collections::BTreeSet,
    fs::OpenOptions,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use super::FenceError;
use crate::scsi::{
    Disk, RealDisk, ReserveOutAction, ScsiError, WRITE_EXCLUSIVE_REGISTRANTS_ONLY, keys, reservation,
    reserve_out,
};

/// A server's reservation key: unique per server and cluster, and the same on all paths and across restarts.
#[must_use]
pub fn key_of(lineage: &str, server: &str) -> u64 {
    // FNV-1a: any well-mixed number will do, as long as it stays the same in every version.
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in lineage.bytes().chain([0]).chain(server.bytes()) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    hash.max(1) // zero means: not registered
}

/// Registers this server with all disks on every working path, so that it may write. [`keep`] registers a
/// failed path when it returns.
///
/// # Errors
/// For the first disk on which no path could be registered.
pub async fn register(disks: Vec<PathBuf>, own: u64, limit: Duration) -> Result<(), FenceError> {
    on_each_disk(disks, limit, OpenMode::ToWrite, move |disk_paths| {
        on_all_paths(disk_paths, |disk| register_and_reserve(disk, own))
    })
    .await
}

/// Registers paths that have returned, on disks where this server is still registered through another path.
/// With no registration left it has been fenced, and stays so.
///
/// # Errors
/// For the first disk that fails.
pub async fn keep(disks: Vec<PathBuf>, own: u64, limit: Duration) -> Result<(), FenceError> {
    let Some(turn) = CheckInProgress::try_acquire(&disks) else { return Ok(()) };
    let repair = move |disk_paths: &mut [DiskPath<RealDisk>]| {
        let _until_it_is_over = &turn;
        register_missing_paths(disk_paths, own)
    };
    on_each_disk(disks, limit, OpenMode::ToLook, repair).await
}

/// The disks that are being checked, so that a hung disk blocks one thread instead of one per check.
static BEING_CHECKED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Marks disks as being checked, until dropped.
struct CheckInProgress(Vec<PathBuf>);

impl CheckInProgress {
    /// `None` if one of them is being checked already.
    fn try_acquire(disks: &[PathBuf]) -> Option<Self> {
        let mut being_checked = BEING_CHECKED.lock().unwrap_or_else(PoisonError::into_inner);
        if disks.iter().any(|disk| being_checked.contains(disk)) {
            return None;
        }
        being_checked.extend(disks.iter().cloned());
        Some(Self(disks.to_vec()))
    }
}

impl Drop for CheckInProgress {
    fn drop(&mut self) {
        let mut being_checked = BEING_CHECKED.lock().unwrap_or_else(PoisonError::into_inner);
        being_checked.retain(|disk| !self.0.contains(disk));
    }
}

/// Removes a server's key from all disks through any working path, and verifies that it is gone.
///
/// # Errors
/// For the first disk that fails.
pub async fn cut_off(disks: Vec<PathBuf>, own: u64, target: u64, limit: Duration) -> Result<(), FenceError> {
    on_each_disk(disks, limit, OpenMode::ToWrite, move |disk_paths| {
        on_any_path(disk_paths, |disk| preempt(disk, own, target))
    })
    .await
}

/// Checks that all disks respond, are reserved, and have this server registered on every working path.
///
/// # Errors
/// For the first disk that fails.
pub async fn monitor(disks: Vec<PathBuf>, own: u64, limit: Duration) -> Result<(), FenceError> {
    on_each_disk(disks, limit, OpenMode::ToLook, move |disk_paths| check_registration(disk_paths, own)).await
}

/// One path to a disk: its device, or why it cannot be opened.
struct DiskPath<D> {
    name: PathBuf,
    disk: Result<D, String>,
}

impl<D: Disk> DiskPath<D> {
    fn keys(&mut self) -> Result<Vec<u64>, String> {
        let disk = self.disk.as_mut().map_err(|why| why.clone())?;
        keys(disk).map_err(|error| format!("cannot read its keys: {error}"))
    }
}

/// Runs `act` on each disk in turn, on a blocking thread, so that a hung disk delays nothing else.
async fn on_each_disk(
    disks: Vec<PathBuf>,
    limit: Duration,
    opened: OpenMode,
    act: impl Fn(&mut [DiskPath<RealDisk>]) -> Result<(), String> + Send + 'static,
) -> Result<(), FenceError> {
    let limit_ms = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
    let all = tokio::task::spawn_blocking(move || {
        for path in disks {
            let open = |name: PathBuf| DiskPath { disk: open(&name, opened, limit_ms), name };
            let mut disk_paths: Vec<DiskPath<RealDisk>> = paths::of(&path).into_iter().map(open).collect();
            act(&mut disk_paths).map_err(|why| FenceError::Disk { disk: path.clone(), why })?;
        }
        Ok(())
    });
    match tokio::time::timeout(limit, all).await {
        Ok(Ok(done)) => done,
        Ok(Err(error)) => {
            let source = std::io::Error::other(error);
            Err(FenceError::NotRun { what: "the reservation".into(), source })
        }
        Err(_) => {
            let what = "the reservation".to_owned();
            Err(FenceError::Timeout { what, limit, output: String::new() })
        }
    }
}

/// Checks open a disk read-only, because udev rescans it whenever a writable descriptor is closed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OpenMode {
    ToLook,
    ToWrite,
}

fn open(path: &Path, opened: OpenMode, limit_ms: u32) -> Result<RealDisk, String> {
    let file = OpenOptions::new().read(true).write(opened == OpenMode::ToWrite).open(path);
    let file = file.map_err(|error| format!("it cannot be opened: {error}"))?;
    Ok(RealDisk { file, timeout_ms: limit_ms })
}

/// Runs `act` on every path. Fails only if all do.
fn on_all_paths<D: Disk>(
    disk_paths: &mut [DiskPath<D>],
    act: impl Fn(&mut D) -> Result<(), String>,
) -> Result<(), String> {
    let mut done = false;
    let mut failed = Vec::new();
    for disk_path in disk_paths {
        match disk_path.disk.as_mut().map_err(|why| why.clone()).and_then(&act) {
            Ok(()) => done = true,
            Err(why) => failed.push((disk_path.name.display(), why)),
        }
    }
    match &failed[..] {
        [(_, why), ..] if !done => return Err(why.clone()),
        _ => {}
    }
    for (path, why) in failed {
        tracing::warn!(%path, why, "a path to a shared disk is not registered");
    }
    Ok(())
}

/// Runs `act` on each path until one succeeds.
fn on_any_path<D: Disk>(
    disk_paths: &mut [DiskPath<D>],
    act: impl Fn(&mut D) -> Result<(), String>,
) -> Result<(), String> {
    let mut first = None;
    for disk_path in disk_paths {
        match disk_path.disk.as_mut().map_err(|why| why.clone()).and_then(&act) {
            Ok(()) => return Ok(()),
            Err(why) => first = first.or(Some(why)),
        }
    }
    Err(first.unwrap_or_else(|| "it has no path".to_owned()))
}

/// The number of this server's registrations, and the number of working paths.
fn count_registrations<D: Disk>(disk_paths: &mut [DiskPath<D>], own: u64) -> Result<(usize, usize), String> {
    let answers: Vec<Result<Vec<u64>, String>> = disk_paths.iter_mut().map(DiskPath::keys).collect();
    let answering = answers.iter().filter(|answer| answer.is_ok()).count();
    let keys = answers.into_iter().reduce(|one, other| one.or(other));
    let keys = keys.unwrap_or_else(|| Err("it has no path".to_owned()))?;
    Ok((keys.iter().filter(|key| **key == own).count(), answering))
}

fn check_registration<D: Disk>(disk_paths: &mut [DiskPath<D>], own: u64) -> Result<(), String> {
    match count_registrations(disk_paths, own)? {
        (0, _) => Err("this server is not registered there".to_owned()),
        (registered, paths) if registered < paths => {
            Err(format!("this server is registered over {registered} of its {paths} paths"))
        }
        _ => on_any_path(disk_paths, check_reservation),
    }
}

fn register_missing_paths<D: Disk>(disk_paths: &mut [DiskPath<D>], own: u64) -> Result<(), String> {
    // The disk keeps the registration of a failed path.
    let (before, _) = count_registrations(disk_paths, own)?;
    if before == 0 || before >= disk_paths.len() {
        return Ok(());
    }
    let mut added = 0;
    for disk_path in disk_paths.iter_mut() {
        let Ok(disk) = &mut disk_path.disk else { continue };
        // A no-op on a registered path, and a conflict otherwise.
        if !matches!(reserve_out(disk, ReserveOutAction::Register, own, own), Err(ScsiError::Conflict)) {
            continue;
        }
        reserve_out(disk, ReserveOutAction::RegisterAndIgnoreExistingKey, own, 0)
            .map_err(|error| format!("cannot register this server on another path: {error}"))?;
        added += 1;
        let registered = disk_path.keys()?.iter().filter(|key| **key == own).count();
        if registered < before + added {
            // It was fenced just now: the earlier registrations are gone, and this one must not stay.
            let Ok(disk) = &mut disk_path.disk else { continue };
            reserve_out(disk, ReserveOutAction::Register, own, 0).map_err(|error| {
                format!("this server was fenced, but may still write through one path: {error}")
            })?;
            return Err("this server was fenced".to_owned());
        }
        tracing::info!(path = %disk_path.name.display(), "a path to a shared disk has returned and is registered");
    }
    Ok(())
}

fn register_and_reserve(disk: &mut impl Disk, own: u64) -> Result<(), String> {
    reserve_out(disk, ReserveOutAction::RegisterAndIgnoreExistingKey, own, 0)
        .map_err(|error| format!("cannot register this server: {error}"))?;
    reserve(disk, own)
}

/// Ensures that only registered servers may write.
fn reserve(disk: &mut impl Disk, own: u64) -> Result<(), String> {
    match reserve_out(disk, ReserveOutAction::Reserve, own, 0) {
        // Another server's reservation serves too, if it has the same type.
        Ok(()) | Err(ScsiError::Conflict) => {}
        Err(error) => return Err(format!("cannot reserve it: {error}")),
    }
    check_reservation(disk)
}

fn check_reservation(disk: &mut impl Disk) -> Result<(), String> {
    match reservation(disk).map_err(|error| format!("cannot read its reservation: {error}"))? {
        Some(held) if held.kind == WRITE_EXCLUSIVE_REGISTRANTS_ONLY => Ok(()),
        Some(held) => Err(format!(
            "key {:#018x} holds a reservation of type {:#x} there, which is not ours",
            held.key, held.kind
        )),
        None => Err("it has no reservation, so any server can write to it".to_owned()),
    }
}

fn preempt(disk: &mut impl Disk, own: u64, target: u64) -> Result<(), String> {
    let read = |disk: &mut _| keys(disk).map_err(|error| format!("cannot read its keys: {error}"));
    // Our key may be registered only on another path, so register this one.
    reserve_out(disk, ReserveOutAction::RegisterAndIgnoreExistingKey, own, 0)
        .map_err(|error| format!("cannot register this server: {error}"))?;
    reserve(disk, own)?;
    if read(disk)?.contains(&target) {
        reserve_out(disk, ReserveOutAction::PreemptAndAbort, own, target)
            .map_err(|error| format!("cannot remove key {target:#018x}: {error}"))?;
    }
    if read(disk)?.contains(&target) {
        return Err(format!("key {target:#018x} is still registered"));
    }
    check_reservation(disk)
}

#[cfg(test)]
mod tests;
