//! Counts how many related units can run if one of them is put on a given server. Units are related by hard
//! dependencies or exclusivity.
//!
//! The search is bounded. Such sets are small, and the first descent nearly always places all units.
//! Otherwise the best result within the bound is used.

use super::{
    board::Board,
    dependency::StartBlocker,
    snapshot::{Member, MemberState, ServerId, TargetId, UnitId},
};
use crate::config::{Exclusive, StartKind};

/// The most units in one search.
const MAX_UNITS: usize = 16;
/// The step limit of one search.
const MAX_STEPS: u32 = 20_000;

/// A set of related units that need a server.
pub(super) struct RelatedUnits<'b, 'a> {
    board: &'b Board<'a>,
    /// Dependencies first.
    units: Vec<UnitId>,
    /// Where each could run.
    servers: Vec<Vec<ServerId>>,
    /// The set was not truncated at [`MAX_UNITS`].
    pub(super) complete: bool,
}

impl<'b, 'a> RelatedUnits<'b, 'a> {
    /// This unit and the unplaced units related to it; `None` if there are none.
    pub(super) fn around(board: &'b Board<'a>, unit: UnitId) -> Option<Self> {
        let mut found = vec![unit];
        let mut next = 0;
        while let Some(from) = found.get(next).copied() {
            board.neighbours(from, &mut found);
            next += 1;
        }
        if found.len() == 1 {
            return None;
        }
        let whole = found.len() < MAX_UNITS;
        let units = board.dependency_order(&found);
        let servers = units.iter().map(|unit| board.eligible_servers(*unit)).collect();
        Some(Self { board, units, servers, complete: whole })
    }

    pub(super) fn count(&self) -> usize {
        self.units.len()
    }

    /// How many of the units can run with `unit` on `server`, or unplaced for `None`.
    pub(super) fn max_runnable_with(&self, unit: UnitId, server: Option<ServerId>) -> usize {
        let most = self.units.len() - usize::from(server.is_none());
        let assignment = vec![None; self.units.len()];
        let left = self.board.search_budget.get().min(MAX_STEPS);
        let mut search = Search {
            related: self,
            fixed: (unit, server),
            assignment,
            best: 0,
            upper_bound: most,
            steps_left: left,
        };
        search.descend(0, 0);
        self.board.search_budget.set(
            self.board
                .search_budget
                .get()
                .saturating_sub(self.board.search_budget.get().min(MAX_STEPS) - search.steps_left),
        );
        search.best
    }
}

struct Search<'s, 'b, 'a> {
    related: &'s RelatedUnits<'b, 'a>,
    fixed: (UnitId, Option<ServerId>),
    assignment: Vec<Option<ServerId>>,
    best: usize,
    upper_bound: usize,
    steps_left: u32,
}

impl Search<'_, '_, '_> {
    fn descend(&mut self, depth: usize, running: usize) {
        let still = self.related.units.len() - depth;
        if still == 0 {
            self.best = self.best.max(running);
            return;
        }
        if running + still <= self.best || self.best == self.upper_bound {
            return;
        }
        let unit = self.related.units[depth];
        if unit == self.fixed.0 {
            let server = self.fixed.1;
            let fits = server.is_some_and(|server| self.fits(depth, server));
            self.assignment[depth] = server;
            self.descend(depth + 1, running + usize::from(fits));
            self.assignment[depth] = None;
            return;
        }
        for index in 0..self.related.servers[depth].len() {
            let server = self.related.servers[depth][index];
            if self.fits(depth, server) {
                self.assignment[depth] = Some(server);
                self.descend(depth + 1, running + 1);
                self.assignment[depth] = None;
            }
            // Always finish the first descent, which is the greedy solution.
            if self.steps_left == 0 && self.best > 0 {
                return;
            }
            self.steps_left = self.steps_left.saturating_sub(1);
        }
        self.descend(depth + 1, running);
    }

    fn fits(&self, depth: usize, server: ServerId) -> bool {
        let board = self.related.board;
        let unit = self.related.units[depth];
        let placed =
            || self.related.units.iter().zip(&self.assignment).filter_map(|(unit, at)| Some((*unit, (*at)?)));
        let apart = placed().all(|(other, at)| at != server || board.may_colocate(unit, other));
        apart
            && board.hard_dependencies(unit).all(|(target, intermediate, global)| {
                let here = |at: ServerId| global || at == server;
                let serves = |other: UnitId| board.snapshot.units[other].serves.contains(&target);
                placed().any(|(other, at)| here(at) && serves(other))
                    || board.has_or_may_get(
                        target,
                        unit,
                        (!global).then_some(server),
                        intermediate,
                        &self.related.units,
                    )
            })
    }
}

