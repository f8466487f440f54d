//! Plans where the units of a server on standby go.
//!
//! A drain moves as many units as it can, each to its own best server. A unit moves only if it can start at its
//! destination, and if every unit that stops with it can start again too. Such a dependant on another server restarts
//! where it is. A forced standby plans the same way, but stops the units for which it finds no server.
//!
//! Units that are linked by dependencies are planned together, in a bounded search. Its first descent nearly always
//! finds the best plan. Otherwise the best plan within the bound is used, and at worst the units stay.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    board::Board,
    order::DependencyOrder,
    snapshot::{Member, ServerId, TargetId, UnitId},
};
use crate::{config::Exclusive, reason::Reason, registry::state::Target};

/// The steps that one search may take after its first descent.
const MAX_STEPS: usize = 5_000;

/// A unit that a drain releases.
pub(super) struct DrainStep {
    pub(super) unit: UnitId,
    /// `None` if a forced standby stops the unit.
    pub(super) to: Option<ServerId>,
    /// For a unit that restarts on a server in service: the dependency that it stops with.
    pub(super) stops_with: Option<UnitId>,
}

/// What a plan does with a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Stays,
    Stops,
    StartsOn(ServerId),
}

/// The drawbacks of a plan, as numbers of units. Lower is better, and the first field that differs decides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    /// They stop for good, or stay on a server on standby.
    unplaced: usize,
    /// They are exclusive and share a server.
    sharing: usize,
    /// They start on another server than a local stop dependency that moves too.
    separated: usize,
}

/// The search for the best plan of some linked units.
struct Search<'b, 'a> {
    board: &'b Board<'a>,
    /// The fates that have been chosen so far.
    fates: BTreeMap<UnitId, Fate>,
}

