//! The status of one group, from its entry in the registry.

use std::sync::Arc;

use tasuki_core::{
    ids::{GroupName, ResourceName},
    reason::Reason,
    registry::{
        Author, Change, Key, State,
        state::{GroupEntry, GroupReport, GroupState, Ownership, ResourceState},
    },
    time::WallTime,
    types::PROMOTED,
};

use super::{GroupStatus, ResourceStatus};
use crate::monitors;

/// One group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    pub name: GroupName,
    pub state: GroupState,
    /// Its desired state.
    pub target: Target,
    /// Its owner.
    pub server: Option<ServerName>,
    /// Since when it is in this state.
    pub since: WallTime,
    /// The epoch of its current or last ownership.
    pub epoch: Epoch,
    /// The first server in its list.
    pub home: Option<ServerName>,
    /// The owner is asked to stop it.
    pub releasing: bool,
    /// Its next owner, if one was chosen.
    pub next: Option<ServerName>,
    /// The reason for its placement, or for having no owner.
    pub reason: Option<String>,
    /// Its resources by name.
    pub resources: Vec<ResourceStatus>,
    /// The monitors of its resources. Empty in the cluster's status, which lists all monitors itself.
    pub monitors: Vec<MonitorStatus>,
    /// The times of its resources' recorded failures, oldest first.
    #[serde(default)]
    pub failed_at: Vec<WallTime>,
    /// How long it waits for a server whose lease has expired. `None` below feature level 12, and if it is exempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_delay_ms: Option<u64>,
    /// It needs no lease, and is never taken from a silent server (R44).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exempt: bool,
    /// Its owner is silent, and the failover waits for a delay, an announced pause or a fencing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_server: bool,
    /// The server that is down, and on which it may still be running (R44).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained_on: Option<ServerName>,
    /// It is in maintenance, so its state is the one last seen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub maintenance: bool,
    /// The end of its maintenance; `None` means until it is ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_until: Option<WallTime>,
    /// The member whose requested restart is not finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarting: Option<ResourceName>,
}

/// One resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceStatus {
    pub name: ResourceName,
    /// Its type, as in the configuration.
    #[serde(rename = "type")]
    pub kind: String,
    pub state: ResourceState,
    pub detail: String,
    /// The time of its last state change.
    pub since: Option<WallTime>,
    /// The action when its server's lease expires. `None` below feature level 12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_lease_end: Option<AtLeaseEnd>,
}

/// `confirmed` says whether `state` comes from a quorum read.
#[must_use]
pub fn cluster(state: &State, view: &View, node: &NodeStatus, confirmed: bool) -> ClusterStatus {
    cluster_with_cache(state, view, node, confirmed.then(StrandedCache::always_waiting).as_ref())
}

/// Like [`cluster`], with a cache of the stranded groups. `last` is `None` without quorum.
#[must_use]
pub(crate) fn cluster_with_cache(
    state: &State,
    view: &View,
    node: &NodeStatus,
    last: Option<&StrandedCache>,
) -> ClusterStatus {
    let confirmed = last.is_some();
    let servers = servers(state, view, node, confirmed);
    let groups = state.groups.iter().map(|(name, entry)| group_in(state, name, entry));
    let groups: Vec<GroupStatus> =
        groups.map(|group| if confirmed { group.with_wait(state, view, node) } else { group }).collect();
    let (survival, outdated) = survival::survival(state, view, node, &servers, last);
    ClusterStatus {
        cluster: state.settings.as_ref().map_or_else(String::new, |s| s.value.name.clone()),
        lineage: state.lineage.clone(),
        revision: state.revision,
        mode: state.cluster_mode().into(),
        confirmed,
        seen_from: node.server.clone(),
        leader: node.raft.leader.clone().filter(|_| confirmed),
        term: node.raft.term,
        survival,
        warnings: servers
            .iter()
            .flat_map(|server| &server.paths)
            .filter_map(|p| p.too_tight.clone())
            .chain(one_way_warnings(state, view))
            .chain(latency_warnings(state, view))
            .chain(feature_level_warning(state))
            .chain(outdated)
            .chain(leftover_warnings(state))
            .chain(crate::address_conflicts::warnings(state))
            .chain(crate::drift::warnings(state))
            .chain(crate::rules::warnings(state))
            .chain(difference_warnings(state))
            .collect(),
        level: state.level(),
        servers,
        groups,
        monitors: monitors::all(state),
    }
}

/// One warning for each server that could not stop a resource (R42).
fn leftover_warnings(state: &State) -> impl Iterator<Item = String> {
    state.servers.keys().filter_map(|server| {
        let left = Some(&state.presence(server)?.leftovers).filter(|left| !left.is_empty())?;
        Some(format!(
            "TSK-1506: {server} could not stop {}",
            tasuki_core::registry::leftovers::describe(left)
        ))
    })
}

