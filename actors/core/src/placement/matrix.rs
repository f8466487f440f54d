//! The failure matrix: a forecast for the loss of each single server, link and network.
//!
//! A lost link isolates the servers that have no other heartbeat path, and fails the floating IP addresses on
//! its network. A server whose link is already down cannot take those addresses over.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::forecast::{Change, ClusterSnapshot, ForecastOutcome, Interruption, simulate};
use crate::{
    config::{GroupConfig, HeartbeatPath},
    ids::{GroupName, NetworkName, ServerName},
    internal::{min_replicas, rehearsal::Readiness},
    registry::State,
    wording::{Worded, Wording, display_stable, sentence},
};

/// A single failure.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "lost", rename_all = "snake_case")]
pub enum Loss {
    Server {
        server: ServerName,
    },
    /// One server's link to a heartbeat network.
    Cable {
        server: ServerName,
        network: NetworkName,
    },
    /// A whole heartbeat network.
    Network {
        network: NetworkName,
    },
}

display_stable!(Loss);

impl Worded for Loss {
    fn worded(&self, wording: Wording) -> String {
        match self {
            Self::Server { server } => sentence!(wording, "server {server}", server),
            Self::Cable { server, network } => sentence!(wording, "{server} on {network}", server, network),
            Self::Network { network } => sentence!(wording, "network {network}", network),
        }
    }
}

/// The effect of one failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub loss: Loss,
    /// The servers that it isolates.
    pub cut_off: Vec<ServerName>,
    pub interruptions: Vec<Interruption>,
    /// Groups that run now and would stay down, also according to the servers' rehearsals.
    pub down: Vec<GroupName>,
    pub ended: ForecastOutcome,
}

/// One row for each server, then each link, then each network. `broken` lists the links that are already
/// down.
#[must_use]
pub fn matrix(snapshot: &ClusterSnapshot, broken: &BTreeSet<(ServerName, NetworkName)>) -> Vec<Row> {
    let servers = up_servers(snapshot);
    let links = HeartbeatLinks::of(snapshot, &servers, broken);
    let down_links = idle_down_links(snapshot, broken);
    let mut cache = ForecastCache {
        snapshot,
        rows: BTreeMap::new(),
        down_now: down_now(snapshot, &down_links),
        down_links,
        readiness: Readiness::of(&snapshot.state),
    };
    let mut rows = Vec::new();
    for server in &servers {
        let loss = Loss::Server { server: server.clone() };
        let lost = FailureSet { servers: BTreeSet::from([server.clone()]), links: BTreeSet::new() };
        rows.push(cache.row(loss, lost, Vec::new()));
    }
    let lost_links = links.connected.iter().map(|link| {
        let (server, network) = link.clone();
        let cut_off = links.cut_off_by_link(&server, &network);
        (Loss::Cable { server, network }, BTreeSet::from([link.clone()]), cut_off)
    });
    let lost_networks = links.networks.iter().map(|network| {
        let all = servers.iter().map(|server| (server.clone(), network.clone())).collect();
        (Loss::Network { network: network.clone() }, all, links.cut_off(|_, other| other == network))
    });
    for (loss, cut, cut_off) in lost_links.chain(lost_networks) {
        let alone = cut_off.iter().filter(|server| servers.contains(server)).cloned().collect();
        rows.push(cache.row(loss, FailureSet { servers: alone, links: cut }, cut_off));
    }
    rows
}

