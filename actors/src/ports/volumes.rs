//! The port to each volume's data path. Only control requests and their results pass through mailboxes, never
//! data.

use std::{collections::BTreeSet, net::SocketAddr, path::PathBuf, sync::Arc};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
pub use tasuki_core::mirror::events::{
    PeerView, Progress, VerifyReport, VolumeCounters, VolumeEvent, VolumeView,
};
use tasuki_core::{
    config::MirrorDiskConfig,
    ids::{Epoch, Generation, GroupName, Lineage, ServerName, VolumeName},
    mirror::{
        handshake::LocalCopy,
        report::{ReplicaReport, SnapshotCall},
        standing::Standing,
        state::PeerMode,
    },
};
use tokio::sync::mpsc;

/// The parameters for opening a replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VolumeSpec {
    pub volume: VolumeName,
    pub config: MirrorDiskConfig,
    pub server: ServerName,
    /// The other servers with a replica.
    pub peers: BTreeSet<ServerName>,
    /// The listen addresses on the mirror network.
    pub at: Vec<SocketAddr>,
    /// The cluster ID; frames and management areas of other clusters are refused (R24).
    pub lineage: Lineage,
    /// The registry has no record of the volume, or does not count this replica as good, so a blank
    /// management area means a new replica. Otherwise it means a lost one.
    pub may_be_new: bool,
    /// An operator has declared the failed disk repaired; its content is distrusted. But see [`Self::is_forced`].
    pub start_over: bool,
}

impl VolumeSpec {
    /// An operator has just forced this replica, so it is opened even if it fails its checks (R50).
    #[must_use]
    pub fn is_forced(&self) -> bool {
        self.start_over && !self.may_be_new
    }
}

/// Why a data path operation failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum VolumeError {
    /// An area is missing, mounted, too small or foreign. The text includes the remedy.
    #[error("{0}")]
    Area(String),
    /// Another process has an area open. The text names it and the remedy.
    #[error("{0}")]
    InUse(String),
    /// The management area of a replica that counted as good is blank.
    #[error("TSK-1827: the management area {} is blank, although the registry counts this replica as good", .0.display())]
    Lost(PathBuf),
    #[error("{0}")]
    Disk(String),
    /// The device or the export could not be created.
    #[error("{0}")]
    Device(String),
    #[error("the data path of this volume has ended")]
    Ended,
}

/// An open replica.
pub struct OpenedVolume {
    pub path: Arc<dyn VolumePath>,
    /// The state in its management area.
    pub copy: LocalCopy,
    pub events: mpsc::UnboundedReceiver<VolumeEvent>,
}

/// Opens replicas, and serves primaries on the mirror port for all open ones.
#[async_trait]
pub trait Volumes: Send + Sync + 'static {
    /// Opens the local replica as a secondary, which accepts primaries. A volume is open at most once: one that an
    /// earlier node opened is [adopted](VolumePath::adopted) as it is.
    async fn open(&self, order: VolumeSpec) -> Result<OpenedVolume, VolumeError>;
    /// The same on a server that joins a volume. A replica whose data area is neither its own nor blank is opened as
    /// failed, so that only an operator's rebuild overwrites it (R52).
    async fn open_as_newcomer(&self, spec: VolumeSpec) -> Result<OpenedVolume, VolumeError> {
        self.open(spec).await
    }
    /// The same for a replica of any standing. One whose content [is protected](Standing::protects_content) is not
    /// opened (R58).
    async fn open_with_standing(
        &self,
        spec: VolumeSpec,
        standing: Standing,
    ) -> Result<OpenedVolume, VolumeError> {
        if standing == Standing::Newcomer { self.open_as_newcomer(spec).await } else { self.open(spec).await }
    }
    /// Also accepts primaries at these addresses, which an open replica has got since it was opened.
    async fn listen(&self, _at: Vec<SocketAddr>) -> Result<(), VolumeError> {
        Ok(())
    }
}

