//! Shows strays, and resources that run outside Tasuki's control, in the status.

use tasuki_core::{
    group::{containment::SHARED_DAEMONS, foreign_mounts::scanned_disk},
    registry::{
        State,
        drift::{Drift, DriftFinding},
        state::{GroupState, ResourceState, Target},
    },
};

use super::status::GroupStatus;

/// The findings of one kind that the status lists; it counts the rest.
const MAX_LISTED: usize = 10;

/// The lines for the cluster's status, each with its code.
pub(crate) fn warnings(state: &State) -> Vec<String> {
    let all: Vec<DriftFinding<'_>> = state.groups.keys().flat_map(|group| state.drift_of(group)).collect();
    let mut lines = Vec::new();
    for kind in [Drift::Stray, Drift::Unconfined, Drift::PossibleStray, Drift::NoProcess] {
        let mut found = all.iter().filter(|found| found.drift == kind);
        let listed = found.by_ref().take(MAX_LISTED);
        lines.extend(listed.map(|found| format!("{}: {found}; {}", kind.code(), remedy(state, found))));
        match found.count() {
            0 => {}
            more => lines.push(format!("{}: and {more} more", kind.code())),
        }
    }
    let servers = state.servers.keys().filter(|server| state.presence(server).is_some_and(|it| it.up));
    for (server, daemons) in servers.filter_map(|server| Some((server, state.undeclared_daemons(server)?))) {
        lines.push(format!(
            "TSK-1524: on {server}, {daemons}, which other resources may use; set {SHARED_DAEMONS} in that resource's environment"
        ));
    }
    lines
}

/// Whether a line of the status' warnings is about a resource that runs twice, or would after a failover.
pub(crate) fn is_critical(warning: &str) -> bool {
    [Drift::Stray, Drift::Unconfined].iter().any(|drift| warning.starts_with(drift.code()))
}

fn remedy(state: &State, found: &DriftFinding<'_>) -> &'static str {
    let is_disk = scanned_disk(state, found.group, found.resource, found.server).is_some();
    let is_up = state.presence(found.server).is_some_and(|presence| presence.up);
    match found.drift {
        Drift::Stray if !is_up => {
            "unmount it and start Tasuki there, or run `tasuki fence confirm` if that server is off"
        }
        Drift::Stray | Drift::Unconfined if is_disk => "unmount it there, and keep it out of /etc/fstab",
        Drift::Stray => "stop it there",
        Drift::PossibleStray => "stop it there, or set on_stray = \"ignore\" if the check is not local",
        Drift::Unconfined => "stop it by hand, and Tasuki starts it; a container needs a `stop` command",
        Drift::NoProcess => "look for a stale pid file, or set only_configures = true",
    }
}

/// Adds the findings about a group to its status. The registry keeps a resource without processes online, so that
/// nothing that depends on it stops.
pub(crate) fn add_to_group(state: &State, mut status: GroupStatus) -> GroupStatus {
    let name = status.name.clone();
    for found in state.drift_of(&name) {
        let is_waiting = status.state == GroupState::OnlinePending && status.target == Target::Online;
        let is_disk = scanned_disk(state, found.group, found.resource, found.server).is_some();
        if (found.drift == Drift::Stray || is_disk) && is_waiting {
            status.reason = Some(format!("waits: {found}"));
        }
        let Some(resource) = status.resources.iter_mut().find(|one| one.name == *found.resource) else {
            continue;
        };
        if !found.drift.is_stray() && resource.state == ResourceState::Online {
            resource.state = ResourceState::Intermediate;
        }
        let separator = if resource.detail.is_empty() { "" } else { "; " };
        resource.detail = format!("{}{separator}{}: {found}", resource.detail, found.drift.code());
    }
    status
}
