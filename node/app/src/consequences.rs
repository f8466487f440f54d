//! The effect of a new configuration on running resources, shown by every push and dry run.

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::{ClusterConfig, instances::units},
    group::changes::{ResourceChange, changes, reloadable},
    ids::GroupName,
    registry::State,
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
    let new = units(new);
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
        for (resource, change) in changes(&runs.value, new, owner) {
            let taken = match (asked.get(&resource), new.resources.get(&resource), agents) {
                (Some(parameters), Some(config), Some(agents)) => {
                    agents.takes(&config.kind.type_name().into(), parameters).await
                }
                _ => false,
            };
            of(resource.as_str(), if taken { ResourceChange::Reloads } else { change });
        }
    }
    all
}
