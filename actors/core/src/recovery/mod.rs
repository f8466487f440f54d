//! Recovery from failures. Thresholds come from the configuration, and counters are in the registry.
//!
//! One escalation policy covers every failure:
//!
//! | failure | local retries | failovers | when both are used up |
//! |---|---|---|---|
//! | a start, or a running resource | `on_start_failure.retries` | `.failovers` | `.last` |
//! | too many within FAILURE_INTERVAL | no | no | nothing: it stays `Online Failure` |
//! | a start that is misconfigured for every server | no | no | the same |
//! | a stop | `on_stop_failure.retries` | never: it may still run | `.last` |
//! | a monitor | `recovery.restarts` | `.failovers` | `.last` |
//! | the server | no | at once, uncounted, unless the group's failover is manual | – |
//!
//! The owner performs local retries ([`crate::group::lifecycle`]), and the leader the later steps
//! ([`escalation::escalate`], called by placement). Retries and failovers are counted per server. They are reset
//! when the resource has been up for UPTIME_THRESHOLD, or by an operator. A monitor's steps slow down while they
//! do not help ([`pace`]).
//!
//! If the final action is `none`, the owner retries after a back-off ([`backoff`]), and the escalation starts
//! again. It does not after FAILURE_THRESHOLD, with which the operator asked for recovery to end, nor after a
//! configuration error, which needs a new configuration.

use crate::{
    config::{FinalAction, StartFailurePolicy},
    ids::ServerName,
    reason::Reason,
    registry::{
        State,
        command::Charge,
        state::{FailedResource, FailureCount, FailureKind, GroupEntry},
    },
};

pub mod backoff;
pub mod escalation;
pub mod pace;

/// The policy for a failure: that of the monitor that detected it, or else the resource's own.
#[must_use]
pub fn policy(state: &State, entry: &GroupEntry, failed: &FailedResource) -> StartFailurePolicy {
    let nothing = StartFailurePolicy { retries: 0, failovers: 0, last: FinalAction::None };
    let resource = entry.config.as_ref().and_then(|config| config.value.resources.get(&failed.resource));
    match failed.kind {
        FailureKind::TooOften | FailureKind::Misconfigured => nothing,
        FailureKind::Stop => resource.map_or(nothing, |r| StartFailurePolicy {
            retries: r.on_stop_failure.retries,
            failovers: 0,
            last: r.on_stop_failure.last,
        }),
        FailureKind::Start | FailureKind::Ended | FailureKind::Found => {
            let monitor = failed.monitor.as_ref().and_then(|name| state.monitors.get(name));
            match monitor.map(|monitor| &monitor.config.value.recovery) {
                Some(rules) => StartFailurePolicy {
                    retries: rules.restarts,
                    failovers: rules.failovers,
                    last: rules.last,
                },
                // The monitor was removed from the configuration.
                None if failed.kind == FailureKind::Found => nothing,
                None => resource.map_or(nothing, |r| r.on_start_failure),
            }
        }
    }
}

/// The retries and failovers used for a failure on a server.
#[must_use]
pub fn count(entry: &GroupEntry, failed: &FailedResource, server: &ServerName) -> FailureCount {
    let failures = &entry.failures.value;
    failed
        .monitor
        .as_ref()
        .map_or_else(|| failures.of(&failed.resource, server), |monitor| failures.of_monitor(monitor, server))
}

/// The counter that a failover is charged to.
#[must_use]
pub fn charge(failed: &FailedResource) -> Charge {
    failed.monitor.clone().map_or_else(|| Charge::Resource(failed.resource.clone()), Charge::Monitor)
}

/// The reason recorded for a failover or a final action.
#[must_use]
pub fn reason(failed: &FailedResource, server: &ServerName) -> Reason {
    let (resource, server) = (failed.resource.clone(), server.clone());
    match (failed.kind, &failed.monitor) {
        (FailureKind::TooOften, _) => Reason::FailedTooOften { resource, server },
        (_, Some(monitor)) => Reason::MonitorFound { monitor: monitor.clone(), server },
        (FailureKind::Start | FailureKind::Misconfigured, None) => Reason::StartFailed { resource, server },
        (_, None) => Reason::ResourceFailed { resource, server },
    }
}

// Former names.
#[doc(hidden)]
pub use self::{backoff as pause, escalation as ladder};

#[cfg(test)]
mod tests;
