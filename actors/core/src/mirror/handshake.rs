//! The replication handshake: whether two replicas may connect, and what has to be resynced. The primary
//! connects, and the secondary answers.

use serde::{Deserialize, Serialize};

use super::{
    DiskState,
    geometry::Geometry,
    history::{History, HistoryRelation},
    wire::{self, VersionMismatch, WireVersions},
};
use crate::ids::{Epoch, Lineage, ServerName, VolumeName};

/// A replica's metadata, from its management area.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalCopy {
    pub geometry: Geometry,
    /// The highest epoch that this replica has stored. Frames of older epochs are refused (R31).
    pub epoch: Epoch,
    /// `Inconsistent`, `Consistent`, `Failed` or `Diskless`: the states that it knows without the registry.
    pub disk: DiskState,
    /// Its data generations; empty for a replica that was never used.
    pub history: History,
    /// It was primary and was not closed cleanly, so the extents in its activity log may differ.
    pub crashed: bool,
}

/// The primary's first message. Its layout is fixed: new fields are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The cluster ID (R24).
    pub lineage: Lineage,
    pub volume: VolumeName,
    pub primary: ServerName,
    /// The volume's epoch.
    pub epoch: Epoch,
    pub geometry: Geometry,
    /// Its data generations.
    pub history: History,
    /// The protocol versions that it supports.
    pub wire: WireVersions,
}

/// The secondary's answer, sent after it has stored the epoch durably. Its layout is fixed: new fields are
/// only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    pub server: ServerName,
    /// Its replica, with the new epoch.
    pub copy: LocalCopy,
    /// The number of extents in its dirty map and activity log. The list follows when a resync begins (R30).
    pub differing: u64,
    /// The version of all frames that follow.
    #[serde(deserialize_with = "wire::chosen")]
    pub wire: u32,
}

/// Why a secondary refuses a primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum HandshakeRefusal {
    /// R24.
    #[error("it belongs to another registry: {0}")]
    OtherLineage(Lineage),
    /// Not configured here, or not open.
    #[error("there is no volume {0} here")]
    NoVolume(VolumeName),
    /// R31: there has been a later primary.
    #[error("epoch {named} is stale: the current epoch is {known}")]
    OlderEpoch {
        /// The caller's epoch.
        named: Epoch,
        /// This replica's epoch.
        known: Epoch,
    },
    /// The data areas differ.
    #[error("the data area here has {own} bytes, that of the primary {theirs}")]
    OtherSize {
        own: u64,
        /// The primary's.
        theirs: u64,
    },
    /// There is no common protocol version.
    #[error("{0}")]
    OtherWire(VersionMismatch),
    /// This server is primary itself, under a newer or the same epoch.
    #[error("it is primary itself, under epoch {0}")]
    PrimaryHere(Epoch),
    /// The local disk cannot be used.
    #[error("its disk cannot be used: {0}")]
    NoDisk(String),
}

/// The outcome of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncDecision {
    /// The replicas are equal: writes go to both from now on.
    InStep,
    /// The peer needs a resync.
    Resync {
        /// Copy everything; otherwise only the extents in either side's dirty maps and logs (R30).
        full: bool,
    },
    /// Split brain: each has data that the other lacks. An operator decides which to discard.
    Diverged,
    /// The peer's data is newer than the primary's, and is never overwritten automatically.
    PeerIsNewer,
}

/// The secondary's decision on a `hello`. Returns the protocol version to use, from those that it `versions`.
/// `primary` is the epoch under which this server is itself primary, if any.
///
/// # Errors
/// The reason for refusing.
pub fn answer(
    own: &LocalCopy,
    lineage: &Lineage,
    primary: Option<Epoch>,
    versions: WireVersions,
    hello: &Hello,
) -> Result<u32, HandshakeRefusal> {
    if hello.lineage != *lineage {
        return Err(HandshakeRefusal::OtherLineage(lineage.clone()));
    }
    let Some(wire) = versions.common(hello.wire) else {
        return Err(HandshakeRefusal::OtherWire(VersionMismatch { own: versions, theirs: hello.wire }));
    };
    if let Some(epoch) = primary.filter(|epoch| *epoch >= hello.epoch) {
        return Err(HandshakeRefusal::PrimaryHere(epoch));
    }
    if own.epoch > hello.epoch {
        return Err(HandshakeRefusal::OlderEpoch { named: hello.epoch, known: own.epoch });
    }
    if own.geometry != hello.geometry {
        return Err(HandshakeRefusal::OtherSize { own: own.geometry.size, theirs: hello.geometry.size });
    }
    if matches!(own.disk, DiskState::Failed | DiskState::Diskless) {
        return Err(HandshakeRefusal::NoDisk(own.disk.to_string()));
    }
    Ok(wire)
}

