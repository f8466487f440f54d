//! The events, actions and settings of the mirror state machine.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Epoch, Generation, GroupName, Revision, ServerName, VolumeName},
    mirror::handshake::{HandshakeRefusal, Welcome},
    registry::mirror::{Volume, VolumeCommand},
};

/// How the data path treats one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerMode {
    /// The peer's replica is outdated. Writes complete without it, and are recorded in its dirty map.
    #[default]
    Absent,
    /// A resync is in progress. Like `Absent`, but while the peer is connected, writes also go to it and wait
    /// for it.
    Syncing,
    /// Writes and flushes complete only when the peer has them too. They block while it is disconnected.
    Required,
}

/// Input of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The state of the local registry.
    Registry {
        /// The volume's entry and its revision; `None` before it is registered.
        volume: Option<(Volume, Revision)>,
        /// The group's owner and epoch.
        owner: Option<(ServerName, Epoch)>,
    },
    /// The resource is being started here, under this ownership of its group.
    Promote {
        /// The group's epoch.
        group_epoch: Epoch,
    },
    /// The resource is being stopped here: nothing uses the device any more.
    Demote,
    /// `StoreEpoch` is done: older epochs are refused from now on (R31).
    EpochStored,
    /// A peer has accepted this primary. Nothing is sent on the new stream until `SetPeer`, even if the mode
    /// is unchanged. `PeerLost` always follows eventually, also after `Disconnect`.
    PeerMet {
        welcome: Welcome,
        /// The number of extents in the local dirty map for it and in the local activity log.
        differing: u64,
    },
    /// A peer has refused this primary.
    PeerRefused { peer: ServerName, why: HandshakeRefusal },
    /// The stream to a peer has ended, or could not be opened.
    PeerLost { peer: ServerName, why: String },
    /// The outcome of a proposal.
    Outcome { command: VolumeCommand, outcome: Outcome },
    /// `SetPeer` has taken effect for every write that completes from now on. For `Required` it is sent only
    /// if the peer is connected, has adopted the history, and has an empty dirty map; otherwise `PeerLost`
    /// follows.
    PeerSet { peer: ServerName, mode: PeerMode },
    /// `StoreStep` is done.
    CopyStored,
    /// A resync has finished: the peer has flushed, and both dirty maps are empty.
    Synced { peer: ServerName },
    /// The local disk has failed.
    DiskFailed { why: String },
    /// A peer reports that its disk has failed. Its stream ends too.
    PeerDiskFailed { peer: ServerName, why: String },
    /// A peer has exceeded `peer_timeout`.
    PeerSlow { peer: ServerName },
    /// `Attach` is done: the device is there.
    Attached,
    /// `Attach` has failed.
    AttachFailed { why: String },
    /// `Detach` is done: device and export are removed, and all requests in flight have completed and been
    /// flushed on every replica that has them.
    Detached,
    /// The volume has grown on all connected replicas.
    Resized {
        /// In bytes.
        size: u64,
    },
    /// An operator's request.
    Wish(ResyncRequest),
    /// A timer set with `Wake` has expired.
    Woken(Wake),
}

/// An operator's request to a primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResyncRequest {
    /// Resync a peer.
    Rebuild {
        peer: ServerName,
        /// Copy everything, not only the dirty extents.
        full: bool,
        /// Also overwrite diverged data, which the peer first saves to a file.
        discard: bool,
    },
    Pause,
    Resume,
    /// Cancel the resync. The peer stays outdated.
    Cancel,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was accepted, with this revision.
    Accepted(Revision),
    /// It was refused: nothing changed by it.
    Refused,
    /// Indeterminate: it may still be applied (R13). Only the registry will show.
    Unclear,
}

/// The machine's timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wake {
    /// The timeout for peers to connect during a promotion, and for the other streams to fail after a link is cut.
    Meet,
    /// Reconsider a proposal that was refused or indeterminate.
    Again,
    /// Reconnect to a peer that was dropped as too slow.
    Patience,
}

