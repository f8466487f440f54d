//! Errors of the registry store, each with an error code.

use std::{io, path::Path, path::PathBuf};

use crate::registry::Identity;

/// Why a store cannot be opened or written.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process, or an earlier handle in this one, has it open.
    #[error("TSK-1201: the data directory {} is in use by another process", dir.display())]
    InUse { dir: PathBuf },
    /// A newer version of Tasuki wrote it.
    #[error(
        "TSK-1202: the data directory {} has format {found}, but this version of Tasuki supports formats \
         up to {known}",
        dir.display()
    )]
    NewerFormat {
        dir: PathBuf,
        found: u32,
        /// The newest format that this version supports.
        known: u32,
    },
    /// It belongs to another server, another registry, or an earlier Raft id of this server.
    #[error("TSK-1203: the data directory {} belongs to {found}, not to {expected}", dir.display())]
    OtherServer {
        dir: PathBuf,
        /// The identity that is stored.
        found: Identity,
        /// The identity of the caller.
        expected: String,
    },
    /// Something that was acknowledged is missing or unreadable: the store must not vote (R23).
    #[error("TSK-1204: the data directory {} is damaged: {what}", dir.display())]
    Damaged { dir: PathBuf, what: String },
    /// A newer version of Tasuki has used it since.
    #[error(
        "TSK-1841: the data directory {} was used by a newer version of Tasuki: {what} cannot be read by this one",
        dir.display()
    )]
    NewerEntries {
        dir: PathBuf,
        /// The item that is intact, but cannot be decoded.
        what: String,
    },
    #[error("TSK-1205: cannot {what} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// No space is left; no acknowledged write is lost.
    #[error("TSK-1206: the disk of the data directory {} is full", dir.display())]
    DiskFull { dir: PathBuf },
    /// The directory is empty, although this server has voted before (R23).
    #[error(
        "TSK-1207: the data directory {} is empty, but {server} has voted before: mount the right disk, or \
         rejoin it under a new Raft id: `tasuki server replace NAME` on a member prints the steps",
        dir.display()
    )]
    Lost {
        dir: PathBuf,
        /// The server that it should belong to.
        server: String,
    },
}

impl StoreError {
    /// The stable code, as in `docs/errors`.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::InUse { .. } => "TSK-1201",
            Self::NewerFormat { .. } => "TSK-1202",
            Self::OtherServer { .. } => "TSK-1203",
            Self::Damaged { .. } => "TSK-1204",
            Self::NewerEntries { .. } => "TSK-1841",
            Self::Io { .. } => "TSK-1205",
            Self::DiskFull { .. } => "TSK-1206",
            Self::Lost { .. } => "TSK-1207",
        }
    }

    /// Wraps an OS error. A full disk becomes [`StoreError::DiskFull`], and a wrapped [`StoreError`] is
    /// unwrapped.
    pub(crate) fn io(what: &'static str, path: &Path, source: io::Error) -> Self {
        let source = match source.downcast::<Self>() {
            Ok(ours) => return ours,
            Err(source) => source,
        };
        if is_disk_full(&source) {
            return Self::DiskFull { dir: path.to_owned() };
        }
        Self::Io { what, path: path.to_owned(), source }
    }

    pub(crate) fn damaged(dir: &Path, what: impl ToString) -> Self {
        Self::Damaged { dir: dir.to_owned(), what: what.to_string() }
    }
}

/// Raft needs an [`io::Error`]: its kind identifies a full disk, and its text keeps the code.
impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        let kind = match &error {
            StoreError::DiskFull { .. } => io::ErrorKind::StorageFull,
            StoreError::Damaged { .. } => io::ErrorKind::InvalidData,
            StoreError::Io { source, .. } => source.kind(),
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}

pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Unwraps sled's inner OS error, so that its kind is kept.
pub(crate) fn from_sled(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(inner) => inner,
        sled::Error::Corruption { .. } => io::Error::new(io::ErrorKind::InvalidData, error.to_string()),
        other => io::Error::other(other.to_string()),
    }
}

/// Copies an error for several waiters: [`io::Error`] is not `Clone`.
pub(crate) fn clone_io_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}
