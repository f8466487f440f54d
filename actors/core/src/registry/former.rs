//! Former resources: those that a push has taken from their group, but that may still run on its server (R44).
//!
//! The registry does not store them. They follow from each group's ownership and last report, and from the kept
//! versions of the configuration. Once the version that defined a resource has been dropped, only its name identifies it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::PathBuf,
};

use super::{
    Item, Level, State,
    fencing::FencingState,
    state::{GroupEntry, GroupReport, ResourceState},
};
use crate::{
    config::{Cardinality, ClusterConfig, GroupConfig, ResourceKind, instances::resource_of},
    ids::{GroupName, ResourceName, Revision, ServerName},
    reason::Reason,
    types::ResourceIdentity,
};

/// Why a former resource may still run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persistence {
    /// Its group's owner has not reported it stopped yet.
    Stopping,
    /// Its group has a resource of that name with other settings, which apply from the next start.
    Reconfigured,
    /// Its group's server gets no lease, because it was declared dead or waits to be fenced.
    CutOff { awaits_fencing: bool },
    /// A server could not stop it (R42). Once the group has left that server, this keeps it off no other.
    Leftover { is_owner: bool },
}

/// The versions of the configuration under which a resource may have been started, each with its settings there.
type Definitions<'a> = Vec<(&'a ClusterConfig, &'a ResourceKind)>;

#[derive(Debug)]
pub(crate) struct FormerResource<'a> {
    group: &'a GroupName,
    name: &'a ResourceName,
    pub(crate) server: &'a ServerName,
    pub(crate) persistence: Persistence,
    definitions: Definitions<'a>,
}

impl fmt::Display for FormerResource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, name, server, .. } = self;
        match self.persistence {
            Persistence::Stopping => write!(f, "{name} of {group} has not stopped on {server} yet"),
            Persistence::Reconfigured => {
                write!(
                    f,
                    "{name} of {group} runs on {server} with its earlier settings until it is restarted"
                )
            }
            Persistence::CutOff { awaits_fencing } => {
                let remedy = how_to_free(server, awaits_fencing);
                write!(f, "{name} of {group} may still be running on {server}; {remedy}")
            }
            Persistence::Leftover { .. } => write!(f, "{server} could not stop {name} of {group} (TSK-1506)"),
        }
    }
}

/// An index of the former resources of a cluster.
#[derive(Debug)]
pub(crate) struct FormerResources<'a> {
    state: &'a State,
    all: Vec<FormerResource<'a>>,
    by_identity: BTreeMap<ResourceIdentity, Vec<usize>>,
}

impl<'a> FormerResources<'a> {
    pub(crate) fn of(state: &'a State) -> Self {
        Self::collect(state, true)
    }

    /// Only those that can block this group. Every group asks after a push, and most start nothing new.
    pub(crate) fn relevant_to(state: &'a State, group: &GroupName, config: &GroupConfig) -> Self {
        Self::collect(state, !config.resources.keys().all(|name| is_running(state, group, name)))
    }

    fn collect(state: &'a State, includes_reachable: bool) -> Self {
        let mut index = Self { state, all: Vec::new(), by_identity: BTreeMap::new() };
        for (group, entry) in &state.groups {
            let ownership = &entry.ownership.value;
            let Some(server) = ownership.owner.as_ref().or(ownership.retained_on()) else { continue };
            let is_unchanged = entry.config.as_ref().is_some_and(|it| it.modified <= entry.ownership.created);
            if !is_unchanged && (includes_reachable || is_cut_off(state, server)) {
                index.add_group(group, entry, server);
            }
        }
        state.servers.keys().for_each(|server| index.add_leftovers(server));
        index
    }

