//! A failover group's configuration.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{InstanceOf, QuorumLoss, ResourceConfig, StartDependency, StopDependency, rules::PlacementRules};
use crate::{
    ids::{PoolName, ResourceName, ServerName},
    time::millis,
};

/// One failover group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupConfig {
    pub comment: String,
    /// Servers that may run it; the first is its home.
    pub servers: Vec<ServerName>,
    /// Whether it starts with the cluster.
    pub startup: Startup,
    pub failover: Automatic,
    pub failback: Automatic,
    pub resources: BTreeMap<ResourceName, ResourceConfig>,
    /// Whether it shares its server with other exclusive groups.
    #[serde(default)]
    pub exclusive: Exclusive,
    /// How one of its servers is chosen.
    #[serde(default)]
    pub placement: Placement,
    /// Restricts it to servers in these pools; empty means any server.
    #[serde(default)]
    pub pools: Vec<PoolName>,
    /// Conditions on the attributes of its server. Needs feature level 14.
    #[serde(default, skip_serializing_if = "PlacementRules::is_empty")]
    pub rules: PlacementRules,
    /// Its weight in balanced placement.
    #[serde(default = "one")]
    pub load: u32,
    /// Whether it may be started.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Its start dependencies on resources outside the group.
    #[serde(default)]
    pub start: Vec<StartDependency>,
    /// Its stop dependencies on resources outside the group.
    #[serde(default)]
    pub stop: Vec<StopDependency>,
    /// Set if the group was generated for an instance.
    #[serde(default)]
    pub instance: Option<InstanceOf>,
    /// The action when its server loses its lease.
    #[serde(default = "stored_without_policy")]
    pub on_quorum_loss: QuorumLoss,
    /// How long it waits for a server whose lease has expired; `None` selects
    /// [the default](crate::membership::lease::takeover::failover_delay). Needs feature level 12.
    #[serde(default, with = "millis::optional", skip_serializing_if = "Option::is_none")]
    pub failover_delay: Option<Duration>,
}

fn one() -> u32 {
    1
}

fn yes() -> bool {
    true
}

/// Entries from before the key existed must read as they do on an older member.
fn stored_without_policy() -> QuorumLoss {
    QuorumLoss::Stop
}

impl GroupConfig {
    /// The policy in effect from feature level 12 on. A standalone resource has no key for it.
    #[must_use]
    pub fn quorum_loss(&self) -> QuorumLoss {
        if self.instance.is_some() { QuorumLoss::Isolate } else { self.on_quorum_loss }
    }
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            comment: String::new(),
            servers: Vec::new(),
            startup: Startup::Always,
            failover: Automatic::Auto,
            failback: Automatic::Manual,
            resources: BTreeMap::new(),
            on_quorum_loss: QuorumLoss::Stop, // every feature level can store it, unlike the default of a file
            failover_delay: None,
            exclusive: Exclusive::No,
            placement: Placement::Ordered,
            pools: Vec::new(),
            rules: PlacementRules::default(),
            load: 1,
            enabled: true,
            start: Vec::new(),
            stop: Vec::new(),
            instance: None,
        }
    }
}

/// Whether a group or resource starts with the cluster (or, bound to a server, with that server).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Startup {
    /// Regardless of its earlier desired state.
    #[default]
    #[serde(alias = "auto")]
    Always,
    /// If its desired state was online.
    Restore,
    /// An operator starts it.
    #[serde(alias = "manual")]
    Never,
}

/// How one of the allowed servers is chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Placement {
    /// The first eligible server in the list.
    #[default]
    Ordered,
    /// The one with the least load.
    Balanced,
}

/// Whether a group keeps its server to itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Exclusive {
    #[default]
    No,
    /// It avoids servers with another exclusive group, but shares one after a failover if there is no
    /// alternative.
    Normal,
    /// It never shares a server with another exclusive group, even if it then cannot run.
    Complete,
}

/// Whether an action is automatic or left to an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Automatic {
    Auto,
    Manual,
}