impl Board<'_> {
    /// Whether a unit's owner is on standby.
    pub(super) fn is_drained(&self, unit: UnitId) -> bool {
        self.snapshot.units[unit].owner.is_some_and(|owner| self.snapshot.servers[owner].standby.is_some())
    }

    /// The destination of an unowned unit that left a server on standby, or that follows a dependency. The destinations of
    /// its dependants rely on it.
    pub(super) fn planned_server(&self, unit: UnitId) -> Option<ServerId> {
        let vacated = self.snapshot.units[unit].entry.ownership.value.vacated.as_ref()?;
        let is_planned =
            matches!(vacated.reason, Reason::ServerOnStandby { .. } | Reason::DependencyStopped { .. });
        self.snapshot.server(vacated.to.as_ref().filter(|_| is_planned)?)
    }

    /// Whether an unowned unit has stopped on this server only until a drain has moved its dependency.
    pub(super) fn restarts_on(&self, unit: UnitId, server: ServerId) -> bool {
        let report = self.snapshot.units[unit].entry.report.as_ref();
        self.planned_server(unit) == Some(server)
            && report.is_some_and(|report| report.value.server == *self.snapshot.servers[server].name)
    }

    /// The units whose plan depends on that of a drained unit, including that one: the drained units that are linked
    /// to it by hard or stop dependencies, and the units anywhere that may stop with them.
    pub(super) fn drained_with(&self, unit: UnitId) -> BTreeSet<UnitId> {
        let (units, targets) = (&self.snapshot.units, &self.snapshot.targets);
        let mut all = BTreeSet::from([unit]);
        let mut left = vec![unit];
        // A unit that stays in any case links nothing, however many depend on it.
        let mut may_stop = BTreeMap::new();
        let mut may_stop = |unit: UnitId| {
            *may_stop
                .entry(unit)
                .or_insert_with(|| self.must_stop(unit) || !self.destinations(unit).is_empty())
        };
        while let Some(next) = left.pop() {
            if !may_stop(next) {
                continue;
            }
            let mut linked: Vec<UnitId> = self.prerequisites(next).collect();
            linked.retain(|other| self.is_drained(*other) && may_stop(*other));
            for target in units[next].serves.iter().map(|target| &targets[*target]) {
                linked.extend(target.needed_by.iter().filter(|other| self.is_drained(**other)));
                linked.extend(target.stop_dependents.iter().filter(|other| units[**other].owner.is_some()));
            }
            left.extend(linked.into_iter().filter(|other| all.insert(*other)));
        }
        all
    }

    /// The releases of the best plan for the units of [`Self::drained_with`].
    pub(super) fn plan_drain(&self, units: &BTreeSet<UnitId>) -> Vec<DrainStep> {
        let mut search = Search { board: self, fates: BTreeMap::new() };
        search.fates = search.best_fates(units);
        let step = |unit: UnitId| {
            let to = search.destination(unit);
            if self.is_drained(unit) {
                (to.is_some() || self.must_stop(unit)).then_some(DrainStep { unit, to, stops_with: None })
            } else {
                let stops_with = Some(search.lost_dependencies(unit).concat().first().copied()?);
                to.is_some().then_some(DrainStep { unit, to, stops_with })
            }
        };
        units.iter().copied().filter(|unit| !self.is_leaving(*unit)).filter_map(step).collect()
    }

    /// Whether a unit stops on its owner whatever the plan.
    fn must_stop(&self, unit: UnitId) -> bool {
        let of = &self.snapshot.units[unit];
        let standby = of.owner.and_then(|owner| self.snapshot.servers[owner].standby);
        self.is_leaving(unit) || of.config.is_some() && standby.is_some_and(|standby| standby.force)
    }

    /// The servers on which a unit could start after its release, ignoring dependencies, best first.
    fn destinations(&self, unit: UnitId) -> Vec<ServerId> {
        let of = &self.snapshot.units[unit];
        let Some(config) = of.config.filter(|config| config.enabled) else { return Vec::new() };
        if self.in_maintenance(unit) || of.entry.target.value == Target::Offline {
            return Vec::new();
        }
        let is_open = |server: ServerId| match self.release_of(unit) {
            Some((to, _)) => to.as_ref() == Some(self.snapshot.servers[server].name),
            None => self.is_drained(unit) || of.owner == Some(server),
        };
        let listed = config.servers.iter().enumerate();
        let servers: Vec<(ServerId, usize)> = listed
            .filter_map(|(position, name)| Some((self.snapshot.server(name)?, position)))
            .filter(|(server, _)| is_open(*server) && self.check_eligible(unit, *server).is_ok())
            .filter(|(server, _)| !self.start_would_wait(unit, *server))
            .collect();
        if servers.len() < 2 {
            return servers.into_iter().map(|(server, _)| server).collect();
        }
        self.rank(unit, &servers, None).into_iter().map(|(_, server)| server).collect()
    }

    /// The other units that can satisfy one of a unit's hard or stop dependencies.
    fn prerequisites(&self, unit: UnitId) -> impl Iterator<Item = UnitId> {
        let hard = self.hard_dependencies(unit).map(|(target, ..)| target);
        let targets = hard.chain(self.snapshot.units[unit].stop.iter().map(|(target, _)| *target));
        let members = targets.flat_map(|target| &self.snapshot.targets[target].members);
        members.map(|member| member.unit).filter(move |other| *other != unit)
    }

    /// For each of these units, the length of its longest chain of hard or stop dependencies among them.
    pub(super) fn dependency_depths(&self, units: &BTreeSet<UnitId>) -> BTreeMap<UnitId, usize> {
        let units = Vec::from_iter(units.iter().copied());
        let positions = |unit: &UnitId| {
            self.prerequisites(*unit).filter_map(|other| units.binary_search(&other).ok()).collect()
        };
        let edges: Vec<Vec<usize>> = units.iter().map(positions).collect();
        let mut depths = vec![0; units.len()];
        for node in DependencyOrder::of(&edges).nodes {
            depths[node] = edges[node].iter().map(|other| depths[*other] + 1).max().unwrap_or(0);
        }
        units.into_iter().zip(depths).collect()
    }
}

