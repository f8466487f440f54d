//! Finds names that are duplicates or differ only by case.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    config::{ClusterConfig, spelling::differ_by_case},
    ids::ResourceName,
    internal::added_keys::user_types,
    types::ALL_TYPES,
};

/// A namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameKind {
    Server,
    Network,
    Group,
    /// Resource names are unique in the whole cluster.
    Resource,
    Type,
    Pool,
    Monitor,
}

impl fmt::Display for NameKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Server => "server",
            Self::Network => "network",
            Self::Group => "group",
            Self::Resource => "resource",
            Self::Type => "type",
            Self::Pool => "server pool",
            Self::Monitor => "monitor",
        })
    }
}

/// Two names in one namespace that are equal, or differ only by case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
pub struct NameProblem {
    pub kind: NameKind,
    /// The later one.
    pub name: String,
    /// The earlier one.
    pub other: String,
}

impl NameProblem {
    fn message(&self) -> String {
        let Self { kind, name, other } = self;
        if name == other {
            format!("two {kind}s are called `{name}`")
        } else {
            format!("the names of {kind}s `{name}` and `{other}` differ only in case")
        }
    }
}

#[must_use]
pub fn name_problems(config: &ClusterConfig) -> Vec<NameProblem> {
    let mut problems = Vec::new();
    let mut by_case = |kind, names: Vec<&str>| {
        for (name, other) in differ_by_case(names) {
            problems.push(NameProblem { kind, name: name.to_owned(), other: other.to_owned() });
        }
    };
    by_case(NameKind::Server, config.servers.keys().map(|name| name.as_str()).collect());
    by_case(NameKind::Network, config.settings.networks.keys().map(|name| name.as_str()).collect());
    by_case(NameKind::Group, config.groups.keys().map(|name| name.as_str()).collect());
    let resources: Vec<&ResourceName> = config
        .groups
        .values()
        .flat_map(|group| group.resources.keys())
        .chain(config.resources.keys())
        .collect();
    let once: BTreeSet<&str> = resources.iter().map(|name| name.as_str()).collect();
    by_case(NameKind::Resource, once.into_iter().collect());
    // A user-defined type may have the name of a built-in type that was added later.
    let built_in = ALL_TYPES.iter().filter(|of| !of.facts.by_table).map(|of| of.name);
    by_case(
        NameKind::Type,
        built_in.chain(user_types(&config.types).map(|(name, _)| name.as_str())).collect(),
    );
    by_case(NameKind::Pool, config.pools.keys().map(|name| name.as_str()).collect());
    by_case(NameKind::Monitor, config.monitors.keys().map(|name| name.as_str()).collect());
    let mut count: BTreeMap<&ResourceName, usize> = BTreeMap::new();
    for name in resources {
        *count.entry(name).or_default() += 1;
    }
    for (name, _) in count.into_iter().filter(|(_, count)| *count > 1) {
        let name = name.to_string();
        problems.push(NameProblem { kind: NameKind::Resource, other: name.clone(), name });
    }
    problems
}
