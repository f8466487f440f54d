//! A resource's configuration: its kind and its escalation policies.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

use super::{AddressExtras, ExecConfig, MirrorDiskConfig, TypedConfig};
use crate::{
    ids::{ResourceName, ServerName, TypeName},
    time::millis,
};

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
    /// The response to an instance on a server that does not own it. `None` reports one, but allows for a check
    /// that is not local. Needs feature level 14.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_stray: Option<OnStray>,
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
            on_stray: None,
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

/// The response to an instance that runs on a server that does not own the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnStray {
    /// Report it as critical, and start no second instance.
    Report,
    /// The same, and stop it.
    Stop,
    /// Do not probe.
    Ignore,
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
