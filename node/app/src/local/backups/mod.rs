//! Backups of the cluster registry: its whole content at one revision, in a self-describing file.
//!
//! ```text
//! tasuki-registry-backup sha256:…                      checksum of the rest
//! {"format":1,"cluster":"office","revision":812,…}     origin
//! {"lineage":…,"servers":…}                            the registry
//! ```
//!
//! The file contains passwords, so only its owner may read it. Every later version can read it, since it uses
//! the format of the registry's snapshots.

mod automatic;
mod directory;
mod error;

use std::{
    fs::File,
    io::{BufRead as _, BufReader, Read as _},
    path::Path,
};

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::ClusterConfig,
    format::{Mark, Marked},
    ids::{Lineage, Revision, ServerName},
    registry::{Level, State, level::KNOWN},
    time::WallTime,
};
use tasuki_storage::json::Json;

pub use self::{
    automatic::run_backup_schedule,
    directory::{Kind, StoredBackup, keep, kept, write_to},
    error::BackupError,
};
use crate::{input, local::registry::checksum};

const MAGIC: &str = "tasuki-registry-backup";
/// An upper bound on the length of the first two lines.
const MAX_HEADER_BYTES: u64 = 64 << 10;

/// Where a backup comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub cluster: String,
    /// The cluster ID.
    pub lineage: Lineage,
    /// The last change in it.
    pub revision: Revision,
    /// When it was made.
    pub at: WallTime,
    /// The server whose copy of the registry it is.
    pub server: ServerName,
    /// The registry's feature level.
    pub level: Level,
}

/// A registry backup in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub origin: Origin,
    pub state: State,
}

impl Backup {
    /// Backs up a server's copy of the registry; `None` if that is empty.
    #[must_use]
    pub fn of(state: &State, server: &ServerName, at: WallTime) -> Option<Self> {
        let origin = Origin {
            cluster: state.settings.as_ref()?.value.name.clone(),
            lineage: state.lineage.clone()?,
            revision: state.revision,
            at,
            server: server.clone(),
            level: state.level(),
        };
        // Incomplete multi-part changes and cached replies are useless in a backup.
        let state = State { answered: Default::default(), parts: Default::default(), ..state.clone() };
        Some(Self { origin, state })
    }

    /// Serialises the backup in its file format.
    ///
    /// # Errors
    /// When the registry cannot be written as JSON.
    pub fn written(&self) -> Result<Vec<u8>, serde_json::Error> {
        let mut body = serde_json::to_vec(&Marked::new(&self.origin))?;
        body.push(b'\n');
        body.extend(self.state.to_json()?.as_bytes());
        body.push(b'\n');
        let mut whole = format!("{MAGIC} {}\n", checksum(&body)).into_bytes();
        whole.append(&mut body);
        Ok(whole)
    }

    /// Parses a backup and verifies its checksum.
    ///
    /// # Errors
    /// A description of the defect.
    pub fn read(bytes: &[u8]) -> Result<Self, String> {
        if bytes.starts_with(MAGIC.as_bytes()) && bytes.strip_suffix(b"\n").unwrap_or(bytes).ends_with(b"\r")
        {
            return Err(
                "it is damaged: its lines end in a carriage return (CR); convert them to LF".to_owned()
            );
        }
        let (first, body) = split_line(bytes).ok_or(NOT_A_BACKUP)?;
        let sum = parse_checksum(first).ok_or(NOT_A_BACKUP)?;
        if checksum(body) != sum {
            return Err("it is damaged: its content does not match its checksum".to_owned());
        }
        let (head, state) = split_line(body).ok_or(NOT_A_BACKUP)?;
        let origin = parse_origin(head)?;
        let state = State::from_json(state).map_err(|error| format!("it cannot be read: {error}"))?;
        Ok(Self { origin, state })
    }

    /// Reads a backup file.
    ///
    /// # Errors
    /// When it cannot be read, or is not an intact backup.
    pub fn open(file: &Path) -> Result<Self, BackupError> {
        let bytes =
            input::read(file, input::MAX_REGISTRY_MIB).map_err(|source| BackupError::file(file, source))?;
        Self::read(&bytes).map_err(|why| BackupError::No { file: file.to_owned(), why })
    }

    /// The configuration at the time of the backup.
    #[must_use]
    pub fn config(&self) -> Option<ClusterConfig> {
        self.state.config()
    }

    /// The configuration as a file: the operator's text if that was stored.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        let config = self.config()?;
        let last = self.state.versions.back().filter(|last| last.config == config);
        let own = last.and_then(|last| last.text.clone()).filter(|text| !text.is_empty());
        Some(own.unwrap_or_else(|| tasuki_config::to_toml(&config)))
    }
}

const NOT_A_BACKUP: &str = "it does not begin with a registry backup header";

fn split_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    Some((&bytes[..end], &bytes[end + 1..]))
}

fn parse_checksum(first: &[u8]) -> Option<&str> {
    std::str::from_utf8(first).ok()?.strip_prefix(MAGIC)?.strip_prefix(' ')
}

fn parse_origin(head: &[u8]) -> Result<Origin, String> {
    let unreadable = |error: serde_json::Error| format!("it cannot be read: {error}");
    let _known: Mark = serde_json::from_slice(head).map_err(unreadable)?;
    let origin: Origin = serde_json::from_slice(head).map_err(unreadable)?;
    if origin.level > KNOWN {
        return Err(format!(
            "a newer version of Tasuki wrote it, at level {} of the registry; this one reads up to level {KNOWN}",
            origin.level
        ));
    }
    Ok(origin)
}

/// Reads only a file's header, without verifying the checksum.
fn read_origin(file: &Path) -> Result<Origin, String> {
    let opened = File::open(file).map_err(|error| error.to_string())?;
    let mut lines = BufReader::new(opened.take(MAX_HEADER_BYTES));
    let mut line = || {
        let mut line = Vec::new();
        lines.read_until(b'\n', &mut line).map(|_| line).map_err(|error| error.to_string())
    };
    let first = line()?;
    parse_checksum(first.trim_ascii_end()).ok_or(NOT_A_BACKUP)?;
    parse_origin(&line()?)
}

// Former names.
#[doc(hidden)]
pub use self::{StoredBackup as Kept, run_backup_schedule as keep_making};

#[cfg(test)]
mod tests;
