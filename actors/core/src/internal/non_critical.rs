//! Members with `critical = false`: they fail, retry and stop alone, and never move or hold up their group.
//!
//! The owner reports the group as online once its critical members are up, so the leader sees no failure to escalate.
//! A release still stops every member, and waits for each (R13).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    added_keys::{AddedKeys as _, ResourceKeys},
    added_state::Entry,
};
use crate::{
    config::{GroupConfig, MonitorConfig, RecoveryTarget, ResourceKind},
    ids::{GroupName, ResourceName},
    registry::{
        Level, State,
        state::{GroupEntry, ResourceReport, ResourceState},
    },
    types::Rank,
};

/// The non-critical members that an operator has stopped. They stay stopped when their group moves or restarts.
pub(crate) const STOPPED_MEMBERS: Entry<BTreeSet<ResourceName>> =
    Entry::new("@stopped-members", Level::POLICIES);

/// How the owner treats one member of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberPolicy {
    #[default]
    Critical,
    NonCritical,
    /// It is non-critical, and an operator has stopped it.
    Stopped,
}

/// The policy of every configured member of a group.
pub type MemberPolicies = BTreeMap<ResourceName, MemberPolicy>;

#[must_use]
pub fn member_policies(state: &State, config: &GroupConfig) -> MemberPolicies {
    let stopped = stopped_members(state);
    let policy = |name: &ResourceName| match (is_non_critical(state, name), stopped.contains(name)) {
        (false, _) => MemberPolicy::Critical,
        (true, false) => MemberPolicy::NonCritical,
        (true, true) => MemberPolicy::Stopped,
    };
    config.resources.keys().map(|name| (name.clone(), policy(name))).collect()
}

/// Like [`member_policies`]; empty for a group that is not configured.
#[must_use]
pub fn policies_of(state: &State, group: &GroupName) -> MemberPolicies {
    let config = state.groups.get(group).and_then(|entry| entry.config.as_ref());
    config.map(|config| member_policies(state, &config.value)).unwrap_or_default()
}

#[must_use]
pub fn is_non_critical(state: &State, resource: &ResourceName) -> bool {
    ResourceKeys::in_registry(&state.types, resource.as_str()).non_critical
}

/// The non-critical members whose stop has failed. While the stop is repeated, they keep the failure as their detail.
pub(crate) fn unstoppable_members<'a>(
    state: &'a State,
    group: &GroupName,
) -> impl Iterator<Item = &'a ResourceName> + use<'a> {
    let has_failed_stop = |report: &ResourceReport| match report.state {
        ResourceState::OfflineFailure => true,
        ResourceState::OfflinePending => !report.detail.is_empty(),
        _ => false,
    };
    let report = state.groups.get(group).and_then(GroupEntry::current_report);
    let members = report.into_iter().flat_map(|report| &report.value.resources);
    members
        .filter(move |(name, it)| has_failed_stop(it) && is_non_critical(state, name))
        .map(|(name, _)| name)
}

pub(crate) fn stopped_members(state: &State) -> BTreeSet<ResourceName> {
    STOPPED_MEMBERS.get(state, None).unwrap_or_default()
}

/// Only a program may. Addresses and disks come first in the default order, and the rules for lost links and lost disks
/// act on the whole group. A health port and a promoted role say where the group's service is.
#[must_use]
pub fn may_be_non_critical(kind: &ResourceKind) -> bool {
    kind.facts().rank == Rank::Program
        && !(kind.is_health_port() || kind.moves_address() || kind.promotes().is_some())
}

/// Whether a monitor's result is about a non-critical member, and therefore says nothing about the group's service.
pub(crate) fn checks_non_critical(state: &State, monitor: &MonitorConfig) -> bool {
    match &monitor.target {
        Some(target) => is_non_critical(state, target),
        None => recovers_non_critical(state, monitor),
    }
}

pub(crate) fn recovers_non_critical(state: &State, monitor: &MonitorConfig) -> bool {
    matches!(&monitor.recovery.target, RecoveryTarget::Resource(target) if is_non_critical(state, target))
}
