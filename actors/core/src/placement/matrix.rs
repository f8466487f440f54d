//! The failure matrix: a forecast for the loss of each single server, link and network.
//!
//! A lost link isolates the servers that have no other heartbeat path, and fails the floating IP addresses on
//! its network. A server whose link is already down cannot take those addresses over.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::forecast::{Change, ClusterSnapshot, ForecastOutcome, Interruption, played};
use crate::{
    config::{GroupConfig, HeartbeatPath},
    ids::{GroupName, NetworkName, ServerName},
    registry::State,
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

impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Server { server } => write!(f, "server {server}"),
            Self::Cable { server, network } => write!(f, "{server} on {network}"),
            Self::Network { network } => write!(f, "network {network}"),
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
    /// Groups that run now and would stay down.
    pub down: Vec<GroupName>,
    pub ended: ForecastOutcome,
}

/// One row for each server, then each link, then each network. `broken` lists the links that are already
/// down.
#[must_use]
pub fn matrix(picture: &ClusterSnapshot, broken: &BTreeSet<(ServerName, NetworkName)>) -> Vec<Row> {
    let servers = up(picture);
    let cables = HeartbeatLinks::of(picture, &servers, broken);
    let dark = dark(picture, broken);
    let mut played =
        ForecastCache { picture, rows: BTreeMap::new(), down_now: down_now(picture, &dark), dark };
    let mut rows = Vec::new();
    for server in &servers {
        let loss = Loss::Server { server: server.clone() };
        let lost = FailureSet { servers: BTreeSet::from([server.clone()]), cables: BTreeSet::new() };
        rows.push(played.row(loss, lost, Vec::new()));
    }
    let lost_cables = cables.plugged.iter().map(|cable| {
        let (server, network) = cable.clone();
        let cut_off = cables.cut_off_by_link(&server, &network);
        (Loss::Cable { server, network }, BTreeSet::from([cable.clone()]), cut_off)
    });
    let lost_networks = cables.networks.iter().map(|network| {
        let all = servers.iter().map(|server| (server.clone(), network.clone())).collect();
        (Loss::Network { network: network.clone() }, all, cables.cut_off(|_, other| other == network))
    });
    for (loss, cut, cut_off) in lost_cables.chain(lost_networks) {
        let alone = cut_off.iter().filter(|server| servers.contains(server)).cloned().collect();
        rows.push(played.row(loss, FailureSet { servers: alone, cables: cut }, cut_off));
    }
    rows
}

/// The running groups that could run nowhere else if their server were lost, ignoring quorum. Instances bound
/// to one server are excluded. `broken` is as in [`matrix`].
#[must_use]
pub fn stranded(picture: &ClusterSnapshot, broken: &BTreeSet<(ServerName, NetworkName)>) -> Vec<GroupName> {
    let (dark, servers) = (dark(picture, broken), up(picture));
    let down_now = down_now(picture, &dark);
    let bound = |group: &GroupName| {
        let config = picture.state.groups.get(group).and_then(|entry| entry.config.as_ref());
        config.and_then(|config| config.value.instance.as_ref()).is_some_and(|of| of.bound.is_some())
    };
    let mut stranded = BTreeSet::new();
    for server in &servers {
        if picture.state.owned_by(server).next().is_none() {
            continue;
        }
        // Make the survivors the voters, so that quorum is kept.
        let voters = servers.iter().filter(|other| *other != server).cloned().collect();
        let picture = ClusterSnapshot { voters, unheard: BTreeSet::new(), ..picture.clone() };
        let lost = FailureSet { servers: BTreeSet::from([server.clone()]), cables: BTreeSet::new() };
        if let Ok(forecast) = played(&picture, &lost.beside(&dark), "") {
            stranded.extend(forecast.down);
        }
    }
    stranded.into_iter().filter(|group| !down_now.contains(group) && !bound(group)).collect()
}

/// Servers and links that fail together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FailureSet {
    servers: BTreeSet<ServerName>,
    cables: BTreeSet<(ServerName, NetworkName)>,
}

