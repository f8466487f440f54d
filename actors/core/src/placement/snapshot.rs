//! An index of the registry for placement: servers, units and dependency targets with dense ids, and the
//! members of each target by server. Built once per round, in one pass.

use std::collections::BTreeMap;

use crate::{
    config::{
        DependencyTarget, GroupConfig, InstanceOf, ResourceConfig, StartKind, StopDependency, pool::FREE,
    },
    ids::{GroupName, ResourceName, Revision, ServerName, TypeName},
    registry::{
        State,
        state::{Fall, GroupEntry, GroupState, Presence, ResourceState, Standby},
    },
    types,
};

/// An index into [`Snapshot::servers`].
pub(super) type ServerId = usize;
/// An index into [`Snapshot::units`].
pub(super) type UnitId = usize;
/// An index into [`Snapshot::targets`].
pub(super) type TargetId = usize;

/// The depth limit for type inheritance. Type validation refuses deeper trees and cycles.
const MAX_TYPE_DEPTH: usize = 64;

/// The registry, indexed.
#[derive(Debug)]
pub(super) struct Snapshot<'a> {
    pub(super) state: &'a State,
    /// Sorted by name.
    pub(super) servers: Vec<Server<'a>>,
    /// Sorted by name.
    pub(super) units: Vec<Unit<'a>>,
    /// The distinct resources and types that dependencies name.
    pub(super) targets: Vec<Target<'a>>,
}

#[derive(Debug)]
pub(super) struct Server<'a> {
    pub(super) name: &'a ServerName,
    pub(super) number: u32,
    pub(super) presence: Option<&'a Presence>,
    pub(super) standby: Option<&'a Standby>,
    pub(super) pool: &'a str,
}

/// A group, either configured or generated for an instance.
#[derive(Debug)]
pub(super) struct Unit<'a> {
    pub(super) name: &'a GroupName,
    pub(super) entry: &'a GroupEntry,
    pub(super) config: Option<&'a GroupConfig>,
    pub(super) owner: Option<ServerId>,
    /// Its start dependencies.
    pub(super) start: Vec<(TargetId, StartKind)>,
    /// Its stop dependencies.
    pub(super) stop: Vec<(TargetId, &'a StopDependency)>,
    /// The targets that it has members in, each once.
    pub(super) serves: Vec<TargetId>,
}

/// A resource or type that a dependency names, with the resources that satisfy it.
#[derive(Debug)]
pub(super) struct Target<'a> {
    pub(super) named: &'a DependencyTarget,
    pub(super) members: Vec<Member>,
    /// The members on each server; more come as units are placed.
    pub(super) at: BTreeMap<ServerId, Vec<Member>>,
    /// The units that have a stop dependency on it.
    pub(super) stop_dependents: Vec<UnitId>,
    /// The units that have a hard start dependency on it.
    pub(super) needed_by: Vec<UnitId>,
    /// When members last went down: by server, and under `None` on any server.
    last_down: BTreeMap<Option<ServerId>, Falls>,
}

/// One resource of one unit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) unit: UnitId,
    pub(super) state: MemberState,
    /// The revision at which it last came online.
    pub(super) online_at: Revision,
}

/// A member's state under its current owner, regardless of a pending release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    /// It has no owner.
    Nowhere,
    /// Starting, or not reported yet.
    Pending,
    Online,
    /// Online, but without its service.
    Intermediate,
    /// Its owner has given up.
    Failed,
}

