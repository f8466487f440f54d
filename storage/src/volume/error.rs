//! Errors of a volume's areas, each with an error code.

use std::{io, path::PathBuf};

use super::superblock::Owner;

/// Why an area cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AreaError {
    /// A system call or the disk failed.
    #[error("TSK-1820: cannot {what} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("TSK-1821: {} is in use: {by}", path.display())]
    InUse { path: PathBuf, by: String },
    /// The management area belongs to another replica.
    #[error("TSK-1822: the management area {} belongs to {found}, not to {expected}", path.display())]
    NotOurs {
        path: PathBuf,
        /// The owner that is stored.
        found: Owner,
        /// The owner that the caller expected.
        expected: Owner,
    },
    #[error("TSK-1823: the management area {} holds something else: {what}", path.display())]
    Foreign { path: PathBuf, what: String },
    /// Durable data is missing or unreadable.
    #[error("TSK-1824: the management area {} is damaged: {what}", path.display())]
    Damaged { path: PathBuf, what: String },
    /// A newer version of Tasuki wrote it.
    #[error(
        "TSK-1825: the management area {} has format {found}, but this version of Tasuki supports formats \
         up to {known}",
        path.display()
    )]
    NewerFormat {
        path: PathBuf,
        found: u16,
        /// The newest format that this version supports.
        known: u16,
    },
    #[error("TSK-1826: {} has {found} bytes: {expected}", path.display())]
    Size {
        path: PathBuf,
        found: u64,
        /// The requirement that the size violates.
        expected: String,
    },
    /// It was never initialised.
    #[error("TSK-1827: the management area {} is blank", .0.display())]
    Blank(PathBuf),
    /// The file system or the underlying storage is full.
    #[error("TSK-1828: there is no space left for {}", .0.display())]
    Full(PathBuf),
    /// It must not be used for a volume.
    #[error("TSK-1829: {} cannot be an area of a volume: {why}", path.display())]
    Refused { path: PathBuf, why: String },
}

impl AreaError {
    /// The stable code, as in `docs/errors`.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Io { .. } => "TSK-1820",
            Self::InUse { .. } => "TSK-1821",
            Self::NotOurs { .. } => "TSK-1822",
            Self::Foreign { .. } => "TSK-1823",
            Self::Damaged { .. } => "TSK-1824",
            Self::NewerFormat { .. } => "TSK-1825",
            Self::Size { .. } => "TSK-1826",
            Self::Blank(_) => "TSK-1827",
            Self::Full(_) => "TSK-1828",
            Self::Refused { .. } => "TSK-1829",
        }
    }

    /// Whether the disk failed or is full, as opposed to having the wrong content.
    #[must_use]
    pub fn is_disk(&self) -> bool {
        matches!(self, Self::Io { .. } | Self::Full(_))
    }

    pub(super) fn io(what: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Self {
        let path = path.into();
        if crate::error::is_disk_full(&source) { Self::Full(path) } else { Self::Io { what, path, source } }
    }
}
