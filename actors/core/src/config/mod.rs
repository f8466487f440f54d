//! The validated cluster configuration, as the registry stores it and placement reads it.
//!
//! Parsing the TOML file, with its units and error messages, is in `node/config`.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::ids::{
    FenceName, GroupName, MonitorName, NetworkName, PoolName, ResourceName, ServerName, TypeName,
};

mod agent_metadata;
mod command_line;
pub(crate) mod daily_window;
mod definition;
mod dependency;
pub mod dependency_syntax;
mod exec;
mod fence_agent;
mod fencing;
pub mod graph;
mod group;
pub mod instances;
mod level;
mod mirror;
mod monitor;
mod mount_points;
mod network;
mod notify;
pub mod pool;
pub mod profile;
pub mod removal;
mod resource;
mod resource_type;
pub mod rules;
mod settings;
pub mod spelling;
mod telemetry;
pub mod type_tree;
mod typed;
mod votes;
mod web;

pub use agent_metadata::{AgentMetadata, AgentParameter};
pub use command_line::{hide_passwords, lacks_passwords, passwords_in, without_secrets};
pub use definition::{Cardinality, InstanceOf, PlacementPolicy, ResourceDefinition};
pub use dependency::{DependencyTarget, StartDependency, StartKind, StopDependency};
pub use exec::{CheckConfig, ENVIRONMENT_FILE, ExecConfig, ProgramLimits};
pub use fence_agent::{AgentDevice, FenceFinding, FenceSeverity, RESERVED_FENCE_PARAMETERS};
pub use fencing::{FenceConfig, FenceKind, HIDDEN, is_secret};
pub use group::{Automatic, Exclusive, GroupConfig, Placement, Startup};
pub use mirror::{
    Acknowledge, Compression, DeviceBackend, InitialCopy, MIRROR_PORT, MirrorAreas, MirrorDiskConfig,
    MountUsers, OnDiskFailure, SnapshotConfig, mirror_disks, mirror_monitors,
};
pub use monitor::{MonitorConfig, MonitorKind, MonitorTiming, RecoveryConfig, RecoveryTarget};
pub use mount_points::NestedMount;
pub use network::AddressExtras;
pub use notify::{
    HttpEndpoint, HttpFormat, HttpReceiver, MailNotice, MailTls, Notify, NotifyChannel, NotifyFilter,
    PingNotice, ProgramNotice, REMIND_INTERVAL, Receiver, WebhookNotice,
};
pub use pool::PoolConfig;
pub use resource::{
    FinalAction, FloatingIpConfig, OnStray, ResourceConfig, ResourceKind, StartFailurePolicy,
    StopFailurePolicy,
};
pub use resource_type::{AttributeConfig, TypeConfig, Value, ValueKind};
pub use settings::{ClusterSettings, HeartbeatPath, Network, NetworkUse, OnHang};
pub use telemetry::{METRICS_PORT, MetricsConfig, Telemetry, TracesConfig};
pub use typed::TypedConfig;
pub use votes::{AtLeaseEnd, QuorumLoss, Role, TieBreak, Votes};
pub use web::{WEB_ADDRESS, WEB_COMMENT, WEB_GROUP, web_address};

/// A whole cluster definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterConfig {
    pub settings: ClusterSettings,
    pub servers: BTreeMap<ServerName, ServerConfig>,
    /// The configured groups, without those generated for instances.
    pub groups: BTreeMap<GroupName, GroupConfig>,
    /// User-defined resource types. An entry whose name begins with `@` is no type, and must be kept as it is.
    #[serde(default)]
    pub types: BTreeMap<TypeName, TypeConfig>,
    /// Server pools, without `Free` and `Generic`.
    #[serde(default)]
    pub pools: BTreeMap<PoolName, PoolConfig>,
    /// Standalone resources.
    #[serde(default)]
    pub resources: BTreeMap<ResourceName, ResourceDefinition>,
    #[serde(default)]
    pub monitors: BTreeMap<MonitorName, MonitorConfig>,
}

impl ClusterConfig {
    /// Every resource, in groups and standalone.
    pub fn all_resources(&self) -> impl Iterator<Item = &ResourceConfig> {
        let members = self.groups.values().flat_map(|group| group.resources.values());
        members.chain(self.resources.values().map(|definition| &definition.resource))
    }

    /// The servers in order of their number.
    #[must_use]
    pub fn servers_by_number(&self) -> Vec<(&ServerName, &ServerConfig)> {
        let mut servers: Vec<_> = self.servers.iter().collect();
        servers.sort_by_key(|(_, server)| server.number);
        servers
    }
}

/// One server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerConfig {
    /// Position in the file, from 1: the lowest number breaks ties.
    pub number: u32,
    pub comment: String,
    /// Its address on each network.
    pub addresses: BTreeMap<NetworkName, IpAddr>,
    #[serde(default)]
    pub role: Role,
    /// Its failure domain, such as a rack or a site. Voters are spread over domains.
    #[serde(default)]
    pub domain: Option<String>,
    /// Its fencing levels, tried in order. All devices of a level must confirm.
    #[serde(default)]
    pub fencing: Vec<Vec<FenceName>>,
    /// Values for placement rules to test. Needs feature level 14.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

// Former names.
#[doc(hidden)]
pub use self::{DependencyTarget as Named, NotifyChannel as Outlet, NotifyFilter as Wanted};
