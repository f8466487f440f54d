//! The longest time for which each server may still act after its last lease renewal (R9).
//!
//! A server that is cut off does not learn of new times, and one that does learn of them combines a lease granted
//! under the old times with the guard budget and watchdog share of the new ones. The present settings therefore do
//! not say how long a takeover has to wait. From level 11 on, the registry keeps what earlier settings allowed, for
//! each server that is up, until a leader has waited it out ([`bounds`](crate::membership::lease::bounds)).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::State;
use crate::{
    ids::{Revision, ServerName},
    membership::reset::with_watchdog,
    time::millis,
    timing::{Timing, min_margin},
};

/// Upper bounds on the parts of a takeover wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseBound {
    /// From the quorum check that a grant rests on to the end of the lease.
    #[serde(with = "millis")]
    pub lease: Duration,
    /// From the end of the lease until the guard has stopped everything, or the watchdog has reset the machine.
    #[serde(with = "millis")]
    pub stop: Duration,
    /// Clock drift over both.
    #[serde(with = "millis")]
    pub margin: Duration,
}

impl LeaseBound {
    /// For a server that has known only these times.
    #[must_use]
    pub fn of(timing: &Timing) -> Self {
        let stop = timing.guard_budget + timing.watchdog_cost();
        Self { lease: timing.lease, stop, margin: timing.clock_margin }
    }

    /// For a server that may take each part from either bound.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        let (lease, stop) = (self.lease.max(other.lease), self.stop.max(other.stop));
        Self { lease, stop, margin: self.margin.max(other.margin).max(min_margin(lease + stop)) }
    }

    /// Whether no part of `other` is longer.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self.lease >= other.lease && self.stop >= other.stop && self.margin >= other.margin
    }

    /// How long a takeover waits after the end of the lease.
    #[must_use]
    pub fn grace(self) -> Duration {
        self.stop + self.margin
    }

    /// How long a takeover waits in all.
    #[must_use]
    pub fn takeover_wait(self) -> Duration {
        self.lease + self.grace()
    }
}

/// A bound from earlier settings that the present ones do not cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierBound {
    /// The union over all those settings.
    pub bound: LeaseBound,
    /// The last change of the times, or restart of the node. Waiting the bound out begins again with each.
    pub since: Revision,
}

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
