//! What comes back after an isolation, and in which order (R48).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{cleanup::Name, order::GroupOrder};
use crate::{
    config::GroupConfig,
    ids::{GroupName, ResourceName, ServerName},
    planted::InjectedBug,
    registry::State,
    types::{OcfAgent, ROUTE},
};

/// The dependencies of one server's resources, which the node hands to the guard before a resume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeOrder(BTreeMap<GroupName, BTreeMap<ResourceName, BTreeSet<ResourceName>>>);

impl ResumeOrder {
    #[must_use]
    pub fn of(state: &State, server: &ServerName) -> Self {
        let groups = state.owned_by(server).filter_map(|(name, entry)| {
            Some((state.original_name(name).clone(), needs(&entry.config.as_ref()?.value)))
        });
        Self(groups.collect())
    }

    /// Whether a resource stays isolated until the node has started a dependency that `is_stopped`.
    pub fn waits(&self, (group, resource): &Name, is_stopped: impl Fn(&Name) -> bool) -> bool {
        let mut needs = self.0.get(group).and_then(|group| group.get(resource)).into_iter().flatten();
        needs.any(|need| is_stopped(&(group.clone(), need.clone())))
            && !InjectedBug::ThawsBeforeDependency.is_active()
    }
}

/// Storage is left out: its dependants are restarted with it, because their open files never recover (R34).
fn needs(config: &GroupConfig) -> BTreeMap<ResourceName, BTreeSet<ResourceName>> {
    let order = GroupOrder::of(config);
    let is_awaited =
        |need: &&ResourceName| config.resources.get(*need).is_some_and(|it| !it.kind.is_storage());
    let of = |name: &ResourceName| order.all_needs(name).into_iter().filter(is_awaited).cloned().collect();
    config.resources.keys().map(|name| (name.clone(), of(name))).collect()
}

/// The resources among `stopped` that a resume starts during a maintenance. Those that an administrator may have
/// stopped before the isolation stay down until the maintenance ends.
///
/// `had_processes` is the guard's evidence about the resources that normally have processes or a mount; `None` from an older guard.
#[must_use]
pub fn restored_in_maintenance(
    config: &GroupConfig,
    stopped: &BTreeSet<ResourceName>,
    had_processes: Option<&BTreeMap<ResourceName, bool>>,
) -> BTreeSet<ResourceName> {
    let order = GroupOrder::of(config);
    let is_port = |name: &ResourceName| config.resources.get(name).is_some_and(|it| it.kind.is_health_port());
    let running = had_processes.into_iter().flatten().filter(|(name, had)| **had && !is_port(name));
    let needed: BTreeSet<_> = running.flat_map(|(name, _)| order.all_needs(name)).collect();
    let is_restored = |name: &&ResourceName| {
        let Some(kind) = config.resources.get(*name).map(|resource| &resource.kind) else { return false };
        let is_address = OcfAgent::of(kind.type_name()).is_some_and(OcfAgent::holds_address);
        match had_processes.and_then(|all| all.get(*name)) {
            // The process that announces an address is no evidence.
            _ if is_address => true,
            Some(had) => *had,
            // No command of an administrator's stops these.
            None if kind.is_health_port() || kind.extras().is_some() || kind.typed(ROUTE).is_some() => true,
            None => needed.contains(name),
        }
    };
    stopped.iter().filter(is_restored).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ResourceConfig, ResourceKind, TypedConfig};

    /// In start order: `ip`, `fs`, `db`, `port`.
    fn group() -> GroupConfig {
        let types = [
            ("ip", "ocf:heartbeat:IPaddr2"),
            ("fs", "ocf:heartbeat:Filesystem"),
            ("db", "script"),
            ("port", "health_port"),
        ];
        let resources = types.map(|(name, of)| {
            let typed = TypedConfig { name: of.into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
            (name.into(), ResourceConfig::of(ResourceKind::Typed(typed)))
        });
        GroupConfig { resources: resources.into(), ..GroupConfig::default() }
    }

    #[test]
    fn r48_a_resource_waits_for_each_stopped_dependency_except_storage() {
        let order = ResumeOrder([("g".into(), needs(&group()))].into());
        let waits = |name: &str, stopped: &str| {
            order.waits(&("g".into(), name.into()), |(_, need)| need.as_str() == stopped)
        };
        assert!(waits("db", "ip") && waits("port", "ip") && waits("port", "db"));
        assert!(!waits("ip", "db") && !waits("db", "fs") && !waits("db", "port"));
    }

    #[test]
    fn r48_a_maintenance_gets_back_only_what_ran_at_the_isolation() {
        let config = group();
        let restored = |evidence: Option<&[(&str, bool)]>| {
            let evidence = evidence.map(|all| all.iter().map(|(name, had)| ((*name).into(), *had)).collect());
            let stopped = config.resources.keys().cloned().collect();
            let names = restored_in_maintenance(&config, &stopped, evidence.as_ref());
            names.iter().map(ResourceName::as_str).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(restored(Some(&[("db", true), ("port", true)])), "db fs ip port");
        assert_eq!(restored(Some(&[("db", false), ("ip", false)])), "ip port", "db was stopped by hand");
        assert_eq!(restored(Some(&[("fs", true)])), "fs ip port", "nothing shows that db was running");
        assert_eq!(restored(None), "ip port");
    }
}