impl FailureSet {
    /// Keeps only the links that could carry a floating IP address, on servers that are not lost themselves.
    fn that_matters(mut self, state: &State) -> Self {
        let networks = state.settings.as_ref().map(|settings| &settings.value.networks);
        let configs = || state.groups.values().filter_map(|entry| entry.config.as_ref());
        self.cables.retain(|(server, network)| {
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
    fn is_felt(&self, state: &State) -> bool {
        let networks = state.settings.as_ref().map(|settings| &settings.value.networks);
        let addresses = |(server, network): &(ServerName, NetworkName)| {
            let network = networks.and_then(|networks| networks.get(network));
            let mut configs = state.owned_by(server).filter_map(|(_, entry)| entry.config.as_ref());
            configs.any(|config| {
                let mut here = config.value.addresses_on(server);
                here.any(|(_, address)| network.is_some_and(|network| network.contains(address)))
            })
        };
        !self.servers.is_empty() || self.cables.iter().any(addresses)
    }

    /// These failures, plus the links that are already down.
    fn beside(&self, dark: &[Change]) -> Vec<Change> {
        let mut all = self.changes();
        let left = |change: &&Change| match change {
            Change::CableCut { server, .. } => !self.servers.contains(server) && !all.contains(change),
            _ => false,
        };
        let dark: Vec<Change> = dark.iter().filter(left).cloned().collect();
        all.extend(dark);
        all
    }

    fn changes(&self) -> Vec<Change> {
        let servers = self.servers.iter().map(|server| Change::ServerDown { server: server.clone() });
        let cables = self
            .cables
            .iter()
            .map(|(server, network)| Change::CableCut { server: server.clone(), network: network.clone() });
        servers.chain(cables).collect()
    }
}

/// The servers that become isolated when the links in `cut` fail while the servers in `down` are down.
pub(super) fn isolated(
    picture: &ClusterSnapshot,
    cut: &BTreeSet<(ServerName, NetworkName)>,
    down: &BTreeSet<ServerName>,
) -> Vec<ServerName> {
    let mut servers = up(picture);
    servers.retain(|server| !down.contains(server));
    let cables = HeartbeatLinks::of(picture, &servers, &BTreeSet::new());
    let before = cables.cut_off(|_, _| false);
    let mut after = cables.cut_off(|server, network| cut.contains(&(server.clone(), network.clone())));
    after.retain(|server| !before.contains(server));
    after
}

/// The servers that are up, in order of their number.
fn up(picture: &ClusterSnapshot) -> Vec<ServerName> {
    let state = &picture.state;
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
fn dark(picture: &ClusterSnapshot, broken: &BTreeSet<(ServerName, NetworkName)>) -> Vec<Change> {
    let cables = broken
        .iter()
        .map(|cable| FailureSet { servers: BTreeSet::new(), cables: BTreeSet::from([cable.clone()]) });
    let idle =
        cables.map(|lost| lost.that_matters(&picture.state)).filter(|lost| !lost.is_felt(&picture.state));
    idle.flat_map(|lost| lost.changes()).collect()
}

/// The groups that are down even without a further failure.
fn down_now(picture: &ClusterSnapshot, dark: &[Change]) -> BTreeSet<GroupName> {
    played(picture, dark, "").map(|now| now.down.into_iter().collect()).unwrap_or_default()
}

struct ForecastCache<'a> {
    picture: &'a ClusterSnapshot,
    /// A cache: many link failures have the same effect.
    rows: BTreeMap<FailureSet, (Vec<Interruption>, Vec<GroupName>, ForecastOutcome)>,
    down_now: BTreeSet<GroupName>,
    dark: Vec<Change>,
}

impl ForecastCache<'_> {
    fn row(&mut self, loss: Loss, lost: FailureSet, cut_off: Vec<ServerName>) -> Row {
        let lost = lost.that_matters(&self.picture.state);
        if !lost.is_felt(&self.picture.state) {
            // Every server has another heartbeat path, and no address uses this link.
            return Row {
                loss,
                cut_off,
                interruptions: Vec::new(),
                down: Vec::new(),
                ended: ForecastOutcome::Settled,
            };
        }
        let Self { picture, rows, down_now, dark } = self;
        let (interruptions, down, ended) = rows.entry(lost).or_insert_with_key(|lost| {
            match played(picture, &lost.beside(dark), "") {
                Ok(forecast) => {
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
    plugged: Vec<(ServerName, NetworkName)>,
}

impl HeartbeatLinks {
    fn of(
        picture: &ClusterSnapshot,
        servers: &[ServerName],
        broken: &BTreeSet<(ServerName, NetworkName)>,
    ) -> Self {
        let settings = picture.state.settings.as_ref().map(|settings| &settings.value);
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
            let addresses = picture.state.servers.get(server).map(|entry| &entry.config.value.addresses);
            for network in &networks {
                let here = (server.clone(), network.clone());
                if addresses.is_some_and(|addresses| addresses.contains_key(network))
                    && !broken.contains(&here)
                {
                    plugged.push(here);
                }
            }
        }
        Self { servers: servers.to_vec(), networks, plugged }
    }

    /// The servers outside the largest connected partition when these links are down. Among partitions of
    /// equal size, the one with the lowest server number wins.
    fn cut_off(&self, lost: impl Fn(&ServerName, &NetworkName) -> bool) -> Vec<ServerName> {
        let left: Vec<&(ServerName, NetworkName)> =
            self.plugged.iter().filter(|(server, network)| !lost(server, network)).collect();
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
