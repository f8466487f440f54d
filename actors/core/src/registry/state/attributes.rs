//! The attributes that agents share.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::ServerName;

/// The values of one attribute. Needs level 6.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Noted")]
pub struct AgentAttribute {
    /// The cluster-wide value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The per-server values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub servers: BTreeMap<ServerName, ServerAttribute>,
}

/// One server's value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "NotedOf")]
pub struct ServerAttribute {
    pub value: String,
    /// It is deleted when the server reboots.
    pub until_reboot: bool,
    /// The previous value, kept until the new value is confirmed ([`super::attributes`]). It is kept only if a
    /// placement rule requires the attribute. Needs level 14.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<String>,
}

impl AgentAttribute {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.cluster.is_none() && self.servers.is_empty()
    }
}