/// One warning for each mirrored disk whose replicas are known to differ.
fn difference_warnings(state: &State) -> impl Iterator<Item = String> {
    differing_disks(state).map(|(disk, _)| {
        format!("TSK-1911: the replicas of {disk} differ; see `tasuki mirror status {disk}`")
    })
}

/// Heartbeat paths that work in one direction only.
fn one_way_warnings(state: &State, view: &View) -> Vec<String> {
    let port = state.settings.as_ref().map_or(0, |settings| settings.value.heartbeat_port);
    let paths =
        view.peers.iter().flat_map(|(server, peer)| peer.paths.iter().map(move |path| (server, path)));
    let one_way = paths.filter(|(_, (_, path))| path.one_way);
    one_way.map(|(server, (network, _))| one_way_sentence(server, network, port)).collect()
}

/// Warnings for voters whose latency on every path is too high for `detect`.
fn latency_warnings(state: &State, view: &View) -> Vec<String> {
    let detect = state.timing().map_or(Duration::ZERO, |timing| timing.detect);
    let far = view.peers.iter().filter_map(|(server, peer)| Some((server, peer.far()?)));
    far.map(|(server, (network, far))| far.sentence(server, network, detect)).collect()
}

/// A warning that names the members that hold the feature level back. Omits those that have just started and
/// are about to report.
fn feature_level_warning(state: &State) -> Option<String> {
    let highest = state.highest_spoken();
    let held = state.below(highest).into_iter().filter_map(|name| {
        let presence = state.presence(&name)?;
        match &presence.speaks {
            Some(supported) => Some(format!("{name} ({}) reads {}", supported.version, supported.level)),
            None if presence.up => None,
            None => Some(format!("{name} has not started since")),
        }
    });
    let held: Vec<String> = held.collect();
    let level = state.level();
    (highest > level && !held.is_empty()).then(|| {
        format!("TSK-1843: the registry is at level {level} and not at {highest}: {}", held.join(", "))
    })
}

/// Servers by number.
#[must_use]
pub fn servers(state: &State, view: &View, node: &NodeStatus, confirmed: bool) -> Vec<ServerStatus> {
    let mut servers: Vec<ServerStatus> =
        state.servers.keys().map(|name| server_status(state, view, node, confirmed, name)).collect();
    servers.sort_by_key(|server| server.number);
    servers
}

fn server_status(
    state: &State,
    view: &View,
    node: &NodeStatus,
    confirmed: bool,
    name: &ServerName,
) -> ServerStatus {
    let presence = state.presence(name);
    let peer = view.peers.get(name);
    let here = *name == node.server;
    let kind = state.servers.get(name).map_or(MemberKind::Server, |s| s.config.value.role.into());
    let witness = presence.and_then(|_| witness_state(state, kind, name, peer, node));
    ServerStatus {
        kind,
        name: name.clone(),
        number: state.servers.get(name).map_or(0, |entry| entry.config.value.number),
        state: match presence {
            Some(_) if let Some((state, _)) = &witness => *state,
            None => ServerState::NotJoined,
            Some(p) if !p.up => ServerState::Down,
            Some(p) if p.mode != ServerMode::Active => ServerState::Leaving,
            Some(_) => ServerState::Up,
        },
        because: match witness {
            Some((_, because)) => because,
            None => presence.and_then(|p| p.down_because.as_ref()).map(ToString::to_string),
        },
        version: presence.and_then(|p| Some(p.speaks.as_ref()?.version.clone())),
        level: presence.and_then(|p| Some(p.speaks.as_ref()?.level)),
        attributes: state.attributes_of(name),
        standby: state.standby(name).is_some(),
        standby_until: state.standby(name).and_then(|standby| standby.until),
        paused_until: presence.and_then(|p| p.paused_until).filter(|until| *until > wall_now()),
        incarnation: presence.map_or(Incarnation(0), |p| p.incarnation),
        voter: node.raft.voters.contains(name),
        leader: confirmed && node.raft.leader.as_ref() == Some(name),
        silent: !here && peer.is_none_or(|peer| peer.is_silent()),
        caution: !here
            && presence.is_some_and(|presence| presence.up)
            && peer.is_some_and(|peer| !peer.is_silent() && peer.has_bad_path()),
        gossip: peer.filter(|_| !here).map(|peer| peer.gossip),
        lease_left_ms: node
            .lease_end
            .filter(|_| here)
            .map(|end| u64::try_from(end.since(node.now).as_millis()).unwrap_or(u64::MAX)),
        paths: peer.filter(|_| !here).map_or_else(Vec::new, |peer| {
            peer.paths.iter().map(|(network, path)| path_status(state, node, name, network, path)).collect()
        }),
        groups: state.owned_by(name).map(|(group, _)| group.clone()).collect(),
    }
}

