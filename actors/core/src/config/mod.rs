//! The validated cluster configuration, as the registry stores it and placement reads it.
//!
//! Parsing the TOML file, with its units and error messages, is in `node/config`.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{FenceName, GroupName, MonitorName, NetworkName, PoolName, ResourceName, ServerName, TypeName},
    time::millis,
    timing::Timing,
};

mod command_line;
mod definition;
mod dependency;
pub mod dependency_syntax;
mod fencing;
pub mod graph;
pub mod instances;
mod mirror;
mod monitor;
mod network;
mod notify;
pub mod pool;
pub mod profile;
pub mod removal;
mod resource_type;
pub mod spelling;
pub mod type_tree;
mod typed;
mod votes;
mod web;

pub use command_line::{hide_passwords, lacks_passwords, without_secrets};
pub use definition::{Cardinality, InstanceOf, PlacementPolicy, ResourceDefinition};
pub use dependency::{DependencyTarget, StartDependency, StartKind, StopDependency};
pub use fencing::{FenceConfig, FenceKind, HIDDEN, is_secret};
pub use mirror::{
    Compression, DeviceBackend, InitialCopy, MIRROR_PORT, MirrorAreas, MirrorDiskConfig, MountUsers,
    OnDiskFailure, mirror_disks, mirror_monitors,
};
pub use monitor::{MonitorConfig, MonitorKind, MonitorTiming, RecoveryConfig, RecoveryTarget};
pub use network::AddressExtras;
pub use notify::{MailNotice, MailTls, Notify, NotifyChannel, NotifyFilter, ProgramNotice, WebhookNotice};
pub use pool::PoolConfig;
pub use resource_type::{AttributeConfig, TypeConfig, Value, ValueKind};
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
    /// User-defined resource types.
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

/// Settings of the cluster as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    pub name: String,
    pub comment: String,
    /// The timeouts, derived from `detect`.
    pub timing: Timing,
    /// Overrides the lowest `detect` that the cluster may choose automatically.
    #[serde(with = "millis::optional", default, skip_serializing_if = "Option::is_none")]
    pub least_detect: Option<Duration>,
    /// How long a cold start waits for a group's home server before another one is chosen.
    #[serde(with = "millis")]
    pub startup_wait: Duration,
    /// The networks that servers share.
    pub networks: BTreeMap<NetworkName, Network>,
    /// Heartbeat paths, first = highest priority.
    pub heartbeats: Vec<HeartbeatPath>,
    /// TCP port of the gRPC services, on every server's addresses.
    pub port: u16,
    /// UDP port of the heartbeats.
    pub heartbeat_port: u16,
    /// Votes besides those of the servers, and what breaks a tie of two.
    #[serde(default)]
    pub votes: Votes,
    /// Fencing devices, by name.
    #[serde(default)]
    pub fences: BTreeMap<FenceName, FenceConfig>,
    /// The response to a hang of a server's synchronisation service, or of one of its watchers.
    #[serde(default)]
    pub on_hang: OnHang,
    /// The recipients of alerts.
    #[serde(default, skip_serializing_if = "Notify::is_empty")]
    pub notify: Box<Notify>,
}

/// The response to a hung server (`on_hang`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnHang {
    /// Kill all its resources, as at lease expiry, and start a new node.
    #[default]
    Stop,
    /// The machine is reset; where that is not permitted, everything is killed.
    Reset,
}

const DEFAULT_PORT: u16 = 29001;
const DEFAULT_HEARTBEAT_PORT: u16 = 29002;

impl ClusterSettings {
    /// The defaults of the configuration file, with no networks and `detect` fixed at one second.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            comment: String::new(),
            timing: Timing::from_detect(Duration::from_secs(1)),
            least_detect: None,
            startup_wait: Duration::from_secs(30),
            networks: BTreeMap::new(),
            heartbeats: Vec::new(),
            port: DEFAULT_PORT,
            heartbeat_port: DEFAULT_HEARTBEAT_PORT,
            votes: Votes::default(),
            fences: BTreeMap::new(),
            on_hang: OnHang::default(),
            notify: Box::default(),
        }
    }

    /// Three timeouts under their Oracle Clusterware names.
    #[must_use]
    pub fn named_times(&self) -> [(&'static str, Duration); 3] {
        let timing = &self.timing;
        [
            // A server that is silent for this long is evicted.
            ("misscount", timing.lease),
            // Shared storage that is unresponsive for this long counts as lost.
            ("disktimeout", self.votes.disk_timeout),
            // The time that an evicted server has to stop.
            ("reboottime", timing.guard_budget + timing.watchdog_cost()),
        ]
    }
}

