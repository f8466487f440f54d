//! The status of one group, from its entry in the registry.

use std::sync::Arc;

use tasuki_core::{
    config::Startup,
    events::Placement,
    ids::{GroupName, ResourceName},
    reason::Reason,
    registry::{
        Author, Change, Key, State,
        state::{GroupEntry, GroupReport, GroupState, Ownership, ResourceState, Target},
    },
    time::WallTime,
    types::PROMOTED,
};

use super::{GroupStatus, ResourceStatus};
use crate::{
    monitors,
    wording::{self, say, worded},
};

/// One group.
#[must_use]
pub fn group(name: &GroupName, entry: &GroupEntry) -> GroupStatus {
    let ownership = &entry.ownership.value;
    let report = current_report(entry);
    let (state, since) = group_state(entry);
    let vacate = ownership.release.as_ref().or(ownership.vacated.as_ref());
    let config = entry.config.as_ref().map(|config| &config.value);
    let mut resources: Vec<ResourceStatus> = config.map_or_else(Vec::new, |config| {
        let unreported =
            if ownership.owner.is_some() { ResourceState::Unknown } else { ResourceState::Offline };
        config
            .resources
            .iter()
            .map(|(resource, config)| {
                let reported = report.and_then(|report| report.resources.get(resource));
                ResourceStatus {
                    name: resource.clone(),
                    kind: config
                        .type_name
                        .as_ref()
                        .map_or_else(|| config.kind.type_name().to_owned(), ToString::to_string),
                    state: reported.map_or(unreported, |reported| reported.state),
                    detail: reported.map_or_else(String::new, |reported| reported.detail.clone()),
                    since: reported.map(|reported| reported.since),
                    at_lease_end: None,
                }
            })
            .collect()
    });
    // Also show running resources that are no longer configured.
    for (resource, reported) in report.iter().flat_map(|report| &report.resources) {
        if !resources.iter().any(|known| known.name == *resource) {
            resources.push(ResourceStatus {
                name: resource.clone(),
                kind: "(not configured)".to_owned(),
                state: reported.state,
                detail: reported.detail.clone(),
                since: Some(reported.since),
                at_lease_end: None,
            });
        }
    }
    let mut failed_at: Vec<WallTime> =
        entry.failures.value.history.values().flatten().map(|failure| failure.at).collect();
    failed_at.sort();
    GroupStatus {
        name: name.clone(),
        state,
        target: entry.target.value,
        server: ownership.owner.clone(),
        since,
        epoch: ownership.epoch,
        home: config.and_then(|config| config.servers.first().cloned()),
        releasing: ownership.release.is_some(),
        next: vacate.and_then(|vacate| vacate.to.clone()),
        reason: failure_reason(state, report, &resources)
            .or_else(|| why_not_started(entry))
            .or_else(|| placement_reason(ownership)),
        resources,
        monitors: Vec::new(),
        failed_at,
        failover_delay_ms: None,
        exempt: false,
        waits_for_server: false,
        retained_on: ownership.retained_on().cloned(),
        maintenance: false,
        maintenance_until: None,
        restarting: None,
    }
}

/// One group, including what it is waiting for.
#[must_use]
pub fn group_in(state: &State, name: &GroupName, entry: &GroupEntry) -> GroupStatus {
    let mut plain = crate::drift::add_to_group(state, group(name, entry).with_lease_expiry(state, entry));
    let replication = replication_status(state, entry, &plain);
    for one in plain.resources.iter_mut().filter(|one| one.detail.is_empty()) {
        if state.is_promoted(entry, &one.name) {
            one.detail = PROMOTED.to_owned();
        }
    }
    let waits = unmet_requirement(state, name, entry)
        .map(|(resource, what)| say!("{resource} waits: {what}", resource, what));
    let maintenance = state.maintenance_of(name);
    (plain.maintenance, plain.maintenance_until) = (maintenance.is_some(), maintenance.and_then(|m| m.until));
    plain.restarting = state.member_restart(name).map(|request| request.value.resource.clone());
    let operator_note = operator_reason(state, name, entry);
    let reason = plain.reason.map(|reason| match operator_note {
        Some(operator_note) => format!("{reason}: {operator_note}"),
        None => reason,
    });
    let blocker =
        waits.or_else(|| state.wait_for_others(name)).or_else(|| crate::rules::start_blocker(state, entry));
    GroupStatus { reason: blocker.or(replication).or(reason), ..plain }
}

/// The status that the agent of a running promotable instance reports, such as its lag. It says more than the reason
/// for the instance's placement, unless its server is gone.
fn replication_status(state: &State, entry: &GroupEntry, group: &GroupStatus) -> Option<String> {
    let [instance] = group.resources.as_slice() else { return None };
    let is_promotable = entry.config.as_ref()?.value.resources.get(&instance.name)?.kind.is_promotable();
    let is_current = group.state == GroupState::Online && !group.releasing && group.retained_on.is_none();
    let detail = (is_promotable && is_current && !instance.detail.is_empty()).then_some(&instance.detail)?;
    let position = crate::postgresql::position(state, instance.name.as_str(), group.server.as_ref()?);
    Some(position.map_or_else(|| detail.clone(), |position| format!("{detail} ({position})")))
}

