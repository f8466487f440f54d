//! Persists a server's record of its leases, in one small file that is replaced atomically.

use std::{fs, io, path::Path};

use tasuki_core::incidents::local::LeaseLog;
use tasuki_files::internal::{AtomicFile, Durability};

use crate::StoreError;

const FILE: &str = "leases.json";

/// Replaces the stored record. Its data is synced, because it is needed after a power loss.
///
/// # Errors
/// [`StoreError::Io`] or [`StoreError::DiskFull`]; the previous record is then intact.
pub fn save_lease_log(dir: &Path, log: &LeaseLog) -> Result<(), StoreError> {
    let path = dir.join(FILE);
    let write = || -> io::Result<()> {
        fs::create_dir_all(dir)?;
        AtomicFile::new(&path).durability(Durability::OldOrNew).write(&serde_json::to_vec(log)?)
    };
    write().map_err(|error| StoreError::io("write", &path, error))
}

/// The stored record; empty if it cannot be read.
#[must_use]
pub fn load_lease_log(dir: &Path) -> LeaseLog {
    fs::read(dir.join(FILE)).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}
