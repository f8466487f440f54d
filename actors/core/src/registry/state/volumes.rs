//! The record of a mirrored volume.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Epoch, Generation, GroupName, ServerName},
    time::WallTime,
};

/// The replicated state of one volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// Its group, whose owner may open it.
    pub group: GroupName,
    /// Its size in bytes.
    pub size: u64,
    /// Increases each time it is opened.
    pub epoch: Epoch,
    /// The server that has it open. Only a clean close clears this; a crash does not.
    pub owner: Option<ServerName>,
    /// The server that last opened it, and so holds the dirty maps for the outdated replicas.
    #[serde(default)]
    pub opened_by: Option<ServerName>,
    /// The replicas that have every acknowledged write. Never empty (R25).
    pub good: BTreeSet<ServerName>,
    /// The data generation of the replicas in `good`.
    pub generation: Generation,
    /// The replicas for which no complete dirty map exists, so that their resync must compare all blocks.
    #[serde(default)]
    pub compare: BTreeSet<ServerName>,
    /// The last time that an operator forced the volume to continue from a replica that was not up to date.
    pub forced: Option<ForcedReplica>,
    /// Needs level 13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<Verification>,
}

impl Volume {
    /// When the last complete verification ended.
    #[must_use]
    pub fn verified_at(&self) -> Option<WallTime> {
        self.verified.as_ref()?.at
    }

    /// The ranges in which the replicas are known to differ: offsets and lengths in bytes.
    #[must_use]
    pub fn differences(&self) -> &[(u64, u64)] {
        self.verified.as_ref().map(|verified| verified.different.as_slice()).unwrap_or_default()
    }
}

/// The results of verifying a volume's replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// When the last complete verification ended, by its proposer's clock.
    pub at: Option<WallTime>,
    /// The ranges in which the replicas differ, as offsets and lengths in bytes. Their number is
    /// [`bounded`](crate::mirror::verification::bounded). Only a complete verification removes a range.
    pub different: Vec<(u64, u64)>,
}

/// An operator forced a volume to continue from a replica that was not known to be up to date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Forced")]
pub struct ForcedReplica {
    /// The server whose replica was forced.
    pub server: ServerName,
    /// The replicas that were up to date at the time. They may have writes that the forced replica lacks.
    pub instead_of: BTreeSet<ServerName>,
    /// The data generation that began when the replica was forced.
    pub generation: Generation,
    pub at: WallTime,
}
