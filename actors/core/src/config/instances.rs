//! Generates a group of one for each instance of a standalone resource.

use std::collections::BTreeMap;

use super::{
    Cardinality, ClusterConfig, Exclusive, GroupConfig, InstanceOf, PlacementPolicy, QuorumLoss,
    ResourceDefinition,
};
use crate::ids::{GroupName, ResourceName, ServerName};

/// The name of an instance's group, such as `db#1`. Configured names cannot contain `#`.
#[must_use]
pub fn instance_name(resource: &ResourceName, number: u32) -> GroupName {
    GroupName::new(format!("{resource}#{number}"))
}

/// The resource in the name of an instance's group.
#[must_use]
pub fn resource_of(group: &GroupName) -> Option<ResourceName> {
    group.as_str().split_once('#').map(|(resource, _)| resource.into())
}

/// All units: the configured groups, and one for each instance.
#[must_use]
pub fn units(config: &ClusterConfig) -> BTreeMap<GroupName, GroupConfig> {
    let mut units = config.groups.clone();
    for (name, definition) in &config.resources {
        units.extend(instances(config, name, definition));
    }
    units
}

fn instances(
    config: &ClusterConfig,
    name: &ResourceName,
    definition: &ResourceDefinition,
) -> Vec<(GroupName, GroupConfig)> {
    let by_number = config.runners();
    let all: Vec<ServerName> = by_number.iter().map(|(server, _)| (*server).clone()).collect();
    let others = || all.iter().filter(|server| !definition.hosting_members.contains(server));
    let allowed: Vec<ServerName> = match definition.placement {
        _ if definition.cardinality == Cardinality::Local => all.clone(),
        PlacementPolicy::Balanced => all.clone(),
        PlacementPolicy::Favored => definition.hosting_members.iter().chain(others()).cloned().collect(),
        PlacementPolicy::Restricted => definition.hosting_members.clone(),
    };
    let one = |number: u32, bound: Option<ServerName>| {
        let servers = bound.as_ref().map_or_else(|| allowed.clone(), |server| vec![server.clone()]);
        let local = definition.cardinality == Cardinality::Local;
        let group = GroupConfig {
            // Every version derives this value, so it cannot change. See `GroupConfig::quorum_loss`.
            on_quorum_loss: QuorumLoss::Stop,
            failover_delay: None,
            comment: definition.resource.comment.clone(),
            servers,
            startup: definition.auto_start,
            failover: definition.failover,
            failback: definition.failback,
            resources: BTreeMap::from([(name.clone(), definition.resource.clone())]),
            exclusive: Exclusive::No,
            placement: definition.placement.choice(),
            pools: if local { Vec::new() } else { definition.server_pools.clone() },
            rules: definition.rules.clone(),
            load: definition.load,
            enabled: definition.enabled,
            start: definition.start.clone(),
            stop: definition.stop.clone(),
            instance: Some(InstanceOf { resource: name.clone(), number, bound, local }),
        };
        (instance_name(name, number), group)
    };
    match definition.cardinality {
        Cardinality::Number(count) => (1..=count).map(|number| one(number, None)).collect(),
        Cardinality::Uniform | Cardinality::Local => by_number
            .iter()
            .filter(|(name, server)| allowed.contains(name) && config.may_meet(&definition.rules, server))
            .map(|(server, config)| one(config.number, Some((*server).clone())))
            .collect(),
    }
}
