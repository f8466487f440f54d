//! The events and actions of the group lifecycle state machine.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    config::{GroupConfig, ResourceKind},
    ids::{MonitorName, ResourceName},
    registry::state::FailureKind,
};

/// Input of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The lease is held and the resources have been probed (R6).
    Begin {
        /// The resources found running, which are adopted.
        running: BTreeSet<ResourceName>,
    },
    /// The group's configuration has changed.
    Configured(Box<GroupConfig>),
    /// The registry wants the group released.
    Release,
    Started(ResourceName),
    StartFailed(ResourceName, String),
    /// A start failed, and retrying on this server is useless.
    Unfit(ResourceName, String),
    /// A start failed, and would fail on every server as it is configured.
    Misconfigured(ResourceName, String),
    Stopped(ResourceName),
    StopFailed(ResourceName, String),
    /// The agent has reloaded the resource with this configuration.
    Reloaded(ResourceName, Box<ResourceKind>),
    /// The addresses of a running listener have changed.
    OtherAddresses(ResourceName),
    /// A running resource needs a restart to apply a change.
    LearnsByAStart(ResourceName),
    /// A running resource exited unexpectedly.
    Ended(ResourceName, String),
    /// A check of a resource that is up has answered; the text is its STATE_DETAILS.
    Checked(ResourceName, CheckedState, String),
    /// An external prerequisite, such as a link or an interface, is missing, or is back (`None`). A running
    /// resource stays up, and a start continues when it can.
    Missing(ResourceName, Option<String>),
    /// A monitor whose recovery target is here reports a failure. Repeated while the failure lasts.
    Found {
        monitor: MonitorName,
        /// The resources to recover. The failure is attributed to the first.
        resources: Vec<ResourceName>,
        why: String,
        /// The monitor's restart limit on one server.
        restarts: u32,
        /// The failure is independent of the group's resources (a link, for example), and holds until the
        /// monitor clears it.
        stands: bool,
    },
    /// A monitor's failure has cleared.
    Mended {
        monitor: MonitorName,
    },
    /// An isolation (R43) or a maintenance has ended. It counts as no failure.
    Resumed {
        /// The resources that did not survive it.
        stopped: BTreeSet<ResourceName>,
        isolated_for: Duration,
    },
    /// An operator restarts this resource, with its dependants. It counts as no failure.
    Restart(ResourceName),
    /// An operator has reset the failure counters.
    Reset,
    /// Runs the timers: retries, deadlines and the reset of counters.
    Tick,
}

/// The result of a running resource's check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckedState {
    Online,
    /// Running, but not in service. Needs no recovery.
    Intermediate,
    /// The check was inconclusive. Needs no recovery.
    Unknown,
    /// It has failed or ended.
    Failed(String),
}

/// Output of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Start(ResourceName),
    /// Stop this resource; a start that is under way is abandoned.
    Stop(ResourceName),
    /// Ask the agent of this running resource to reload its configuration.
    Reload(ResourceName),
    /// Report the group's state to the registry.
    Report,
    /// Count a retry in the registry.
    CountRetry(ResourceName, FailureKind),
    /// Count a restart that a monitor asked for.
    CountRestart {
        monitor: MonitorName,
        /// The resource that the failure is attributed to.
        resource: ResourceName,
    },
    /// Reset the counters of this resource and of these monitors.
    Steady {
        resource: ResourceName,
        monitors: Vec<MonitorName>,
    },
    /// The back-off after the last escalation step is over: restart the escalation, so that every server is
    /// tried again.
    ClimbAnew(ResourceName),
    /// Report that an external prerequisite of this resource is missing, or is back (`None`).
    Lacks(ResourceName, Option<String>),
    /// Everything is offline: the group may be released.
    Released,
}
