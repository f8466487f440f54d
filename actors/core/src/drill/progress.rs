//! Derives from the registry how far a drill has come, and whether anything else has gone wrong.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::record::{Drill, DrillFault};
use crate::{
    config::instances::resource_of,
    ids::{GroupName, ResourceName, ServerName},
    membership::fencing::is_withheld,
    reason::Reason,
    registry::{
        State,
        fencing::FencingState,
        mirror::volumes_of,
        state::{ClusterMode, FailureKind, GroupEntry, GroupState, ServerMode, Target},
    },
};

/// The state of a drill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillProgress {
    pub injected: bool,
    /// The killed resources that have not come online again.
    pub not_restarted: Vec<ResourceName>,
    /// The drilled server is up, and can take groups.
    pub server_ready: bool,
    pub groups: Vec<DrilledGroup>,
    /// The groups have been taken over or restarted, and are online.
    pub recovered: bool,
    /// The groups that can move back now.
    pub movable: Vec<GroupName>,
    /// The server is ready, and every group is online where it was, with its mirrors in sync.
    pub restored: bool,
    /// What has gone wrong besides the fault.
    pub trouble: Option<String>,
    /// The trouble forbids further moves: a server has failed, or an operator has intervened.
    pub hands_off: bool,
}

/// A group that a drill affects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrilledGroup {
    pub group: GroupName,
    /// Its server before the drill.
    pub home: ServerName,
    pub server: Option<ServerName>,
    pub state: GroupState,
}

/// `silent` lists the servers that have not been heard for a takeover wait. Without a quorum the registry cannot
/// record their loss.
#[must_use]
pub fn progress(state: &State, drill: &Drill, silent: &BTreeSet<ServerName>) -> DrillProgress {
    let entries =
        || drill.groups.iter().filter_map(|(name, before)| Some((name, before, state.groups.get(name)?)));
    let groups: Vec<DrilledGroup> = entries()
        .map(|(name, before, entry)| DrilledGroup {
            group: name.clone(),
            home: before.server.clone(),
            server: entry.ownership.value.owner.clone(),
            state: state_of(entry),
        })
        .collect();
    let not_restarted = drill.not_restarted(state);
    let has_recovered = entries().all(|(name, before, entry)| {
        let may_wait = *name != drill.group && resource_of(name).is_some();
        let must_leave = drill.fault != DrillFault::Service && before.server == drill.server;
        may_wait || is_online(entry) && (!must_leave || entry.ownership.value.epoch > before.epoch)
    });
    let server_ready = state.presence(&drill.server).is_some_and(|p| p.up && p.revoked.is_none())
        && !is_withheld(state, &drill.server)
        && !silent.contains(&drill.server);
    let is_home = |one: &DrilledGroup| one.server.as_ref() == Some(&one.home);
    let in_motion = groups.iter().any(|one| {
        matches!(one.state, GroupState::OnlinePending | GroupState::OfflinePending | GroupState::Unknown)
    });
    let movable = groups.iter().filter(|one| {
        server_ready && !in_motion && one.server.is_some() && !is_home(one) && is_in_sync(state, &one.group)
    });
    let is_restored =
        |one: &DrilledGroup| is_home(one) && one.state == GroupState::Online && is_in_sync(state, &one.group);
    let serious = cluster_trouble(state, drill, silent);
    DrillProgress {
        injected: drill.injected.is_some(),
        server_ready,
        recovered: drill.injected.is_some() && has_recovered && not_restarted.is_empty(),
        movable: movable.map(|one| one.group.clone()).collect(),
        restored: server_ready && not_restarted.is_empty() && groups.iter().all(is_restored),
        hands_off: serious.is_some(),
        trouble: serious.or_else(|| group_trouble(state, drill)),
        not_restarted,
        groups,
    }
}

