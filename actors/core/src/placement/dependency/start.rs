//! Start dependencies: which units must be up before a unit starts, which are started for it, and which pull
//! it up again.

use crate::{
    config::{Automatic, DependencyTarget, GroupConfig, StartKind},
    ids::{GroupName, Revision},
    leaving::quorum,
    placement::{
        board::Board,
        order::DependencyOrder,
        snapshot::{Member, MemberState, ServerId, TargetId, UnitId},
    },
    reason::Reason,
    registry::state::{StartEvent, Target, Vacate},
};

/// Why an unowned unit does not start automatically, regardless of other units.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::placement) enum StartBlocker {
    Disabled,
    Maintenance,
    /// Its desired state is offline.
    Offline,
    /// It failed or lost its server, and only an operator starts it again.
    Manual,
    /// It stopped with a dependency, and nothing has pulled it up since.
    Stopped {
        on: GroupName,
    },
}

/// For each unit, the servers on which it runs or may start automatically; and the order of evaluation.
#[derive(Debug)]
pub(in crate::placement) struct Reach {
    /// Dependencies first.
    pub(in crate::placement) order: Vec<UnitId>,
    /// Units in the same dependency cycle have the same number.
    cycle: Vec<usize>,
    servers: Vec<Vec<ServerId>>,
}

impl Reach {
    pub(in crate::placement) fn new(board: &Board<'_>) -> Self {
        let count = board.snapshot.units.len();
        let vacant: Vec<UnitId> = (0..count).filter(|unit| board.is_vacant(*unit)).collect();
        if vacant.iter().all(|unit| board.snapshot.units[*unit].start.is_empty()) {
            return Self { order: vacant, cycle: Vec::new(), servers: Vec::new() };
        }
        let matters = relevant_nodes(board, &vacant);
        let waits = |kind: &StartKind| {
            matches!(kind, StartKind::Hard { .. } | StartKind::Weak { concurrent: false, .. })
        };
        let cycle = DependencyOrder::of(&graph(board, &matters, waits)).cycle;
        let any = |kind: &StartKind| !matches!(kind, StartKind::Pullup { .. });
        let nodes = DependencyOrder::of(&graph(board, &matters, any)).nodes.into_iter();
        let order: Vec<UnitId> = nodes.filter(|node| *node < count && matters[*node]).collect();
        let mut reach = Self { order: Vec::new(), cycle, servers: vec![Vec::new(); count] };
        for unit in &order {
            reach.servers[*unit] = reach.servers_for(board, *unit);
        }
        Self { order, ..reach }
    }

    /// The servers on which a unit runs or may start automatically.
    fn servers_for(&self, board: &Board<'_>, unit: UnitId) -> Vec<ServerId> {
        let snapshot = &board.snapshot.units[unit];
        if board.snapshot.units[unit].serves.is_empty() {
            return Vec::new(); // no unit depends on it
        }
        let Some(config) = snapshot.config else { return Vec::new() };
        if let Some(owner) = snapshot.owner
            && !board.is_leaving(unit)
        {
            let report = snapshot.entry.report.as_ref().map(|report| &report.value);
            let failed = report.is_some_and(|report| {
                report.epoch == snapshot.entry.ownership.value.epoch && report.failed.is_some()
            });
            return if failed { Vec::new() } else { vec![owner] };
        }
        let event = board.start_event(unit);
        let open = match snapshot.owner {
            Some(_) => config.enabled && snapshot.entry.target.value == Target::Online,
            None => board.start_blocker(unit, config).is_none(),
        };
        if !open {
            return Vec::new();
        }
        let servers = board.candidates(unit, event).into_iter().map(|(server, _)| server);
        servers.filter(|server| self.dependencies_may_hold(board, unit, *server)).collect()
    }

    /// Whether every hard dependency of the unit is up, or may come up, for this server.
    pub(in crate::placement) fn dependencies_may_hold(
        &self,
        board: &Board<'_>,
        unit: UnitId,
        server: ServerId,
    ) -> bool {
        board.hard_dependencies(unit).all(|(target, intermediate, global)| {
            let on = (!global).then_some(server);
            board.is_up(target, unit, on, intermediate)
                || self.member_may_come_up(board, target, unit, |s| global || s == server)
        })
    }

    /// Whether a member of a target may come up on one of these servers.
    pub(in crate::placement) fn member_may_come_up(
        &self,
        board: &Board<'_>,
        target: TargetId,
        unit: UnitId,
        on: impl Fn(ServerId) -> bool,
    ) -> bool {
        let members = board.snapshot.targets[target].members.iter();
        members
            .filter(|member| member.unit != unit)
            .any(|member| self.servers.get(member.unit).is_some_and(|reach| reach.iter().any(|s| on(*s))))
    }

