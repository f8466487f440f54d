//! Errors of voting files.

use std::path::PathBuf;

use super::block::PAYLOAD;

/// Why a voting file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum VoteError {
    #[error("cannot {what} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        what: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{} is neither a file nor a block device", .0.display())]
    NoFile(PathBuf),
    #[error("{} has {size} bytes; a voting file needs {least}", path.display())]
    TooSmall {
        path: PathBuf,
        size: u64,
        /// The minimum size.
        least: u64,
    },
    /// All zeros: it was never initialised.
    #[error("{} is blank: it has not been initialised as a voting file", .0.display())]
    Blank(PathBuf),
    /// It has another cluster ID.
    #[error("{} is a voting file of cluster {cluster} (cluster ID {lineage})", path.display())]
    Foreign { path: PathBuf, cluster: String, lineage: String },
    #[error("{} holds data that is not a voting file", .0.display())]
    Unknown(PathBuf),
    /// A newer version of Tasuki wrote it.
    #[error("{} has format {found}; this version of Tasuki supports formats up to {known}", path.display())]
    NewerFormat {
        path: PathBuf,
        found: u16,
        /// The newest format that this version supports.
        known: u16,
    },
    /// It was removed from the configuration.
    #[error("{} was removed from the configuration, and is no longer a voting file", .0.display())]
    Retired(PathBuf),
    /// It was initialised again while it was in use.
    #[error("{} was initialised again since it was first read here", .0.display())]
    Replaced(PathBuf),
    /// It is on a mirror, whose halves can differ (R18).
    #[error("{} is on a mirrored volume ({what})", path.display())]
    Mirrored { path: PathBuf, what: String },
    /// Blocks of the register are unreadable, so its value is unknown.
    #[error("{} is damaged: {what}", path.display())]
    Damaged { path: PathBuf, what: String },
    /// It is older than what was read or written before: it was restored from a copy, or lost a write.
    #[error("{} was rolled back: {what}", path.display())]
    WentBack { path: PathBuf, what: String },
    /// The content does not fit in a block.
    #[error("{length} bytes do not fit in a block ({most} do)")]
    TooLong { length: usize, most: usize },
    /// An operation is hung, and no other starts until it returns (R18).
    #[error("{} does not answer: an operation has been pending for {seconds} s", path.display())]
    Stuck {
        path: PathBuf,
        /// The operation's age.
        seconds: u64,
    },
}

impl VoteError {
    /// Whether the file responds but is invalid, so that retrying will not help.
    #[must_use]
    pub fn is_unusable(&self) -> bool {
        !matches!(self, Self::Io { .. } | Self::Stuck { .. })
    }

    /// The error for a payload that does not fit.
    #[must_use]
    pub fn too_long(length: usize) -> Self {
        Self::TooLong { length, most: PAYLOAD }
    }
}
