//! Tests the connections that a failover would have to open.
//!
//! Followers never call each other, and a firewall lets established connections go on, so a blocked port would show
//! only when the leader fails. Each server therefore opens fresh connections, and publishes those that fail as a
//! server attribute. The result only warns.

use std::{collections::BTreeMap, fmt, net::SocketAddr, time::Duration};

use super::view::{PathState, View};
use crate::{
    config::{ClusterSettings, HeartbeatPath, ResourceKind},
    events::{Event, kinds},
    ids::{NetworkName, ServerName, VolumeName},
    internal::added_state::Entry,
    registry::{Command, Level, State},
};

/// Each server publishes its blocked ports here.
pub(crate) const BLOCKED_PORTS: Entry<Vec<BlockedPort>> = Entry::with_encoding(
    "tasuki-blocked-ports",
    Level::ROLES,
    |ports| ports.iter().map(BlockedPort::encode).collect::<Vec<_>>().join(" "),
    |text| Some(text.split_whitespace().filter_map(BlockedPort::decode).collect()),
);
/// The timeout of one connection. It covers one lost SYN.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(20);
/// The interval while a connection fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// A port is blocked after this many failures in a row, which outlast the restart of a listener.
const FAILURES: u32 = 3;

/// A TCP port of another member on one network.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct PeerPort {
    pub peer: ServerName,
    pub network: NetworkName,
    pub address: SocketAddr,
    /// The port is not needed on this network if it answers on another.
    is_alternative: bool,
}

/// A port to which a server cannot open a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BlockedPort {
    peer: ServerName,
    port: u16,
    networks: Vec<NetworkName>,
    /// It answers on no other network.
    is_cut_off: bool,
}

impl BlockedPort {
    fn encode(&self) -> String {
        let networks: Vec<&str> = self.networks.iter().map(NetworkName::as_str).collect();
        format!(
            "{}/{}/{}/{}",
            self.peer,
            self.port,
            networks.join("+"),
            if self.is_cut_off { "all" } else { "some" }
        )
    }

    fn decode(text: &str) -> Option<Self> {
        let [peer, port, networks, extent] = text.split('/').collect::<Vec<_>>()[..] else { return None };
        let networks = networks.split('+').map(NetworkName::from).collect();
        Some(Self { peer: peer.into(), port: port.parse().ok()?, networks, is_cut_off: extent == "all" })
    }
}

impl fmt::Display for BlockedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let networks: Vec<&str> = self.networks.iter().map(NetworkName::as_str).collect();
        write!(f, "{} at {}/tcp on {}", self.peer, self.port, networks.join(" and "))
    }
}

/// The ports that `me` would have to reach in a failover. A member or a network that is known to be down is left out,
/// because other warnings name it.
#[must_use]
pub fn ports_to_probe(state: &State, view: &View, me: &ServerName) -> Vec<PeerPort> {
    let Some(settings) = state.settings.as_ref().map(|settings| &settings.value) else { return Vec::new() };
    let mut ports = Vec::new();
    let mut add = |peer: &ServerName, network: &NetworkName, port: u16, is_alternative: bool| {
        let Some(config) = state.servers.get(peer).map(|entry| &entry.config.value) else { return };
        let is_up = state.presence(peer).is_some_and(|presence| presence.up || !config.role.runs_groups());
        let is_silent = view.peers.get(peer).is_some_and(|seen| {
            let is_lost = seen.paths.get(network).is_some_and(|path| path.state == PathState::Error);
            is_lost || seen.is_silent() && !seen.paths.is_empty()
        });
        if let Some(address) = config.addresses.get(network).filter(|_| peer != me && is_up && !is_silent) {
            let (peer, network, address) = (peer.clone(), network.clone(), SocketAddr::new(*address, port));
            ports.push(PeerPort { peer, network, address, is_alternative });
        }
    };
    let own = state.servers.get(me).map(|entry| &entry.config.value.addresses);
    for (peer, entry) in &state.servers {
        let config = &entry.config.value;
        // An operator may have closed the port on a network without heartbeats.
        let is_needed = |network: &NetworkName| {
            has_heartbeats(settings, network) && own.is_some_and(|own| own.contains_key(network))
        };
        for network in config.addresses.keys() {
            add(peer, network, config.role.port().unwrap_or(settings.port), !is_needed(network));
        }
    }
    for (replicas, network, port) in replication_ports(state, settings).filter(|(all, ..)| all.contains(me)) {
        replicas.iter().for_each(|peer| add(peer, &network, port, false));
    }
    ports.sort();
    ports.dedup();
    ports
}

fn has_heartbeats(settings: &ClusterSettings, network: &NetworkName) -> bool {
    settings
        .heartbeats
        .iter()
        .any(|path| matches!(path, HeartbeatPath::Lan { network: used } if used == network))
}