/// The primary's view of a completed handshake.
#[derive(Clone, Copy, Debug)]
pub struct CompletedHandshake<'a> {
    /// The primary's replica.
    pub own: &'a LocalCopy,
    /// The number of extents in the primary's dirty map for this peer and in its activity log.
    pub differing: u64,
    /// The registry lists the peer as up to date.
    pub good: bool,
    /// The registry says that no dirty map covers everything that the peer may lack.
    pub compare: bool,
    pub welcome: &'a Welcome,
}

/// Decides whether a peer that has accepted this primary needs a resync.
#[must_use]
pub fn course(handshake: &CompletedHandshake<'_>) -> SyncDecision {
    let CompletedHandshake { own, differing, good, compare, welcome } = *handshake;
    let peer = &welcome.copy;
    match own.history.compare(&peer.history) {
        HistoryRelation::Diverged => return SyncDecision::Diverged,
        HistoryRelation::Behind => return SyncDecision::PeerIsNewer,
        HistoryRelation::Same | HistoryRelation::Ahead => {}
    }
    // An in-sync replica stores each generation before the next begins. One that is further behind, although
    // listed as good, is not the replica that was in sync.
    let near = peer.history.generation().next() >= own.history.generation();
    let equal = good && near && !compare && peer.disk != DiskState::Inconsistent;
    if equal && differing == 0 && welcome.differing == 0 {
        return SyncDecision::InStep;
    }
    let full = compare || peer.history.0.is_empty() || good && !near;
    SyncDecision::Resync { full }
}

// Former names.
#[doc(hidden)]
pub use self::{CompletedHandshake as Meeting, HandshakeRefusal as Unwelcome, SyncDecision as Course};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Generation;

    fn copy() -> LocalCopy {
        let mut history = History::default();
        history.step(Generation(1), &ServerName::from("kiki"));
        let (geometry, epoch) = (Geometry::of(1 << 20), Epoch(3));
        LocalCopy { geometry, epoch, disk: DiskState::Consistent, history, crashed: false }
    }

    fn hello(wire: WireVersions) -> Hello {
        let LocalCopy { geometry, history, .. } = copy();
        Hello {
            lineage: Lineage::from("line"),
            volume: VolumeName::from("data"),
            primary: ServerName::from("kiki"),
            epoch: Epoch(4),
            geometry,
            history,
            wire,
        }
    }

    fn answered(speaks: WireVersions, theirs: WireVersions) -> Result<u32, HandshakeRefusal> {
        answer(&copy(), &Lineage::from("line"), None, speaks, &hello(theirs))
    }

    #[test]
    fn programs_of_two_versions_speak_the_newest_that_both_know() {
        let (old, both, new) =
            (WireVersions::only(1), WireVersions { oldest: 1, newest: 2 }, WireVersions::only(2));
        assert_eq!(answered(old, both), Ok(1));
        assert_eq!(answered(both, old), Ok(1));
        assert_eq!(answered(both, both), Ok(2));
        assert_eq!(answered(both, new), Ok(2));
    }

    #[test]
    fn a_primary_without_a_common_version_is_refused_with_both_versions() {
        let (old, new) = (WireVersions::only(1), WireVersions { oldest: 2, newest: 3 });
        let refused = answered(old, new);
        assert_eq!(refused, Err(HandshakeRefusal::OtherWire(VersionMismatch { own: old, theirs: new })));
        let text = refused.map_err(|why| why.to_string());
        assert!(text.is_err_and(|text| text.contains("versions 2 to 3") && text.ends_with("version 1")));
        assert_eq!(
            answered(new, old),
            Err(HandshakeRefusal::OtherWire(VersionMismatch { own: new, theirs: old }))
        );
    }
}