    /// Adds the former resources of a group that is owned by `server` or retained there.
    fn add_group(&mut self, group: &'a GroupName, entry: &'a GroupEntry, server: &'a ServerName) {
        let state = self.state;
        let (config, report) = (entry.config.as_deref(), current_report(entry));
        let configured = |name: &ResourceName| config.and_then(|config| config.value.resources.get(name));
        let leftovers = state.presence(server).filter(|presence| !presence.leftovers.is_empty());
        let leftovers = leftovers.and_then(|presence| presence.leftovers.get(state.original_name(group)));
        let known_until = report.map_or_else(|| assigned_after(entry), |report| report.modified);

        // The resources that are known to be active, each with the revision at which it had its settings.
        let mut active: BTreeMap<&ResourceName, Revision> =
            leftovers.into_iter().flatten().map(|(name, _)| (name, known_until)).collect();
        for (name, reported) in report.iter().flat_map(|report| &report.value.resources) {
            let facts = entry.facts.get(name).map(|facts| &facts.value);
            let rose =
                facts.filter(|facts| facts.last_server.as_ref() == Some(server)).map(|facts| facts.rose);
            match reported.state {
                ResourceState::Offline => None,
                ResourceState::OnlinePending | ResourceState::OnlineFailure => {
                    active.insert(name, known_until)
                }
                _ => active.insert(name, rose.unwrap_or(known_until)),
            };
        }
        let oldest = active.values().copied().fold(known_until, Revision::min);
        let dropped = active.keys().filter(|name| configured(name).is_none());
        let mut found: BTreeMap<&ResourceName, Definitions<'a>> =
            dropped.map(|name| (*name, Vec::new())).collect();
        if found.is_empty() && config.is_some_and(|config| config.modified <= oldest) {
            return;
        }

        let is_cut_off = is_cut_off(state, server);
        // The server may have started a resource since its last report.
        let is_uncertain = is_cut_off || report.is_none() || config.is_none();
        let is_reported = |name| report.is_some_and(|report| report.value.resources.contains_key(name));
        // A node that restarts after the removal of a group reports none of its resources, and still has to stop them.
        let mut needs_last_version = config.is_none();
        let mut replaced_at = Revision(u64::MAX);
        for version in state.versions.iter().rev() {
            if replaced_at <= oldest && !needs_last_version && !found.values().any(Vec::is_empty) {
                break;
            }
            let is_last = needs_last_version;
            for (name, kind) in members(state, &version.config, group) {
                needs_last_version = false;
                let may_run = match active.get(name) {
                    Some(started) => replaced_at > *started || found.get(name).is_some_and(Vec::is_empty),
                    None => (is_uncertain && replaced_at > known_until) || (is_last && !is_reported(name)),
                };
                if may_run && configured(name).is_none_or(|now| now.kind != *kind) {
                    found.entry(name).or_default().push((&version.config, kind));
                }
            }
            replaced_at = version.revision;
        }

        for (name, definitions) in found {
            let persistence = match configured(name) {
                _ if is_cut_off => Persistence::CutOff { awaits_fencing: awaits_fencing(state, server) },
                _ if leftovers.is_some_and(|left| left.contains_key(name)) => {
                    Persistence::Leftover { is_owner: true }
                }
                Some(_) => Persistence::Reconfigured,
                None => Persistence::Stopping,
            };
            let now = configured(name).map(|now| &now.kind);
            self.add(FormerResource { group, name, server, persistence, definitions }, now);
        }
    }

    fn add_leftovers(&mut self, server: &'a ServerName) {
        let state = self.state;
        for (original, left) in state.presence(server).iter().flat_map(|presence| &presence.leftovers) {
            let group = state.current_name(original);
            let config = state.group_created_as(original).and_then(|entry| entry.config.as_ref());
            for name in
                left.keys().filter(|name| config.is_none_or(|it| !it.value.resources.contains_key(*name)))
            {
                let last = state.versions.iter().rev().find_map(|version| {
                    Some((&version.config, member(state, &version.config, group, name)?))
                });
                let (persistence, definitions) =
                    (Persistence::Leftover { is_owner: false }, Vec::from_iter(last));
                self.add(FormerResource { group, name, server, persistence, definitions }, None);
            }
        }
    }

    /// `now` is the resource that has its name in its group now. The identities of that one are not former.
    fn add(&mut self, former: FormerResource<'a>, now: Option<&ResourceKind>) {
        let of = |kind| ResourceIdentity::all_of(former.name, kind);
        let mut identities = BTreeSet::from([ResourceIdentity::Name(former.name.clone())]);
        identities.extend(former.definitions.iter().flat_map(|(_, kind)| of(*kind)));
        let kept = now.map(of).unwrap_or_default();
        for identity in identities.into_iter().filter(|identity| !kept.contains(identity)) {
            self.by_identity.entry(identity).or_default().push(self.all.len());
        }
        self.all.push(former);
    }

    /// A former resource of another group that `group` would run a second time on `server`.
    pub(crate) fn blocking(
        &self,
        group: &GroupName,
        config: &GroupConfig,
        server: &ServerName,
    ) -> Option<&FormerResource<'a>> {
        if self.by_identity.is_empty() {
            return None;
        }
        let state = self.state;
        let is_bound = config.instance.as_ref().is_some_and(|instance| instance.bound.is_some());
        let definition =
            config.instance.as_ref().and_then(|instance| state.definitions.get(&instance.resource));
        let has_siblings = definition.is_some_and(|it| it.value.cardinality != Cardinality::Number(1));
        let blocks = |former: &FormerResource<'_>, name: &ResourceName, identity: &ResourceIdentity| {
            // A resource with an instance on every server is meant to run on others too.
            let is_local = is_bound || former.persistence == Persistence::Leftover { is_owner: false };
            // A running resource is not started by a push. Two groups that exchange settings would wait for each other.
            let is_started =
                !matches!(former.persistence, Persistence::CutOff { .. }) && is_running(state, group, name);
            if former.group == group || (is_local && former.server != server) || is_started {
                return false;
            }
            if config.instance.is_some() && resource_of(former.group) == resource_of(group) {
                return !has_siblings;
            }
            // Resources that one version defines side by side are two services, however alike they are.
            !former.definitions.iter().any(|(version, kind)| {
                let has_identity = |name, kind| ResourceIdentity::all_of(name, kind).contains(identity);
                let beside = member(state, version, group, name);
                beside.is_some_and(|beside| has_identity(name, beside) && has_identity(former.name, *kind))
            })
        };
        config.resources.iter().find_map(|(name, resource)| {
            ResourceIdentity::all_of(name, &resource.kind).iter().find_map(|identity| {
                let mut alike = self.by_identity.get(identity)?.iter().map(|index| &self.all[*index]);
                alike.find(|former| blocks(former, name, identity))
            })
        })
    }
}

