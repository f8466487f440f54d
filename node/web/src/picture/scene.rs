//! The content of a picture, from the status and a configuration. A forecast is applied to a copy.

use std::{collections::BTreeMap, net::IpAddr};

use tasuki_app::{
    internal::verdict::GroupEvidence,
    mirrors::VolumeStatus,
    plan::{Plan, PlanScenario},
    status::{ClusterStatus, ServerStatus},
};
use tasuki_core::{
    config::{
        ClusterSettings, GroupConfig, HeartbeatPath, ResourceKind, Role, ServerConfig, TieBreak,
        instances::units,
    },
    ids::{GroupName, NetworkName, ServerName, VolumeName},
    membership::view::PathState,
    mirror::LinkState,
    registry::State,
};

use crate::{
    condition::{self, Condition},
    forecast::loses_quorum,
    language::t,
    page::Badge,
};

/// What the answering server knows.
pub struct Observed<'a> {
    pub status: &'a ClusterStatus,
    pub evidence: &'a GroupEvidence,
    pub state: &'a State,
    /// May be empty; it only adds the lag and the state of the replication link.
    pub volumes: &'a [VolumeStatus],
}

#[derive(Clone)]
pub struct Scene {
    /// Heartbeats are shown as this server receives them.
    pub seen_from: ServerName,
    pub paths: Vec<NetworkName>,
    /// Servers and witnesses, by number.
    pub members: Vec<Member>,
    pub groups: BTreeMap<GroupName, Group>,
    pub disks: Vec<Disk>,
    /// Only with two voters.
    pub tie_break: Option<TieBreak>,
    pub has_quorum: bool,
}

#[derive(Clone)]
pub struct Member {
    pub name: ServerName,
    pub role: Role,
    pub is_leader: bool,
    pub responds: bool,
    pub state: (Badge, String),
    pub addresses: Vec<IpAddr>,
    pub links: BTreeMap<NetworkName, PathState>,
    /// The plan changes its state.
    pub changes: bool,
}

#[derive(Clone)]
pub struct Group {
    pub server: Option<ServerName>,
    pub condition: Condition,
    pub addresses: Vec<IpAddr>,
    /// What the plan does with it.
    pub change: Option<String>,
}

#[derive(Clone)]
pub struct Disk {
    pub name: VolumeName,
    pub group: GroupName,
    pub replicas: Vec<Replica>,
    /// A verification has found differences.
    pub differs: bool,
}

#[derive(Clone)]
pub struct Replica {
    pub server: ServerName,
    /// It has every acknowledged write.
    pub in_sync: bool,
    pub lag_bytes: Option<u64>,
    pub link: Option<LinkState>,
}

/// The active configuration, or the one that a plan pushes.
struct Layout<'a> {
    settings: Option<&'a ClusterSettings>,
    servers: Vec<(&'a ServerName, &'a ServerConfig)>,
    /// A group that is being removed has no configuration.
    groups: Vec<(&'a GroupName, Option<&'a GroupConfig>)>,
}

impl Scene {
    pub fn now(observed: &Observed<'_>) -> Self {
        let state = observed.state;
        let groups = state.groups.iter();
        let layout = Layout {
            settings: state.settings.as_ref().map(|settings| &settings.value),
            servers: state.servers.iter().map(|(name, entry)| (name, &entry.config.value)).collect(),
            groups: groups.map(|(name, entry)| (name, entry.config.as_ref().map(|c| &c.value))).collect(),
        };
        Self::of(observed, layout)
    }

    /// The scenes before and after a plan, with the differences marked.
    pub fn around(observed: &Observed<'_>, plan: &Plan, scenario: &PlanScenario) -> (Self, Self) {
        let mut before = Self::now(observed);
        let mut after = match &scenario.config {
            Some(config) => {
                let units = units(config);
                let layout = Layout {
                    settings: Some(&config.settings),
                    servers: config.servers.iter().collect(),
                    groups: units.iter().map(|(name, group)| (name, Some(group))).collect(),
                };
                Self::of(observed, layout)
            }
            None => before.clone(),
        };
        after.has_quorum &= !loses_quorum(plan);
        for member in &mut after.members {
            member.undergo(scenario);
            member.is_leader &= after.has_quorum;
        }
        for one in &plan.interruptions {
            let (leaves, arrives) = match (&one.from, &one.to) {
                (Some(from), Some(to)) if from == to => (t!("restarts").into(), t!("restarted").into()),
                (Some(from), Some(to)) => (t!("moves to {to}", to), t!("moved from {from}", from)),
                (None, Some(to)) => (t!("starts on {to}", to), t!("started").into()),
                // It may be frozen rather than stopped; the plan's ending says which.
                (_, None) if !after.has_quorum => (t!("goes offline").into(), t!("no quorum").into()),
                (_, None) => (t!("stops").into(), t!("stopped").into()),
            };
            if let Some(group) = before.groups.get_mut(&one.group) {
                group.change = Some(leaves);
            }
            if let Some(group) = after.groups.get_mut(&one.group) {
                group.condition = if one.to.is_some() { Condition::Running } else { Condition::Stopped };
                (group.server, group.change) = (one.to.clone(), Some(arrives));
            }
        }
        for (name, group) in &mut after.groups {
            if plan.down.contains(name) {
                group.condition = group.condition.min(Condition::Down);
            } else if scenario.stopped.contains(name) {
                (group.server, group.condition) = (None, Condition::Stopped);
            }
        }
        after.set_addresses(observed, scenario);
        (before, after)
    }

