//! Maintenance of groups, and requested restarts of their members.

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Epoch, ResourceName},
    time::WallTime,
};

/// A group is left alone: it is neither checked nor recovered, and is not started or moved. Its lease still applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// The end, by the leader's clock; `None` until an operator ends it.
    pub until: Option<WallTime>,
}

/// The owner should restart one member of a group, with the members that depend on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRestart {
    /// The epoch in which the restart was requested. The request lapses when that ownership ends.
    pub epoch: Epoch,
    pub resource: ResourceName,
}
