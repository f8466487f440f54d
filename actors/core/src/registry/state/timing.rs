//! The automatic value of `detect`, and bounds on the leases that were granted under earlier timing settings.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Revision, ServerName},
    time::millis,
    timing::{Timing, min_margin},
};

/// The value that the leader has chosen for `detect = "auto"`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Setting")]
pub struct DetectSetting {
    #[serde(with = "millis")]
    pub detect: Duration,
    /// How long no renewal may be late before the leader lowers `detect`.
    #[serde(with = "millis")]
    pub calm: Duration,
    /// The late renewal that made the leader raise `detect`.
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
    /// The time from the quorum round on which a grant is based to the end of the lease.
    #[serde(with = "millis")]
    pub lease: Duration,
    /// The time from the end of the lease until the guard has stopped everything, or the watchdog has reset the
    /// machine.
    #[serde(with = "millis")]
    pub stop: Duration,
    /// The allowance for clock drift during `lease` and `stop`.
    #[serde(with = "millis")]
    pub margin: Duration,
}

impl LeaseBound {
    /// The bound for a server that has only ever run with this timing.
    #[must_use]
    pub fn of(timing: &Timing) -> Self {
        let stop = timing.guard_budget + timing.watchdog_cost();
        Self { lease: timing.lease, stop, margin: timing.clock_margin }
    }

    /// The bound for a server that may act under either bound. For example, it may hold a lease of one, and stop within
    /// the time of the other.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        let (lease, stop) = (self.lease.max(other.lease), self.stop.max(other.stop));
        Self { lease, stop, margin: self.margin.max(other.margin).max(min_margin(lease + stop)) }
    }

    /// Whether each part of this bound is at least as long as the same part of `other`.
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

/// A bound from earlier timing settings that is longer, in some part, than the present settings allow for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierBound {
    /// The union of the bounds of all those earlier settings.
    pub bound: LeaseBound,
    /// The revision of the last timing change or restart of the node. Each time this changes, the leader starts waiting
    /// again for the bound to expire.
    pub since: Revision,
}
