//! Runs the checks of the resource types over a whole configuration, without comparing each systemd unit with all others.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    config::{ClusterConfig, ResourceKind},
    ids::ResourceName,
    types::{Fault, ResourceType, SYSTEMD, ValidationContext, systemd},
};

pub struct ResourceChecks<'a> {
    /// The resources with a systemd unit that another resource names too, on any server.
    sharing_a_unit: BTreeSet<&'a ResourceName>,
}

impl<'a> ResourceChecks<'a> {
    #[must_use]
    pub fn of(config: &'a ClusterConfig) -> Self {
        let members = config.groups.values().flat_map(|group| &group.resources);
        let standalone = config.resources.iter().map(|(name, definition)| (name, &definition.resource));
        let mut users = BTreeMap::<String, BTreeSet<&ResourceName>>::new();
        for (name, resource) in members.chain(standalone) {
            if let ResourceKind::Typed(typed) = &resource.kind
                && typed.name.as_str() == SYSTEMD
            {
                let overrides =
                    typed.per_server.keys().map(|server| typed.on(server).text("unit").to_owned());
                for unit in overrides.chain([typed.text("unit").to_owned()]) {
                    users.entry(unit).or_default().insert(name);
                }
            }
        }
        Self { sharing_a_unit: users.into_values().filter(|users| users.len() > 1).flatten().collect() }
    }

    /// The same faults as the type's own `check` finds.
    #[must_use]
    pub fn faults(&self, of: &ResourceType, given: &ValidationContext<'_>) -> Vec<Fault> {
        match of.name {
            SYSTEMD => systemd::check_unit(given, self.sharing_a_unit.contains(given.name)),
            _ => (of.check)(given),
        }
    }
}