impl MemberState {
    /// Whether this state satisfies a dependency.
    pub(super) fn is_up(self, intermediate: bool) -> bool {
        self == Self::Online || intermediate && self == Self::Intermediate
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Falls {
    left_online: Latest,
    fell: Latest,
}

/// The latest occurrence of an event, and the latest in any other unit, because a unit never satisfies its
/// own dependencies.
#[derive(Clone, Copy, Debug, Default)]
struct Latest {
    first: Option<(Revision, UnitId)>,
    second: Option<(Revision, UnitId)>,
}

impl Latest {
    fn add(&mut self, at: Revision, unit: UnitId) {
        if at == Revision(0) {
            return; // never
        }
        match self.first {
            Some((known, of)) if of == unit => self.first = Some((known.max(at), unit)),
            Some((known, _)) if known >= at => {
                self.second = self.second.max(Some((at, unit)));
            }
            before => (self.first, self.second) = (Some((at, unit)), before),
        }
    }

    fn except(self, unit: UnitId) -> Option<(Revision, UnitId)> {
        self.first.filter(|(_, of)| *of != unit).or(self.second)
    }
}

impl Target<'_> {
    /// The last revision at which a member outside `unit` went down, on one server or on any.
    pub(super) fn last_down_at(
        &self,
        unit: UnitId,
        on: Option<ServerId>,
        intermediate: bool,
    ) -> Option<(Revision, UnitId)> {
        let last_down = self.last_down.get(&on)?;
        if intermediate { last_down.fell.except(unit) } else { last_down.left_online.except(unit) }
    }
}

impl<'a> Snapshot<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        let pools = state.pool_members.as_ref().map(|members| &members.value);
        let servers: Vec<Server<'a>> = state
            .servers
            .iter()
            .filter(|(_, server)| server.config.value.role.runs_groups())
            .map(|(name, server)| Server {
                name,
                number: server.config.value.number,
                presence: server.presence.as_ref().map(|item| &item.value),
                standby: server.standby.as_ref().map(|item| &item.value),
                pool: pools.and_then(|pools| pools.get(name)).map_or(FREE, |pool| pool.as_str()),
            })
            .collect();
        let units: Vec<Unit<'a>> = state
            .groups
            .iter()
            .map(|(name, entry)| {
                let owner = entry.ownership.value.owner.as_ref();
                Unit {
                    name,
                    entry,
                    config: entry.config.as_ref().map(|item| &item.value),
                    owner: owner.and_then(|owner| servers.binary_search_by(|s| s.name.cmp(owner)).ok()),
                    start: Vec::new(),
                    stop: Vec::new(),
                    serves: Vec::new(),
                }
            })
            .collect();
        let mut snapshot = Self { state, servers, units, targets: Vec::new() };
        snapshot.index_targets();
        if !snapshot.targets.is_empty() {
            snapshot.find_members();
        }
        snapshot
    }

    pub(super) fn server(&self, name: &ServerName) -> Option<ServerId> {
        self.servers.binary_search_by(|server| server.name.cmp(name)).ok()
    }

    pub(super) fn unit(&self, name: &GroupName) -> Option<UnitId> {
        self.units.binary_search_by(|unit| unit.name.cmp(name)).ok()
    }

    /// Assigns an id to every dependency target.
    fn index_targets(&mut self) {
        let mut known: BTreeMap<&'a DependencyTarget, TargetId> = BTreeMap::new();
        let targets = &mut self.targets;
        let mut number = |named: &'a DependencyTarget, targets: &mut Vec<Target<'a>>| {
            *known.entry(named).or_insert_with(|| {
                targets.push(Target {
                    named,
                    members: Vec::new(),
                    at: BTreeMap::new(),
                    stop_dependents: Vec::new(),
                    needed_by: Vec::new(),
                    last_down: BTreeMap::new(),
                });
                targets.len() - 1
            })
        };
        for (id, unit) in self.units.iter_mut().enumerate() {
            let Some(config) = unit.config else { continue };
            for dependency in &config.start {
                let target = number(&dependency.on, targets);
                unit.start.push((target, dependency.kind));
                if matches!(dependency.kind, StartKind::Hard { .. }) {
                    targets[target].needed_by.push(id);
                }
            }
            for dependency in &config.stop {
                let target = number(&dependency.on, targets);
                unit.stop.push((target, dependency));
                targets[target].stop_dependents.push(id);
            }
        }
    }

    fn find_members(&mut self) {
        let mut by_resource: BTreeMap<&ResourceName, TargetId> = BTreeMap::new();
        let mut by_type: BTreeMap<&TypeName, TargetId> = BTreeMap::new();
        for (id, target) in self.targets.iter().enumerate() {
            match target.named {
                DependencyTarget::Resource(resource) => by_resource.insert(resource, id),
                DependencyTarget::Type(name) => by_type.insert(name, id),
            };
        }
        let mut lines: BTreeMap<&str, Vec<TargetId>> = BTreeMap::new();
        for id in 0..self.units.len() {
            let Some(config) = self.units[id].config else { continue };
            for (name, resource) in &config.resources {
                let named = by_resource.get(name).copied();
                let typed: &[TargetId] = if by_type.is_empty() {
                    &[]
                } else {
                    let type_name = type_of(self.state, config.instance.as_ref(), resource);
                    lines.entry(type_name).or_insert_with(|| {
                        let line = ancestry(self.state, type_name);
                        by_type
                            .iter()
                            .filter(|(of, _)| line.contains(&of.as_str()))
                            .map(|(_, t)| *t)
                            .collect()
                    })
                };
                for target in named.iter().chain(typed).copied() {
                    self.add_member(target, id, name);
                }
            }
        }
    }

    fn add_member(&mut self, target: TargetId, id: UnitId, resource: &ResourceName) {
        let unit = &mut self.units[id];
        let facts = unit.entry.facts.get(resource).map(|item| &item.value);
        let online_at = facts.map_or(Revision(0), |facts| facts.rose);
        let member = Member { unit: id, state: member_state(unit.entry, resource), online_at };
        if !unit.serves.contains(&target) {
            unit.serves.push(target);
        }
        let owner = unit.owner;
        let falls = facts.into_iter().flat_map(|facts| &facts.falls);
        let falls: Vec<(ServerId, Fall)> =
            falls.filter_map(|(server, fall)| Some((self.server(server)?, fall.clone()))).collect();
        let target = &mut self.targets[target];
        target.members.push(member);
        if let Some(owner) = owner {
            target.at.entry(owner).or_default().push(member);
        }
        for (server, Fall { left_online, fell }) in falls {
            for scope in [None, Some(server)] {
                let falls = target.last_down.entry(scope).or_default();
                falls.left_online.add(left_online, id);
                falls.fell.add(fell, id);
            }
        }
    }
}

