//! The health ports that a server answers on although it does not serve their groups.

use std::collections::BTreeSet;

use crate::{
    ids::ServerName,
    registry::State,
    types::health_port::{HealthPortConfig, health_ports},
};

impl HealthPortConfig {
    /// The ports on which `server` answers 503 while it does not serve their groups.
    #[must_use]
    pub fn on_standby(state: &State, server: &ServerName) -> BTreeSet<Self> {
        let groups = state.groups.values().filter_map(|entry| Some(&entry.config.as_ref()?.value));
        let ports = groups.filter(|group| group.servers.contains(server)).flat_map(health_ports);
        ports.filter_map(|(_, typed)| Self::of(&typed.on(server))).filter(|config| config.http).collect()
    }

    /// The ports on `server` whose group has a database that does not commit.
    #[must_use]
    pub fn obstructed(state: &State, server: &ServerName) -> BTreeSet<Self> {
        let groups =
            state.obstructed_groups(server).filter_map(|group| state.groups.get(group)?.config.as_ref());
        let ports = groups.flat_map(|config| health_ports(&config.value));
        ports.filter_map(|(_, typed)| Self::of(&typed.on(server))).collect()
    }
}
