//! The port of voting files.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tasuki_core::ids::{Incarnation, ServerName};

/// Access to the voting files on this machine.
#[async_trait]
pub trait Votes: Send + Sync + 'static {
    /// Inspects a path.
    async fn look(&self, path: &Path) -> VoteView;
    /// Formats a voting file and returns its id.
    ///
    /// # Errors
    /// When the path is unusable, or contains data and `force` is not set.
    async fn make(&self, path: &Path, cluster: &str, force: bool) -> Result<String, String>;
    /// Moves the tie-break record from the old files to the new ones.
    ///
    /// # Errors
    /// When too few of them respond.
    async fn settle(&self, old: &[PathBuf], new: &[PathBuf]) -> Result<(), String>;
    /// Takes a file out of use.
    async fn retire(&self, path: &Path);
}

/// One voting file, as seen by one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteView {
    /// Its position in the configuration, from 1; 0 if it is not configured.
    pub number: u32,
    /// The server that checked it.
    pub server: Option<ServerName>,
    pub path: PathBuf,
    /// It can be read, and is a voting file of this cluster.
    pub online: bool,
    /// Its id; empty if it has none.
    pub id: String,
    /// It is empty, or can be created.
    pub blank: bool,
    /// Why it is not online.
    pub problem: String,
    /// How long reading it took.
    pub latency_micros: u64,
    /// How long ago it was last read and written by the synchronisation service.
    pub last_millis: Option<u64>,
    /// It has not responded for `disk_timeout`.
    pub lost: bool,
    /// The servers' heartbeat blocks.
    pub blocks: Vec<BlockView>,
}

/// One server's block in a voting file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockView {
    pub slot: u32,
    pub server: ServerName,
    /// The incarnation that wrote it.
    pub incarnation: Incarnation,
    /// The heartbeat's sequence number.
    pub sequence: u64,
}
