//! What a group waits for: missing prerequisites, and what other groups still hold.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
};

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, ResourceName, ServerName, VolumeName};

/// An external prerequisite of a group, such as a link or an interface, that is missing on its owner. The
/// group stays there unless another server is known to have it. Other servers' reports are kept afterwards,
/// so that the group does not return to one that lacks it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Lack")]
pub struct PrerequisiteReport {
    pub epoch: Epoch,
    /// The resource that needs it.
    pub resource: ResourceName,
    /// What is missing on each server; `None` if nothing is. Servers that have not checked since the owner's
    /// report are absent. After the epoch has ended, only servers with something missing remain.
    pub servers: BTreeMap<ServerName, Option<String>>,
}

impl PrerequisiteReport {
    /// Whether a server has reported it missing too.
    #[must_use]
    pub fn is_on(&self, server: &ServerName) -> bool {
        matches!(self.servers.get(server), Some(Some(_)))
    }
}

/// The exclusive addresses, mounts and volumes that a group holds under an earlier configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Held")]
pub struct ExclusiveHoldings {
    /// Where its mounts are.
    pub server: ServerName,
    /// Floating addresses.
    pub addresses: BTreeSet<IpAddr>,
    /// Mount points on its server.
    pub mounts: BTreeSet<PathBuf>,
    /// Mirrored volumes, and shared devices by path.
    pub volumes: BTreeSet<VolumeName>,
}