impl Board<'_> {
    /// Adds the unplaced units that are directly related to `unit`.
    fn neighbours(&self, unit: UnitId, found: &mut Vec<UnitId>) {
        let of = &self.snapshot.units[unit];
        let mut add = |other: UnitId| {
            if found.len() < MAX_UNITS && self.may_start(other) && !found.contains(&other) {
                found.push(other);
            }
            found.len() < MAX_UNITS
        };
        let followers = of.serves.iter().flat_map(|target| self.snapshot.targets[*target].needed_by.iter());
        let needed = self
            .hard_dependencies(unit)
            .flat_map(|(target, ..)| self.snapshot.targets[target].members.iter());
        let mut near = followers.copied().chain(needed.map(|member| member.unit));
        if !near.all(&mut add) {
            return;
        }
        if of.config.is_some_and(|config| config.exclusive != Exclusive::No) {
            let shares = |other: &UnitId| {
                let servers = |unit: UnitId| self.snapshot.units[unit].config.map(|config| &config.servers);
                let (Some(a), Some(b)) = (servers(unit), servers(*other)) else { return false };
                a.iter().any(|server| b.contains(server))
            };
            self.exclusive_units.iter().copied().filter(shares).all(&mut add);
        }
    }

    /// Whether a unit needs a server, and only eligibility or dependencies can keep it from starting.
    fn may_start(&self, unit: UnitId) -> bool {
        let of = &self.snapshot.units[unit];
        let Some(config) = of.config.filter(|_| self.needs_server(unit)) else { return false };
        let has_pullup = || of.start.iter().any(|(_, kind)| matches!(kind, StartKind::Pullup { .. }));
        of.owner.is_some()
            || match self.start_blocker(unit, config) {
                None => true,
                Some(StartBlocker::Stopped { .. }) => has_pullup(),
                Some(_) => false,
            }
    }

    /// Whether more related units could run if a unit that is about to start went to another server than this.
    pub(super) fn strands_others(&self, unit: UnitId, server: ServerId) -> bool {
        RelatedUnits::around(self, unit).is_some_and(|related| {
            let runnable = |server: ServerId| related.max_runnable_with(unit, Some(server));
            self.eligible_servers(unit).into_iter().map(runnable).max() > Some(runnable(server))
        })
    }

    /// A unit's eligible servers, ignoring dependencies. For one that is being released to such a server, only that one.
    fn eligible_servers(&self, unit: UnitId) -> Vec<ServerId> {
        let candidates = self.candidates(unit, self.start_event(unit));
        let servers: Vec<ServerId> = candidates.into_iter().map(|(server, _)| server).collect();
        let destination = self.release_of(unit).and_then(|(to, _)| self.snapshot.server(to.as_ref()?));
        destination.filter(|to| servers.contains(to)).map_or(servers, |to| vec![to])
    }

    /// Sorts units, dependencies first.
    fn dependency_order(&self, units: &[UnitId]) -> Vec<UnitId> {
        let mut ordered: Vec<UnitId> = Vec::new();
        let mut left = units.to_vec();
        while !left.is_empty() {
            let free = |unit: &UnitId, left: &[UnitId]| {
                self.hard_dependencies(*unit).all(|(target, ..)| {
                    left.iter()
                        .all(|other| other == unit || !self.snapshot.units[*other].serves.contains(&target))
                })
            };
            let next = left.iter().position(|unit| free(unit, &left)).unwrap_or(0); // a cycle
            ordered.push(left.remove(next));
        }
        ordered
    }

    /// Whether two units may share a server.
    fn may_colocate(&self, unit: UnitId, other: UnitId) -> bool {
        match (self.exclusivity(unit), self.exclusivity(other)) {
            (Exclusive::No, _) | (_, Exclusive::No) => true,
            (Exclusive::Normal, Exclusive::Normal) => self.may_share(unit, self.start_event(unit)),
            _ => false,
        }
    }

    /// Whether a member of a target is on a server, or may come there in a moment.
    pub(super) fn has_or_may_get_any(&self, target: TargetId, unit: UnitId, server: ServerId) -> bool {
        self.members(target, unit, Some(server)).next().is_some()
            || self.snapshot.targets[target].members.iter().any(|member| {
                let may_arrive = member.unit != unit && self.may_start(member.unit);
                may_arrive
                    && self.check_listed(member.unit, server).is_ok()
                    && self.check_eligible(member.unit, server).is_ok()
            })
    }

    /// Whether a member of a target is on a server (or on any), or a member outside `not` may start there.
    fn has_or_may_get(
        &self,
        target: TargetId,
        unit: UnitId,
        on: Option<ServerId>,
        intermediate: bool,
        not: &[UnitId],
    ) -> bool {
        let counts = |m: &Member| m.state == MemberState::Pending || m.state.is_up(intermediate);
        let takes = |id: UnitId| match on {
            Some(server) => self.check_listed(id, server).is_ok() && self.check_eligible(id, server).is_ok(),
            None => !self.eligible_servers(id).is_empty(),
        };
        self.members(target, unit, on).any(counts)
            || self.snapshot.targets[target].members.iter().any(|member| {
                let other = member.unit != unit && !not.contains(&member.unit);
                other && self.may_start(member.unit) && takes(member.unit)
            })
    }
}
