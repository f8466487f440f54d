//! Implements the port `LinkSocket` for every kind of path: networks, serial lines and shared disks. Paths
//! are identified by name.

use std::{
    collections::BTreeMap,
    fmt,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
};

use tasuki_actors::ports::{Datagram, LinkSocket};
use tasuki_core::{
    config::{ClusterConfig, HeartbeatPath, Role},
    ids::{Incarnation, NetworkName, ServerName},
};
use tasuki_identity::Identity;
use tokio::sync::mpsc;

use super::{
    Cuts, LinkCounts, UdpLinks,
    datagram::DatagramAuth,
    link_socket::increment,
    out_of_band::{OutOfBand, OutOfBandLink},
};

/// The heartbeat paths of this server. Closed when dropped.
pub struct HeartbeatPaths {
    server: ServerName,
    lan: UdpLinks,
    out_of_band: Arc<OutOfBand>,
    links: Mutex<BTreeMap<NetworkName, OutOfBandLink>>,
}

impl fmt::Debug for HeartbeatPaths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeartbeatPaths").field("lan", &self.lan).finish_non_exhaustive()
    }
}

impl HeartbeatPaths {
    /// Starts to receive on all the paths of a configuration. Needs a running tokio runtime.
    #[must_use]
    pub fn new(
        identity: &Identity,
        incarnation: Incarnation,
        config: &ClusterConfig,
        cuts: Arc<Cuts>,
    ) -> Self {
        let own = own_addresses(config, identity.server());
        let port = config.settings.heartbeat_port;
        let lan = UdpLinks::with_ports(identity, incarnation, own, port, config.own_ports(), cuts.clone());
        let auth = DatagramAuth::new(identity.link_keys(), identity.lineage());
        let out_of_band = OutOfBand::new(identity.server().clone(), incarnation, auth, cuts, lan.queue());
        let paths = Self {
            server: identity.server().clone(),
            lan,
            out_of_band: Arc::new(out_of_band),
            links: Mutex::default(),
        };
        paths.configure_out_of_band(config);
        paths
    }

    /// Applies a new configuration. Unchanged paths are not disturbed.
    pub fn configure(&self, config: &ClusterConfig) {
        self.lan.set_ports(config.own_ports());
        self.lan.set_port(config.settings.heartbeat_port);
        self.lan.set_own(own_addresses(config, &self.server));
        self.configure_out_of_band(config);
    }

    /// Datagram counters for the networks, and for the out-of-band paths.
    #[must_use]
    pub fn counts(&self) -> (LinkCounts, LinkCounts) {
        (self.lan.counts(), self.out_of_band.counts())
    }

    fn configure_out_of_band(&self, config: &ClusterConfig) {
        let servers = || config.servers.iter().filter(|(_, server)| server.role == Role::Server);
        self.out_of_band.set_numbers(servers().map(|(name, server)| (name.clone(), server.number)).collect());
        // A witness has only network paths.
        let takes_part = servers().any(|(name, _)| *name == self.server);
        let wanted: BTreeMap<NetworkName, &HeartbeatPath> = config
            .settings
            .heartbeats
            .iter()
            .filter(|_| takes_part)
            .map(|path| (path.name(), path))
            .filter(|(name, _)| HeartbeatPath::is_evidence_only(name))
            .collect();
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.retain(|name, _| wanted.contains_key(name));
        for (name, path) in wanted {
            if !links.contains_key(&name)
                && let Some(link) = OutOfBandLink::start(path, &self.out_of_band)
            {
                links.insert(name, link);
            }
        }
    }

    fn send_out_of_band(&self, to: &ServerName, path: &NetworkName, body: &[u8]) -> Option<()> {
        let (number, datagram) = self.out_of_band.build_datagram(to, path, body)?;
        let links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.get(path)?.send(number, datagram).then_some(())
    }
}

fn own_addresses(config: &ClusterConfig, server: &ServerName) -> BTreeMap<NetworkName, IpAddr> {
    config.servers.get(server).map(|server| server.addresses.clone()).unwrap_or_default()
}

impl LinkSocket for HeartbeatPaths {
    fn send(&self, to: &ServerName, path: &NetworkName, body: &[u8]) {
        if !HeartbeatPath::is_evidence_only(path) {
            return self.lan.send(to, path, body);
        }
        let counters = &self.out_of_band.counters;
        match self.send_out_of_band(to, path, body) {
            Some(()) => increment(&counters.sent),
            None => increment(&counters.not_sent),
        }
    }

    fn set_peers(&self, peers: BTreeMap<ServerName, BTreeMap<NetworkName, IpAddr>>) {
        self.lan.set_peers(peers);
    }

    fn incoming(&self) -> Option<mpsc::Receiver<Datagram>> {
        self.lan.incoming()
    }
}