/// A server that `awaits_fencing` may be alive, because an operator can fence one that answers.
pub(super) fn how_to_free(server: &ServerName, awaits_fencing: bool) -> String {
    match awaits_fencing {
        true => format!("{server} gets no lease while its fencing is pending, see `tasuki fence status`"),
        false => format!("if {server} is powered off, `tasuki fence confirm {server} --yes` frees it"),
    }
}

pub(crate) fn current_report(entry: &GroupEntry) -> Option<&Item<GroupReport>> {
    entry.report.as_deref().filter(|report| report.value.epoch == entry.ownership.value.epoch)
}

/// Whether the owner of a group has reported this resource in any state but offline.
fn is_running(state: &State, group: &GroupName, name: &ResourceName) -> bool {
    let entry = state.groups.get(group).filter(|entry| entry.ownership.value.owner.is_some());
    let reported = entry.and_then(current_report).and_then(|report| report.value.resources.get(name));
    reported.is_some_and(|reported| reported.state != ResourceState::Offline)
}

/// Whether a server may run more than it has reported, and cannot be relied on to stop it. That holds during its fencing even
/// if it answers: it gets no lease then, and stops nothing without one.
pub(super) fn is_cut_off(state: &State, server: &ServerName) -> bool {
    if state.presence(server).is_none_or(|presence| !presence.up || presence.revoked.is_some()) {
        return true;
    }
    // A silent server that must be fenced is still up (R36). Below this level, all servers have the same incidents.
    match state.level() < Level::COMMITTED_INCIDENTS {
        true => state.incidents.is_away(server),
        false => awaits_fencing(state, server),
    }
}

/// Whether a server still counts as up, but its fencing has been requested and not confirmed.
pub(super) fn awaits_fencing(state: &State, server: &ServerName) -> bool {
    state.presence(server).is_some_and(|presence| presence.up)
        && matches!(state.current_fencing(server), Some(FencingState::Requested | FencingState::Failed))
}

/// A lower bound for the revision that began the ownership of a group that has not been reported on. A release request,
/// the loss of the owner and its return all overwrite the exact one.
fn assigned_after(entry: &GroupEntry) -> Revision {
    let ownership = &entry.ownership.value;
    let assigned = ownership.assigned.as_ref().filter(|_| ownership.release.is_none());
    if assigned.is_some_and(|assigned| !matches!(assigned.reason, Reason::ServerStarted { .. })) {
        return entry.ownership.modified;
    }
    entry.report.as_ref().map_or(entry.ownership.created, |report| report.modified)
}

/// The shared disks that a server may have mounted: those of its groups, in any kept version of the configuration.
pub(crate) fn shared_disks_of(state: &State, server: &ServerName) -> BTreeSet<PathBuf> {
    let owned = state.groups.iter().filter(|(_, entry)| entry.ownership.value.owner.as_ref() == Some(server));
    owned
        .flat_map(|(group, _)| {
            state.versions.iter().flat_map(move |version| members(state, &version.config, group))
        })
        .filter_map(|(_, kind)| kind.on(server).mounted_device())
        .collect()
}

/// The resources of a group or an instance in one version of the configuration.
fn members<'a>(
    state: &State,
    config: &'a ClusterConfig,
    group: &GroupName,
) -> impl Iterator<Item = (&'a ResourceName, &'a ResourceKind)> + use<'a> {
    let listed = config.groups.get(state.original_name(group)).or_else(|| config.groups.get(group));
    let standalone = resource_of(group).and_then(|name| config.resources.get_key_value(&name));
    let standalone = standalone.map(|(name, definition)| (name, &definition.resource));
    let resources = listed.into_iter().flat_map(|group| &group.resources).chain(standalone);
    resources.map(|(name, resource)| (name, &resource.kind))
}

fn member<'a>(
    state: &State,
    config: &'a ClusterConfig,
    group: &GroupName,
    name: &ResourceName,
) -> Option<&'a ResourceKind> {
    members(state, config, group).find(|(member, _)| *member == name).map(|(_, kind)| kind)
}
