//! Flap damping in placement: a server whose lease expired repeatedly ([`crate::membership::flap_damping`]) is
//! passed over when another server could run the unit just as well.
//!
//! Damping is a preference, never a constraint. It is applied after all constraints and after the rules that
//! decide whether and how much can run, so it never keeps a unit offline, never holds up an operator's move or
//! the draining of a server, and never causes a final action. It postpones only the moves of healthy units that
//! the leader makes by itself: failback and active dispersion.

use std::collections::BTreeSet;

use super::{
    board::Board,
    candidate::Rank,
    snapshot::{ServerId, UnitId},
};
use crate::registry::state::Target;

impl Board<'_> {
    /// If the best of the ranked servers is damped, puts the best equivalent undamped server before it. A unit
    /// is never moved off its owner for this.
    pub(super) fn pass_over_damped(&self, unit: UnitId, ranked: &mut [(Rank, ServerId)]) {
        let Some((best_rank, best)) = ranked.first().copied() else { return };
        if !self.damped[best] || self.snapshot.units[unit].owner == Some(best) {
            return;
        }
        let colocated = self.with_dependents(unit);
        let equivalent = |(rank, server): &(Rank, ServerId)| {
            !self.damped[*server]
                && rank.as_available_as(&best_rank)
                && colocated.iter().all(|one| self.is_no_worse(*one, best, *server, &colocated))
        };
        if let Some(position) = ranked.iter().position(equivalent) {
            ranked[..=position].rotate_right(1);
        }
    }

    /// A unit and the wanted units that need it on their own server, transitively. Running ones count too:
    /// they have to follow when it fails over.
    pub(super) fn with_dependents(&self, unit: UnitId) -> BTreeSet<UnitId> {
        let mut all = BTreeSet::from([unit]);
        let mut left = vec![unit];
        while let Some(next) = left.pop() {
            for target in &self.snapshot.units[next].serves {
                for dependent in self.snapshot.targets[*target].needed_by.iter().copied() {
                    let wanted = self.snapshot.units[dependent].entry.target.value == Target::Online;
                    let local = self
                        .hard_dependencies(dependent)
                        .any(|(needed, _, global)| needed == *target && !global);
                    if wanted && local && all.insert(dependent) {
                        left.push(dependent);
                    }
                }
            }
        }
        all
    }

    /// Whether a unit that could run on `best`, together with `colocated`, could also run on `other`.
    fn is_no_worse(
        &self,
        unit: UnitId,
        best: ServerId,
        other: ServerId,
        colocated: &BTreeSet<UnitId>,
    ) -> bool {
        let could_run = |server: ServerId| {
            let is_colocated =
                |target| colocated.iter().any(|one| self.snapshot.units[*one].serves.contains(&target));
            self.check_listed(unit, server).is_ok()
                && self.check_eligible(unit, server).is_ok()
                && self.hard_dependencies(unit).all(|(target, _, global)| {
                    global || is_colocated(target) || self.has_or_may_get_any(target, unit, server)
                })
        };
        let drawbacks = |server: ServerId| {
            (self.would_share(unit, server).is_some(), self.start_would_wait(unit, server))
        };
        let ((shares_best, lacks_best), (shares, lacks)) = (drawbacks(best), drawbacks(other));
        !could_run(best) || (could_run(other) && shares <= shares_best && lacks <= lacks_best)
    }
}
