//! Fencing devices, which power another server off or revoke its access to shared disks.
//!
//! | module | device |
//! |---|---|
//! | [`agent`] | a fence agent: `name=value` on its standard input |
//! | [`checked`] | the same, after checking the device against the agent's metadata |
//! | [`script`] | a script: `off NAME`, `on NAME`, `status NAME` |
//! | [`switch`] | shared by agents and scripts: off, on, and verifying the status |
//! | [`reservation`] | SCSI-3 persistent reservations on shared disks |
//!
//! A fencing counts only once its result has been read back. Every attempt ends within its timeout, with all
//! processes that it started.

pub mod agent;
pub mod checked;
pub mod reservation;
mod run;
pub mod script;
pub mod switch;

use std::{io, path::PathBuf, time::Duration};

use tasuki_core::config::FenceFinding;

pub use self::run::find_program;

/// Why a device did not confirm an action.
#[derive(Debug, thiserror::Error)]
pub enum FenceError {
    #[error("{} is not found, or cannot be executed", .0.display())]
    NoProgram(PathBuf),
    /// It could not be run.
    #[error("{what} could not be run: {source}")]
    NotRun { what: String, source: io::Error },
    /// It timed out, and was killed with its children.
    #[error("{what} took longer than {limit:?} and was killed{output}")]
    Timeout {
        what: String,
        limit: Duration,
        /// Its last output, prefixed with `; `.
        output: String,
    },
    /// It reported a failure.
    #[error("{what} {how}{output}")]
    Failed {
        what: String,
        /// `ended with exit code 1`, or by which signal.
        how: String,
        /// Its last output, prefixed with `; `.
        output: String,
    },
    /// The device reported success, but its status does not show the new state.
    #[error("{what} reported success, but its status does not confirm that within {limit:?}: {last}")]
    NotReadBack {
        what: String,
        limit: Duration,
        /// The last status.
        last: String,
    },
    /// The device was not run, because its confirmation would prove nothing.
    #[error("{}: {}; {}", .0.code(), .0.message, .0.remedy)]
    Unsafe(FenceFinding),
    /// A reservation command failed.
    #[error("{}: {why}", disk.display())]
    Disk { disk: PathBuf, why: String },
}
