//! Disk space: how much WAL is kept for absent standbys, and whether a copy fits beside the old data.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use tasuki_core::internal::{room_for_copy::Usage, wal_retention::Budget};

use super::Postgres;
use crate::{
    Result,
    connection::{Connection, first, json},
    fail,
    files::{self, at},
    parameters::Parameters,
    peers::{self, Peer},
};

const MB: u64 = 1 << 20;

/// In bytes: the operator's `wal_keep_size`, the one in effect, and `max_wal_size`. The agent writes its own line in
/// capitals, to tell it apart. Unlike `postgres -C`, this also works while the files have a mistake.
const WAL_SIZES: &str = "SELECT json_build_array(coalesce((
        SELECT pg_size_bytes(setting || CASE WHEN setting ~ '^[0-9]+$' THEN 'MB' ELSE '' END) FROM pg_file_settings
        WHERE lower(name) = 'wal_keep_size' AND setting ~ '^[0-9]+ *([kMGT]B)?$'
            AND NOT (sourcefile LIKE '%/tasuki.conf' AND name = 'WAL_KEEP_SIZE')
        ORDER BY seqno DESC LIMIT 1), 0),
    pg_size_bytes(current_setting('wal_keep_size')), pg_size_bytes(current_setting('max_wal_size')))";

/// The raised `wal_keep_size`, in MB.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeptWal {
    pub raised: u64,
}

impl KeptWal {
    /// It is beside the data, so that no copy takes it to a server with another disk.
    fn file(parameters: &Parameters) -> PathBuf {
        parameters.directory.join("kept-wal")
    }

    pub fn read(parameters: &Parameters) -> Option<Self> {
        let text = files::read(&Self::file(parameters)).ok()??;
        Some(Self { raised: text.split(' ').next()?.parse().ok()? })
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Review {
    pub has_changed: bool,
    /// The value in effect could fill the disk.
    pub is_urgent: bool,
}

/// Decides how much WAL is kept for a standby that lacks `needed` bytes.
pub(crate) fn review_kept_wal(parameters: &Parameters, needed: Option<u64>) -> Result<Review> {
    let (file, current) = (KeptWal::file(parameters), KeptWal::read(parameters).map(|kept| kept.raised));
    let mut is_urgent = false;
    if let Some(needed) = needed {
        let (configured, in_effect, max_wal_size) =
            json(first(&Connection::open(parameters, false)?.query(WAL_SIZES)?))?;
        let archive = parameters.configured(&["archive_mode", "restore_command"]);
        let wal = parameters.data.join("pg_wal");
        let budget = Budget {
            room: free_bytes(&wal)? + usage(&wal).allocated,
            max_wal_size,
            configured,
            has_archive: archive
                .is_ok_and(|it| it["archive_mode"] != "off" && !it["restore_command"].is_empty()),
        };
        is_urgent = current.is_some() && budget.is_endangered_by(in_effect);
        if let Some(kept) = budget.keep(needed, current.map(|raised| raised * MB)) {
            // PostgreSQL's greatest value.
            let raised = (kept / MB).min(i32::MAX.unsigned_abs().into());
            // Only earlier versions read the second number.
            let has_changed = files::write(&file, &format!("{raised} {}", configured / MB))?;
            return Ok(Review { has_changed, is_urgent });
        }
    }
    files::remove(&file)?;
    Ok(Review { has_changed: current.is_some(), is_urgent })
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
        for (tablespace, bytes) in peers::sizes(primary).unwrap_or_default() {
            let location = primary.tablespaces.get(&tablespace).unwrap_or(directory);
            if let Ok(found) = fs::metadata(location) {
                by_device.entry(found.dev()).or_insert((location, 0)).1 += bytes;
            }
        }
        for (location, bytes) in by_device.into_values() {
            let free = free_bytes(location)?;
            if let Some(needed) = old.needs_more_than(free, bytes) {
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

/// The backup is restored beside the present data, and is expected to be as large.
pub(super) fn check_room_for_backup(Parameters { data, directory, .. }: &Parameters) -> Result<()> {
    let (present, free) = (usage(&data.join("base")), free_bytes(directory)?);
    let Some(needed) = present.needs_more_than(free, present.length) else { return Ok(()) };
    fail(format!(
        "a backup of the present size needs {} MB in {}, but only {} MB are free; make room, or stop the group first \
         if the backup is smaller",
        needed.div_ceil(MB),
        directory.display(),
        free / MB,
    ))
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