fn path_status(
    state: &State,
    node: &NodeStatus,
    server: &ServerName,
    network: &NetworkName,
    path: &PathView,
) -> PathStatus {
    let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    let detect = state.timing().map_or(Duration::ZERO, |timing| timing.detect);
    PathStatus {
        network: network.clone(),
        state: path.state,
        latency_us: micros(path.latency),
        loss_percent: path.loss_percent,
        state_for_ms: micros(node.now.since(path.since)) / 1000,
        jitter_us: micros(path.jitter),
        too_tight: path.tight.map(|tight| tight.sentence(server, network, detect)),
    }
}

/// A witness's state. The registry does not track whether a witness is up.
fn witness_state(
    state: &State,
    kind: MemberKind,
    name: &ServerName,
    peer: Option<&PeerView>,
    node: &NodeStatus,
) -> Option<(ServerState, Option<String>)> {
    let asked = state.settings.as_ref().is_some_and(
        |settings| matches!(&settings.value.votes.tie_break, TieBreak::Witness { witness } if witness == name),
    );
    match (kind, peer, node.tie_break.as_ref().filter(|_| asked)) {
        (MemberKind::Server, ..) => None,
        (MemberKind::Voter, None, _) | (MemberKind::Register, _, None) => Some((ServerState::Joined, None)),
        (MemberKind::Voter, Some(peer), _) if peer.is_silent() => Some((ServerState::NotHeard, None)),
        (MemberKind::Voter, Some(_), _) => Some((ServerState::Heard, None)),
        (MemberKind::Register, _, Some(seen)) => Some(match &seen.problem {
            Some(problem) => (ServerState::NotHeard, Some(problem.clone())),
            None => (ServerState::Heard, None),
        }),
    }
}

/// One group.
#[must_use]
pub fn group(name: &GroupName, entry: &GroupEntry) -> GroupStatus {
    let ownership = &entry.ownership.value;
    let report = current_report(entry);
    let (state, since) = group_state(entry);
    let vacate = ownership.release.as_ref().or(ownership.vacated.as_ref());
    let config = entry.config.as_ref().map(|config| &config.value);
    let mut resources: Vec<ResourceStatus> = config.map_or_else(Vec::new, |config| {
        let unreported =
            if ownership.owner.is_some() { ResourceState::Unknown } else { ResourceState::Offline };
        config
            .resources
            .iter()
            .map(|(resource, config)| {
                let reported = report.and_then(|report| report.resources.get(resource));
                ResourceStatus {
                    name: resource.clone(),
                    kind: config
                        .type_name
                        .as_ref()
                        .map_or_else(|| config.kind.type_name().to_owned(), ToString::to_string),
                    state: reported.map_or(unreported, |reported| reported.state),
                    detail: reported.map_or_else(String::new, |reported| reported.detail.clone()),
                    since: reported.map(|reported| reported.since),
                    at_lease_end: None,
                }
            })
            .collect()
    });
    // Also show running resources that are no longer configured.
    for (resource, reported) in report.iter().flat_map(|report| &report.resources) {
        if !resources.iter().any(|known| known.name == *resource) {
            resources.push(ResourceStatus {
                name: resource.clone(),
                kind: "(not configured)".to_owned(),
                state: reported.state,
                detail: reported.detail.clone(),
                since: Some(reported.since),
                at_lease_end: None,
            });
        }
    }
    let mut failed_at: Vec<WallTime> =
        entry.failures.value.history.values().flatten().map(|failure| failure.at).collect();
    failed_at.sort();
    GroupStatus {
        name: name.clone(),
        state,
        target: entry.target.value,
        server: ownership.owner.clone(),
        since,
        epoch: ownership.epoch,
        home: config.and_then(|config| config.servers.first().cloned()),
        releasing: ownership.release.is_some(),
        next: vacate.and_then(|vacate| vacate.to.clone()),
        reason: failure_reason(state, report, &resources).or_else(|| placement_reason(ownership)),
        resources,
        monitors: Vec::new(),
        failed_at,
        failover_delay_ms: None,
        exempt: false,
        waits_for_server: false,
        retained_on: ownership.retained_on().cloned(),
        maintenance: false,
        maintenance_until: None,
        restarting: None,
    }
}

