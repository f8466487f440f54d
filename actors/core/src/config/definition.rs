//! Standalone resources, which belong to no group.
//!
//! A definition has *instances*: as many as its cardinality for a cluster resource, and one per server for a
//! local resource. Each instance runs as a generated group of one ([`super::instances`]), so it shares the
//! ownership, epochs, recovery and reports of groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    Automatic, Placement, ResourceConfig, StartDependency, Startup, StopDependency, Value,
    rules::PlacementRules,
};
use crate::ids::{PoolName, ResourceName, ServerName, TypeName};

/// A standalone resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceDefinition {
    /// The type name as configured.
    pub type_name: TypeName,
    /// Its settings and recovery rules.
    pub resource: ResourceConfig,
    /// The attributes that its type adds, with their defaults filled in.
    pub attributes: BTreeMap<String, Value>,
    /// On every server, or a number of instances.
    pub cardinality: Cardinality,
    /// How servers are chosen: PLACEMENT.
    pub placement: PlacementPolicy,
    /// HOSTING_MEMBERS: the servers for PLACEMENT, in order of preference.
    pub hosting_members: Vec<ServerName>,
    /// Only servers in these pools: SERVER_POOLS. Empty means any.
    pub server_pools: Vec<PoolName>,
    /// Conditions on the attributes of its server. Needs feature level 14.
    #[serde(default, skip_serializing_if = "PlacementRules::is_empty")]
    pub rules: PlacementRules,
    /// LOAD: the weight of one instance in balanced placement.
    pub load: u32,
    /// Whether it starts with the cluster or the server: AUTO_START.
    pub auto_start: Startup,
    /// ENABLED: whether it may be started.
    pub enabled: bool,
    pub failover: Automatic,
    pub failback: Automatic,
    /// START_DEPENDENCIES.
    pub start: Vec<StartDependency>,
    /// STOP_DEPENDENCIES.
    pub stop: Vec<StopDependency>,
}

/// How many instances there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cardinality {
    /// This many, wherever PLACEMENT puts them.
    Number(u32),
    /// One on every server that its pools and its list allow: a uniform service.
    Uniform,
    /// One on every server: a local resource.
    Local,
}

/// PLACEMENT of a cluster resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlacementPolicy {
    /// On the server with the least LOAD.
    #[default]
    Balanced,
    /// On HOSTING_MEMBERS in their order, then on others.
    Favored,
    /// On HOSTING_MEMBERS only.
    Restricted,
}

impl PlacementPolicy {
    /// How one server is chosen among those that are allowed.
    #[must_use]
    pub fn choice(self) -> Placement {
        match self {
            Self::Balanced => Placement::Balanced,
            Self::Favored | Self::Restricted => Placement::Ordered,
        }
    }
}

/// The resource instance that a generated group runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceOf {
    pub resource: ResourceName,
    /// Its number, from 1: CARDINALITY_ID. Of a local or uniform resource: the server's number.
    pub number: u32,
    /// The only server that it may run on: local and uniform resources.
    pub bound: Option<ServerName>,
    /// Whether the resource is local, and so not subject to pools.
    pub local: bool,
}
