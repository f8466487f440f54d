//! Finds a server for a healthy unit that moves for its requirements or its health.
//!
//! Units that are colocated or linked by stop dependencies move together or not at all. Such a move never stops a unit
//! on another server.

use std::collections::BTreeSet;

use super::{
    board::Board,
    snapshot::{ServerId, TargetId, UnitId},
};
use crate::registry::state::StartEvent;

impl Board<'_> {
    /// The best server that can take a unit together with all of its related units.
    pub(super) fn evacuation_target(&self, unit: UnitId) -> Option<ServerId> {
        self.evacuation_target_among(unit, |_| true)
    }

    pub(super) fn evacuation_target_among(
        &self,
        unit: UnitId,
        these: impl Fn(ServerId) -> bool,
    ) -> Option<ServerId> {
        let all = self.related_units(unit);
        let exclusive = all.iter().filter(|one| self.exclusive_units.contains(one));
        let others_rely = all.iter().any(|one| self.stop_dependents(*one).any(|other| !all.contains(&other)));
        if exclusive.count() > 1 || others_rely {
            return None;
        }
        let mut to = self.candidates(unit, StartEvent::Start);
        to.retain(|(server, _)| these(*server) && all.iter().all(|one| self.could_move(*one, *server, &all)));
        self.rank(unit, &to, None).first().map(|(_, best)| *best)
    }

    /// The units on the same server that are connected to this one by hard or stop dependencies, in either
    /// direction, transitively. A dependency that has only this server, such as the instance under a promoted role,
    /// is left out: it stays, and another member has to satisfy the dependency at the destination.
    pub(super) fn related_units(&self, unit: UnitId) -> BTreeSet<UnitId> {
        let units = &self.snapshot.units;
        let mut all = BTreeSet::from([unit]);
        let mut left = vec![unit];
        while let Some(next) = left.pop() {
            let needs = self.hard_dependencies(next).map(|(target, ..)| target);
            let needs = needs.chain(units[next].stop.iter().map(|(target, _)| *target));
            let needed =
                needs.flat_map(|target| self.snapshot.targets[target].members.iter().map(|m| m.unit));
            let needed =
                needed.filter(|other| units[*other].config.is_none_or(|config| config.servers.len() > 1));
            let served = units[next].serves.iter().map(|target| &self.snapshot.targets[*target]);
            let need =
                served.flat_map(|target| target.stop_dependents.iter().chain(&target.needed_by).copied());
            for other in needed.chain(need) {
                if units[other].owner == units[unit].owner && all.insert(other) {
                    left.push(other);
                }
            }
        }
        all
    }

    /// Whether a unit could run on a server if the units in `with` move there too.
    fn could_move(&self, unit: UnitId, server: ServerId, with: &BTreeSet<UnitId>) -> bool {
        let moves_too =
            |target: TargetId| with.iter().any(|one| self.snapshot.units[*one].serves.contains(&target));
        let needs = |(target, intermediate, global): (TargetId, bool, bool)| {
            moves_too(target) || self.is_up(target, unit, (!global).then_some(server), intermediate)
        };
        // A unit that is already moving determines the destination of the others.
        let may_move = self
            .release_of(unit)
            .is_none_or(|(to, _)| to.as_ref().is_some_and(|to| self.snapshot.server(to) == Some(server)));
        may_move
            && !self.in_maintenance(unit)
            && self.snapshot.units[unit].config.is_some_and(|config| config.enabled)
            && self.check_listed(unit, server).is_ok()
            && self.check_eligible(unit, server).is_ok()
            && !self.start_would_wait(unit, server)
            && !self.will_share(unit, server)
            && self.hard_dependencies(unit).all(needs)
            && self.stopping_dependency(unit, server).is_none_or(moves_too)
    }
}
