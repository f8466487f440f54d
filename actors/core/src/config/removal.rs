//! Removes a server from a configuration, unless that would break something or change its meaning.

use std::fmt;

use super::{ClusterConfig, PlacementPolicy, TieBreak};
use crate::ids::{GroupName, MonitorName, PoolName, ResourceName, ServerName};

/// A reason why a server cannot be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemovalBlocker {
    /// There is no other server.
    Cluster,
    /// A group that may run nowhere else.
    Group(GroupName),
    /// A resource that may run nowhere else.
    Resource(ResourceName),
    /// A `vip` whose home it is.
    Address(ResourceName),
    /// A pool of which it is the only allowed server: without it, any server would be allowed.
    Pool(PoolName),
    /// A monitor that runs only on this server: an empty list would mean all servers.
    Monitor(MonitorName),
    /// It is the tie-break of two servers.
    TieBreak,
}

impl fmt::Display for RemovalBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => write!(f, "the cluster has no other server"),
            Self::Group(name) => write!(f, "group {name} may run nowhere else"),
            Self::Resource(name) => write!(f, "resource {name} may run nowhere else"),
            Self::Address(name) => write!(f, "{name} is its own address; delete that first"),
            Self::Pool(name) => write!(f, "server pool {name} allows no other server"),
            Self::Monitor(name) => write!(f, "monitor {name} runs on no other server"),
            Self::TieBreak => write!(f, "it breaks the tie of two servers (`witness`)"),
        }
    }
}

impl ClusterConfig {
    /// The configuration without this server. The others keep their numbers, which identify their blocks in
    /// voting files and their resource instances.
    ///
    /// # Errors
    /// Everything that needs the server.
    pub fn without_server(&self, gone: &ServerName) -> Result<Self, Vec<RemovalBlocker>> {
        let mut needs = Vec::new();
        let mut config = self.clone();
        config.servers.remove(gone);
        if !config.servers.values().any(|server| server.role.runs_groups()) {
            needs.push(RemovalBlocker::Cluster);
        }
        if matches!(&config.settings.votes.tie_break, TieBreak::Witness { witness } if witness == gone) {
            needs.push(RemovalBlocker::TieBreak);
        }
        for fence in config.settings.fences.values_mut() {
            fence.ports.remove(gone);
        }
        // An empty list would mean any server.
        let last = |list: &mut Vec<ServerName>| {
            let named = list.contains(gone);
            list.retain(|server| server != gone);
            named && list.is_empty()
        };
        for (name, group) in &mut config.groups {
            if last(&mut group.servers) {
                needs.push(RemovalBlocker::Group(name.clone()));
            }
            for resource in group.resources.values_mut() {
                resource.kind.forget(gone);
            }
        }
        for (name, definition) in &mut config.resources {
            if definition.resource.kind.extras().is_some_and(|extras| extras.home.as_ref() == Some(gone)) {
                needs.push(RemovalBlocker::Address(name.clone()));
            }
            if last(&mut definition.hosting_members) && definition.placement == PlacementPolicy::Restricted {
                needs.push(RemovalBlocker::Resource(name.clone()));
            }
            definition.resource.kind.forget(gone);
        }
        for (name, pool) in &mut config.pools {
            if last(&mut pool.servers) {
                needs.push(RemovalBlocker::Pool(name.clone()));
            }
        }
        for (name, monitor) in &mut config.monitors {
            if last(&mut monitor.servers) {
                needs.push(RemovalBlocker::Monitor(name.clone()));
            }
        }
        if needs.is_empty() { Ok(config) } else { Err(needs) }
    }

    /// The number for a new server: one above the highest, ignoring witnesses.
    #[must_use]
    pub fn next_number(&self) -> u32 {
        let servers = self.servers.values().filter(|server| server.role.runs_groups());
        servers.map(|server| server.number).max().unwrap_or(0) + 1
    }
}

// Former names.
#[doc(hidden)]
pub use self::RemovalBlocker as Needs;