    /// Whether a unit should wait for a member of a target that is about to be up. Units in a cycle do not
    /// wait for each other.
    fn awaits(&self, board: &Board<'_>, target: TargetId, unit: UnitId) -> bool {
        board.snapshot.targets[target].members.iter().any(|member| {
            member.unit != unit
                && !board.yielded[member.unit]
                && self.cycle.get(member.unit) != self.cycle.get(unit)
                && self.servers.get(member.unit).is_some_and(|reach| !reach.is_empty())
        })
    }
}

/// For units, then targets: whether each is unowned, or a transitive dependency of an unowned unit.
fn relevant_nodes(board: &Board<'_>, vacant: &[UnitId]) -> Vec<bool> {
    let (units, targets) = (&board.snapshot.units, &board.snapshot.targets);
    let mut matters = vec![false; units.len() + targets.len()];
    let mut left = vacant.to_vec();
    while let Some(unit) = left.pop() {
        matters[unit] = true;
        for (target, _) in &units[unit].start {
            if !std::mem::replace(&mut matters[units.len() + target], true) {
                left.extend(
                    targets[*target].members.iter().map(|member| member.unit).filter(|id| !matters[*id]),
                );
            }
        }
    }
    matters
}

/// The dependency graph, units first, then targets. Edges lead from a unit to its targets, and from a target
/// to its members.
fn graph(board: &Board<'_>, matters: &[bool], counts: impl Fn(&StartKind) -> bool) -> Vec<Vec<usize>> {
    let count = board.snapshot.units.len();
    let units = board.snapshot.units.iter().enumerate().map(|(id, unit)| {
        let start = unit.start.iter().filter(|(_, kind)| matters[id] && counts(kind));
        start.map(|(target, _)| count + target).collect()
    });
    let targets = board.snapshot.targets.iter().enumerate().map(|(id, target)| {
        let members = target.members.iter().filter(|_| matters[count + id]);
        members.map(|member| member.unit).collect()
    });
    units.chain(targets).collect()
}

/// A unit that has to be started as a dependency of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::placement) struct DependencyStart {
    pub(in crate::placement) unit: UnitId,
    pub(in crate::placement) on: Option<ServerId>,
}

