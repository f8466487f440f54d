//! The backup directory of a server. Backups are written atomically, and only their owner can read them.
//!
//! ```text
//! DATA/backups/auto_20261224_080000.registry       automatic
//! DATA/backups/manual_20261224_091512.registry     manual; never pruned
//! ```

use std::{
    ffi::OsString,
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use serde::Serialize;
use tasuki_core::time::WallTime;
use tasuki_files::internal::AtomicFile;

use super::{Backup, BackupError, Origin, read_origin};
use crate::local::registry::format_timestamp;

const EXTENSION: &str = "registry";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Auto,
    Manual,
}

impl Kind {
    /// The prefix of its file names.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Manual => "manual",
        }
    }
}

/// A backup in the directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StoredBackup {
    pub kind: Kind,
    pub path: PathBuf,
    /// Its size in bytes.
    pub size: u64,
    #[serde(flatten)]
    pub origin: Origin,
}

fn dir(data: &Path) -> PathBuf {
    data.join("backups")
}

/// This server's backups, newest first. Other files are ignored.
///
/// # Errors
/// When the directory cannot be read.
pub fn kept(data: &Path) -> Result<Vec<StoredBackup>, BackupError> {
    let directory = dir(data);
    let entries = match fs::read_dir(&directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(BackupError::file(&directory, source)),
    };
    let mut all: Vec<StoredBackup> = entries.filter_map(|entry| read_entry(entry.ok()?.path())).collect();
    all.sort_by(|a, b| (b.origin.at, &b.path).cmp(&(a.origin.at, &a.path)));
    Ok(all)
}

fn read_entry(path: PathBuf) -> Option<StoredBackup> {
    if path.extension()? != EXTENSION {
        return None;
    }
    let name = path.file_name()?.to_str()?;
    let kind = [Kind::Auto, Kind::Manual].into_iter().find(|kind| name.starts_with(kind.word()))?;
    let (origin, size) = (read_origin(&path).ok()?, path.metadata().ok()?.len());
    Some(StoredBackup { kind, path, size, origin })
}

/// Stores a backup in the directory.
///
/// # Errors
/// When it cannot be written.
pub fn keep(data: &Path, kind: Kind, backup: &Backup, written: &[u8]) -> Result<StoredBackup, BackupError> {
    let directory = dir(data);
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory);
    made.map_err(|source| BackupError::file(&directory, source))?;
    let mut second = backup.origin.at.0 / 1000;
    // A second backup within the same second gets the next free name.
    let path = loop {
        let digits = format_timestamp(WallTime(second * 1000));
        let path = directory.join(format!("{}_{digits}.{EXTENSION}", kind.word()));
        if !path.exists() {
            break path;
        }
        second += 1;
    };
    write_to(&path, written)?;
    Ok(StoredBackup { kind, path, size: written.len() as u64, origin: backup.origin.clone() })
}

/// Writes a backup to a given path. Overwrites only an older backup or an empty file.
///
/// # Errors
/// When another file is there, or it cannot be written.
pub fn write_to(destination: &Path, written: &[u8]) -> Result<(), BackupError> {
    let failed = |source| BackupError::file(destination, source);
    let path = std::path::absolute(destination).map_err(failed)?;
    match fs::symlink_metadata(&path) {
        Ok(there) if !there.is_file() || there.len() > 0 && read_origin(&path).is_err() => {
            return Err(BackupError::Taken(destination.to_owned()));
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    let mut draft = OsString::from(".");
    draft.push(path.file_name().ok_or_else(|| failed(io::ErrorKind::IsADirectory.into()))?);
    draft.push(".new");
    AtomicFile::new(&path).via(path.with_file_name(draft)).private().write(written).map_err(failed)
}