/// The up-to-date replicas of each mirrored disk and database, with the network and port on which they listen.
fn replication_ports<'a>(
    state: &'a State,
    settings: &'a ClusterSettings,
) -> impl Iterator<Item = (Vec<ServerName>, NetworkName, u16)> + 'a {
    let configs = state.groups.values().filter_map(|entry| entry.config.as_ref());
    let mirrors = configs.flat_map(|config| &config.value.resources).filter_map(|(name, resource)| {
        let ResourceKind::MirrorDisk(disk) = &resource.kind else { return None };
        let replicas = &state.volumes.get(&VolumeName::from(name.as_str()))?.value.good;
        Some((replicas.iter().cloned().collect(), disk.network_in(settings)?, disk.port))
    });
    let databases = state.databases().filter_map(|(name, database)| {
        let (network, port) = state.definitions.get(name)?.value.resource.kind.postgresql_port()?;
        let running = state.roles(name.as_str()).0;
        let is_managed = |server| state.instance_at(name, server).is_some_and(|it| !state.is_unmanaged(it));
        let replicas =
            database.record.holders().filter(|server| running.contains(server) && is_managed(server));
        Some((replicas.cloned().collect(), network, port))
    });
    mirrors.chain(databases)
}

/// One server's results.
#[derive(Clone, Debug, Default)]
pub struct PortProbes {
    /// The failures in a row of each port of the last round.
    failures: BTreeMap<PeerPort, u32>,
}

impl PortProbes {
    /// Takes a round's results, each with whether it has connected.
    pub fn on_round(&mut self, results: impl IntoIterator<Item = (PeerPort, bool)>) {
        let count = |(port, has_connected): (PeerPort, bool)| {
            let before = self.failures.get(&port).copied().unwrap_or_default();
            (port, if has_connected { 0 } else { before.saturating_add(1) })
        };
        self.failures = results.into_iter().map(count).collect();
    }

    /// The pause before the next round.
    #[must_use]
    pub fn interval(&self) -> Duration {
        let is_suspect = self.failures.values().any(|failures| (1..FAILURES).contains(failures));
        if is_suspect || !self.blocked().is_empty() { RETRY_INTERVAL } else { INTERVAL }
    }

    fn blocked(&self) -> Vec<BlockedPort> {
        let mut by_port = BTreeMap::<_, Vec<_>>::new();
        for (port, failures) in &self.failures {
            by_port.entry((&port.peer, port.address.port())).or_default().push((port, *failures >= FAILURES));
        }
        let blocked = by_port.into_iter().filter_map(|((peer, port), paths)| {
            let is_cut_off = paths.iter().all(|(_, fails)| *fails);
            let failing = paths.iter().filter(|(path, fails)| *fails && (is_cut_off || !path.is_alternative));
            let networks: Vec<_> = failing.map(|(path, _)| path.network.clone()).collect();
            (!networks.is_empty()).then(|| BlockedPort { peer: peer.clone(), port, networks, is_cut_off })
        });
        blocked.collect()
    }

    /// The command that publishes the results, if the registry has others.
    #[must_use]
    pub fn report(&self, state: &State, me: &ServerName) -> Option<Command> {
        let blocked = Some(self.blocked()).filter(|blocked| !blocked.is_empty());
        BLOCKED_PORTS.update(state, Some(me), blocked.as_ref())
    }
}

impl State {
    /// Empty for a server that is down.
    fn blocked_ports(&self, server: &ServerName) -> Vec<BlockedPort> {
        let is_up = self.presence(server).is_some_and(|it| it.up);
        BLOCKED_PORTS.get(self, Some(server)).filter(|_| is_up).unwrap_or_default()
    }

    pub(crate) fn blocked_peers(&self, server: &ServerName) -> impl Iterator<Item = ServerName> {
        self.blocked_ports(server).into_iter().map(|port| port.peer)
    }

    /// Names the ports to which a server cannot connect.
    #[must_use]
    pub fn blocked_ports_text(&self, server: &ServerName) -> Option<String> {
        self.blocked_ports_event(server).map(|event| event.stored())
    }

    /// An alert stores the text of each port, so a new wording of that needs a new feature level.
    pub(crate) fn blocked_ports_event(&self, server: &ServerName) -> Option<Event> {
        let ports: Vec<String> = self.blocked_ports(server).iter().map(ToString::to_string).collect();
        (!ports.is_empty()).then(|| kinds::ports_are_blocked(server, ports.join(", ")))
    }

    /// Whether two members can call each other on some network, as far as they have reported.
    #[must_use]
    pub fn can_connect(&self, one: &ServerName, other: &ServerName) -> bool {
        let is_cut_off = |from: &ServerName, to: &ServerName| {
            let own_port = self.servers.get(to).and_then(|entry| entry.config.value.role.port());
            let port = own_port.or(self.settings.as_ref().map(|settings| settings.value.port));
            self.blocked_ports(from).iter().any(|it| it.peer == *to && Some(it.port) == port && it.is_cut_off)
        };
        !is_cut_off(one, other) && !is_cut_off(other, one)
    }

    /// Whether, after the loss of any one of these voters, another could connect to `needed` of them, itself included.
    #[must_use]
    pub fn could_elect_after_loss(&self, voters: &[&ServerName], needed: usize) -> bool {
        voters.iter().all(|lost| {
            let left = || voters.iter().filter(|voter| *voter != lost);
            left().any(|leader| left().filter(|voter| self.can_connect(leader, voter)).count() >= needed)
        })
    }
}