/// The running groups that the loss of one server would leave down, ignoring quorum: they could run nowhere else, or
/// only on a server that is not ready for them. Instances bound to one server are excluded. `broken` is as in
/// [`matrix`].
#[must_use]
pub fn stranded(snapshot: &ClusterSnapshot, broken: &BTreeSet<(ServerName, NetworkName)>) -> Vec<GroupName> {
    let (down_links, servers) = (idle_down_links(snapshot, broken), up_servers(snapshot));
    let down_now = down_now(snapshot, &down_links);
    let bound = |group: &GroupName| {
        let config = snapshot.state.groups.get(group).and_then(|entry| entry.config.as_ref());
        config.and_then(|config| config.value.instance.as_ref()).is_some_and(|of| of.bound.is_some())
    };
    let (mut stranded, readiness) = (BTreeSet::new(), Readiness::of(&snapshot.state));
    for server in &servers {
        stranded.extend(readiness.lost_with(server).into_iter().cloned());
        if snapshot.state.owned_by(server).next().is_none() {
            let (state, lost) = (&snapshot.state, BTreeSet::from([server.clone()]));
            let groups = state.volumes.values().map(|item| &item.value.group);
            let is_running = |group: &&GroupName| {
                state.groups.get(*group).is_some_and(|it| it.ownership.value.owner.is_some())
            };
            stranded.extend(
                groups.filter(is_running).filter(|it| min_replicas::needs_any_of(state, it, &lost)).cloned(),
            );
            continue;
        }
        // Make the survivors the voters, so that quorum is kept.
        let voters = servers.iter().filter(|other| *other != server).cloned().collect();
        let snapshot = ClusterSnapshot { voters, unheard: BTreeSet::new(), ..snapshot.clone() };
        let lost = FailureSet { servers: BTreeSet::from([server.clone()]), links: BTreeSet::new() };
        if let Ok(forecast) = simulate(&snapshot, &lost.changes_with(&down_links), "") {
            stranded.extend(unready_moves(&readiness, &forecast.interruptions).cloned());
            stranded.extend(forecast.down);
        }
    }
    stranded.into_iter().filter(|group| !down_now.contains(group) && !bound(group)).collect()
}

/// The running groups that end on a server which is not ready for them. Placement has found no better one.
fn unready_moves<'a>(
    readiness: &'a Readiness<'_>,
    interruptions: &'a [Interruption],
) -> impl Iterator<Item = &'a GroupName> {
    let is_unready =
        |one: &&Interruption| one.to.as_ref().is_some_and(|to| !readiness.is_ready(&one.group, to));
    interruptions.iter().filter(|one| one.interrupts()).filter(is_unready).map(|one| &one.group)
}

/// Servers and links that fail together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FailureSet {
    servers: BTreeSet<ServerName>,
    links: BTreeSet<(ServerName, NetworkName)>,
}

impl FailureSet {
    /// Keeps only the links that could carry a floating IP address, on servers that are not lost themselves.
    fn retain_relevant(mut self, state: &State) -> Self {
        let networks = state.settings.as_ref().map(|settings| &settings.value.networks);
        let configs = || state.groups.values().filter_map(|entry| entry.config.as_ref());
        self.links.retain(|(server, network)| {
            let Some(network) = networks.and_then(|networks| networks.get(network)) else { return false };
            let may_have_one = |config: &GroupConfig| {
                config.servers.contains(server)
                    && config.addresses_on(server).any(|(_, address)| network.contains(address))
            };
            !self.servers.contains(server) && configs().any(|config| may_have_one(&config.value))
        });
        self
    }

    /// Whether a server is lost or a link with an active address goes down.
    fn has_effect(&self, state: &State) -> bool {
        let networks = state.settings.as_ref().map(|settings| &settings.value.networks);
        let addresses = |(server, network): &(ServerName, NetworkName)| {
            let network = networks.and_then(|networks| networks.get(network));
            let mut configs = state.owned_by(server).filter_map(|(_, entry)| entry.config.as_ref());
            configs.any(|config| {
                let mut here = config.value.addresses_on(server);
                here.any(|(_, address)| network.is_some_and(|network| network.contains(address)))
            })
        };
        !self.servers.is_empty() || self.links.iter().any(addresses)
    }