/// One group, including what it is waiting for.
#[must_use]
pub fn group_in(state: &State, name: &GroupName, entry: &GroupEntry) -> GroupStatus {
    let mut plain = crate::drift::add_to_group(state, group(name, entry).with_lease_expiry(state, entry));
    for one in plain.resources.iter_mut().filter(|one| one.detail.is_empty()) {
        if state.is_promoted(entry, &one.name) {
            one.detail = PROMOTED.to_owned();
        }
    }
    let waits =
        unmet_requirement(state, name, entry).map(|(resource, what)| format!("{resource} waits: {what}"));
    let maintenance = state.maintenance_of(name);
    (plain.maintenance, plain.maintenance_until) = (maintenance.is_some(), maintenance.and_then(|m| m.until));
    plain.restarting = state.member_restart(name).map(|request| request.value.resource.clone());
    let operator_note = operator_reason(state, name, entry);
    let reason = plain.reason.map(|reason| match operator_note {
        Some(operator_note) => format!("{reason}: {operator_note}"),
        None => reason,
    });
    GroupStatus { reason: waits.or_else(|| crate::rules::start_blocker(state, entry)).or(reason), ..plain }
}

/// The operator's reason for the request that led to the group's current placement.
fn operator_reason<'a>(state: &'a State, name: &GroupName, entry: &GroupEntry) -> Option<&'a str> {
    let ownership = &entry.ownership.value;
    let vacate = ownership.release.as_ref().or(ownership.vacated.as_ref()).map(|vacate| &vacate.reason);
    let reason = vacate.or(ownership.assigned.as_ref().map(|assigned| &assigned.reason))?;
    let (Reason::OperatorStarted { by }
    | Reason::OperatorStopped { by }
    | Reason::OperatorMoved { by }
    | Reason::OperatorRestarted { by }) = reason
    else {
        return None;
    };
    let of_this = |change: &&Arc<Change>| {
        matches!(&change.author, Author::Operator(_) if change.author.to_string() == *by)
            && change.keys.iter().any(|key| matches!(key, Key::Target(of) | Key::Ownership(of) if of == name))
    };
    state.history.iter().rev().find(of_this)?.reason.as_deref()
}

/// The external requirement of a group that its owner lacks.
pub(crate) fn unmet_requirement<'a>(
    state: &'a State,
    name: &GroupName,
    entry: &GroupEntry,
) -> Option<(&'a ResourceName, &'a str)> {
    let missing = &state.lacking.get(name)?.value;
    let owner =
        entry.ownership.value.owner.as_ref().filter(|_| missing.epoch == entry.ownership.value.epoch)?;
    Some((&missing.resource, missing.servers.get(owner)?.as_deref()?))
}

/// One group with its monitors.
#[must_use]
pub fn group_with_monitors(state: &State, name: &GroupName, entry: &GroupEntry) -> GroupStatus {
    GroupStatus { monitors: monitors::of_group(state, name, entry), ..group_in(state, name, entry) }
}

/// The current owner's report. Reports from earlier epochs are ignored.
pub(crate) fn current_report(entry: &GroupEntry) -> Option<&GroupReport> {
    let report = &entry.report.as_ref()?.value;
    let ownership = &entry.ownership.value;
    let current = ownership.owner.as_ref() == Some(&report.server) && report.epoch == ownership.epoch;
    current.then_some(report)
}

pub(crate) fn group_state(entry: &GroupEntry) -> (GroupState, WallTime) {
    let ownership = &entry.ownership;
    if ownership.value.owner.is_none() {
        return (GroupState::Offline, ownership.at);
    }
    let Some(report) = current_report(entry) else {
        let state = if ownership.value.release.is_some() {
            GroupState::OfflinePending
        } else {
            GroupState::OnlinePending
        };
        return (state, ownership.at);
    };
    let reported_at = entry.report.as_ref().map_or(ownership.at, |item| item.at);
    let since = match report.state {
        // The group has been online since its last resource started, regardless of later reports.
        GroupState::Online => report.resources.values().map(|r| r.since).max().unwrap_or(reported_at),
        _ => reported_at,
    };
    (report.state, since)
}

/// Why a group is in Error. The failed resource takes precedence over the reason for the placement.
fn failure_reason(
    state: GroupState,
    report: Option<&GroupReport>,
    resources: &[ResourceStatus],
) -> Option<String> {
    // A resource that failed a monitor may still be running.
    let found = report.and_then(|report| report.failed.as_ref()).map(|failed| &failed.resource);
    let failed = resources.iter().filter(|_| state == GroupState::Error).find(|resource| {
        matches!(resource.state, ResourceState::OnlineFailure | ResourceState::OfflineFailure)
            || found == Some(&resource.name)
    })?;
    Some(format!("resource {}: {}", failed.name, failed.detail))
}

fn placement_reason(ownership: &Ownership) -> Option<String> {
    let vacate = ownership.release.as_ref().or(ownership.vacated.as_ref()).map(|v| &v.reason);
    vacate.or(ownership.assigned.as_ref().map(|a| &a.reason)).map(ToString::to_string)
}
