//! Errors of the local registry.

use std::{io, path::PathBuf};

use crate::{AppError, error::Exit};

/// Why a local registry cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// The file is corrupt or missing.
    #[error("the local registry {} is damaged: {why}", place.display())]
    Damaged {
        place: PathBuf,
        why: String,
        /// The newest backup, where there is one.
        newest: Option<PathBuf>,
    },
    /// A local registry cannot be added or deleted.
    #[error(
        "a local registry cannot be {0}: each server has exactly one, made when it founds or joins a cluster"
    )]
    ExactlyOne(&'static str),
    /// A restore requires a stopped node.
    #[error("the node of {} is running", .0.display())]
    NodeRuns(PathBuf),
    /// The file to restore is not a valid backup.
    #[error("{} is not a backup of this server's local registry: {why}", place.display())]
    NoBackup { place: PathBuf, why: String },
    /// A file that cannot be read or written.
    #[error("{}: {source}", place.display())]
    Files { place: PathBuf, source: io::Error },
}

impl LocalError {
    /// The stable code.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Damaged { .. } => "TSK-1765",
            Self::ExactlyOne(_) => "TSK-1766",
            Self::NodeRuns(_) => "TSK-1767",
            Self::NoBackup { .. } => "TSK-1768",
            Self::Files { .. } => "TSK-1769",
        }
    }

    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::Damaged { newest: Some(newest), .. } => {
                format!("`tasuki registry local restore {}` restores the newest backup", newest.display())
            }
            Self::Damaged { newest: None, .. } => {
                "`tasuki registry local restore FILE` restores a backup; there is none in the backup directory".into()
            }
            Self::ExactlyOne(_) => {
                "nothing to do; `tasuki registry local backup` guards against its loss".into()
            }
            Self::NodeRuns(_) => "stop it (`systemctl stop tasuki`), restore, and start it again".into(),
            Self::NoBackup { .. } => "`tasuki registry local list` shows this server's backups".into(),
            Self::Files { .. } => "check the permissions of the data directory and the free space".into(),
        }
    }
}

impl From<LocalError> for AppError {
    fn from(error: LocalError) -> Self {
        let exit = match error {
            LocalError::ExactlyOne(_) | LocalError::NodeRuns(_) => Exit::Refused,
            LocalError::NoBackup { .. } => Exit::NotFound,
            LocalError::Damaged { .. } | LocalError::Files { .. } => Exit::Failed,
        };
        Self::Coded {
            code: error.code().to_owned(),
            message: error.to_string(),
            remedy: error.remedy(),
            exit,
        }
    }
}
