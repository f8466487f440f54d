//! The ports of mirrored disks, and the requests and answers that servers exchange about them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tasuki_actors::ohas::mirrors::{MirrorError, MirrorView, MirrorsHandle};
use tasuki_core::{
    ids::{GroupName, ServerName, VolumeName},
    mirror::{
        LinkState,
        report::{ReplicaReport, SnapshotCall},
        state::ResyncRequest,
    },
    time::WallTime,
};

/// This server's mirrored volumes. Outside tests, always a [`MirrorsHandle`].
#[async_trait]
pub trait Mirrors: Send + Sync + 'static {
    /// Every local replica.
    fn list(&self) -> Vec<MirrorView>;
    /// Sends a request to a volume that is open here.
    fn wish(&self, volume: &VolumeName, wish: ResyncRequest) -> Result<(), MirrorError>;
    /// Cancels a running rebuild or verification.
    fn stop(&self, volume: &VolumeName) -> Result<(), MirrorError>;
    /// The extents that other replicas are known to lack: offsets and lengths in bytes.
    fn lacks(&self, volume: &VolumeName) -> Result<BTreeMap<ServerName, Vec<(u64, u64)>>, MirrorError>;
    /// Brings [`Self::lacks`] up to date.
    async fn refresh_lacks(&self, _volume: &VolumeName) {}
    /// Whether the local replica and another server's have diverged (split brain).
    fn is_apart(&self, volume: &VolumeName, server: &ServerName) -> bool {
        let link = |copy: MirrorView| {
            let path = copy.path.filter(|_| copy.volume == *volume)?;
            path.peers.into_iter().find(|peer| peer.server == *server).map(|peer| peer.link)
        };
        self.list().into_iter().any(|copy| link(copy) == Some(LinkState::Diverged))
    }
    /// Starts comparing the replicas. It changes nothing, whatever `repair` is.
    fn verify(&self, volume: &VolumeName, peer: &ServerName, repair: bool) -> Result<(), MirrorError>;
    /// Starts comparing the replicas, and overwriting the blocks that differ with those of `from`, which is
    /// this server or `peer`.
    fn repair(&self, volume: &VolumeName, _peer: &ServerName, _from: &ServerName) -> Result<(), MirrorError> {
        Err(MirrorError::NotPrimary(volume.clone()))
    }
    /// Puts the local replica back in use after its failed disk was repaired.
    async fn repair_replica(&self, volume: &VolumeName) -> Result<(), MirrorError> {
        self.mend(volume).await
    }
    /// The former name of [`Self::repair_replica`]. It remains the one to implement.
    async fn mend(&self, volume: &VolumeName) -> Result<(), MirrorError>;
    /// Grows the volume to the size that the data areas allow.
    async fn resize(&self, volume: &VolumeName) -> Result<u64, MirrorError>;
    /// The local replica's latency, snapshots and growth.
    fn report(&self, _volume: &VolumeName) -> Option<ReplicaReport> {
        None
    }
    /// Takes, exports or deletes a snapshot of the local replica.
    async fn snapshot(&self, volume: &VolumeName, _call: SnapshotCall) -> Result<(), MirrorError> {
        Err(MirrorError::NoSuchVolume(volume.clone()))
    }
}

#[async_trait]
impl Mirrors for MirrorsHandle {
    fn list(&self) -> Vec<MirrorView> {
        Self::list(self)
    }

    fn wish(&self, volume: &VolumeName, request: ResyncRequest) -> Result<(), MirrorError> {
        Self::wish(self, volume, request)
    }

    fn stop(&self, volume: &VolumeName) -> Result<(), MirrorError> {
        Self::stop(self, volume)
    }

    fn lacks(&self, volume: &VolumeName) -> Result<BTreeMap<ServerName, Vec<(u64, u64)>>, MirrorError> {
        Self::lacks(self, volume)
    }

    async fn refresh_lacks(&self, volume: &VolumeName) {
        Self::refresh_lacks(self, volume).await;
    }

    fn verify(&self, volume: &VolumeName, peer: &ServerName, repair: bool) -> Result<(), MirrorError> {
        Self::verify(self, volume, peer, repair)
    }

    fn repair(&self, volume: &VolumeName, peer: &ServerName, from: &ServerName) -> Result<(), MirrorError> {
        Self::repair(self, volume, peer, from)
    }

    async fn mend(&self, volume: &VolumeName) -> Result<(), MirrorError> {
        Self::repair_replica(self, volume).await
    }

    async fn resize(&self, volume: &VolumeName) -> Result<u64, MirrorError> {
        Self::resize(self, volume).await
    }

    fn report(&self, volume: &VolumeName) -> Option<ReplicaReport> {
        Self::report(self, volume)
    }

    async fn snapshot(&self, volume: &VolumeName, call: SnapshotCall) -> Result<(), MirrorError> {
        Self::snapshot(self, volume, call).await
    }
}

