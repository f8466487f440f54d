//! Errors of a witness, with their codes and remedies.

use std::{io, path::PathBuf};

use tasuki_core::ids::Lineage;
use tasuki_identity::{IdentityError, ServeError};

use crate::{AppError, error::Exit};

#[derive(Debug, thiserror::Error)]
pub enum WitnessError {
    /// R24: a record, or a call, of another registry.
    #[error("this witness serves cluster ID {ours}; the request or record belongs to {theirs}")]
    OtherLineage { ours: Lineage, theirs: Lineage },
    /// R17: an unreadable record must not count as blank.
    #[error("{}: the tie-break record is damaged: {why}", place.display())]
    Damaged { place: PathBuf, why: String },
    /// Another process serves this directory.
    #[error("another witness process serves {}", .0.display())]
    Running(PathBuf),
    /// The member has the other type: server or witness.
    #[error("{name} is {} in the configuration of cluster {cluster}", if *.server { "a server, not a witness," } else { "a witness, not a server," })]
    OtherRole {
        name: String,
        cluster: String,
        /// It is a server.
        server: bool,
    },
    /// This process is a witness of that cluster already.
    #[error("{} already serves cluster {cluster}, as {name}", folder.display())]
    Member {
        /// The witness's directory.
        folder: PathBuf,
        cluster: String,
        name: String,
    },
    /// No such cluster here.
    #[error("{} serves no cluster named {cluster}", folder.display())]
    NoCluster {
        /// The witness's directory.
        folder: PathBuf,
        cluster: String,
    },
    /// A file that cannot be read or written.
    #[error("{}: {source}", place.display())]
    Files {
        /// The file or directory.
        place: PathBuf,
        source: io::Error,
    },
    /// The record's number would decrease.
    #[error("the tie-break record has number {have} and cannot be rolled back to {wanted}")]
    Backwards {
        /// The current number.
        have: u64,
        /// The requested number.
        wanted: u64,
    },
    /// The directory belongs to a server.
    #[error("{} is the data directory of a server", .0.display())]
    ServersFolder(PathBuf),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A port in use, for example.
    #[error(transparent)]
    Serve(#[from] ServeError),
    /// The voter's actors failed to start.
    #[error("the witness of cluster {cluster} failed to start: {why}")]
    Tree { cluster: String, why: String },
}

impl WitnessError {
    /// The stable code; `docs/errors` has a page for each.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::OtherLineage { .. } => "TSK-1751",
            Self::Damaged { .. } => "TSK-1752",
            Self::Running(_) => "TSK-1753",
            Self::OtherRole { .. } => "TSK-1754",
            Self::Member { .. } | Self::ServersFolder(_) => "TSK-1755",
            Self::NoCluster { .. } => "TSK-1756",
            Self::Files { .. } => "TSK-1757",
            Self::Backwards { .. } => "TSK-1758",
            Self::Tree { .. } => "TSK-1759",
            Self::Identity(error) => error.code(),
            Self::Serve(ServeError::InUse(_)) => "TSK-1680",
            Self::Serve(ServeError::Listen { .. }) => "TSK-1681",
            Self::Serve(ServeError::Serve(_)) => "TSK-1682",
        }
    }

    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::OtherLineage { .. } => {
                "join the witness to the intended cluster: `tasuki cluster token --server NAME` there, \
                 then `tasuki witness join` here"
                    .into()
            }
            Self::Damaged { place, .. } => format!(
                "keep {} for analysis; with both servers up, run `tasuki witness leave CLUSTER --yes` and join again: the leader \
                 writes a new record",
                place.display()
            ),
            Self::Running(_) => {
                "one process serves all clusters in a directory; stop the other process first".into()
            }
            Self::OtherRole { server: true, .. } => {
                "use `tasuki cluster join` for a server, or make it a [[witness]] in the configuration".into()
            }
            Self::OtherRole { .. } => "use `tasuki witness join` and `tasuki witness`".into(),
            Self::Member { cluster, .. } => {
                format!("nothing to do; to join again, run `tasuki witness leave {cluster} --yes` first")
            }
            Self::NoCluster { .. } => "`tasuki witness list` shows the clusters".into(),
            Self::Files { .. } => "make the directory readable and writable, with free space".into(),
            Self::Backwards { .. } => {
                "the caller's store is older than the record: let it catch up with the other server".into()
            }
            Self::ServersFolder(_) => {
                "give the witness its own directory with --data, preferably on another machine".into()
            }
            Self::Identity(error) => error.remedy(),
            Self::Serve(_) => "the message says what to change".into(),
            Self::Tree { .. } => "the message says what is missing; the witness retries automatically".into(),
        }
    }

    /// Wraps an I/O error with its path.
    pub fn files(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Files { place: path, source }
    }
}

impl From<WitnessError> for AppError {
    fn from(error: WitnessError) -> Self {
        let exit = match error {
            WitnessError::Identity(error) => return error.into(),
            WitnessError::NoCluster { .. } => Exit::NotFound,
            WitnessError::OtherRole { .. } | WitnessError::Member { .. } | WitnessError::Running(_) => {
                Exit::Refused
            }
            WitnessError::ServersFolder(_) => Exit::Usage,
            _ => Exit::Failed,
        };
        Self::Coded {
            code: error.code().to_owned(),
            message: error.to_string(),
            remedy: error.remedy(),
            exit,
        }
    }
}
