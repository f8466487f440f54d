//! Errors of registry backups.

use std::{
    io,
    path::{Path, PathBuf},
};

use crate::{AppError, error::Exit};

/// Why a backup cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup, or is corrupt.
    #[error("{} is not a usable registry backup: {why}", file.display())]
    No { file: PathBuf, why: String },
    /// The destination is an existing file that is not a backup.
    #[error("{} already exists, and is not a registry backup", .0.display())]
    Taken(PathBuf),
    /// Too little space would remain for the registry itself.
    #[error("{} has {free} MiB left, and the backup needs {needs}", folder.display())]
    NoRoom {
        folder: PathBuf,
        /// Free space in MiB.
        free: u64,
        /// Required space in MiB.
        needs: u64,
    },
    /// A file that cannot be read or written.
    #[error("{}: {source}", file.display())]
    File { file: PathBuf, source: io::Error },
}

impl BackupError {
    pub(super) fn file(file: &Path, source: io::Error) -> Self {
        Self::File { file: file.to_owned(), source }
    }

    /// The stable code.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::No { .. } => "TSK-1785",
            Self::Taken(_) => "TSK-1786",
            Self::NoRoom { .. } | Self::File { .. } => "TSK-1787",
        }
    }

    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::No { .. } => "`tasuki registry backups` lists this server's backups",
            Self::Taken(_) => "name another file, or remove this one",
            Self::NoRoom { .. } => "free some space there; the older backups are kept until then",
            Self::File { .. } => "check the name, the permissions and the free space",
        }
    }
}

impl From<BackupError> for AppError {
    fn from(error: BackupError) -> Self {
        let exit = match error {
            BackupError::Taken(_) => Exit::Refused,
            BackupError::No { .. } | BackupError::NoRoom { .. } | BackupError::File { .. } => Exit::Failed,
        };
        Self::Coded {
            code: error.code().to_owned(),
            message: error.to_string(),
            remedy: error.remedy().to_owned(),
            exit,
        }
    }
}