/// One subnet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// The subnet's address.
    pub subnet: IpAddr,
    /// The subnet's prefix length.
    pub prefix: u8,
    pub uses: Vec<NetworkUse>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkUse {
    /// Clients; floating addresses.
    Public,
    /// Between servers.
    Interconnect,
    /// Replication traffic.
    Mirror,
}

/// One kind of heartbeat path between all servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum HeartbeatPath {
    /// Datagrams on a network.
    Lan {
        /// The network.
        network: NetworkName,
    },
    /// A null-modem serial cable.
    Com {
        /// The device, `/dev/ttyS0` by default.
        device: PathBuf,
    },
    /// A block of a shared disk.
    Disk {
        /// The device.
        device: PathBuf,
    },
}

impl HeartbeatPath {
    /// A path's name: that of its network, or its kind and device (`com:/dev/ttyS0`), which cannot clash with
    /// a network name.
    #[must_use]
    pub fn name(&self) -> NetworkName {
        match self {
            Self::Lan { network } => network.clone(),
            Self::Com { device } => NetworkName::new(format!("com:{}", device.display())),
            Self::Disk { device } => NetworkName::new(format!("disk:{}", device.display())),
        }
    }

    /// Whether a path of this name carries evidence only: no Raft, no lease (R21).
    #[must_use]
    pub fn is_evidence_only(name: &NetworkName) -> bool {
        name.as_str().starts_with("com:") || name.as_str().starts_with("disk:")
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
}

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
    #[serde(default)]
    pub on_quorum_loss: QuorumLoss,
}

fn one() -> u32 {
    1
}

fn yes() -> bool {
    true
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
            on_quorum_loss: QuorumLoss::Stop,
            exclusive: Exclusive::No,
            placement: Placement::Ordered,
            pools: Vec::new(),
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

/// One resource of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceConfig {
    pub comment: String,
    /// The resources that must be online before it. `None` selects the default order: addresses, storage,
    /// programs.
    pub depends_on: Option<Vec<ResourceName>>,
    /// Recovery from a failed start or an unexpected exit.
    pub on_start_failure: StartFailurePolicy,
    /// Recovery from a failed stop.
    pub on_stop_failure: StopFailurePolicy,
    /// UPTIME_THRESHOLD: the uptime after which its failure counters are reset.
    #[serde(with = "millis", default = "a_minute")]
    pub uptime_threshold: Duration,
    /// FAILURE_THRESHOLD: the failures within the interval after which recovery stops. Zero means no limit.
    #[serde(default)]
    pub failure_threshold: u32,
    /// FAILURE_INTERVAL. Zero disables the threshold.
    #[serde(with = "millis", default)]
    pub failure_interval: Duration,
    /// The name of its type, if that is user-defined.
    #[serde(default)]
    pub type_name: Option<TypeName>,
    /// Passed to its programs as `_CRS_*` variables. Keys are in upper case.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    pub kind: ResourceKind,
}

fn a_minute() -> Duration {
    Duration::from_secs(60)
}

impl ResourceConfig {
    /// A resource of this kind that is tried once on each server, and with everything else at its default.
    #[must_use]
    pub fn of(kind: ResourceKind) -> Self {
        Self {
            comment: String::new(),
            depends_on: None,
            on_start_failure: StartFailurePolicy { retries: 0, failovers: 1, last: FinalAction::None },
            on_stop_failure: StopFailurePolicy { retries: 0, last: FinalAction::None },
            uptime_threshold: a_minute(),
            failure_threshold: 0,
            failure_interval: Duration::ZERO,
            type_name: None,
            attributes: BTreeMap::new(),
            kind,
        }
    }
}

/// The types of resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ResourceKind {
    /// A program or a pair of scripts.
    Exec(ExecConfig),
    /// An address that moves with the group.
    FloatingIp(FloatingIpConfig),
    /// A block device replicated to every server of the group.
    MirrorDisk(MirrorDiskConfig),
    /// Any table-driven type.
    Typed(TypedConfig),
}

