//! The longest time for which each server may still act after its last lease renewal (R9).
//!
//! A server that is cut off does not learn of new times, and one that does learn of them combines a lease granted
//! under the old times with the guard budget and watchdog share of the new ones. The present settings therefore do
//! not say how long a takeover has to wait. From level 11 on, the registry keeps what earlier settings allowed, for
//! each server that is up, until a leader has waited it out ([`bounds`](crate::membership::lease::bounds)).

use super::State;
pub use super::state::timing::{EarlierBound, LeaseBound};
use crate::{ids::ServerName, membership::reset::with_watchdog, timing::Timing};

impl State {
    /// The longest that a server may act: by the present times, by earlier ones, and with the watchdog that its guard
    /// has armed. `None` before there are settings.
    #[must_use]
    pub fn lease_bound(&self, server: &ServerName) -> Option<LeaseBound> {
        Some(self.lease_bound_under(&self.timing()?, server))
    }

    /// The same with `timing` in place of the present times.
    pub(super) fn lease_bound_under(&self, timing: &Timing, server: &ServerName) -> LeaseBound {
        let bound = match self.presence(server).and_then(|presence| presence.watchdog) {
            Some(timeout) => LeaseBound::of(&with_watchdog(timing, timeout)),
            None => LeaseBound::of(timing),
        };
        self.lease_bounds.get(server).map_or(bound, |earlier| bound.union(earlier.bound))
    }
}
