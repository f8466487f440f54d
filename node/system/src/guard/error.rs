//! Errors of starting a guard, or of connecting a node to it.

use std::{io, path::PathBuf};

/// Each has a page in `docs/errors`.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    /// Only one guard may run per data directory.
    #[error("TSK-1501: another guard ({holder}) runs for the data directory {}", data_dir.display())]
    AlreadyRuns {
        data_dir: PathBuf,
        /// Its process, as far as known.
        holder: String,
    },
    /// Without a guard, nothing would stop the node at lease expiry.
    #[error("TSK-1502: a node runs only under a guard: start `tasuki guard`, which starts the node")]
    NoGuard,
    /// The watchdog device is configured and cannot be used.
    #[error("TSK-1503: watchdog {}: {source}", device.display())]
    Watchdog { device: PathBuf, source: io::Error },
    /// A system call, or access to a directory, failed.
    #[error("TSK-1504: {what}: {source}")]
    Io { what: String, source: io::Error },
}

impl GuardError {
    pub(super) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}
