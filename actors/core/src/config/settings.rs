//! Cluster-wide settings, networks and heartbeat paths.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use super::{FenceConfig, Notify, Telemetry, Votes};
use crate::{
    ids::{FenceName, NetworkName},
    time::millis,
    timing::Timing,
};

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
    /// The interval between probes for strays; zero turns them off, and `None` selects
    /// [the default](crate::group::strays::PROBE_INTERVAL). Needs feature level 14.
    #[serde(with = "millis::optional", default, skip_serializing_if = "Option::is_none")]
    pub probe_interval: Option<Duration>,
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
    /// Needs feature level 15.
    #[serde(default, skip_serializing_if = "Telemetry::is_off")]
    pub telemetry: Box<Telemetry>,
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
            probe_interval: None,
            startup_wait: Duration::from_secs(30),
            networks: BTreeMap::new(),
            heartbeats: Vec::new(),
            port: DEFAULT_PORT,
            heartbeat_port: DEFAULT_HEARTBEAT_PORT,
            votes: Votes::default(),
            fences: BTreeMap::new(),
            on_hang: OnHang::default(),
            notify: Box::default(),
            telemetry: Box::default(),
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
