//! Decides whether a failed probe may be the effect of a configuration change that a group was applying.
//!
//! A monitor gets its new configuration at once, while its group needs time to change an address or start a resource.

use std::collections::BTreeMap;

use super::lifecycle::Lifecycle;
use crate::{
    config::{GroupConfig, MonitorConfig, RecoveryTarget},
    ids::{GroupName, Revision, ServerName},
    registry::{State, state::ResourceState},
    time::Timestamp,
};

/// The last configuration that a group has finished applying on its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedConfig {
    pub revision: Revision,
    /// When the change was complete; `None` for the configuration that the ownership began with.
    pub at: Option<Timestamp>,
}

/// Whether a critical resource is starting or stopping. A wait for a missing link does not count, since it may never end.
#[must_use]
pub fn is_in_transition(lifecycle: &Lifecycle) -> bool {
    let is_pending = |state| matches!(state, ResourceState::OnlinePending | ResourceState::OfflinePending);
    lifecycle.lack().is_none()
        && lifecycle.resources().any(|(name, state, _)| is_pending(state) && !lifecycle.is_non_critical(name))
}

/// Whether a group of `server` that the monitor watches or recovers has been applying a change at any time since
/// `probe_began`. That includes a change in the registry that the group has not seen yet, unless a release or
/// maintenance defers it, which may last for hours.
#[must_use]
pub fn overlaps_change(
    state: &State,
    server: &ServerName,
    applied: &BTreeMap<GroupName, AppliedConfig>,
    monitor: &MonitorConfig,
    probe_began: Timestamp,
) -> bool {
    applied.iter().any(|(name, applied)| {
        let name = state.current_name(name);
        let Some(group) = state.groups.get(name) else { return false };
        let (Some(config), ownership) = (&group.config, &group.ownership.value) else { return false };
        (config.modified != applied.revision || applied.at.is_some_and(|at| at >= probe_began))
            && ownership.owner.as_ref() == Some(server)
            && ownership.release.is_none()
            && !state.is_unmanaged(name)
            && concerns(monitor, name, &config.value)
    })
}

fn concerns(monitor: &MonitorConfig, name: &GroupName, group: &GroupConfig) -> bool {
    let recovers = match &monitor.recovery.target {
        RecoveryTarget::Resource(resource) => group.resources.contains_key(resource),
        RecoveryTarget::Group(target) => target == name,
        RecoveryTarget::Cluster => true,
    };
    recovers || monitor.target.as_ref().is_some_and(|target| group.resources.contains_key(target))
}
