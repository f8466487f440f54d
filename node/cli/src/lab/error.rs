//! Errors of `tasuki lab`.

use std::{io, path::PathBuf};

use tasuki_app::{AppError, error::Exit};

/// An error of `tasuki lab`.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// The directory holds no lab.
    #[error("there is no lab in {}", .0.display())]
    None(PathBuf),
    /// The directory holds a running, abandoned or kept lab.
    #[error("{what} in {}", place.display())]
    Taken {
        /// Which of these it is.
        what: &'static str,
        place: PathBuf,
    },
    /// All candidate addresses and ports are in use.
    #[error("no loopback addresses and ports are free for a lab: {0}")]
    NoPlace(String),
    /// The directory is unsuitable for a lab.
    #[error("{} cannot be a lab's directory: {why}", place.display())]
    Folder { place: PathBuf, why: String },
    /// A step of forming the cluster failed.
    #[error("{step}: {why}")]
    Step {
        step: String,
        why: String,
        /// The log with the details.
        log: PathBuf,
    },
    /// A server or a network that the lab does not have.
    #[error("the lab has no {kind} {name:?}; {hint}")]
    Unknown {
        /// Server or network.
        kind: &'static str,
        name: String,
        /// The closest name, or all valid names.
        hint: String,
    },
    /// The server is already on, or already off.
    #[error("{server} is {is} already")]
    Already {
        server: String,
        /// `on` or `off`.
        is: &'static str,
    },
    /// Killed processes have not exited.
    #[error("processes {pids:?} of {server} were killed but have not exited")]
    StillThere { server: String, pids: Vec<i32> },
    /// The lab's main process is not responding.
    #[error("the lab's main process ({pid}) is not responding: {why}")]
    Silent { pid: i32, why: String },
    /// A system call failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation that failed.
        what: String,
        source: io::Error,
    },
    /// An error relayed from the main process, with its code.
    #[error("{message}")]
    Told {
        code: String,
        message: String,
        remedy: String,
        /// The exit code.
        exit: u8,
    },
}

impl LabError {
    /// For `map_err`: wraps an I/O error of the operation `what`.
    pub(super) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what: what.into(), source }
    }

    /// The stable code.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::None(_) => "TSK-1690",
            Self::Taken { .. } => "TSK-1691",
            Self::NoPlace(_) => "TSK-1692",
            Self::Folder { .. } => "TSK-1693",
            Self::Step { .. } => "TSK-1694",
            Self::Unknown { .. } => "TSK-1695",
            Self::Already { .. } => "TSK-1696",
            Self::StillThere { .. } => "TSK-1697",
            Self::Silent { .. } => "TSK-1698",
            Self::Io { .. } => "TSK-1670",
            Self::Told { code, .. } => code,
        }
    }

    /// The suggested remedy.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::None(_) => "`tasuki lab` starts one; --dir names another directory".to_owned(),
            Self::Taken { .. } => {
                "`tasuki lab down` removes it; `tasuki lab --dir DIR` starts another one".to_owned()
            }
            Self::NoPlace(_) => "stop what listens there; `tasuki lab down` ends a lab".to_owned(),
            Self::Folder { .. } => "name a new directory: `tasuki lab --dir DIR`".to_owned(),
            Self::Step { log, .. } => {
                format!("try again; `tasuki lab --keep` preserves its log: {}", log.display())
            }
            Self::Unknown { .. } => "`tasuki lab status` shows servers and networks".to_owned(),
            Self::Already { is: "on", .. } => "`tasuki lab kill` powers it off".to_owned(),
            Self::Already { .. } => "`tasuki lab start` powers it on".to_owned(),
            Self::StillThere { .. } => {
                "they are probably blocked on disk I/O; repeat `tasuki lab down` later".to_owned()
            }
            Self::Silent { .. } => {
                "if it was suspended (Ctrl-Z), `fg` continues it; `tasuki lab down` ends it".to_owned()
            }
            Self::Io { .. } => "check the path, its permissions and the free space".to_owned(),
            Self::Told { remedy, .. } => remedy.clone(),
        }
    }

    fn exit(&self) -> Exit {
        match self {
            Self::None(_) | Self::Unknown { .. } => Exit::NotFound,
            Self::Taken { .. } | Self::Already { .. } => Exit::Refused,
            Self::Silent { .. } => Exit::Unreachable,
            Self::Told { exit: 3, .. } => Exit::NotFound,
            Self::Told { exit: 4, .. } => Exit::Refused,
            _ => Exit::Failed,
        }
    }
}

impl From<LabError> for AppError {
    fn from(error: LabError) -> Self {
        Self::Coded {
            code: error.code().to_owned(),
            message: error.to_string(),
            remedy: error.remedy(),
            exit: error.exit(),
        }
    }
}
