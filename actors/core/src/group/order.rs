//! The order of a group's resources, from its dependencies.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    config::{GroupConfig, ResourceConfig},
    ids::ResourceName,
    types::{OcfAgent, Rank},
};

/// The dependency graph of a group. A resource without `depends_on` is ordered by the
/// [rank](crate::types::Rank) of its type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOrder {
    needs: BTreeMap<ResourceName, BTreeSet<ResourceName>>,
}

impl GroupOrder {
    #[must_use]
    pub fn of(group: &GroupConfig) -> Self {
        let needs = group.resources.iter().map(|(name, resource)| {
            let needs = match &resource.depends_on {
                Some(list) => list.iter().cloned().collect(),
                None => group
                    .resources
                    .iter()
                    .filter(|(_, other)| {
                        // Resources with `depends_on` are left out of the default order, so that the two
                        // cannot form a cycle.
                        other.depends_on.is_none() && other.kind.facts().rank < resource.kind.facts().rank
                    })
                    .map(|(other, _)| other.clone())
                    .collect(),
            };
            (name.clone(), needs)
        });
        let mut order = Self { needs: needs.collect() };
        order.put_source_addresses_last(group);
        order.put_health_ports_last(group);
        order
    }

    /// `IPsrcaddr` needs the group's addresses even where `depends_on` omits them, unless that makes a cycle.
    fn put_source_addresses_last(&mut self, group: &GroupConfig) {
        let sets_source = |resource: &ResourceConfig| {
            OcfAgent::of(resource.kind.type_name()).is_some_and(OcfAgent::sets_source_address)
        };
        for (user, _) in group.resources.iter().filter(|(_, resource)| sets_source(resource)) {
            for (name, other) in &group.resources {
                let is_address = other.kind.facts().rank == Rank::Address && !sets_source(other);
                if is_address && !self.all_needs(name).contains(user) {
                    self.needs.entry(user.clone()).or_default().insert(name.clone());
                }
            }
        }
    }

    /// A health port without `depends_on` needs every other resource, except those that need it.
    fn put_health_ports_last(&mut self, group: &GroupConfig) {
        let is_last =
            |resource: &ResourceConfig| resource.kind.is_health_port() && resource.depends_on.is_none();
        for (port, _) in group.resources.iter().filter(|(_, resource)| is_last(resource)) {
            for (name, other) in &group.resources {
                if !other.kind.is_health_port() && !self.all_needs(name).contains(port) {
                    self.needs.entry(port.clone()).or_default().insert(name.clone());
                }
            }
        }
    }

    /// Everything that `resource` depends on, directly or not.
    #[must_use]
    pub fn all_needs<'a>(&'a self, resource: &ResourceName) -> BTreeSet<&'a ResourceName> {
        let direct = |name: &ResourceName| self.needs.get(name).into_iter().flatten();
        let (mut all, mut open) = (BTreeSet::new(), direct(resource).collect::<Vec<_>>());
        while let Some(next) = open.pop() {
            if all.insert(next) {
                open.extend(direct(next));
            }
        }
        all
    }

    /// The resources that must be online before `resource` starts.
    pub fn needs(&self, resource: &ResourceName) -> impl Iterator<Item = &ResourceName> {
        self.needs.get(resource).into_iter().flatten()
    }

    /// The resources that must be offline before `resource` stops.
    pub fn needed_by<'a>(&'a self, resource: &'a ResourceName) -> impl Iterator<Item = &'a ResourceName> {
        self.needs.iter().filter(move |(_, needs)| needs.contains(resource)).map(|(name, _)| name)
    }

    /// These resources and everything that directly or indirectly depends on them.
    #[must_use]
    pub fn with_dependents(&self, resources: &[ResourceName]) -> BTreeSet<ResourceName> {
        let mut all: BTreeSet<ResourceName> = BTreeSet::new();
        let mut open: Vec<&ResourceName> = resources.iter().collect();
        while let Some(next) = open.pop() {
            if all.insert(next.clone()) {
                open.extend(
                    self.needs.iter().filter(|(_, needs)| needs.contains(next)).map(|(name, _)| name),
                );
            }
        }
        all
    }

    /// A dependency cycle, if there is one, with its first resource repeated at the end.
    #[must_use]
    pub fn circle(&self) -> Option<Vec<ResourceName>> {
        let mut done = BTreeSet::new();
        for start in self.needs.keys() {
            let mut path = Vec::new();
            if let Some(cycle) = self.walk(start, &mut path, &mut done) {
                return Some(cycle);
            }
        }
        None
    }

    fn walk(
        &self,
        at: &ResourceName,
        path: &mut Vec<ResourceName>,
        done: &mut BTreeSet<ResourceName>,
    ) -> Option<Vec<ResourceName>> {
        if let Some(from) = path.iter().position(|seen| seen == at) {
            let mut cycle = path[from..].to_vec();
            cycle.push(at.clone());
            return Some(cycle);
        }
        if !done.insert(at.clone()) {
            return None;
        }
        path.push(at.clone());
        for next in self.needs(at) {
            // `done` also holds nodes on the current path, so check the path first.
            if path.contains(next) || !done.contains(next) {
                let cycle = self.walk(next, path, done);
                if cycle.is_some() {
                    return cycle;
                }
            }
        }
        path.pop();
        None
    }
}

// Former names.
#[doc(hidden)]
pub use self::GroupOrder as Order;

#[cfg(test)]
mod tests {
    use super::*;

    fn order(needs: &[(&str, &[&str])]) -> GroupOrder {
        let needs =
            needs.iter().map(|(name, list)| ((*name).into(), list.iter().map(|n| (*n).into()).collect()));
        GroupOrder { needs: needs.collect() }
    }

    #[test]
    fn a_cycle_is_shown_with_its_path() {
        let cycle = order(&[("a", &["b"]), ("b", &["c"]), ("c", &["b"])]).circle();
        let names: Vec<String> = cycle.into_iter().flatten().map(|n| n.to_string()).collect();
        assert_eq!(names, ["b", "c", "b"]);
    }

    #[test]
    fn ipsrcaddr_needs_the_addresses_of_its_group_unless_they_depend_on_it() {
        use crate::config::{ResourceKind, TypedConfig};
        let source_needs = |address_needs: Option<Vec<ResourceName>>| {
            let resource = |agent: &str, depends_on| {
                let name = format!("ocf:heartbeat:{agent}").as_str().into();
                let typed = TypedConfig { name, values: BTreeMap::new(), per_server: BTreeMap::new() };
                ResourceConfig { depends_on, ..ResourceConfig::of(ResourceKind::Typed(typed)) }
            };
            let resources = [
                ("ip".into(), resource("IPaddr2", address_needs)),
                ("source".into(), resource("IPsrcaddr", None)),
            ];
            let order =
                GroupOrder::of(&GroupConfig { resources: resources.into(), ..GroupConfig::default() });
            assert_eq!(order.circle(), None);
            order.all_needs(&"source".into()).len()
        };
        assert_eq!([None, Some(vec![]), Some(vec!["source".into()])].map(source_needs), [1, 1, 0]);
    }

    #[test]
    fn a_diamond_is_no_cycle() {
        assert_eq!(order(&[("a", &["b", "c"]), ("b", &["d"]), ("c", &["d"]), ("d", &[])]).circle(), None);
    }
}