impl Search<'_, '_> {
    /// A depth-first search with branch and bound, iterative because any number of units may be linked.
    fn best_fates(&mut self, units: &BTreeSet<UnitId>) -> BTreeMap<UnitId, Fate> {
        let board = self.board;
        let depths = board.dependency_depths(units);
        let mut order: Vec<(UnitId, Vec<ServerId>)> =
            units.iter().map(|unit| (*unit, board.destinations(*unit))).collect();
        // Dependencies first, then the units with the least choice, so that a dead end shows early.
        order.sort_by_cached_key(|(unit, servers)| {
            let is_colocated = board.hard_dependencies(*unit).any(|(_, _, global)| !global);
            (depths[unit], if is_colocated { servers.len().min(1) } else { servers.len() })
        });
        let is_hopeless =
            |(unit, servers): &&(UnitId, Vec<ServerId>)| servers.is_empty() && board.is_drained(*unit);
        let ideal = Cost { unplaced: order.iter().filter(is_hopeless).count(), ..Cost::default() };
        let mut best: Option<(Cost, BTreeMap<UnitId, Fate>)> = None;
        let mut untried = vec![self.choices(&order[0], Cost::default()).into_iter()];
        for _ in 0..order.len() + MAX_STEPS {
            let Some(depth) = untried.len().checked_sub(1) else { break };
            let is_promising = |(_, cost): &(Fate, Cost)| best.as_ref().is_none_or(|(least, _)| cost < least);
            let Some((fate, cost)) = untried[depth].find(is_promising) else {
                self.fates.remove(&order[depth].0);
                untried.pop();
                continue;
            };
            self.fates.insert(order[depth].0, fate);
            if let Some(next) = order.get(depth + 1) {
                untried.push(self.choices(next, cost).into_iter());
            } else if self.is_sound() {
                best = Some((cost, self.fates.clone()));
                if cost <= ideal {
                    break;
                }
            }
        }
        best.map(|(_, fates)| fates).unwrap_or_default()
    }

    /// The fates that a unit can have after those chosen so far, best first, each with the cost of the plan up to there.
    fn choices(&self, (unit, servers): &(UnitId, Vec<ServerId>), so_far: Cost) -> Vec<(Fate, Cost)> {
        let (board, unit) = (self.board, *unit);
        let lost = self.lost_dependencies(unit);
        let is_affected = board.is_drained(unit) || board.is_leaving(unit);
        if !is_affected && lost.is_empty() {
            return vec![(Fate::Stays, so_far)];
        }
        let returns =
            |members: &Vec<UnitId>| members.iter().any(|member| self.destination(*member).is_some());
        let may_start = is_affected || lost.iter().all(returns);
        let starts =
            servers.iter().filter(|server| may_start && self.can_start(unit, **server)).map(|server| {
                let sharing =
                    so_far.sharing + usize::from(self.exclusive_neighbours(unit, *server).next().is_some());
                let separated = so_far.separated + usize::from(self.is_separated(unit, *server));
                (Fate::StartsOn(*server), Cost { sharing, separated, ..so_far })
            });
        let mut choices: Vec<(Fate, Cost)> = starts.collect();
        if !self.must_start_again(unit) {
            let fate = if board.must_stop(unit) || !lost.is_empty() { Fate::Stops } else { Fate::Stays };
            choices.push((fate, Cost { unplaced: so_far.unplaced + 1, ..so_far }));
        }
        choices.sort_by_key(|(_, cost)| *cost);
        choices
    }

    /// Checks a complete plan. In a cycle of dependencies, a fate was chosen before all that it depends on.
    fn is_sound(&self) -> bool {
        self.fates.iter().all(|(unit, fate)| match fate {
            Fate::StartsOn(server) => self.can_start(*unit, *server),
            Fate::Stays | Fate::Stops => !self.must_start_again(*unit),
        })
    }

    fn destination(&self, unit: UnitId) -> Option<ServerId> {
        match self.fates.get(&unit)? {
            Fate::StartsOn(server) => Some(*server),
            Fate::Stays | Fate::Stops => None,
        }
    }

    fn keeps_running(&self, unit: UnitId) -> bool {
        !self.board.must_stop(unit) && self.fates.get(&unit).is_none_or(|fate| *fate == Fate::Stays)
    }

    /// The members of a target outside `unit` that are up on one server (or on any), even if they are being released.
    fn providers(
        &self,
        target: TargetId,
        unit: UnitId,
        on: Option<ServerId>,
        intermediate: bool,
    ) -> impl Iterator<Item = UnitId> {
        let snapshot = &self.board.snapshot;
        let is_up = move |member: &&Member| member.unit != unit && member.state.is_up(intermediate);
        let members = snapshot.targets[target].members.iter().filter(is_up).map(|member| member.unit);
        members.filter(move |member| on.is_none() || snapshot.units[*member].owner == on)
    }

