//! Tells what a push changes on one server. A fault in anything else is no reason to refuse it.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    config::{FloatingIpConfig, GroupConfig, ResourceKind},
    group::order::GroupOrder,
    ids::{GroupName, ResourceName, ServerName},
    registry::State,
    types::{OcfAgent, PARAMETER, ResourceIdentity},
};

/// A push, as one server sees it.
#[derive(Clone, Copy, Debug)]
pub struct LocalPush<'a> {
    /// The registry before the push.
    pub state: &'a State,
    /// The pushed groups and instances.
    pub units: &'a BTreeMap<GroupName, GroupConfig>,
    pub server: &'a ServerName,
}

impl<'a> LocalPush<'a> {
    /// The resources that this server may already run with the same settings. A group that has to leave its owner
    /// has none, because the push may start it here.
    #[must_use]
    pub fn unchanged(self) -> BTreeSet<&'a ResourceName> {
        let (mut all, mut changed) = (BTreeSet::new(), BTreeSet::new());
        for (group, unit) in self.units.iter().filter(|(_, unit)| unit.servers.contains(self.server)) {
            let stays = self.owner(group).is_none_or(|owner| unit.servers.contains(owner));
            let stored = self.stored(group).filter(|stored| stays && stored.servers.contains(self.server));
            for (name, new) in &unit.resources {
                let is_same = stored.and_then(|stored| stored.resources.get(name)).is_some_and(|old| {
                    old.attributes == new.attributes && self.validated(&old.kind) == self.validated(&new.kind)
                });
                all.insert(name);
                changed.extend((!is_same).then_some(name));
            }
        }
        &all - &changed
    }

    /// The resources that need others, in groups that do not run here. Their agents may reject a valid
    /// configuration, such as one that listens on the group's address.
    #[must_use]
    pub fn without_dependencies_here(self) -> BTreeSet<&'a ResourceName> {
        let (mut dependent, mut here) = (BTreeSet::new(), BTreeSet::new());
        for (group, unit) in self.units {
            if self.owner(group) == Some(self.server) {
                here.extend(unit.resources.keys());
                continue;
            }
            let order = GroupOrder::of(unit);
            let needs_some =
                |name: &&ResourceName| !unit.start.is_empty() || order.needs(name).next().is_some();
            dependent.extend(unit.resources.keys().filter(needs_some));
        }
        &dependent - &here
    }

    /// The addresses that the push adds to groups that run here, except those that a running group has. Only the
    /// owner may probe them: two probes for one address look like a conflict.
    #[must_use]
    pub fn added_addresses(self) -> Vec<(&'a ResourceName, FloatingIpConfig)> {
        let running = self.state.groups.keys().filter(|group| self.owner(group).is_some());
        let resources = running.filter_map(|group| self.stored(group)).flat_map(|stored| &stored.resources);
        let held: BTreeSet<_> =
            resources.flat_map(|(name, old)| ResourceIdentity::all_of(name, &old.kind)).collect();
        let owned = self.units.iter().filter(|(group, _)| self.owner(group) == Some(self.server));
        let added = owned.flat_map(|(_, unit)| &unit.resources).filter_map(|(name, new)| {
            let ResourceKind::FloatingIp(floating) = new.kind.on(self.server) else { return None };
            (!held.contains(&ResourceIdentity::Address(floating.address))).then_some((name, floating))
        });
        added.collect()
    }

    /// The settings that a server validates: of an OCF agent, only the parameters.
    fn validated(self, kind: &ResourceKind) -> ResourceKind {
        let mut kind = kind.on(self.server);
        if let ResourceKind::Typed(typed) = &mut kind
            && OcfAgent::of(typed.name.as_str()).is_some()
        {
            typed.values.retain(|key, _| key.starts_with(PARAMETER));
        }
        kind
    }

    fn stored(self, group: &GroupName) -> Option<&'a GroupConfig> {
        Some(&self.state.groups.get(group)?.config.as_ref()?.value)
    }

    fn owner(self, group: &GroupName) -> Option<&'a ServerName> {
        self.state.groups.get(group)?.ownership.value.owner.as_ref()
    }
}
