//! The requests and answers for a resource's output, and for a support bundle.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    time::WallTime,
};

/// A request for a resource's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputRequest {
    pub name: ResourceName,
    /// Only this server's output; all if `None`.
    pub server: Option<ServerName>,
    /// The maximum number of lines.
    pub lines: Option<usize>,
    /// Omit older lines.
    pub since: WallTime,
    /// Only the called server's output.
    pub here: bool,
}

/// A resource's output, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceOutput {
    pub lines: Vec<OutputLine>,
    /// Notes on missing output, one sentence each.
    pub notes: Vec<String>,
}

/// One line of output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputLine {
    /// When it began.
    pub at: WallTime,
    pub server: ServerName,
    /// The instance, or the group.
    pub unit: GroupName,
    /// Passwords are redacted, except for administrators.
    pub text: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CollectRequest {
    /// Omit older log entries.
    pub since: WallTime,
    /// Only these servers; all if empty.
    pub servers: BTreeSet<ServerName>,
    /// Only the called server.
    pub here: bool,
}

/// A chunk of a file. A name that differs from the previous chunk's begins a new file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BundleChunk {
    pub server: ServerName,
    /// The relative path.
    pub file: String,
    pub data: Vec<u8>,
}

/// A chunk that is not yet attributed to a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileChunk {
    /// The relative path.
    pub file: String,
    pub data: Vec<u8>,
}