    /// The providers of a dependency of a running unit, if there are some and all of them stop.
    fn lost(&self, unit: UnitId, target: TargetId, intermediate: bool, global: bool) -> Option<Vec<UnitId>> {
        let on = self.board.snapshot.units[unit].owner.filter(|_| !global);
        let providers: Vec<UnitId> = self.providers(target, unit, on, intermediate).collect();
        let is_lost = !providers.is_empty() && !providers.iter().any(|one| self.keeps_running(*one));
        is_lost.then_some(providers)
    }

    /// For each stop dependency that a unit loses, the units that provide it now.
    fn lost_dependencies(&self, unit: UnitId) -> Vec<Vec<UnitId>> {
        let stop = self.board.snapshot.units[unit].stop.iter().filter(|(_, dependency)| !dependency.shutdown);
        stop.filter_map(|(target, of)| self.lost(unit, *target, of.intermediate, of.global)).collect()
    }

    /// Whether the plan, by its own choice, takes away a stop dependency of a unit, or a hard dependency that shares its
    /// server on standby.
    fn must_start_again(&self, unit: UnitId) -> bool {
        let board = self.board;
        let colocated =
            board.hard_dependencies(unit).filter(|(_, _, global)| !global && board.is_drained(unit));
        let colocated =
            colocated.filter_map(|(target, intermediate, _)| self.lost(unit, target, intermediate, false));
        let mut providers = self.lost_dependencies(unit).into_iter().chain(colocated).flatten();
        !board.must_stop(unit)
            && providers.any(|one| !board.must_stop(one) && self.destination(one).is_some())
    }

    fn can_start(&self, unit: UnitId, server: ServerId) -> bool {
        let board = self.board;
        let is_complete = |unit: UnitId| board.exclusivity(unit) == Exclusive::Complete;
        let is_met = |(target, intermediate, global): (TargetId, bool, bool)| {
            self.will_be_up(target, unit, (!global).then_some(server), intermediate)
                || !global && self.can_wake(target, unit, server)
        };
        !self.exclusive_neighbours(unit, server).any(|other| is_complete(unit) || is_complete(other))
            && board.hard_dependencies(unit).all(is_met)
            && board.stopping_dependency(unit, server).is_none_or(|target| self.starts(target, unit, None))
    }

    /// Whether a member of a target is up on one server (or on any) once the plan has been carried out.
    fn will_be_up(&self, target: TargetId, unit: UnitId, on: Option<ServerId>, intermediate: bool) -> bool {
        self.providers(target, unit, on, intermediate).any(|one| self.keeps_running(one))
            || self.starts(target, unit, on)
    }

    /// Whether the plan starts a member of a target on one server (or on any).
    fn starts(&self, target: TargetId, unit: UnitId, on: Option<ServerId>) -> bool {
        let members = self.board.snapshot.targets[target].members.iter().filter(|member| member.unit != unit);
        members.filter_map(|member| self.destination(member.unit)).any(|to| on.is_none_or(|on| on == to))
    }

    /// Whether a stopped member of a target would be started for a unit on a server, and could start there at once.
    fn can_wake(&self, target: TargetId, unit: UnitId, server: ServerId) -> bool {
        let board = self.board;
        board.startable_member(target, unit, &[server]).is_some_and(|(member, _)| {
            board.exclusivity(member) == Exclusive::No
                && !board.start_would_wait(member, server)
                && board.hard_dependencies(member).all(|(target, intermediate, global)| {
                    self.will_be_up(target, member, (!global).then_some(server), intermediate)
                })
        })
    }

    /// For an exclusive unit, the other exclusive units that will be on a server.
    fn exclusive_neighbours(&self, unit: UnitId, server: ServerId) -> impl Iterator<Item = UnitId> {
        let board = self.board;
        let others = if board.exclusivity(unit) == Exclusive::No { &[][..] } else { &board.exclusive_units };
        others.iter().copied().filter(move |other| {
            *other != unit
                && self.destination(*other).map_or(board.counts_at(*other, server), |to| to == server)
        })
    }

    fn is_separated(&self, unit: UnitId, server: ServerId) -> bool {
        self.board.snapshot.units[unit].stop.iter().any(|(target, dependency)| {
            !dependency.global
                && self.starts(*target, unit, None)
                && !self.will_be_up(*target, unit, Some(server), dependency.intermediate)
        })
    }
}
