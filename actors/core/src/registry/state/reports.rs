//! The state of a group and its resources, as the owner reports it.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::FailedResource;
use crate::{
    ids::{Epoch, ResourceName, ServerName},
    time::WallTime,
};

/// A group's state, as its owner last reported it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupReport {
    pub epoch: Epoch,
    pub server: ServerName,
    pub state: GroupState,
    pub resources: BTreeMap<ResourceName, ResourceReport>,
    /// The resource that the owner could not recover locally.
    pub failed: Option<FailedResource>,
}

/// The state of a group, as shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupState {
    /// All its resources run.
    Online,
    /// Nothing of it runs.
    Offline,
    /// Starting.
    OnlinePending,
    /// Stopping.
    OfflinePending,
    /// A resource failed and nothing more is tried.
    Error,
    /// Its owner has not reported yet.
    Unknown,
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Online => "Online",
            Self::Offline => "Offline",
            Self::OnlinePending => "Online Pending",
            Self::OfflinePending => "Offline Pending",
            Self::Error => "Error",
            Self::Unknown => "Unknown",
        })
    }
}

/// One resource as its owner sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceReport {
    pub state: ResourceState,
    /// An error message or other status text.
    pub detail: String,
    /// When the state was entered.
    pub since: WallTime,
}

/// The state of a resource, as shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceState {
    /// It runs.
    Online,
    /// It runs, but does not provide its service.
    Intermediate,
    /// It is stopped.
    Offline,
    /// Starting.
    OnlinePending,
    /// Stopping.
    OfflinePending,
    /// Its start failed, or it exited unexpectedly.
    OnlineFailure,
    /// Its stop failed.
    OfflineFailure,
    /// Not known yet.
    Unknown,
}

impl fmt::Display for ResourceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Online => "Online",
            Self::Intermediate => "Intermediate",
            Self::Offline => "Offline",
            Self::OnlinePending => "Online Pending",
            Self::OfflinePending => "Offline Pending",
            Self::OnlineFailure => "Online Failure",
            Self::OfflineFailure => "Offline Failure",
            Self::Unknown => "Unknown",
        })
    }
}
