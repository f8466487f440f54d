//! The node's components, described as resources: each one's supervisor, check interval and start policy.

use serde::{Deserialize, Serialize};

/// One component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub struct StackResource {
    pub name: String,
    /// The supervisor that restarts it. A restart is immediate, regardless of the check interval.
    pub agent: String,
    /// Seconds between status checks.
    #[serde(rename = "CHECK_INTERVAL")]
    pub check_interval: u32,
    /// `always`, `restore` or `never`.
    #[serde(rename = "AUTO_START")]
    pub auto_start: String,
    pub description: String,
}

/// The components, in start order.
#[must_use]
pub fn stack() -> Vec<StackResource> {
    [
        ("tasuki.guard", "init", 1, "stops all resources when the lease expires"),
        ("tasuki.ohas", "tasuki.guard", 1, "the node: root supervisor of the components below"),
        ("tasuki.events", "tasuki.ohas", 60, "events and notifications"),
        ("tasuki.registry", "tasuki.ohas", 30, "the cluster registry"),
        ("tasuki.profile", "tasuki.ohas", 60, "this server's copies of the profile"),
        // The interval is for status only, as in Oracle Clusterware. A failure is noticed at once.
        ("tasuki.sync", "tasuki.ohas", 30, "heartbeats, votes and the lease"),
        ("tasuki.sync_monitor", "tasuki.ohas", 30, "watches the synchronisation and the groups"),
        // Modelled on Oracle Clusterware's storage service; restarted volume by volume.
        ("tasuki.mirrors", "tasuki.ohas", 1, "the mirrored disks' data paths"),
        ("tasuki.crs", "tasuki.ohas", 30, "groups, resources and monitors"),
    ]
    .into_iter()
    .map(|(name, agent, check_interval, description)| StackResource {
        name: name.to_owned(),
        agent: agent.to_owned(),
        check_interval,
        auto_start: "always".to_owned(),
        description: description.to_owned(),
    })
    .collect()
}
