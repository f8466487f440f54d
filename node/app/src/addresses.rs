//! The addresses at which a server can be reached.

use std::net::IpAddr;

use tasuki_core::{config::HeartbeatPath, ids::ServerName, registry::State};

/// A server's addresses in the order of the heartbeat paths, then its other ones.
#[must_use]
pub fn addresses_of(state: &State, server: &ServerName) -> Vec<IpAddr> {
    let (Some(entry), Some(settings)) = (state.servers.get(server), state.settings.as_ref()) else {
        return Vec::new();
    };
    let by_network = &entry.config.value.addresses;
    let paths = settings.value.heartbeats.iter().filter_map(|path| match path {
        HeartbeatPath::Lan { network } => by_network.get(network),
        HeartbeatPath::Com { .. } | HeartbeatPath::Disk { .. } => None,
    });
    let mut addresses: Vec<IpAddr> = Vec::new();
    for address in paths.chain(by_network.values()) {
        if !addresses.contains(address) {
            addresses.push(*address);
        }
    }
    addresses
}
