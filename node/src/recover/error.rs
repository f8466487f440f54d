//! Why a cluster is not recovered, each with its code and remedy.

use std::path::PathBuf;

use tasuki_core::{
    ids::{ServerName, VolumeName},
    registry::anew::floor::ClockFault,
};

use crate::app::{AppError, error::Exit};

/// A recovery that is refused, and has changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The guard has the data folder.
    #[error("Tasuki runs on this server, and only a stopped one can be recovered")]
    Runs,
    /// Somebody who is to be given up is there.
    #[error("not everybody is lost: {0} answers")]
    Answers(String),
    /// No other server has ever joined, or all were removed.
    #[error("{0} is the only server that has joined: it needs nobody else, and nothing is to be recovered")]
    Alone(ServerName),
    /// Nobody has said that the others are off.
    #[error("nobody has said that exactly these are switched off: {}", names(lost))]
    NotSaid {
        /// Who is given up.
        lost: Vec<ServerName>,
    },
    /// The areas of a disk cannot be read.
    #[error("the copy of disk {disk} on this server cannot be used: {why}")]
    Disk {
        /// Which.
        disk: VolumeName,
        /// Why not.
        why: String,
    },
    /// A recovery has begun, and not ended.
    #[error("{} holds a recovery that was interrupted", .0.display())]
    Unfinished(PathBuf),
    /// Epochs and fencing tokens continue from the clock, which is evidently wrong.
    #[error("fencing tokens could repeat: {0}")]
    Clock(ClockFault),
}

/// Names as one types them.
pub(super) fn names(all: &[ServerName]) -> String {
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

    /// What to do about it.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::Runs => {
                "if `tasuki cluster status` says that there is no quorum: `systemctl stop tasuki`, \
                           then repeat this command"
                    .into()
            }
            Self::Answers(_) => {
                "with a quorum everything starts by itself; without one, stop Tasuki there, and \
                                 let that server join anew afterwards"
                    .into()
            }
            Self::NotSaid { lost } => format!(
                "switch them off, make sure that they stay off, then say so: --lost-are-off {}",
                names(lost)
            ),
            Self::Disk { disk, .. } => format!(
                "make its areas available and repeat; if its data is lost, say --accept-loss {disk}, and the disk \
                 is made anew"
            ),
            Self::Unfinished(_) => "repeat `tasuki cluster recover`: it goes on where it was".into(),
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