    /// These failures, plus the links that are already down.
    fn changes_with(&self, down_links: &[Change]) -> Vec<Change> {
        let mut all = self.changes();
        let left = |change: &&Change| match change {
            Change::CableCut { server, .. } => !self.servers.contains(server) && !all.contains(change),
            _ => false,
        };
        let down_links: Vec<Change> = down_links.iter().filter(left).cloned().collect();
        all.extend(down_links);
        all
    }

    fn changes(&self) -> Vec<Change> {
        let servers = self.servers.iter().map(|server| Change::ServerDown { server: server.clone() });
        let links = self
            .links
            .iter()
            .map(|(server, network)| Change::CableCut { server: server.clone(), network: network.clone() });
        servers.chain(links).collect()
    }
}

/// The servers that become isolated when the links in `cut` fail while the servers in `down` are down.
pub(super) fn isolated(
    snapshot: &ClusterSnapshot,
    cut: &BTreeSet<(ServerName, NetworkName)>,
    down: &BTreeSet<ServerName>,
) -> Vec<ServerName> {
    let mut servers = up_servers(snapshot);
    servers.retain(|server| !down.contains(server));
    let links = HeartbeatLinks::of(snapshot, &servers, &BTreeSet::new());
    let before = links.cut_off(|_, _| false);
    let mut after = links.cut_off(|server, network| cut.contains(&(server.clone(), network.clone())));
    after.retain(|server| !before.contains(server));
    after
}

/// The servers that are up, in order of their number.
fn up_servers(snapshot: &ClusterSnapshot) -> Vec<ServerName> {
    let state = &snapshot.state;
    let mut servers: Vec<(&ServerName, u32)> = state
        .servers
        .iter()
        .filter(|(name, _)| state.presence(name).is_some_and(|presence| presence.up))
        .map(|(name, entry)| (name, entry.config.value.number))
        .collect();
    servers.sort_by_key(|(_, number)| *number);
    servers.into_iter().map(|(name, _)| name.clone()).collect()
}

/// The links that are down and carry no address now. A group that moved there would lack its link.
fn idle_down_links(snapshot: &ClusterSnapshot, broken: &BTreeSet<(ServerName, NetworkName)>) -> Vec<Change> {
    let links = broken
        .iter()
        .map(|link| FailureSet { servers: BTreeSet::new(), links: BTreeSet::from([link.clone()]) });
    let idle = links
        .map(|lost| lost.retain_relevant(&snapshot.state))
        .filter(|lost| !lost.has_effect(&snapshot.state));
    idle.flat_map(|lost| lost.changes()).collect()
}

/// The groups that are down even without a further failure.
fn down_now(snapshot: &ClusterSnapshot, down_links: &[Change]) -> BTreeSet<GroupName> {
    simulate(snapshot, down_links, "").map(|now| now.down.into_iter().collect()).unwrap_or_default()
}

struct ForecastCache<'a> {
    snapshot: &'a ClusterSnapshot,
    /// A cache: many link failures have the same effect.
    rows: BTreeMap<FailureSet, (Vec<Interruption>, Vec<GroupName>, ForecastOutcome)>,
    down_now: BTreeSet<GroupName>,
    down_links: Vec<Change>,
    readiness: Readiness<'a>,
}