/// Output of the state machine, to be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Close every stream of an older epoch, then store this epoch durably; `EpochStored` follows (R31).
    StoreEpoch(Epoch),
    /// Store a new generation durably; `CopyStored` follows. If the local disk has failed, it is kept in
    /// memory. In-sync peers adopt it with their next `SetPeer`.
    StoreStep {
        generation: Generation,
        /// The server whose replica continues.
        by: ServerName,
    },
    /// Keep connecting to a peer until `Disconnect`. Each attempt ends in `PeerMet`, `PeerRefused` or
    /// `PeerLost`.
    Connect { peer: ServerName, epoch: Epoch },
    /// Close the stream, and stop reconnecting.
    Disconnect { peer: ServerName },
    /// How writes treat a peer from now on; `PeerSet` follows.
    SetPeer { peer: ServerName, mode: PeerMode },
    /// Propose a command; `Outcome` follows.
    Propose {
        command: VolumeCommand,
        /// The volume revision that it is conditional on (R12); `None` before the volume is registered.
        read: Option<Revision>,
    },
    /// Copy the extents in either side's dirty maps and logs to a peer. The target stores `Inconsistent`
    /// durably before the first block (R30), and adopts the source's history after the last. `Synced`
    /// follows, unless the resync is stopped.
    StartResync {
        peer: ServerName,
        /// Copy everything: the whole dirty map is set durably first.
        full: bool,
        /// The target first saves its own data of those extents to a file.
        save: bool,
    },
    /// Pause or resume the resync.
    PauseResync {
        peer: ServerName,
        /// `true` pauses.
        rest: bool,
    },
    /// Stop the resync, keeping the dirty maps.
    StopResync { peer: ServerName },
    /// Reads and writes may begin: bring export and device up. `Attached` follows.
    Attach,
    /// Remove the device and the export; `Detached` follows.
    Detach,
    /// Continue without the local disk through this peer, which records the extents that the local replica
    /// lacks (R27). If that fails, `PeerLost` follows.
    GoDiskless { through: ServerName },
    /// Fail all current and future I/O with an error (R34).
    FailIo,
    /// The result of the promotion.
    Promoted(Result<(), PromoteError>),
    /// The demotion has ended.
    Demoted,
    /// Set a timer; `Woken` follows.
    Wake(Wake),
    /// Raise an alert.
    Tell(Note),
}

/// Why a volume was not opened here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PromoteError {
    /// The local replica is not up to date.
    #[error("the copy of {volume} on this server is not up to date; good copies are on {}", list(good))]
    NotGood {
        volume: VolumeName,
        /// The servers with an up-to-date replica.
        good: BTreeSet<ServerName>,
    },
    /// A resync into it was interrupted.
    #[error("the copy of {0} on this server is inconsistent: a resync into it did not finish")]
    Inconsistent(VolumeName),
    /// The replica's own generation is older than the registry allows.
    #[error("the copy of {volume} on this server is of generation {own}, but generation {known} is known")]
    Older {
        volume: VolumeName,
        /// The copy's.
        own: Generation,
        /// The registry's.
        known: Generation,
    },
    /// The disk has failed or is missing.
    #[error("the disk of {0} on this server cannot be used: {1}")]
    NoDisk(VolumeName, String),
    /// The size of the data area changed.
    #[error("the data area of {volume} has {found} bytes here, but the volume has {size}")]
    OtherSize {
        volume: VolumeName,
        found: u64,
        /// The volume's.
        size: u64,
    },
    /// The group's ownership has moved on.
    #[error("the group {0} is no longer owned under that epoch")]
    NotOwner(GroupName),
    /// A good replica on a peer has data that this one lacks.
    #[error("the copy of {volume} on {peer} has data that this one lacks")]
    PeerIsNewer { volume: VolumeName, peer: ServerName },
    #[error("the device of {0} could not be created: {1}")]
    NoDevice(VolumeName, String),
    /// It was demoted before it was open.
    #[error("it was stopped before it was open")]
    Stopped,
}

fn list(servers: &BTreeSet<ServerName>) -> String {
    let names: Vec<&str> = servers.iter().map(ServerName::as_str).collect();
    if names.is_empty() { "no server".to_owned() } else { names.join(", ") }
}

/// An event for the alert log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// Writes are blocked: a peer is disconnected and not yet committed as outdated.
    Frozen(ServerName),
    /// Writes continue without the peer.
    Alone(ServerName),
    /// A peer is in sync again.
    InStep(ServerName),
    /// A resync begins.
    Resync { peer: ServerName, full: bool },
    /// Split brain.
    Diverged(ServerName),
    /// A peer refuses.
    Refused(ServerName, HandshakeRefusal),
    /// The local disk has failed.
    DiskFailed(String),
    /// A peer's disk has failed.
    PeerDiskFailed(ServerName, String),
    /// A peer was dropped as too slow.
    TooSlow(ServerName),
}

/// The volume's settings that the machine needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    pub volume: VolumeName,
    pub group: GroupName,
    /// This server.
    pub me: ServerName,
    /// The other servers with a replica.
    pub peers: BTreeSet<ServerName>,
    /// All replicas are identical when the volume is first opened.
    pub known_equal: bool,
    /// Whether a replica that returns is resynced automatically.
    pub automatic: bool,
    /// Whether to continue through a peer after a local disk failure, rather than fail I/O.
    pub diskless: bool,
}