/// A request to the data path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorRequest {
    /// Brings replicas up to date.
    Rebuild {
        /// Only this server's.
        server: Option<ServerName>,
        /// Copy everything, not only the differences.
        full: bool,
        /// Also overwrite data that only that replica has.
        discard: bool,
    },
    /// Compares the replicas.
    Verify {
        /// Only with this server's.
        server: Option<ServerName>,
        /// Refused: only [`Repair`](Self::Repair) names the replica that is right.
        repair: bool,
    },
    /// Compares the replicas, saves the blocks that differ, and overwrites them.
    Repair {
        /// Only with this server's.
        server: Option<ServerName>,
        /// The server whose data is kept: the primary or the secondary.
        from: ServerName,
    },
    /// Cancels a running rebuild or verification.
    Stop,
    /// Pauses a resync.
    Pause,
    /// Resumes a resync.
    Resume,
    /// Grows the volume to the size that the data areas allow.
    Resize,
    /// Puts a replica back in use after its failed disk was repaired. Goes to the replica's server, not to
    /// the primary.
    #[doc(alias = "RepairReplica")]
    Mend,
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorRequestResult {
    /// The server that carries it out.
    pub server: ServerName,
    /// The affected replicas.
    pub copies: Vec<ServerName>,
    /// The new size in bytes, after a resize only.
    pub size: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotRequest {
    /// Without a name, it gets the date and time.
    Create(GroupName, Option<String>),
    List(Option<GroupName>),
    Export(GroupName, String),
    Delete(GroupName, String),
    /// Returns half-copied replicas to their snapshot `before-resync`, and deletes it.
    Revert(GroupName),
}

/// One disk's part of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SnapshotPart {
    pub group: String,
    pub name: String,
    pub server: String,
    pub volume: String,
    pub taken_at: WallTime,
    /// How long writes waited for it.
    pub paused_ms: u64,
    /// The bytes in the built-in store, and their limit; zero if `snapshot_command` has taken it.
    pub used: u64,
    pub limit: u64,
    /// The device of its export, or what `snapshot_command` has printed.
    pub location: Option<std::path::PathBuf>,
    /// Why it can no longer be read.
    pub ended: Option<String>,
}

/// The I/O of one replica. A latency is the median of the latest requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ReplicaIo {
    pub server: String,
    /// How its data area is accessed: `io_uring`, `threads` or `page cache`.
    pub disk_backend: String,
    /// On the primary: `ublk`, `nbd` or `loop`.
    pub device_backend: Option<String>,
    pub disk_latency_us: Option<u64>,
    /// On the primary: from sending a write until the slowest peer acknowledges it.
    pub peer_latency_us: Option<u64>,
    /// The number of unreadable blocks that were rewritten on its drive.
    pub repaired_blocks: u64,
}

/// Data that one replica has and another may lack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The server that has the data.
    pub server: ServerName,
    /// The server that lacks it; `None` if `server` could not be queried, or cannot read these extents itself.
    pub lacks: Option<ServerName>,
    pub bytes: u64,
    /// The first thousand extents: offsets and lengths in bytes.
    pub places: Vec<(u64, u64)>,
    /// The total number of extents.
    pub places_in_all: u64,
    /// The file system type, if files were searched for.
    pub filesystem: String,
    /// The files with data in those extents, by path in the file system.
    pub files: Vec<String>,
    pub note: String,
    /// A verification found these extents to differ, so either replica may be the wrong one.
    #[serde(default)]
    pub mismatch: bool,
}

impl Difference {
    /// The entry for a server that did not respond.
    #[must_use]
    pub fn unknown(server: ServerName, note: String) -> Self {
        let (places, files, filesystem) = (Vec::new(), Vec::new(), String::new());
        Self {
            server,
            lacks: None,
            bytes: 0,
            places,
            places_in_all: 0,
            filesystem,
            files,
            note,
            mismatch: false,
        }
    }
}

/// Maps extents of a disk to files.
#[async_trait]
pub trait FileFinder: Send + Sync + 'static {
    /// Only reads the disk. `scratch` is a directory for temporary files.
    async fn find(&self, look: FileSearch, scratch: &Path) -> FilesFound;
}

/// A search for the files that occupy some extents.
#[derive(Clone, Debug)]
pub struct FileSearch {
    /// The data area.
    pub data: PathBuf,
    /// The name of its file system.
    pub filesystem: String,
    /// The mount point, if mounted. Cached writes are flushed first.
    pub mounted: Option<PathBuf>,
    /// Offsets and lengths in bytes.
    pub places: Vec<(u64, u64)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesFound {
    /// Sorted paths in the file system.
    pub files: Vec<String>,
    /// What was skipped, or why nothing was found.
    pub note: String,
}
