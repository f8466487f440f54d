//! Errors of starting and stopping programs.

use std::{io, path::PathBuf, time::Duration};

use crate::confinement::ConfinementError;

/// Why a program was not started or stopped. Each has a page in `docs/errors`.
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    /// The configured program does not exist.
    #[error("TSK-1301: {} does not exist on this server", path.display())]
    Missing { path: PathBuf },
    /// It exists but is not executable.
    #[error("TSK-1302: {} is not an executable file; `chmod +x` makes a script one", path.display())]
    NotExecutable { path: PathBuf },
    /// It failed before `execve` completed: the user, directory or interpreter is wrong.
    #[error("TSK-1303: {what} could not be executed: {why}")]
    NotExecuted {
        /// The command.
        what: String,
        /// The step that failed.
        why: String,
    },
    /// It exceeded its timeout, and was killed.
    #[error("TSK-1304: {what} ran longer than {limit:?}")]
    Timeout {
        /// The command, the processes in it, and the last of its output.
        what: String,
        limit: Duration,
    },
    /// It ended with an error.
    #[error("TSK-1305: {what}: {how}{output}")]
    Failed {
        /// The command.
        what: String,
        /// `exit code 1`, `killed by SIGKILL`.
        how: String,
        /// Its exit code; `None` when a signal killed it.
        code: Option<i32>,
        /// The end of its output, prefixed with `; last output: `, or empty.
        output: String,
    },
    /// Killed processes have not exited.
    #[error("TSK-1306: {what}: {source}")]
    NotEnded {
        /// The resource.
        what: String,
        source: ConfinementError,
    },
    /// Its processes run outside its confinement, where Tasuki cannot stop them.
    #[error(
        "TSK-1308: {what} {why}. Run the daemon's own command in the foreground, with wait = false; if \
         `start` only configures something, set only_configures = true"
    )]
    Elsewhere {
        /// The command.
        what: String,
        /// The evidence.
        why: String,
    },
    /// A system call, or access to the runtime directory, failed.
    #[error("TSK-1307: {what}: {source}")]
    Io {
        /// The operation.
        what: String,
        source: io::Error,
    },
}

impl ExecError {
    pub(super) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}
