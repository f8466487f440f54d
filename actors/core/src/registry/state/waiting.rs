//! What a group waits for: missing prerequisites, and what other groups still hold.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
};

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, ResourceName, ServerName, VolumeName};

/// An external prerequisite of a group, such as a link or an interface, that is missing on the group's owner.
///
/// The group stays on its owner unless another server is known to have the prerequisite. The reports are kept after the
/// group has left, so that it does not return to a server that lacks the prerequisite.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Lack")]
pub struct PrerequisiteReport {
    pub epoch: Epoch,
    /// The resource that needs it.
    pub resource: ResourceName,
    /// What is missing on each server; `None` if nothing is.
    ///
    /// A server has no entry unless it has checked since the owner's report. Once the epoch has ended, only the servers
    /// that lack something keep their entries.
    pub servers: BTreeMap<ServerName, Option<String>>,
}

impl PrerequisiteReport {
    /// Whether this server has reported that it lacks the prerequisite.
    #[must_use]
    pub fn is_on(&self, server: &ServerName) -> bool {
        matches!(self.servers.get(server), Some(Some(_)))
    }
}

/// The addresses, mounts and volumes that a running group still holds, although a push has removed them from its
/// configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Held")]
pub struct ExclusiveHoldings {
    /// The server on which the group holds them.
    pub server: ServerName,
    /// Floating addresses.
    pub addresses: BTreeSet<IpAddr>,
    /// Mount points on its server.
    pub mounts: BTreeSet<PathBuf>,
    /// Mirrored volumes, and shared devices by path.
    pub volumes: BTreeSet<VolumeName>,
}
