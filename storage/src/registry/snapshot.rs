//! Snapshots, in plain files: they are large, and sled can lose large values in a power failure.
//!
//! ```text
//! magic "TSKSNAP1" (8) | format u32 | length of meta u32 | length of data u64 | CRC-32 u32 | meta | data
//! ```
//!
//! Numbers are little endian. `meta` is the snapshot's metadata and `data` the state, both as JSON; `data` is
//! sent to other servers unchanged. A file gets its final name only once it is durable. The last two are
//! kept: if the newest is unreadable, the previous one is used with the log since then (see
//! `LogStore::purge`).

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use tasuki_files::internal::AtomicFile;

use crate::{StoreError, raft_types::SnapshotMeta};

const MAGIC: &[u8; 8] = b"TSKSNAP1";
const FORMAT: u32 = 1;
const HEADER_LEN: usize = 8 + 4 + 4 + 8 + 4;
const SNAPSHOTS_KEPT: usize = 2;
const FILE_EXTENSION: &str = "snapshot";

/// A snapshot and what it covers.
#[derive(Clone)]
pub(crate) struct StoredSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) data: Vec<u8>,
}

impl StoredSnapshot {
    /// The number of log entries that it covers.
    fn covered_entries(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |last| last.index + 1)
    }
}

/// The storage of snapshots.
#[derive(Clone)]
pub(crate) enum SnapshotStore {
    Disk(PathBuf),
    Memory(Arc<Mutex<Option<StoredSnapshot>>>),
}

impl SnapshotStore {
    pub(crate) fn on_disk(dir: &Path) -> Result<Self, StoreError> {
        fs::create_dir_all(dir).map_err(|e| StoreError::io("create", dir, e))?;
        for (path, ending) in list_files(dir)? {
            // An unfinished write from before a crash.
            if ending == "new" {
                fs::remove_file(&path).map_err(|e| StoreError::io("remove", &path, e))?;
            }
        }
        Ok(Self::Disk(dir.to_owned()))
    }

    pub(crate) fn in_memory() -> Self {
        Self::Memory(Arc::default())
    }

    /// An independent copy if it is in memory; otherwise the same directory.
    pub(crate) fn deep_clone(&self) -> Self {
        match self {
            Self::Disk(dir) => Self::Disk(dir.clone()),
            Self::Memory(kept) => {
                let now = kept.lock().unwrap_or_else(PoisonError::into_inner).clone();
                Self::Memory(Arc::new(Mutex::new(now)))
            }
        }
    }

    /// Stores a snapshot durably.
    pub(crate) fn store(&self, snapshot: &StoredSnapshot) -> Result<(), StoreError> {
        match self {
            Self::Memory(kept) => {
                *kept.lock().unwrap_or_else(PoisonError::into_inner) = Some(snapshot.clone());
                Ok(())
            }
            Self::Disk(dir) => {
                write(dir, snapshot)?;
                let kept = list_snapshots(dir)?;
                for (_, path) in kept.iter().rev().skip(SNAPSHOTS_KEPT) {
                    fs::remove_file(path).map_err(|e| StoreError::io("remove", path, e))?;
                }
                Ok(())
            }
        }
    }

    /// The newest readable snapshot. Unreadable ones are renamed to `*.damaged`.
    pub(crate) fn newest(&self) -> Result<Option<StoredSnapshot>, StoreError> {
        let dir = match self {
            Self::Memory(kept) => return Ok(kept.lock().unwrap_or_else(PoisonError::into_inner).clone()),
            Self::Disk(dir) => dir,
        };
        for (_, path) in list_snapshots(dir)?.into_iter().rev() {
            let bytes = fs::read(&path).map_err(|e| StoreError::io("read", &path, e))?;
            match decode(&bytes) {
                Ok(snapshot) => return Ok(Some(snapshot)),
                Err(Unreadable::Newer(found)) => {
                    return Err(StoreError::NewerFormat { dir: dir.clone(), found, known: FORMAT });
                }
                Err(Unreadable::Damaged(why)) => {
                    tracing::error!(path = %path.display(), why, "TSK-1204: a registry snapshot is damaged");
                    let damaged_path = path.with_extension("damaged");
                    fs::rename(&path, &damaged_path).map_err(|e| StoreError::io("rename", &path, e))?;
                }
            }
        }
        Ok(None)
    }

    /// The number of log entries that the second newest snapshot covers; later entries must be kept. Zero if
    /// there is none.
    pub(crate) fn older_covered_entries(&self) -> Result<u64, StoreError> {
        match self {
            Self::Memory(_) => Ok(u64::MAX),
            Self::Disk(dir) => {
                Ok(list_snapshots(dir)?.iter().rev().nth(SNAPSHOTS_KEPT - 1).map_or(0, |(covers, _)| *covers))
            }
        }
    }
}

