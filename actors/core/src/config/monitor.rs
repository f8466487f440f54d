//! The configuration of monitors: what they probe, how often, and how they recover from a failure.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use super::{FinalAction, TypedConfig};
use crate::{
    ids::{GroupName, ResourceName, ServerName},
    registry::Level,
    time::millis,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonitorConfig {
    pub comment: String,
    pub kind: MonitorKind,
    /// From the end of one probe to the start of the next.
    #[serde(with = "millis")]
    pub interval: Duration,
    /// The timeout for one probe.
    #[serde(with = "millis")]
    pub timeout: Duration,
    /// Consecutive failed probes that are tolerated before the monitor reports a failure.
    pub retries: u32,
    /// From the start of its target to the first probe.
    #[serde(with = "millis")]
    pub start_delay: Duration,
    pub timing: MonitorTiming,
    /// The resource that it watches: needed by `pid`, and for `while_active`.
    pub target: Option<ResourceName>,
    /// The nice value of its programs.
    pub nice: i8,
    /// The servers on which it runs; empty means all.
    pub servers: Vec<ServerName>,
    pub recovery: RecoveryConfig,
}

/// The kinds of monitor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum MonitorKind {
    /// The process of an asynchronous exec resource.
    Pid,
    /// Whether addresses answer an ICMP echo.
    Ip {
        /// All of them must answer.
        addresses: Vec<IpAddr>,
    },
    /// Whether any of several addresses answers.
    IpAny {
        /// One of them must answer.
        addresses: Vec<IpAddr>,
    },
    /// A program's exit code.
    Exec {
        /// Program and arguments.
        command: Vec<String>,
        /// By default Tasuki's own user.
        user: Option<String>,
        directory: Option<PathBuf>,
    },
    /// This server's replica of a mirrored disk (CLUSTERPRO's mdw).
    Mirror,
    /// The link between the replicas of a mirrored disk (CLUSTERPRO's mdnw).
    MirrorLink,
    /// Any other kind of probe, by name and values. Only the code that runs probes knows these kinds.
    Look(TypedConfig),
}

impl MonitorKind {
    /// The key among a probe's values that decides what follows from a degraded check.
    pub const ON_DEGRADED: &'static str = "on_degraded";
    /// Its value for "count it as a failure".
    pub const FAIL: &'static str = "fail";

    /// Whether a degraded or inconclusive check counts as a failure.
    #[must_use]
    pub fn fails_when_degraded(&self) -> bool {
        matches!(self, Self::Look(what) if what.text(Self::ON_DEGRADED) == Self::FAIL)
    }

    /// Its name in files and tables.
    #[must_use]
    pub fn type_name(&self) -> &str {
        match self {
            Self::Pid => "pid",
            Self::Ip { .. } | Self::IpAny { .. } => "ip",
            Self::Exec { .. } => "exec",
            Self::Mirror => "mirror",
            Self::MirrorLink => "mirror_link",
            Self::Look(what) => what.name.as_str(),
        }
    }

    /// The feature level that the registry needs to store it.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            Self::Pid
            | Self::Ip { addresses: _ }
            | Self::Exec { command: _, user: _, directory: _ }
            | Self::Mirror
            | Self::MirrorLink => Level::BASE,
            Self::IpAny { .. } => Level::PATIENCE,
            Self::Look(what) if self.fails_when_degraded() || what.values.contains_key("verify") => {
                Level::MAINTENANCE
            }
            Self::Look(_) => Level::TYPES,
        }
    }

    /// Whether it watches a mirrored disk.
    #[must_use]
    pub fn is_of_mirror(&self) -> bool {
        matches!(self, Self::Mirror | Self::MirrorLink)
    }

    /// Whether its target is external, so that it may fail on all servers alike. A failure then counts only
    /// if the probe succeeds on another server.
    #[must_use]
    pub fn is_outside(&self) -> bool {
        matches!(self, Self::Ip { .. } | Self::IpAny { .. })
    }
}

/// When a monitor is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MonitorTiming {
    /// From the node's start on.
    Always,
    /// While its target is online on this server.
    WhileActive,
}

/// A monitor's escalation policy: restarts, then failovers, then the final action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryConfig {
    pub target: RecoveryTarget,
    /// Restarts on the same server.
    pub restarts: u32,
    /// Failovers that this monitor may cause, per server.
    pub failovers: u32,
    /// When both are used up.
    pub last: FinalAction,
}

impl RecoveryConfig {
    /// Whether a failure triggers no action.
    #[must_use]
    pub fn is_nothing(&self) -> bool {
        self.restarts == 0 && self.failovers == 0 && self.last == FinalAction::None
    }
}

/// The resources that a monitor's recovery acts on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryTarget {
    /// A resource and its dependants.
    Resource(ResourceName),
    Group(GroupName),
    /// Every group on the server where the monitor failed.
    Cluster,
}