impl Board<'_> {
    pub(in crate::placement) fn start_blocker(
        &self,
        unit: UnitId,
        config: &GroupConfig,
    ) -> Option<StartBlocker> {
        let entry = self.snapshot.units[unit].entry;
        if !config.enabled {
            return Some(StartBlocker::Disabled);
        }
        if self.in_maintenance(unit) {
            return Some(StartBlocker::Maintenance);
        }
        if entry.target.value == Target::Offline {
            return Some(StartBlocker::Offline);
        }
        let vacated = entry.ownership.value.vacated.as_ref()?;
        let needs_operator = match self.manual_return_server(unit) {
            Some(server) => self.check_eligible(unit, server).is_err(),
            None => vacated.event == StartEvent::Failover && config.failover == Automatic::Manual,
        };
        if needs_operator {
            return Some(StartBlocker::Manual);
        }
        match &vacated.reason {
            Reason::DependencyStopped { on } if vacated.waits_there() && self.pulled_up(unit).is_empty() => {
                Some(StartBlocker::Stopped { on: on.clone() })
            }
            _ => None,
        }
    }

    /// R56: the server on which a unit with manual failover ran until a shutdown ended the quorum. The unit starts there
    /// by itself, and nowhere else.
    pub(in crate::placement) fn manual_return_server(&self, unit: UnitId) -> Option<ServerId> {
        let of = &self.snapshot.units[unit];
        let config = of.config.filter(|config| config.failover == Automatic::Manual)?;
        let vacated = of.entry.ownership.value.vacated.as_ref()?;
        let server = match &vacated.reason {
            Reason::ClusterStopping => vacated.to.as_ref()?,
            // Its server was one of the first to be shut down, while the others still had a quorum.
            Reason::ServerLeaving { server }
                if quorum::has_ended_since(self.snapshot.state, of.entry.ownership.modified) =>
            {
                server
            }
            _ => return None,
        };
        self.snapshot.server(server).filter(|_| config.servers.contains(server))
    }

    /// Whether a unit needs a server, now or after its release.
    pub(in crate::placement) fn needs_server(&self, unit: UnitId) -> bool {
        let of = &self.snapshot.units[unit];
        let enabled = of.config.is_some_and(|config| config.enabled) && !self.in_maintenance(unit);
        enabled && of.entry.target.value == Target::Online && (self.is_vacant(unit) || self.is_leaving(unit))
    }

    /// The members that pull up an unowned unit, each with the server that the unit must then run on (`None`:
    /// any).
    pub(in crate::placement) fn pulled_up(&self, unit: UnitId) -> Vec<(UnitId, Option<ServerId>)> {
        let since = self.down_since(unit);
        let offline = self.snapshot.units[unit].entry.target.value == Target::Offline;
        let mut pulled = Vec::new();
        for (target, kind) in &self.snapshot.units[unit].start {
            let StartKind::Pullup { always, intermediate, global } = *kind else { continue };
            if offline && !always {
                continue;
            }
            let fresh = |m: &&Member| m.state.is_up(intermediate) && m.online_at > since;
            let server_of = |m: &Member| self.snapshot.units[m.unit].owner.filter(|_| !global);
            if global {
                let first =
                    self.members(*target, unit, None).filter(fresh).min_by_key(|m| (m.online_at, m.unit));
                pulled.extend(first.map(|member| (member.unit, None)));
            } else {
                pulled
                    .extend(self.members(*target, unit, None).filter(fresh).map(|m| (m.unit, server_of(m))));
            }
        }
        pulled
    }

    /// The revision after which another unit's start pulls up an unowned unit. For a unit that stopped with a
    /// dependency this is when the dependency went down, which may be long before its own stop ended.
    fn down_since(&self, unit: UnitId) -> Revision {
        let entry = self.snapshot.units[unit].entry;
        if entry.target.value == Target::Offline {
            return entry.target.modified;
        }
        let vacated = entry.ownership.modified;
        let Some(Vacate { reason: Reason::DependencyStopped { on }, .. }) = &entry.ownership.value.vacated
        else {
            return vacated;
        };
        let cause = self.snapshot.unit(on).map(|id| self.snapshot.units[id].entry);
        let down_revisions =
            cause.into_iter().flat_map(|cause| cause.facts.values().map(|facts| facts.value.left_online));
        match down_revisions.max() {
            Some(down_at) if down_at > Revision(0) => down_at.min(vacated),
            _ => vacated,
        }
    }

    /// The revision at which a unit's start was requested.
    pub(in crate::placement) fn start_requested_at(&self, unit: UnitId) -> Revision {
        let entry = self.snapshot.units[unit].entry;
        let asked = matches!(
            entry.ownership.value.vacated.as_ref().map(|vacated| &vacated.reason),
            Some(
                Reason::OperatorStarted { .. }
                    | Reason::ClusterStarted
                    | Reason::NeededBy { .. }
                    | Reason::PulledUp { .. }
            )
        );
        if asked { entry.target.modified.max(entry.ownership.modified) } else { entry.target.modified }
    }

    /// Whether a stopped unit may be started for a dependant whose start was requested at revision `asked`.
    fn can_start_as_dependency(&self, unit: UnitId, asked: Revision) -> bool {
        let of = &self.snapshot.units[unit];
        let Some(config) = of.config.filter(|_| self.is_vacant(unit)) else { return false };
        match self.start_blocker(unit, config) {
            Some(StartBlocker::Offline) => of.entry.target.modified <= asked,
            Some(StartBlocker::Manual | StartBlocker::Stopped { .. }) => of.entry.ownership.modified <= asked,
            Some(StartBlocker::Disabled | StartBlocker::Maintenance) | None => false,
        }
    }

    /// The first stopped member that could run on one of these servers, preferring earlier servers.
    pub(in crate::placement) fn startable_member(
        &self,
        target: TargetId,
        unit: UnitId,
        servers: &[ServerId],
    ) -> Option<(UnitId, ServerId)> {
        let asked = self.start_requested_at(unit);
        let members = &self.snapshot.targets[target].members;
        let sleeping: Vec<UnitId> = members
            .iter()
            .map(|member| member.unit)
            .filter(|member| *member != unit && self.can_start_as_dependency(*member, asked))
            .collect();
        servers.iter().find_map(|server| {
            let takes = |id: &&UnitId| {
                self.check_listed(**id, *server).is_ok() && self.check_eligible(**id, *server).is_ok()
            };
            sleeping.iter().find(takes).map(|id| (*id, *server))
        })
    }

    /// Every server, for units that may run anywhere.
    fn all_servers(&self) -> Vec<ServerId> {
        (0..self.snapshot.servers.len()).collect()
    }

    /// For a unit whose hard dependencies hold on none of these servers (best first): the units to start, and
    /// the dependency that it waits for. Starts nothing unless that satisfies all of them.
    pub(in crate::placement) fn starts_for_hard(
        &self,
        unit: UnitId,
        servers: &[ServerId],
        reach: &Reach,
    ) -> (Vec<DependencyStart>, Option<DependencyTarget>) {
        let mut best: Option<(Vec<DependencyStart>, Option<DependencyTarget>)> = None;
        for server in servers {
            let Some(found) = self.missing_dependencies(unit, *server, reach) else { continue };
            if found.0.is_empty() {
                return found; // every dependency is already starting
            }
            best.get_or_insert(found);
        }
        best.unwrap_or_else(|| {
            let holds = |target: &TargetId, intermediate: bool, global: bool| {
                servers.iter().any(|s| self.is_up(*target, unit, (!global).then_some(*s), intermediate))
            };
            let mut hard = self.hard_dependencies(unit);
            let first = hard.find(|(target, intermediate, global)| !holds(target, *intermediate, *global));
            let any = first.or_else(|| self.hard_dependencies(unit).next());
            (Vec::new(), any.map(|(target, ..)| self.snapshot.targets[target].named.clone()))
        })
    }

    /// The units to start so that a unit can run on a server, and the first dependency that it waits for;
    /// `None` if its dependencies cannot be satisfied there.
    fn missing_dependencies(
        &self,
        unit: UnitId,
        server: ServerId,
        reach: &Reach,
    ) -> Option<(Vec<DependencyStart>, Option<DependencyTarget>)> {
        let (mut needed, mut waits) = (Vec::new(), None);
        for (target, intermediate, global) in self.hard_dependencies(unit) {
            if self.is_up(target, unit, (!global).then_some(server), intermediate) {
                continue;
            }
            waits.get_or_insert_with(|| self.snapshot.targets[target].named.clone());
            if reach.member_may_come_up(self, target, unit, |at| global || at == server) {
                continue;
            }
            let here = [server];
            let everywhere = if global { self.all_servers() } else { Vec::new() };
            let (sleeper, _) =
                self.startable_member(target, unit, if global { &everywhere } else { &here })?;
            let on = self.chosen_server(unit).filter(|chosen| !global && *chosen == server);
            needed.push(DependencyStart { unit: sleeper, on });
        }
        Some((needed, waits))
    }

    /// The server that was chosen for a vacant unit.
    fn chosen_server(&self, unit: UnitId) -> Option<ServerId> {
        let vacated = self.snapshot.units[unit].entry.ownership.value.vacated.as_ref()?;
        vacated.to.as_ref().and_then(|to| self.snapshot.server(to))
    }

    /// For a unit that goes to the first of these servers: the units to start for its weak dependencies, and
    /// the dependency that it waits for.
    pub(in crate::placement) fn starts_for_weak(
        &self,
        unit: UnitId,
        servers: &[ServerId],
        reach: &Reach,
    ) -> (Vec<DependencyStart>, Option<DependencyTarget>) {
        let (mut needed, mut waiting) = (Vec::new(), None);
        for (target, kind) in &self.snapshot.units[unit].start {
            let StartKind::Weak { concurrent, global, uniform } = *kind else { continue };
            let here = |server: ServerId| global || servers.contains(&server);
            let there = self.members(*target, unit, None).any(|member| {
                let at = self.snapshot.units[member.unit].owner;
                member.state != MemberState::Failed && at.is_none_or(here)
            });
            let everywhere = self.all_servers();
            if uniform {
                let asked = self.start_requested_at(unit);
                let members = self.snapshot.targets[*target].members.iter().map(|member| member.unit);
                let sleeping =
                    members.filter(|member| *member != unit && self.can_start_as_dependency(*member, asked));
                let runnable = sleeping.filter(|id| !self.candidates(*id, StartEvent::Start).is_empty());
                needed.extend(runnable.map(|unit| DependencyStart { unit, on: None }));
            } else if !there && !reach.member_may_come_up(self, *target, unit, here) {
                let near = if global { None } else { self.startable_member(*target, unit, servers) };
                // A preference must not keep a unit with a hard dependency from running.
                let near = near.filter(|(member, server)| !self.strands_others(*member, *server));
                let found = near.map(|(unit, server)| DependencyStart { unit, on: Some(server) });
                let anywhere = || {
                    self.startable_member(*target, unit, &everywhere)
                        .map(|(unit, _)| DependencyStart { unit, on: None })
                };
                needed.extend(found.or_else(anywhere));
            }
            let up = self.is_up(*target, unit, None, true);
            if !concurrent && !up && reach.awaits(self, *target, unit) {
                waiting.get_or_insert_with(|| self.snapshot.targets[*target].named.clone());
            }
        }
        (needed, waiting)
    }
}
