//! Errors of a forced recovery, with their codes and remedies.

use std::path::PathBuf;

use tasuki_core::{
    ids::{ServerName, VolumeName},
    registry::forced_recovery::floor::ClockFault,
};

use crate::{AppError, error::Exit};

/// A refused recovery. Nothing has been changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The guard has locked the data directory.
    #[error("Tasuki is running on this server; stop it before a recovery")]
    Runs,
    /// A server that would be abandoned still responds.
    #[error("not all other servers are lost: {0} answers")]
    Answers(String),
    /// No other server has ever joined, or all were removed.
    #[error(
        "{0} is the only server that has joined: it needs no other server, so there is nothing to recover"
    )]
    Alone(ServerName),
    /// The operator has not confirmed that the other servers are powered off.
    #[error("confirm that exactly these servers are powered off: {}", join_names(lost))]
    NotSaid {
        /// The servers that would be abandoned.
        lost: Vec<ServerName>,
    },
    /// The areas of a disk cannot be read.
    #[error("the replica of disk {disk} on this server cannot be used: {why}")]
    Disk { disk: VolumeName, why: String },
    /// An earlier recovery was interrupted.
    #[error("{} holds a recovery that was interrupted", .0.display())]
    Unfinished(PathBuf),
    /// Epochs and fencing tokens continue from the clock, which is evidently wrong.
    #[error("fencing tokens could repeat: {0}")]
    Clock(ClockFault),
}

/// A comma-separated list, as on the command line.
pub(super) fn join_names(all: &[ServerName]) -> String {
    all.iter().map(ServerName::as_str).collect::<Vec<_>>().join(",")
}

impl RecoverError {
    /// The stable code.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Runs => "TSK-1208",
            Self::Answers(_) => "TSK-1209",
            Self::NotSaid { .. } => "TSK-1210",
            Self::Disk { .. } => "TSK-1211",
            Self::Unfinished(_) => "TSK-1212",
            Self::Alone(_) => "TSK-1213",
            Self::Clock(_) => "TSK-1215",
        }
    }

    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::Runs => {
                "if `tasuki cluster status` says that there is no quorum: `systemctl stop tasuki`, \
                           then repeat this command"
                    .into()
            }
            Self::Answers(_) => {
                "with a quorum, no recovery is needed; otherwise stop Tasuki on that server, and join it again afterwards"
                    .into()
            }
            Self::NotSaid { lost } => format!(
                "power them off, make sure that they stay off, then confirm with --lost-are-off {}",
                join_names(lost)
            ),
            Self::Disk { disk, .. } => format!(
                "make its areas available and repeat; if its data is lost, add --accept-loss {disk} to recreate the disk"
            ),
            Self::Unfinished(_) => "repeat `tasuki cluster recover`: it resumes where it stopped".into(),
            Self::Alone(_) => "start it: `systemctl enable --now tasuki`".into(),
            Self::Clock(_) => {
                "set the clock; if it is right, pass --epochs-above with a number above every fencing \
                               token and epoch that was ever issued"
                    .into()
            }
        }
    }
}

impl From<RecoverError> for AppError {
    fn from(error: RecoverError) -> Self {
        let exit = match error {
            RecoverError::NotSaid { .. } => Exit::Usage,
            _ => Exit::Refused,
        };
        Self::Coded {
            code: error.code().to_owned(),
            message: error.to_string(),
            remedy: error.remedy(),
            exit,
        }
    }
}