/// A program or a pair of scripts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecConfig {
    /// Command line to start it: program and arguments.
    pub start: Vec<String>,
    /// Command line to stop it. Without one, what runs gets SIGTERM, then SIGKILL.
    pub stop: Option<Vec<String>>,
    /// Synchronous: the start command must end with 0. Asynchronous: it keeps running and is
    /// watched.
    pub wait: bool,
    /// By default Tasuki's own user.
    pub user: Option<String>,
    pub directory: Option<PathBuf>,
    /// Additional environment variables.
    pub environment: BTreeMap<String, String>,
    /// A file on each server with more variables, for secrets. Needs feature level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment_file: Option<PathBuf>,
    /// How long the start command may take.
    #[serde(with = "millis")]
    pub start_timeout: Duration,
    /// How long the stop command and the running processes may take to exit.
    #[serde(with = "millis")]
    pub stop_timeout: Duration,
    /// Asynchronous only: whether its exit is a failure. If a `pid` monitor watches it, that monitor's
    /// recovery applies instead.
    pub watch: bool,
    /// Its health check.
    #[serde(default)]
    pub check: Option<CheckConfig>,
    /// It only reads. If its group's `on_quorum_loss` is `read_only`, it keeps running without a lease, even
    /// while another server runs the group.
    #[serde(default)]
    pub read_only: bool,
    /// `start` only configures something, and leaves no process that Tasuki has to stop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_configures: bool,
    /// Limits for the start command and its descendants. Needs feature level 5.
    #[serde(default, skip_serializing_if = "ProgramLimits::is_none")]
    pub limits: ProgramLimits,
    /// Runs on a server that returns after a failure while another server runs the resource. Needs feature
    /// level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recover: Option<Vec<String>>,
}

/// A program's resource limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramLimits {
    /// Open files per process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_files: Option<u32>,
    /// Bytes of memory, all of its processes together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// Total CPU time, in percent of one CPU.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_percent: Option<u32>,
}

impl ProgramLimits {
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Whether any limit applies to all processes together, which needs a cgroup.
    #[must_use]
    pub fn need_control_group(&self) -> bool {
        self.memory.is_some() || self.cpu_percent.is_some()
    }
}

/// A health check command. Exit codes: 0 online, 1 ended, 2 ended as planned, 3 unknown, 4 intermediate,
/// anything else failed. Its first line of output becomes the resource's STATE_DETAILS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckConfig {
    /// Program and arguments.
    pub command: Vec<String>,
    /// CHECK_INTERVAL.
    #[serde(with = "millis")]
    pub interval: Duration,
    #[serde(with = "millis")]
    pub timeout: Duration,
}

impl ExecConfig {
    /// A synchronous program without a stop command, with everything else at its default.
    #[must_use]
    pub fn of(start: Vec<String>) -> Self {
        Self {
            start,
            stop: None,
            wait: true,
            user: None,
            directory: None,
            environment: BTreeMap::new(),
            environment_file: None,
            start_timeout: Duration::from_secs(1800),
            stop_timeout: Duration::from_secs(1800),
            watch: true,
            check: None,
            read_only: false,
            only_configures: false,
            limits: ProgramLimits::default(),
            recover: None,
        }
    }

    /// Adds its variables to a command's environment. The launcher reads the file that [`ENVIRONMENT_FILE`]
    /// names.
    pub fn tell(&self, environment: &mut BTreeMap<String, String>) {
        environment.extend(self.environment.clone());
        if let Some(file) = &self.environment_file {
            environment.insert(ENVIRONMENT_FILE.to_owned(), file.display().to_string());
        }
    }
}

/// Passes the path of the environment file to the launcher. The program does not see this variable.
pub const ENVIRONMENT_FILE: &str = "TASUKI_ENVIRONMENT_FILE";

/// A floating IP address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingIpConfig {
    pub address: IpAddr,
    /// Prefix length; that of the network it belongs to when not given.
    pub prefix: u8,
    /// The interface (`ADDRESS%DEVICE`); by default the one that carries the subnet. `eth0:web` also sets a
    /// label, which needs feature level 6.
    pub device: Option<String>,
    /// A different address for individual servers.
    pub per_server: BTreeMap<ServerName, IpAddr>,
    /// Needs feature level 6.
    #[serde(default, skip_serializing_if = "AddressExtras::is_none")]
    pub extras: AddressExtras,
}

/// The escalation policy for a failed start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartFailurePolicy {
    /// Retries on the same server.
    pub retries: u32,
    /// Failovers that this resource may cause, per server.
    pub failovers: u32,
    /// When both are used up.
    pub last: FinalAction,
}

/// The escalation policy for a failed stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopFailurePolicy {
    pub retries: u32,
    /// When they are used up.
    pub last: FinalAction,
}

/// The last escalation step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FinalAction {
    /// Do nothing, and start no later resource.
    None,
    /// Stop Tasuki on this server, and with it all that it runs.
    Stop,
    /// Stop, then reboot the machine.
    StopAndReboot,
    /// Stop, then power the machine off.
    StopAndPowerOff,
    /// Reset the machine at once, without stopping anything first.
    Reset,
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

// Former names.
#[doc(hidden)]
pub use self::{DependencyTarget as Named, NotifyChannel as Outlet, NotifyFilter as Wanted};
