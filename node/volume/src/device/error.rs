//! Errors of creating and removing block devices.

use std::{io, path::PathBuf};

/// The page for each code in `docs/errors` has the remedy.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    /// The kernel has no backend, or not the configured one.
    #[error("TSK-1835: no usable block device backend on this server: {0}")]
    Unsupported(String),
    /// A system call failed.
    #[error("TSK-1836: cannot {what}: {why}")]
    Failed {
        what: String,
        #[source]
        why: io::Error,
    },
    #[error("TSK-1837: {} is in use: {}", node.display(), users.join(", "))]
    InUse { node: PathBuf, users: Vec<String> },
    /// The device's name is taken by something else.
    #[error("TSK-1838: {} already exists and was not created by Tasuki", .0.display())]
    NotOurs(PathBuf),
}