/// The data path of one volume on this server. Background operations end with a [`VolumeEvent`]; awaited ones
/// are durable when they return.
#[async_trait]
pub trait VolumePath: Send + Sync + 'static {
    /// Closes every stream of an older epoch, completes or drops its requests, and stores the epoch durably
    /// (R31).
    async fn store_epoch(&self, epoch: Epoch) -> Result<(), VolumeError>;
    /// Durably starts a new generation of the replica.
    async fn store_step(&self, generation: Generation, by: &ServerName) -> Result<(), VolumeError>;
    /// Makes this server the primary in `epoch`, and starts the activity log.
    async fn become_primary(&self, epoch: Epoch) -> Result<(), VolumeError>;
    /// Connects to a peer, retrying until `disconnect`.
    fn connect(&self, peer: &ServerName, at: &[SocketAddr], epoch: Epoch);
    /// Closes the stream and stops reconnecting.
    fn disconnect(&self, peer: &ServerName);
    /// Returns once the mode applies to every write acknowledged from now on. Returns false if the stream has
    /// ended (`PeerLost` follows): a peer can be required only while it is connected and in sync. After each
    /// `PeerMet`, nothing is sent to the peer until this is called.
    async fn set_peer(&self, peer: &ServerName, mode: PeerMode) -> bool;
    /// Begins a resync (R30).
    fn start_resync(&self, peer: &ServerName, full: bool, save: bool);
    /// Pauses or resumes a resync.
    fn pause_resync(&self, peer: &ServerName, rest: bool);
    /// Cancels a resync; the remaining blocks stay in the dirty maps.
    fn stop_resync(&self, peer: &ServerName);
    /// Compares the replicas online; with `repair`, differences are repaired from the local one.
    fn verify(&self, peer: &ServerName, repair: bool);
    /// The same, and repairs differences from the replica on `source`.
    fn repair(&self, peer: &ServerName, source: &ServerName) {
        self.verify(peer, source != peer);
    }
    /// Applies the settings that need no reopening: the resync rate, `disk_timeout`, `acknowledge` and those of snapshots.
    /// `acknowledge = "flush"` waits for the next [`Self::attach`], because the present mount may send no flushes.
    fn set_limits(&self, _config: &MirrorDiskConfig) {}
    /// Sets the servers with the other replicas, and the group whose volumes stay at one moment (R51). It has an effect
    /// only where there is a [`Self::report`].
    fn set_topology(&self, _peers: &BTreeSet<ServerName>, _group: &GroupName) {}
    /// Sets the replicas that a write needs (R63). It has an effect only if the [`Self::report`] says so.
    fn set_min_replicas(&self, _replicas: usize) {}
    /// `None` for the data path of an earlier version.
    fn report(&self) -> Option<ReplicaReport> {
        None
    }
    async fn snapshot(&self, _call: SnapshotCall) -> Result<(), VolumeError> {
        Err(VolumeError::Area("this data path takes no snapshots".to_owned()))
    }
    /// If an earlier node opened it, the parameters that it used (R46).
    fn adopted(&self) -> Option<VolumeSpec> {
        None
    }
    /// Brings up the export and the device, starts serving I/O, and returns the device's path.
    async fn attach(&self) -> Result<PathBuf, VolumeError>;
    /// Removes the device and the export, after completing I/O in flight and flushing both replicas.
    async fn detach(&self) -> Result<(), VolumeError>;
    /// Continues without the local disk, sending all I/O through this peer.
    async fn go_diskless(&self, through: &ServerName) -> Result<(), VolumeError>;
    /// A peer's out-of-sync ranges as known here: offsets and lengths in bytes, sorted.
    fn lacks(&self, peer: &ServerName) -> Vec<(u64, u64)>;
    /// Brings [`Self::lacks`] up to date, if the data path is in another process.
    async fn refresh_lacks(&self, _peer: &ServerName) {}
    /// Cancels a verification; `Verified` follows.
    fn stop_verify(&self);
    /// Fails all pending and future I/O (R34).
    fn fail_io(&self);
    /// Grows the volume to the smaller of its data areas, and returns the new size in bytes.
    async fn resize(&self) -> Result<u64, VolumeError>;
    /// Pings the data path, without a timeout. Afterwards, [`Self::view`] and [`Self::copy`] are current.
    async fn answers(&self) -> Result<(), VolumeError>;
    fn view(&self) -> VolumeView;
    /// The current state in the management area.
    fn copy(&self) -> LocalCopy;
    /// Demotes this server: disconnects the peers, makes the dirty maps durable, and clears the activity log
    /// where both replicas were flushed.
    async fn become_secondary(&self) -> Result<(), VolumeError>;
    /// Persists a local disk failure across restarts, until an operator declares the disk repaired.
    async fn remember_failure(&self) -> Result<(), VolumeError>;
    /// Closes the replica and stops accepting primaries.
    async fn close(&self);
}

/// For a node without volumes.
pub struct NoVolumes;

#[async_trait]
impl Volumes for NoVolumes {
    async fn open(&self, spec: VolumeSpec) -> Result<OpenedVolume, VolumeError> {
        Err(VolumeError::Area(format!(
            "cannot open {}: this node does not support mirrored volumes",
            spec.volume
        )))
    }
}

// Former names.
#[doc(hidden)]
pub use self::VolumeSpec as VolumeOrder;
