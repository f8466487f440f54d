//! The effect of a new configuration on running resources, shown by every push and dry run.

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::{ClusterConfig, GroupConfig, ResourceKind, instances::units},
    group::changes::{ResourceChange, changes, reloadable},
    ids::{GroupName, ResourceName, ServerName},
    internal::{
        added_keys::{AddedKeys as _, ResourceKeys},
        non_critical::{MemberPolicy, member_policies},
    },
    registry::{State, state::ResourceState},
};

use super::ports::ResourceCheck;

/// The effect on one running group or resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consequence {
    pub group: GroupName,
    /// Empty for the whole group.
    pub resource: String,
    pub change: ResourceChange,
}

impl Consequence {
    #[must_use]
    pub fn says(&self) -> &'static str {
        match self.change {
            ResourceChange::Starts => "starts",
            ResourceChange::Stops => "stops, since it is not in the configuration",
            ResourceChange::Restarts => "restarts",
            ResourceChange::FromNextStart => "keeps running; the new settings apply from its next start",
            ResourceChange::Reloads => "keeps running; the new settings apply immediately",
        }
    }
}

/// The effects on every group that has an owner, in name order. This server's agent answers for all servers
/// whether a resource can be reloaded.
pub async fn consequences(
    state: &State,
    new: &ClusterConfig,
    agents: Option<&dyn ResourceCheck>,
) -> Vec<Consequence> {
    let (pushed, new) = (new, units(new));
    let mut all = Vec::new();
    for (group, entry) in &state.groups {
        // A group without a configuration is already being removed.
        let (Some(owner), Some(runs)) = (&entry.ownership.value.owner, &entry.config) else { continue };
        let mut of = |resource: &str, change| {
            all.push(Consequence { group: group.clone(), resource: resource.to_owned(), change });
        };
        let Some(new) = new.get(group) else {
            of("", ResourceChange::Stops);
            continue;
        };
        let asked = reloadable(&runs.value, new, owner);
        let mut changes = changes(&runs.value, new, owner);
        for (resource, policy) in member_policies(state, &runs.value) {
            let before = ResourceKeys::in_registry(&state.types, resource.as_str());
            let after = ResourceKeys::of(pushed, resource.as_str());
            let is_kept = new.resources.contains_key(&resource);
            if is_kept && policy == MemberPolicy::Stopped && !after.non_critical {
                changes.insert(resource, ResourceChange::Starts);
            } else if (before.non_critical, before.check_retries, before.min_replicas)
                != (after.non_critical, after.check_retries, after.min_replicas)
            {
                changes.entry(resource).or_insert(ResourceChange::Reloads);
            }
        }
        // The group moves to another server, so none of its resources keeps running.
        if !new.servers.contains(owner) {
            of("", ResourceChange::Restarts);
            changes.retain(|_, change| matches!(change, ResourceChange::Starts | ResourceChange::Stops));
        }
        for (resource, change) in changes {
            let taken = match (asked.get(&resource), new.resources.get(&resource), agents) {
                (Some(parameters), Some(config), Some(agents)) => {
                    agents.takes(&config.kind.clone().into_agent().type_name().into(), parameters).await
                }
                _ => false,
            };
            let taken = taken || only_moves_replicas(&runs.value, new, &resource, owner);
            let reported = entry.report.as_ref().and_then(|report| report.value.resources.get(&resource));
            let has_failed = reported.is_some_and(|it| it.state == ResourceState::OnlineFailure);
            let change = match change {
                // It is not running, so it is tried again with its new settings.
                ResourceChange::FromNextStart if has_failed => ResourceChange::Starts,
                _ if taken => ResourceChange::Reloads,
                _ => change,
            };
            of(resource.as_str(), change);
        }
    }
    all
}

/// Whether a mirrored disk changes only in the areas of other servers than its primary, which open them at once.
fn only_moves_replicas(
    old: &GroupConfig,
    new: &GroupConfig,
    name: &ResourceName,
    owner: &ServerName,
) -> bool {
    let (Some(old), Some(new)) = (old.resources.get(name), new.resources.get(name)) else { return false };
    let mut moved = old.clone();
    let (ResourceKind::MirrorDisk(disk), ResourceKind::MirrorDisk(wanted)) = (&mut moved.kind, &new.kind)
    else {
        return false;
    };
    let has_same_areas = disk.areas(owner) == wanted.areas(owner);
    (disk.data, disk.metadata) = (wanted.data.clone(), wanted.metadata.clone());
    disk.per_server.clone_from(&wanted.per_server);
    has_same_areas && moved == *new && old != new
}
