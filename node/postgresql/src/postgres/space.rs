//! Disk space: how much WAL is kept for absent standbys, and whether a copy fits beside the old data.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use tasuki_core::internal::wal_retention::{Budget, Usage};

use super::Postgres;
use crate::{
    Result, fail,
    files::{self, at},
    parameters::Parameters,
    peers::{self, Peer},
};

const MB: u64 = 1 << 20;

/// The raised `wal_keep_size` and the operator's own, in MB. The raised one hides the other from `postgres -C`.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeptWal {
    pub raised: u64,
    configured: u64,
}

impl KeptWal {
    /// It is beside the data, so that no copy takes it to a server with another disk.
    fn file(parameters: &Parameters) -> PathBuf {
        parameters.directory.join("kept-wal")
    }

    pub fn read(parameters: &Parameters) -> Option<Self> {
        let text = files::read(&Self::file(parameters)).ok()??;
        let (raised, configured) = text.split_once(' ')?;
        Some(Self { raised: raised.parse().ok()?, configured: configured.parse().ok()? })
    }
}

/// Decides how much WAL is kept for a standby that lacks `needed` bytes. Returns whether that has changed.
pub(crate) fn review_kept_wal(parameters: &Parameters, needed: Option<u64>) -> Result<bool> {
    let (file, current) = (KeptWal::file(parameters), KeptWal::read(parameters));
    if let Some(needed) = needed {
        let settings =
            parameters.configured(&["wal_keep_size", "max_wal_size", "archive_mode", "restore_command"])?;
        let megabytes = |name: &str| settings[name].parse::<u64>().unwrap_or(0);
        let configured = match (current, megabytes("wal_keep_size")) {
            (Some(current), _) => current.configured,
            (None, configured) => configured,
        };
        let wal = parameters.data.join("pg_wal");
        let budget = Budget {
            room: free_bytes(&wal)? + usage(&wal).allocated,
            max_wal_size: megabytes("max_wal_size") * MB,
            configured: configured * MB,
            has_archive: settings["archive_mode"] != "off" && !settings["restore_command"].is_empty(),
        };
        if let Some(kept) = budget.keep(needed, current.map(|current| current.raised * MB)) {
            // PostgreSQL's greatest value.
            let raised = (kept / MB).min(i32::MAX.unsigned_abs().into());
            return Ok(files::write(&file, &format!("{raised} {configured}"))?);
        }
    }
    files::remove(&file)?;
    Ok(current.is_some())
}

impl Postgres<'_> {
    /// Refuses a copy that would fill a disk on which the old data still runs. If the primary does not tell its size,
    /// the copy is tried.
    pub fn check_room_for(&self, primary: &Peer) -> Result<()> {
        let Parameters { data, directory, resource, server, .. } = self.parameters;
        let old = usage(&data.join("base"));
        if old.length == 0 {
            return Ok(());
        }
        // An interrupted copy takes room too.
        self.staging()?;
        let mut by_device: BTreeMap<u64, (&Path, u64)> = BTreeMap::new();
        for (tablespace, bytes) in peers::sizes(self.parameters, primary).unwrap_or_default() {
            let location = primary.tablespaces.get(&tablespace).unwrap_or(directory);
            if let Ok(found) = fs::metadata(location) {
                by_device.entry(found.dev()).or_insert((location, 0)).1 += old.space_for(bytes);
            }
        }
        for (location, needed) in by_device.into_values() {
            let free = free_bytes(location)?;
            if free < needed {
                return fail(format!(
                    "a new copy needs {} MB in {}, but only {} MB are free; make room, or delete the old data with \
                     `tasuki postgresql rebuild {resource} --server {server} --discard` (TSK-1974)",
                    needed.div_ceil(MB),
                    location.display(),
                    free / MB,
                ));
            }
        }
        Ok(())
    }
}

/// Without the blocks that are reserved for root.
fn free_bytes(path: &Path) -> Result<u64> {
    let found = rustix::fs::statvfs(path).map_err(|error| at(path)(error.into()))?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

/// Of the files below a directory. Links below it are not followed.
fn usage(directory: &Path) -> Usage {
    let mut total = Usage::default();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let found = match entry.metadata() {
            Ok(found) if found.is_dir() => usage(&entry.path()),
            Ok(found) => Usage { allocated: found.blocks() * 512, length: found.len() },
            Err(_removed_meanwhile) => continue,
        };
        total.allocated += found.allocated;
        total.length += found.length;
    }
    total
}
