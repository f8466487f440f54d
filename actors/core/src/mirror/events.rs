//! The events and status that a volume's data path reports to the mirror state machine and to status views. They
//! are serialized by name between the mirror process and a node, whose versions may differ.

use std::{path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Epoch, Generation, ServerName},
    mirror::{
        DiskState, LinkState, Role,
        handshake::{HandshakeRefusal, Welcome},
        state::PeerMode,
    },
};

/// An unsolicited event from the data path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeEvent {
    /// A peer has accepted this primary. Nothing is sent to it before `set_peer`.
    PeerMet {
        welcome: Welcome,
        /// The number of dirty extents in the local map for it, including the activity log of an earlier
        /// incarnation.
        differing: u64,
    },
    /// A peer has refused this primary.
    PeerRefused { peer: ServerName, why: HandshakeRefusal },
    /// A stream has ended, or could not be opened. Writes that the peer acknowledged but may not have flushed
    /// are in its dirty map by now (R29).
    PeerLost { peer: ServerName, why: String },
    /// A peer has not acknowledged a write within `peer_timeout`.
    PeerSlow { peer: ServerName },
    /// With `peer_timeout` zero: a peer has been unresponsive for a long time, or that wait has ended.
    PeerAwaited {
        peer: ServerName,
        /// The peer has answered or disconnected.
        over: bool,
    },
    /// A resync has succeeded: the peer has flushed, and both dirty maps are empty.
    Synced { peer: ServerName },
    /// The local disk has failed. Reads and writes wait for the state machine's decision.
    DiskFailed { why: String },
    /// A peer's disk has failed.
    PeerDiskFailed { peer: ServerName, why: String },
    /// On a secondary: a primary has connected or disconnected.
    Primary {
        /// `None` after a disconnect.
        server: Option<ServerName>,
        epoch: Epoch,
    },
    /// A verification of the replicas has ended.
    Verified(VerifyReport),
    /// On a secondary: the file in which its diverged data was saved before a resync, or the error. After an
    /// error nothing is overwritten.
    Saved(Result<PathBuf, String>),
    /// The block device has disappeared unexpectedly.
    DeviceLost(String),
    /// The data path has crashed, leaving requests unanswered. The replica is in the same state as after a
    /// process crash.
    Ended { why: String },
}

/// The result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyReport {
    pub peer: Option<ServerName>,
    /// Bytes compared.
    pub compared: u64,
    /// Spans that differ: offset and length in bytes.
    pub different: Vec<(u64, u64)>,
    /// The differences were overwritten from the replica that an operator named.
    pub repaired: bool,
    /// The image with the blocks that were overwritten.
    pub saved: Option<PathBuf>,
    /// Why it ended early.
    pub problem: Option<String>,
}

/// The progress of a resync or a verification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Bytes to process.
    pub total: u64,
    /// Bytes processed.
    pub done: u64,
    /// Of these, bytes that had to be sent; the others were equal or zero.
    pub sent: u64,
    /// The recent rate in bytes per second.
    pub rate: u64,
    /// The estimated time remaining.
    pub remaining: Option<Duration>,
}

/// One peer, as the data path sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerView {
    pub server: ServerName,
    pub link: LinkState,
    /// How writes treat it.
    pub mode: PeerMode,
    /// The size in bytes of its dirty extents.
    pub dirty: u64,
    /// A resync or verification in progress.
    pub progress: Option<Progress>,
}

/// The status of a volume's data path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeView {
    pub role: Role,
    /// The local replica's state, according to its management area.
    pub disk: DiskState,
    /// The local disk's error, if it has failed.
    pub failed: Option<String>,
    /// Size in bytes.
    pub size: u64,
    pub epoch: Epoch,
    pub generation: Generation,
    /// The device, where there is one.
    pub device: Option<PathBuf>,
    /// The NBD export's socket, where there is one.
    pub export: Option<PathBuf>,
    /// Writes wait for a decision.
    pub frozen: bool,
    /// Each peer; on a secondary, the primary.
    pub peers: Vec<PeerView>,
    pub counters: VolumeCounters,
}

/// A volume's I/O counters since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCounters {
    pub reads: u64,
    pub writes: u64,
    pub flushes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Bytes of writes in flight.
    pub in_flight: u64,
    /// The data in frames to peers, after compression.
    #[serde(default)]
    pub sent_bytes: u64,
    /// The data in frames from primaries, before decompression.
    #[serde(default)]
    pub received_bytes: u64,
}
