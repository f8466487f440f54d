//! The automatic `detect`, and the leases that were granted under earlier timing.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Revision, ServerName},
    time::millis,
    timing::{Timing, min_margin},
};

/// The current value, as stored in the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Setting")]
pub struct DetectSetting {
    #[serde(with = "millis")]
    pub detect: Duration,
    /// The time without a late renewal before it is lowered.
    #[serde(with = "millis")]
    pub calm: Duration,
    /// Why it was raised.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late: Option<LateRenewal>,
}

/// A late lease renewal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Late")]
pub struct LateRenewal {
    pub server: ServerName,
    #[serde(with = "millis")]
    pub by: Duration,
}

impl fmt::Display for LateRenewal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} was {} ms late with its lease", self.server, self.by.as_millis())
    }
}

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