/// A resource's state under its unit's current owner.
fn member_state(entry: &GroupEntry, resource: &ResourceName) -> MemberState {
    if entry.ownership.value.owner.is_none() {
        return MemberState::Nowhere;
    }
    let current = entry.report.as_ref().filter(|r| r.value.epoch == entry.ownership.value.epoch);
    let Some(report) = current.map(|report| &report.value) else { return MemberState::Pending };
    match report.resources.get(resource).map(|resource| resource.state) {
        Some(ResourceState::Online) => MemberState::Online,
        Some(ResourceState::Intermediate) => MemberState::Intermediate,
        _ if report.failed.is_some() => MemberState::Failed,
        // Only a non-critical member is down in a group that is online.
        Some(ResourceState::OnlineFailure | ResourceState::OfflineFailure | ResourceState::Offline)
            if report.state == GroupState::Online =>
        {
            MemberState::Failed
        }
        _ => MemberState::Pending,
    }
}

/// A member's type. An instance takes it from its definition.
fn type_of<'a>(state: &'a State, instance: Option<&InstanceOf>, resource: &'a ResourceConfig) -> &'a str {
    if let Some(name) = &resource.type_name {
        return name.as_str();
    }
    let definition = instance.and_then(|instance| state.definitions.get(&instance.resource));
    definition.map_or(resource.kind.type_name(), |definition| definition.value.type_name.as_str())
}

/// A type and all that it inherits from.
fn ancestry<'a>(state: &'a State, type_name: &'a str) -> Vec<&'a str> {
    let mut line = vec![type_name];
    while let Some(base) = line.last().and_then(|last| base_of(state, last)) {
        if line.len() >= MAX_TYPE_DEPTH || line.contains(&base) {
            break;
        }
        line.push(base);
    }
    line
}

fn base_of<'a>(state: &'a State, type_name: &str) -> Option<&'a str> {
    match state.types.get(&TypeName::from(type_name)) {
        Some(item) => Some(item.value.base.as_str()),
        None => types::base_of(type_name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_of_others_is_known_whatever_the_order() {
        let seen = [(3, 1), (5, 2), (4, 1), (9, 1), (2, 3), (0, 4)];
        for turn in 0..seen.len() {
            let mut latest = Latest::default();
            for (at, unit) in seen.iter().cycle().skip(turn).take(seen.len()) {
                latest.add(Revision(*at), *unit);
            }
            assert_eq!(latest.except(7), Some((Revision(9), 1)));
            assert_eq!(latest.except(1), Some((Revision(5), 2)), "turn {turn}: {latest:?}");
        }
        assert_eq!(Latest::default().except(1), None);
    }

    #[test]
    fn built_in_types_end_in_resource() {
        let state = State::default();
        assert_eq!(ancestry(&state, "exec"), ["exec", "cluster_resource", "resource"]);
        assert_eq!(ancestry(&state, "local_resource"), ["local_resource", "resource"]);
        assert_eq!(ancestry(&state, "unheard_of"), ["unheard_of"]);
    }
}