fn write(dir: &Path, snapshot: &StoredSnapshot) -> Result<(), StoreError> {
    // Twenty digits hold any u64, so names sort as numbers do.
    let path = dir.join(format!("{:020}.{FILE_EXTENSION}", snapshot.covered_entries()));
    encode(snapshot)
        .and_then(|bytes| AtomicFile::new(&path).write(&bytes))
        .map_err(|e| StoreError::io("write", &path, e))
}

fn encode(snapshot: &StoredSnapshot) -> io::Result<Vec<u8>> {
    let meta = serde_json::to_vec(&snapshot.meta)?;
    let meta_len = u32::try_from(meta.len()).map_err(io::Error::other)?;
    let mut crc = crc32fast::Hasher::new();
    crc.update(&meta);
    crc.update(&snapshot.data);
    let mut bytes = Vec::with_capacity(HEADER_LEN + meta.len() + snapshot.data.len());
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&FORMAT.to_le_bytes());
    bytes.extend_from_slice(&meta_len.to_le_bytes());
    bytes.extend_from_slice(&(snapshot.data.len() as u64).to_le_bytes());
    bytes.extend_from_slice(&crc.finalize().to_le_bytes());
    bytes.extend_from_slice(&meta);
    bytes.extend_from_slice(&snapshot.data);
    Ok(bytes)
}

enum Unreadable {
    Newer(u32),
    Damaged(&'static str),
}

fn decode(bytes: &[u8]) -> Result<StoredSnapshot, Unreadable> {
    use Unreadable::Damaged;
    let (header, body) =
        bytes.split_at_checked(HEADER_LEN).ok_or(Damaged("it is shorter than its header"))?;
    if header[..8] != *MAGIC {
        return Err(Damaged("its magic number is wrong"));
    }
    let number = |at: usize, len: usize| {
        header[at..at + len].iter().rev().fold(0u64, |n, byte| n << 8 | u64::from(*byte))
    };
    let format = number(8, 4) as u32;
    if format > FORMAT {
        return Err(Unreadable::Newer(format));
    }
    let (meta_len, data_len) = (number(12, 4), number(16, 8));
    if body.len() as u64 != meta_len.saturating_add(data_len) {
        return Err(Damaged("its length does not match its header"));
    }
    if u64::from(crc32fast::hash(body)) != number(24, 4) {
        return Err(Damaged("its checksum does not match"));
    }
    let (meta, data) = body.split_at(meta_len as usize);
    let meta = serde_json::from_slice(meta).map_err(|_| Damaged("its metadata cannot be read"))?;
    Ok(StoredSnapshot { meta, data: data.to_vec() })
}

/// The snapshots in a directory with the number of entries that each covers, oldest first.
fn list_snapshots(dir: &Path) -> Result<Vec<(u64, PathBuf)>, StoreError> {
    let covers = |path: &Path| path.file_stem()?.to_str()?.parse().ok();
    let found = list_files(dir)?.into_iter().filter(|(_, ending)| ending == FILE_EXTENSION);
    let mut found: Vec<_> = found.filter_map(|(path, _)| Some((covers(&path)?, path))).collect();
    found.sort_unstable();
    Ok(found)
}

fn list_files(dir: &Path) -> Result<Vec<(PathBuf, String)>, StoreError> {
    let read = || -> io::Result<Vec<(PathBuf, String)>> {
        let ending = |path: &Path| path.extension().unwrap_or_default().to_string_lossy().into_owned();
        fs::read_dir(dir)?.map(|entry| entry.map(|e| (e.path(), ending(&e.path())))).collect()
    };
    read().map_err(|e| StoreError::io("list", dir, e))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn snapshot() -> StoredSnapshot {
        StoredSnapshot { meta: SnapshotMeta::default(), data: b"{\"state\":1}".to_vec() }
    }

    #[test]
    fn no_torn_or_changed_snapshot_is_taken_for_a_whole_one() {
        let bytes = encode(&snapshot()).unwrap();
        assert_eq!(decode(&bytes).ok().unwrap().data, snapshot().data);
        for len in 0..bytes.len() {
            assert!(decode(&bytes[..len]).is_err(), "cut after {len} bytes");
        }
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            // There was never a format 0, so the format's lowest bit is the one harmless change.
            assert!(decode(&changed).is_err() || at == 8, "byte {at} changed");
        }
    }

    #[test]
    fn a_newer_snapshot_is_not_called_damaged() {
        let mut bytes = encode(&snapshot()).unwrap();
        bytes[8] = 9;
        assert!(matches!(decode(&bytes), Err(Unreadable::Newer(9))));
    }
}