/// A failure of a server, or an operator's intervention.
fn cluster_trouble(state: &State, drill: &Drill, silent: &BTreeSet<ServerName>) -> Option<String> {
    if state.config_revision() > drill.id {
        return Some("the configuration was changed".to_owned());
    }
    if state.cluster_mode() != ClusterMode::Running {
        return Some("the cluster was suspended or shut down".to_owned());
    }
    let mut servers = state.servers.iter().filter_map(|(name, entry)| {
        let presence = state.presence(name)?;
        let is_drilled = *name == drill.server && drill.fault.loses_server() && drill.injected.is_some();
        let is_lost = entry.config.value.role.runs_groups() && (!presence.up || presence.started > drill.id);
        let fencing = entry.fencing.as_ref().filter(|fencing| fencing.modified > drill.id);
        let what = match () {
            () if fencing.is_some_and(|fencing| fencing.value.state == FencingState::Failed) => {
                "could not be fenced"
            }
            () if entry.standby.as_ref().is_some_and(|standby| standby.modified > drill.id) => {
                "was put on standby"
            }
            () if presence.mode != ServerMode::Active => "is shutting down",
            () if is_drilled => return None,
            () if is_lost => "was lost or has restarted",
            () if silent.contains(name) => "does not answer",
            () => return None,
        };
        Some(format!("{name} {what}"))
    });
    let mut groups = drill.groups.iter().filter_map(|(name, before)| {
        let entry = state.groups.get(name)?;
        let ownership = &entry.ownership.value;
        let assigned = ownership.assigned.as_ref().filter(|_| ownership.epoch > before.epoch);
        let mut reasons = ownership.release.iter().map(|r| &r.reason).chain(assigned.map(|a| &a.reason));
        let by_another =
            |reason: &Reason| matches!(reason, Reason::OperatorMoved { by } if *by != drill.by.to_string());
        let what = match () {
            () if entry.target.value == Target::Offline => "was stopped",
            () if state.in_maintenance(name) => "was put in maintenance",
            () if reasons.any(by_another) => "was moved by another operator",
            () => return None,
        };
        Some(format!("{name} {what}"))
    });
    servers.next().or_else(|| groups.next())
}

/// A failure of a group that the fault does not explain.
fn group_trouble(state: &State, drill: &Drill) -> Option<String> {
    if drill.fault == DrillFault::Service && drill.injected.is_some() && drill.killed.is_empty() {
        return Some(format!("{} has no process on {} that could be killed", drill.group, drill.server));
    }
    state.groups.iter().find_map(|(name, entry)| {
        if !drill.groups.contains_key(name) {
            let fell = entry.facts.values().any(|facts| facts.value.fell > drill.id);
            return fell.then(|| format!("{name} was interrupted, which the plan did not foresee"));
        }
        let report = &entry.current_report()?.value;
        let failed = report.failed.as_ref()?;
        let what = match failed.kind {
            FailureKind::Ended | FailureKind::Found if drill.fault == DrillFault::Service => return None,
            FailureKind::Start | FailureKind::Misconfigured => "did not start",
            FailureKind::Stop => "did not stop",
            FailureKind::Ended | FailureKind::Found | FailureKind::TooOften => "has failed",
        };
        let detail = report.resources.get(&failed.resource).filter(|resource| !resource.detail.is_empty());
        let detail = detail.map_or_else(String::new, |resource| format!(": {}", resource.detail));
        Some(format!("{} of {name} {what} on {}{detail}", failed.resource, report.server))
    })
}

fn state_of(entry: &GroupEntry) -> GroupState {
    let ownership = &entry.ownership.value;
    match entry.current_report().map(|report| &report.value) {
        _ if ownership.owner.is_none() => GroupState::Offline,
        _ if ownership.release.is_some() => GroupState::OfflinePending,
        Some(report) if report.state != GroupState::Offline => report.state,
        _ => GroupState::OnlinePending,
    }
}

pub(super) fn is_online(entry: &GroupEntry) -> bool {
    state_of(entry) == GroupState::Online
}

/// Whether every replica of the group's mirrored disks is up to date, and none is known to differ.
pub(super) fn is_in_sync(state: &State, group: &GroupName) -> bool {
    let Some(config) = state.groups.get(group).and_then(|entry| entry.config.as_ref()) else { return true };
    volumes_of(&config.value).all(|name| {
        state.volumes.get(&name).is_some_and(|volume| {
            let is_good = |server: &ServerName| volume.value.good.contains(server);
            config.value.servers.iter().all(is_good) && volume.value.differences().is_empty()
        })
    })
}