impl ForecastCache<'_> {
    fn row(&mut self, loss: Loss, lost: FailureSet, cut_off: Vec<ServerName>) -> Row {
        let lost = lost.retain_relevant(&self.snapshot.state);
        if !lost.has_effect(&self.snapshot.state) {
            // Every server has another heartbeat path, and no address uses this link.
            return Row {
                loss,
                cut_off,
                interruptions: Vec::new(),
                down: Vec::new(),
                ended: ForecastOutcome::Settled,
            };
        }
        let Self { snapshot, rows, down_now, down_links, readiness } = self;
        let (interruptions, down, ended) = rows.entry(lost).or_insert_with_key(|lost| {
            match simulate(snapshot, &lost.changes_with(down_links), "") {
                Ok(mut forecast) => {
                    let doubtful = lost.servers.iter().flat_map(|server| readiness.lost_with(server));
                    let mut doubtful: BTreeSet<&GroupName> = doubtful.collect();
                    doubtful.extend(unready_moves(readiness, &forecast.interruptions));
                    doubtful.retain(|group| !forecast.down.contains(group));
                    forecast.down.extend(doubtful.into_iter().cloned());
                    let interrupts = forecast.interruptions.into_iter().filter(Interruption::interrupts);
                    let down = forecast.down.into_iter().filter(|group| !down_now.contains(group));
                    (interrupts.collect(), down.collect(), forecast.ended)
                }
                // Cannot happen: the matrix loses only running servers and configured networks.
                Err(_) => (Vec::new(), Vec::new(), ForecastOutcome::Settled),
            }
        });
        let (interruptions, down, ended) = (interruptions.clone(), down.clone(), ended.clone());
        Row { loss, cut_off, interruptions, down, ended }
    }
}

/// The links of the servers to the heartbeat networks.
struct HeartbeatLinks {
    servers: Vec<ServerName>,
    networks: Vec<NetworkName>,
    connected: Vec<(ServerName, NetworkName)>,
}

impl HeartbeatLinks {
    fn of(
        snapshot: &ClusterSnapshot,
        servers: &[ServerName],
        broken: &BTreeSet<(ServerName, NetworkName)>,
    ) -> Self {
        let settings = snapshot.state.settings.as_ref().map(|settings| &settings.value);
        let networks: Vec<NetworkName> = settings
            .into_iter()
            .flat_map(|settings| &settings.heartbeats)
            .filter_map(|path| match path {
                HeartbeatPath::Lan { network } => Some(network.clone()),
                HeartbeatPath::Com { .. } | HeartbeatPath::Disk { .. } => None,
            })
            .collect();
        let mut plugged = Vec::new();
        for server in servers {
            let addresses = snapshot.state.servers.get(server).map(|entry| &entry.config.value.addresses);
            for network in &networks {
                let here = (server.clone(), network.clone());
                if addresses.is_some_and(|addresses| addresses.contains_key(network))
                    && !broken.contains(&here)
                {
                    plugged.push(here);
                }
            }
        }
        Self { servers: servers.to_vec(), networks, connected: plugged }
    }

    /// The servers outside the largest connected partition when these links are down. Among partitions of
    /// equal size, the one with the lowest server number wins.
    fn cut_off(&self, lost: impl Fn(&ServerName, &NetworkName) -> bool) -> Vec<ServerName> {
        let left: Vec<&(ServerName, NetworkName)> =
            self.connected.iter().filter(|(server, network)| !lost(server, network)).collect();
        let mut parts: Vec<BTreeSet<ServerName>> = Vec::new();
        for server in &self.servers {
            if parts.iter().any(|part| part.contains(server)) {
                continue;
            }
            let mut part = BTreeSet::from([server.clone()]);
            let mut reached: BTreeSet<NetworkName> = BTreeSet::new();
            loop {
                let next: BTreeSet<NetworkName> =
                    left.iter().filter(|(server, _)| part.contains(server)).map(|(_, n)| n.clone()).collect();
                if next == reached {
                    break;
                }
                part.extend(left.iter().filter(|(_, n)| next.contains(n)).map(|(server, _)| server.clone()));
                reached = next;
            }
            parts.push(part);
        }
        let largest = parts.iter().map(BTreeSet::len).max().unwrap_or(0);
        if largest <= 1 && self.servers.len() > 1 {
            return self.servers.clone();
        }
        let kept = parts.iter().find(|part| part.len() == largest);
        let alone = |server: &&ServerName| kept.is_none_or(|kept| !kept.contains(*server));
        self.servers.iter().filter(alone).cloned().collect()
    }

    fn cut_off_by_link(&self, server: &ServerName, network: &NetworkName) -> Vec<ServerName> {
        self.cut_off(|s, n| s == server && n == network)
    }
}