    fn of(observed: &Observed<'_>, mut layout: Layout<'_>) -> Self {
        let status = observed.status;
        let heartbeats = layout.settings.iter().flat_map(|settings| &settings.heartbeats);
        let paths: Vec<NetworkName> = heartbeats.map(HeartbeatPath::name).collect();
        layout.servers.sort_by_key(|(_, config)| config.number);
        let reported: BTreeMap<_, _> = status.groups.iter().map(|group| (&group.name, group)).collect();
        let group = |name: &GroupName, config: Option<&GroupConfig>| {
            let group = reported.get(name);
            let server = group.and_then(|group| group.server.clone().or_else(|| group.retained_on.clone()));
            Group {
                addresses: floating_addresses(config, server.as_ref()),
                condition: group.map_or(Condition::Stopped, |group| Condition::of(observed.evidence, group)),
                server,
                change: None,
            }
        };
        let configured = layout.groups.iter().filter_map(|(name, config)| Some((*name, (*config)?)));
        let tie_break = layout.settings.map(|settings| settings.votes.tie_break.clone());
        let voters =
            layout.servers.iter().filter(|(_, config)| !matches!(config.role, Role::Register { .. }));
        Self {
            seen_from: status.seen_from.clone(),
            members: layout.servers.iter().map(|(name, config)| Member::of(status, name, config)).collect(),
            groups: layout
                .groups
                .iter()
                .map(|(name, config)| ((*name).clone(), group(name, *config)))
                .collect(),
            disks: configured.flat_map(|(name, config)| disks(observed, name, config)).collect(),
            tie_break: tie_break.filter(|_| voters.count() == 2),
            has_quorum: status.confirmed,
            paths,
        }
    }

    /// Updates the addresses of the groups that have moved, since an address may differ from server to server.
    fn set_addresses(&mut self, observed: &Observed<'_>, scenario: &PlanScenario) {
        for (name, group) in self.groups.iter_mut().filter(|(_, group)| group.change.is_some()) {
            let config = match &scenario.config {
                Some(config) => config.groups.get(name),
                None => observed.state.groups.get(name).and_then(|e| e.config.as_ref()).map(|c| &c.value),
            };
            if config.is_some() {
                group.addresses = floating_addresses(config, group.server.as_ref());
            }
        }
    }
}

impl Member {
    fn of(status: &ClusterStatus, name: &ServerName, config: &ServerConfig) -> Self {
        let server = status.servers.iter().find(|server| server.name == *name);
        Self {
            name: name.clone(),
            role: config.role,
            is_leader: server.is_some_and(|server| server.leader),
            responds: server.is_some_and(condition::responds),
            state: server.map_or_else(|| (Badge::Off, t!("not joined").to_owned()), condition::of_server),
            addresses: config.addresses.values().copied().collect(),
            links: server.map(|server| links(status, server)).unwrap_or_default(),
            changes: server.is_none(),
        }
    }

    fn undergo(&mut self, scenario: &PlanScenario) {
        let (badge, word) = if scenario.server_down.contains(&self.name) {
            (self.responds, self.is_leader) = (false, false);
            self.links.values_mut().for_each(|link| *link = PathState::Error);
            (Badge::Bad, t!("down"))
        } else if self.responds && scenario.standby.contains(&self.name) {
            (Badge::Aside, t!("up, standby"))
        } else if self.responds && scenario.resumed.contains(&self.name) {
            (Badge::Good, t!("up"))
        } else {
            return;
        };
        (self.state, self.changes) = ((badge, word.to_owned()), true);
    }
}

/// The state of a server's heartbeat paths. The answering server's own link works if any peer is heard on it.
fn links(status: &ClusterStatus, server: &ServerStatus) -> BTreeMap<NetworkName, PathState> {
    let is_here = server.name == status.seen_from;
    let peers = status.servers.iter().filter(|peer| is_here || peer.name == server.name);
    let mut links = BTreeMap::new();
    for path in peers.flat_map(|peer| &peer.paths).filter(|path| path.state != PathState::Unused) {
        let link = links.entry(path.network.clone()).or_insert(PathState::Unknown);
        match path.state {
            state if !is_here => *link = state,
            PathState::Normal | PathState::Caution => *link = PathState::Normal,
            _ => {}
        }
    }
    links
}

fn floating_addresses(config: Option<&GroupConfig>, server: Option<&ServerName>) -> Vec<IpAddr> {
    let resources = config.into_iter().flat_map(|config| config.resources.values());
    let addresses = resources.filter_map(|resource| match &resource.kind {
        ResourceKind::FloatingIp(ip) => Some(server.map_or(ip.address, |server| ip.on(server))),
        _ => None,
    });
    addresses.collect()
}

fn disks(observed: &Observed<'_>, group: &GroupName, config: &GroupConfig) -> Vec<Disk> {
    let mirrored = config.resources.iter().filter(|(_, one)| matches!(one.kind, ResourceKind::MirrorDisk(_)));
    let disks = mirrored.map(|(name, _)| {
        let name = VolumeName::new(name.as_str());
        let facts = observed.state.volumes.get(&name).map(|item| &item.value);
        let asked = observed.volumes.iter().find(|volume| volume.name == name);
        let replicas = config.servers.iter().map(|server| {
            let copy = asked.and_then(|volume| volume.copies.iter().find(|copy| copy.server == *server));
            Replica {
                server: server.clone(),
                in_sync: facts.is_some_and(|facts| facts.good.contains(server)),
                lag_bytes: copy.and_then(|copy| copy.dirty),
                link: copy.map(|copy| copy.link),
            }
        });
        let differs = facts.is_some_and(|facts| !facts.differences().is_empty());
        Disk { name, group: group.clone(), replicas: replicas.collect(), differs }
    });
    disks.collect()
}
