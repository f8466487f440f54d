//! The profile: the bootstrap configuration that a server needs before it can reach the registry. It holds
//! the networks, heartbeat paths, servers and their addresses, ports, timeouts and votes. It is derived from
//! the registry, and its sequence number grows with each change.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ClusterConfig, ClusterSettings, NetworkUse, ServerConfig};
use crate::{
    ids::{Lineage, Revision, ServerName},
    registry::State,
};

/// The profile of one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// The cluster ID (R24).
    pub lineage: Lineage,
    /// The revision of its last change. The highest wins.
    pub sequence: Revision,
    /// The settings without fencing devices, which may hold secrets and are not used before the registry is
    /// available.
    pub settings: ClusterSettings,
    /// The servers, without their fencing levels.
    pub servers: BTreeMap<ServerName, ServerConfig>,
}

impl Profile {
    /// The profile that a registry gives; `None` before it has settings.
    #[must_use]
    pub fn of(state: &State) -> Option<Self> {
        let settings = state.settings.as_ref()?.value.clone();
        let servers = state.servers.iter().map(|(name, server)| (name.clone(), server.config.value.clone()));
        Some(Self::new(state.lineage.clone()?, Self::sequence_of(state), settings, servers.collect()))
    }

    /// The profile of a configuration that is not in a registry yet. Any later profile supersedes it.
    #[must_use]
    pub fn first(lineage: Lineage, config: &ClusterConfig) -> Self {
        Self::new(lineage, Revision(0), config.settings.clone(), config.servers.clone())
    }

    fn new(
        lineage: Lineage,
        sequence: Revision,
        mut settings: ClusterSettings,
        mut servers: BTreeMap<ServerName, ServerConfig>,
    ) -> Self {
        settings.fences.clear();
        servers.values_mut().for_each(|server| server.fencing.clear());
        Self { lineage, sequence, settings, servers }
    }

    /// The sequence number of a registry's profile. It is the same on all servers at the same revision.
    #[must_use]
    pub fn sequence_of(state: &State) -> Revision {
        let servers = state.servers.values().map(|server| server.config.modified);
        let settings = state.settings.as_ref().map(|settings| settings.modified);
        servers.chain(settings).max().unwrap_or_default()
    }

    /// Overwrites the parts of a configuration that the profile covers.
    pub fn apply_to(&self, config: &mut ClusterConfig) {
        let fences = std::mem::take(&mut config.settings.fences);
        config.settings = ClusterSettings { fences, ..self.settings.clone() };
        let mut before = std::mem::take(&mut config.servers);
        config.servers = self
            .servers
            .iter()
            .map(|(name, server)| {
                let fencing = before.remove(name).map(|before| before.fencing).unwrap_or_default();
                (name.clone(), ServerConfig { fencing, ..server.clone() })
            })
            .collect();
    }

    /// Whether any network is used as an interconnect.
    #[must_use]
    pub fn has_interconnect(&self) -> bool {
        has_interconnect(&self.settings)
    }
}

/// Whether any network is used as an interconnect.
#[must_use]
pub fn has_interconnect(settings: &ClusterSettings) -> bool {
    settings.networks.values().any(|network| network.uses.contains(&NetworkUse::Interconnect))
}
