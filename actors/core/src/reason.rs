//! The reasons for decisions, which are stored in the log with them. The `Display` text of each is the stored
//! sentence of its event.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    events::{Event, Placement, kinds},
    ids::{GroupName, MonitorName, PoolName, ResourceName, ServerName},
    time::millis,
    wording::{Worded, Wording, display_stable},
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

    /// Why a group has arrived on its server, or has left it.
    #[must_use]
    pub fn in_the_past(&self, placement: Placement, wording: Wording) -> String {
        self.event().worded_in_the_past(placement, wording)
    }

    pub(crate) fn event(&self) -> Event {
        match self {
            Self::ClusterStarted => kinds::cluster_starting(),
            Self::OperatorStarted { by } => kinds::operator_started(by),
            Self::OperatorStopped { by } => kinds::operator_stopped(by),
            Self::OperatorMoved { by } => kinds::operator_moved(by),
            Self::OperatorRestarted { by } => kinds::operator_restarted(by),
            Self::ServerGone { server } => kinds::owner_lost(server),
            Self::ServerLeaving { server } => kinds::owner_leaving(server),
            Self::ClusterStopping => kinds::cluster_stopping(),
            Self::StartFailed { resource, server } => kinds::start_failed(resource, server),
            Self::ResourceFailed { resource, server } => kinds::resource_failed(resource, server),
            Self::HomeIsBack { server } => kinds::home_returned(server),
            Self::StillWanted => kinds::still_wanted(),
            Self::NotConfigured => kinds::not_configured(),
            Self::MonitorFound { monitor, server } => kinds::check_failed(monitor, server),
            Self::FailedTooOften { resource, server } => kinds::failed_too_often(resource, server),
            Self::DependencyStopped { on } => kinds::dependency_stopped(on),
            Self::PulledUp { by } => kinds::dependency_started(by),
            Self::NeededBy { group } => kinds::needed_by(group),
            Self::PoolChanged { server } => kinds::pool_left(server),
            Self::PoolsFilled { pools } => {
                kinds::pools_rebalanced(pools.iter().map(PoolName::as_str).collect::<Vec<_>>().join(", "))
            }
            Self::ServerJoined { server, avoids } => kinds::can_run_apart(server, avoids),
            Self::ServerStarted { server } => kinds::owner_started(server),
            Self::LeaseRanOut { silent } => kinds::lease_expired(silent.as_millis()),
            Self::SaidSo => kinds::clean_shutdown(),
            Self::Fenced { server, by } if by.is_empty() => kinds::confirmed_off(server),
            Self::Fenced { server, by } => kinds::fenced_by(server, by),
            Self::Lacks { resource, server } => kinds::network_lost(resource, server),
            Self::InstanceStopped { on } => kinds::instance_stopped(on),
            Self::ServerOnStandby { server } => kinds::owner_on_standby(server),
            Self::MaintenanceOver => kinds::maintenance_over(),
            Self::RuleUnmet { group, unmet } => kinds::rule_unmet(group, unmet),
            Self::AttributeUnchanged => kinds::attribute_unchanged(),
            Self::StandbyOver => kinds::standby_over(),
            Self::SuspensionOver => kinds::suspension_over(),
            #[cfg(not(feature = "level-1"))]
            Self::Said { text } => Event::text(text),
        }
    }
}

display_stable!(Reason);

impl Worded for Reason {
    fn worded(&self, wording: Wording) -> String {
        self.event().worded(wording)
    }
}
