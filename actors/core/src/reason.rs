//! The reasons for decisions, which are stored in the log with them. Their `Display` texts are stored in the
//! history, so they must be the same in every version.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{GroupName, MonitorName, PoolName, ResourceName, ServerName},
    time::millis,
};

/// Why a group starts, moves, stops or stays.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "why", rename_all = "snake_case")]
pub enum Reason {
    /// The cluster has started and the group starts with it.
    ClusterStarted,
    /// An operator asked for the group to start.
    OperatorStarted { by: String },
    /// An operator asked for the group to stop.
    OperatorStopped { by: String },
    /// An operator asked for the group to move.
    OperatorMoved { by: String },
    /// Its server is gone.
    ServerGone { server: ServerName },
    /// Its server is being shut down.
    ServerLeaving { server: ServerName },
    /// The cluster is being shut down.
    ClusterStopping,
    /// A resource did not start there.
    StartFailed { resource: ResourceName, server: ServerName },
    /// A resource ended there and could not be kept running.
    ResourceFailed { resource: ResourceName, server: ServerName },
    /// Its home server is back.
    HomeIsBack { server: ServerName },
    /// Its owner released it, and its desired state is still online.
    StillWanted,
    /// The configuration no longer has it, or no longer allows that server.
    NotConfigured,
    /// A health check failed there, and restarts did not help.
    MonitorFound { monitor: MonitorName, server: ServerName },
    /// A resource failed too often within its interval.
    FailedTooOften { resource: ResourceName, server: ServerName },
    /// A dependency is stopping or has stopped.
    DependencyStopped { on: GroupName },
    /// It restarts with a dependency.
    PulledUp { by: GroupName },
    /// A dependant is starting.
    NeededBy { group: GroupName },
    /// Its server is in none of its pools any more.
    PoolChanged { server: ServerName },
    /// Server pools are filled by importance.
    PoolsFilled {
        /// The pools that change.
        pools: Vec<PoolName>,
    },
    /// A server joined, so the group need no longer share its server with one that it should avoid.
    ServerJoined {
        server: ServerName,
        /// The group that it avoids.
        avoids: GroupName,
    },
    /// The server that it is bound to has started.
    ServerStarted { server: ServerName },
    /// A server sent no lease request for the whole takeover wait.
    LeaseRanOut {
        /// How long it has been silent.
        #[serde(with = "millis")]
        silent: Duration,
    },
    /// The server reported a clean stop.
    SaidSo,
    /// A server was fenced.
    Fenced {
        server: ServerName,
        /// By which devices; empty when an operator confirmed it.
        by: String,
    },
    /// An external prerequisite of a resource is missing there, but not elsewhere. Needs level 3.
    Lacks { resource: ResourceName, server: ServerName },
    /// Its server is on standby. Needs level 5 of the registry.
    ServerOnStandby { server: ServerName },
    /// The time for which a server was put on standby is over. Needs level 5 of the registry.
    StandbyOver,
    /// The time for which a monitor was suspended is over. Needs level 5 of the registry.
    SuspensionOver,
    /// The instance that it promotes does not run there any more. Needs level 6 of the registry.
    InstanceStopped { on: GroupName },
    /// Its server does not meet a requirement of this group, or of one that it moves with. Needs level 14.
    RuleUnmet { group: GroupName, unmet: String },
    /// The leader confirms an attribute's value that its agent has not repeated. Needs level 14.
    AttributeUnchanged,
    /// An operator asked for a restart of the group, or of one that it depends on. Needs level 14.
    OperatorRestarted { by: String },
    /// The time for which a group was put in maintenance is over. Needs level 14.
    MaintenanceOver,
    /// An operator's free-text reason. Needs level 2.
    #[cfg(not(feature = "level-1"))]
    Said { text: String },
}

impl Reason {
    /// A free-text reason; `None` if this build's level has none.
    #[must_use]
    #[cfg(not(feature = "level-1"))]
    pub fn said(text: String) -> Option<Self> {
        Some(Self::Said { text })
    }

    /// Always `None`: this build's level has no free-text reasons.
    #[must_use]
    #[cfg(feature = "level-1")]
    pub fn said(_: String) -> Option<Self> {
        None
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterStarted => f.write_str("the group starts with the cluster"),
            Self::OperatorStarted { by } => write!(f, "{by} started it"),
            Self::OperatorStopped { by } => write!(f, "{by} stopped it"),
            Self::OperatorMoved { by } => write!(f, "{by} moved it"),
            Self::ServerGone { server } => write!(f, "its server {server} is gone"),
            Self::ServerLeaving { server } => write!(f, "its server {server} is shutting down"),
            Self::ClusterStopping => f.write_str("the cluster is shutting down"),
            Self::StartFailed { resource, server } => {
                write!(f, "resource {resource} did not start on {server}")
            }
            Self::ResourceFailed { resource, server } => {
                write!(f, "resource {resource} failed on {server}")
            }
            Self::HomeIsBack { server } => write!(f, "its home server {server} is back"),
            Self::StillWanted => f.write_str("it is wanted online and nobody runs it"),
            Self::NotConfigured => f.write_str("the configuration no longer places it there"),
            Self::MonitorFound { monitor, server } => {
                write!(f, "monitor {monitor} found it failed on {server}")
            }
            Self::FailedTooOften { resource, server } => {
                write!(f, "resource {resource} failed too often on {server}")
            }
            Self::DependencyStopped { on } => write!(f, "{on}, which it depends on, is not up there"),
            Self::PulledUp { by } => write!(f, "{by}, which it depends on, has started"),
            Self::NeededBy { group } => write!(f, "{group} needs it"),
            Self::PoolChanged { server } => write!(f, "{server} is in none of its server pools any more"),
            Self::PoolsFilled { pools } => {
                let pools: Vec<&str> = pools.iter().map(PoolName::as_str).collect();
                write!(f, "server pools {} are filled by importance", pools.join(", "))
            }
            Self::ServerJoined { server, avoids } => {
                write!(f, "{server} has joined, and it need not share a server with {avoids}")
            }
            Self::ServerStarted { server } => write!(f, "it starts with its server {server}"),
            Self::LeaseRanOut { silent } => {
                write!(f, "no lease request for {} ms", silent.as_millis())
            }
            Self::SaidSo => f.write_str("it said that it has stopped"),
            Self::Fenced { server, by } if by.is_empty() => {
                write!(f, "an operator confirmed that {server} is off")
            }
            Self::Fenced { server, by } => write!(f, "{server} was fenced by {by}"),
            Self::Lacks { resource, server } => {
                write!(f, "what {resource} needs of the outside is missing on {server}, and not elsewhere")
            }
            Self::InstanceStopped { on } => write!(f, "{on}, which it promotes, does not run there any more"),
            Self::ServerOnStandby { server } => write!(f, "its server {server} is on standby"),
            Self::OperatorRestarted { by } => write!(f, "{by} restarted it"),
            Self::MaintenanceOver => f.write_str("the maintenance period ended"),
            Self::RuleUnmet { group, unmet } => write!(f, "{group} requires {unmet}"),
            Self::AttributeUnchanged => f.write_str("the value has not changed since its agent set it"),
            Self::StandbyOver => f.write_str("its time on standby is over"),
            Self::SuspensionOver => f.write_str("the time for which it was suspended is over"),
            #[cfg(not(feature = "level-1"))]
            Self::Said { text } => f.write_str(text),
        }
    }
}