/// The operator's reason for the request that led to the group's current placement.
fn operator_reason<'a>(state: &'a State, name: &GroupName, entry: &GroupEntry) -> Option<&'a str> {
    let ownership = &entry.ownership.value;
    let vacate = ownership.release.as_ref().or(ownership.vacated.as_ref()).map(|vacate| &vacate.reason);
    let reason = vacate.or(ownership.assigned.as_ref().map(|assigned| &assigned.reason))?;
    let (Reason::OperatorStarted { by }
    | Reason::OperatorStopped { by }
    | Reason::OperatorMoved { by }
    | Reason::OperatorRestarted { by }) = reason
    else {
        return None;
    };
    let of_this = |change: &&Arc<Change>| {
        matches!(&change.author, Author::Operator(_) if change.author.to_string() == *by)
            && change.keys.iter().any(|key| matches!(key, Key::Target(of) | Key::Ownership(of) if of == name))
    };
    state.history.iter().rev().find(of_this)?.reason.as_deref()
}

/// The external requirement of a group that its owner lacks.
pub(crate) fn unmet_requirement<'a>(
    state: &'a State,
    name: &GroupName,
    entry: &GroupEntry,
) -> Option<(&'a ResourceName, &'a str)> {
    let missing = &state.lacking.get(name)?.value;
    let owner =
        entry.ownership.value.owner.as_ref().filter(|_| missing.epoch == entry.ownership.value.epoch)?;
    Some((&missing.resource, missing.servers.get(owner)?.as_deref()?))
}

/// One group with its monitors.
#[must_use]
pub fn group_with_monitors(state: &State, name: &GroupName, entry: &GroupEntry) -> GroupStatus {
    GroupStatus { monitors: monitors::of_group(state, name, entry), ..group_in(state, name, entry) }
}

/// The current owner's report. Reports from earlier epochs are ignored.
pub(crate) fn current_report(entry: &GroupEntry) -> Option<&GroupReport> {
    let report = &entry.report.as_ref()?.value;
    let ownership = &entry.ownership.value;
    let current = ownership.owner.as_ref() == Some(&report.server) && report.epoch == ownership.epoch;
    current.then_some(report)
}

pub(crate) fn group_state(entry: &GroupEntry) -> (GroupState, WallTime) {
    let ownership = &entry.ownership;
    if ownership.value.owner.is_none() {
        return (GroupState::Offline, ownership.at);
    }
    let Some(report) = current_report(entry) else {
        let state = if ownership.value.release.is_some() {
            GroupState::OfflinePending
        } else {
            GroupState::OnlinePending
        };
        return (state, ownership.at);
    };
    let reported_at = entry.report.as_ref().map_or(ownership.at, |item| item.at);
    let since = match report.state {
        // The group has been online since its last resource started, regardless of later reports, and of
        // non-critical members that are down.
        GroupState::Online => {
            let is_up = |state| {
                matches!(state, ResourceState::Online | ResourceState::Intermediate | ResourceState::Unknown)
            };
            report.resources.values().filter(|r| is_up(r.state)).map(|r| r.since).max().unwrap_or(reported_at)
        }
        _ => reported_at,
    };
    (report.state, since)
}

/// Why a group is in Error. The failed resource takes precedence over the reason for the placement.
fn failure_reason(
    state: GroupState,
    report: Option<&GroupReport>,
    resources: &[ResourceStatus],
) -> Option<String> {
    // A resource that failed a monitor may still be running.
    let found = report.and_then(|report| report.failed.as_ref()).map(|failed| &failed.resource);
    let failed = resources.iter().filter(|_| state == GroupState::Error).find(|resource| {
        matches!(resource.state, ResourceState::OnlineFailure | ResourceState::OfflineFailure)
            || found == Some(&resource.name)
    })?;
    Some(say!("resource {resource}: {detail}", resource = failed.name, detail = failed.detail))
}

/// Why a group has not started with the cluster. The registry stores that start as the reason of every new group, even
/// of one that stays offline.
pub(crate) fn why_not_started(entry: &GroupEntry) -> Option<String> {
    let (ownership, config) = (&entry.ownership.value, &entry.config.as_ref()?.value);
    let is_start =
        matches!(ownership.vacated.as_ref()?.reason, Reason::ClusterStarted | Reason::ServerStarted { .. });
    if !is_start || ownership.owner.is_some() {
        return None;
    }
    match (config.enabled, entry.target.value, config.startup) {
        (false, ..) => Some(say!("it is disabled")),
        (true, Target::Online, _) => None,
        (true, Target::Offline, Startup::Never) => {
            Some(say!("it is configured not to start with the cluster"))
        }
        (true, Target::Offline, _) => Some(say!("its desired state is offline")),
    }
}

fn placement_reason(ownership: &Ownership) -> Option<String> {
    let vacate = ownership.release.as_ref().or(ownership.vacated.as_ref()).map(|v| &v.reason);
    let reason = vacate.or(ownership.assigned.as_ref().map(|a| &a.reason))?;
    Some(match (&ownership.release, &ownership.owner) {
        (Some(_), _) => worded(reason),
        (None, Some(_)) => reason.in_the_past(Placement::Arrived, wording::current()),
        (None, None) => reason.in_the_past(Placement::Left, wording::current()),
    })
}
