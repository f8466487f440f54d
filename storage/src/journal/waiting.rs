//! Persists the alerts that are not yet in the registry, in one small file that is replaced atomically.

use std::{fs, io, path::Path};

use serde::{Serialize, de::DeserializeOwned};
use tasuki_files::internal::{AtomicFile, Durability};

use crate::StoreError;

const FILE: &str = "alerts.waiting";

/// Replaces the stored queue.
///
/// # Errors
/// [`StoreError::Io`] or [`StoreError::DiskFull`]; the previous queue is then intact.
pub fn keep_waiting<T: Serialize>(dir: &Path, waiting: &[T]) -> Result<(), StoreError> {
    let path = dir.join(FILE);
    let write = || -> io::Result<()> {
        fs::create_dir_all(dir)?;
        AtomicFile::new(&path).durability(Durability::None).write(&serde_json::to_vec(waiting)?)
    };
    write().map_err(|error| StoreError::io("write", &path, error))
}

/// The stored queue; empty if it cannot be read.
#[must_use]
pub fn waiting<T: DeserializeOwned>(dir: &Path) -> Vec<T> {
    fs::read(dir.join(FILE)).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}
