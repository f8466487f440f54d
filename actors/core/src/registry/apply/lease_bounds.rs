//! Maintains [`State::lease_bounds`](crate::registry::State::lease_bounds). Below level 11 it stays empty, so that
//! members of older versions compute the same state.

use std::collections::BTreeMap;

use super::Change;
use crate::{
    ids::{Revision, ServerName},
    membership::timing_transition,
    registry::{
        Level,
        lease_bounds::{EarlierBound, LeaseBound},
    },
    timing::Timing,
};

impl Change<'_> {
    /// Runs after every command, with the times and the level from before it.
    pub(super) fn carry_lease_bounds(&mut self, timing: Option<Timing>, level: Level) {
        if self.state.level() < Level::INCARNATIONS {
            return;
        }
        let earlier = if level < Level::INCARNATIONS {
            // A change just before the upgrade has left no bound; the configuration history has the last one.
            [timing_transition::before(self.state), timing_transition::not_followed(self.state)]
        } else {
            [timing.filter(|before| Some(before) != self.state.timing().as_ref()), None]
        };
        for timing in earlier.iter().flatten() {
            let up: Vec<ServerName> =
                self.state.servers.keys().filter(|it| self.is_up(it)).cloned().collect();
            for server in up {
                self.set_lease_bound(&server, self.state.lease_bound_under(timing, &server));
            }
        }
    }

    /// A node has started. `inherited` is the bound of its predecessor, if the guard may still hold that one's lease.
    pub(super) fn restart_lease_bound(&mut self, server: &ServerName, inherited: Option<LeaseBound>) {
        self.state.lease_bounds.remove(server);
        if self.state.level() < Level::INCARNATIONS {
            return;
        }
        // While elections take as long as before a change, this server needs the long leases too.
        let granted = timing_transition::not_followed(self.state).map(|timing| LeaseBound::of(&timing));
        if let Some(bound) = inherited.into_iter().chain(granted).reduce(LeaseBound::union) {
            self.set_lease_bound(server, bound);
        }
    }

    /// A bound that was renewed after the leader had read it stays.
    pub(super) fn expire_lease_bounds(&mut self, servers: &BTreeMap<ServerName, Revision>) {
        self.state.lease_bounds.retain(|server, earlier| servers.get(server) != Some(&earlier.since));
    }

    pub(super) fn set_lease_bound(&mut self, server: &ServerName, bound: LeaseBound) {
        if self.state.timing().is_some_and(|present| LeaseBound::of(&present).covers(bound)) {
            self.state.lease_bounds.remove(server);
        } else {
            let since = self.state.revision.next();
            self.state.lease_bounds.insert(server.clone(), EarlierBound { bound, since });
        }
    }
}
