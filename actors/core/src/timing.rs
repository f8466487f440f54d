//! All of the cluster's timeouts, derived from one setting: `detect`.
//!
//! Their relations are safety rule R9: [`Timing::check`] refuses a set in which a new owner could start
//! before the old one has provably stopped, or in which a survivor would lose its own lease during an
//! election.
//!
//! **The clock margin.** Each server measures with its own clock, and a slewed clock runs up to one twelfth
//! (8.3 %) slow or fast. The holder measures the lease, the guard budget and the watchdog's share: together
//! `held`. On the slowest clock that takes `held / (1 - 1/12)` of real time, in which the fastest clock
//! measures `held * (13/12) / (11/12)`. The leader therefore waits `held * 2/11` longer.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    planted::{self, Planted},
    time::millis,
};

/// The cluster's intervals and timeouts. Made by [`Timing::from_detect`]; single values may be overridden.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// The failure detection timeout: about how long a lost server goes unnoticed.
    #[serde(with = "millis")]
    pub detect: Duration,
    /// The interval of heartbeats and of lease requests.
    #[serde(with = "millis")]
    pub beat: Duration,
    /// A path that has been silent this long is late: its peer is suspect.
    #[serde(with = "millis")]
    pub path_late: Duration,
    /// A path that has been silent this long is in Error.
    #[serde(with = "millis")]
    pub path_lost: Duration,
    /// The minimum Raft election timeout.
    #[serde(with = "millis")]
    pub election_min: Duration,
    /// The maximum Raft election timeout.
    #[serde(with = "millis")]
    pub election_max: Duration,
    /// The lease duration, from the sending of the round that a quorum acknowledged.
    #[serde(with = "millis")]
    pub lease: Duration,
    /// The guard's time to stop everything after the lease expires.
    #[serde(with = "millis")]
    pub guard_budget: Duration,
    /// The allowance for clock drift between two servers during the takeover wait.
    #[serde(with = "millis")]
    pub clock_margin: Duration,
    /// The servers' watchdog timeout; zero if there are no watchdogs.
    #[serde(with = "millis", default)]
    pub watchdog: Duration,
    /// `detect = "auto"`: these are the initial or the current adaptive values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub automatic: bool,
}

/// Heartbeats per quorum round. A round costs a call to every voter, while a round that is one heartbeat
/// older only shortens the lease by that much (R1).
pub const BEATS_A_ROUND: u32 = 2;

/// The values that `detect = "auto"` chooses from, in milliseconds.
pub(crate) const DETECT_STEPS_MS: [u64; 11] =
    [200, 300, 500, 700, 1000, 1500, 2000, 3000, 5000, 7000, 10_000];

/// Linux slews a clock by at most one twelfth, so the fastest clock measures 2/11 more than the slowest.
const MARGIN_SHARE: (u32, u32) = (2, 11);

/// The clock margin for a time that the holder counts, rounded up to whole milliseconds.
pub(crate) fn min_margin(held: Duration) -> Duration {
    let (times, of) = MARGIN_SHARE;
    let nanos = held.as_nanos() * u128::from(times);
    Duration::from_millis(u64::try_from(nanos.div_ceil(u128::from(of) * 1_000_000)).unwrap_or(u64::MAX))
}

/// The time that a voter needs if it syncs to a slow disk or is at a nearby site.
const SLOW_VOTE_TIME: Duration = Duration::from_millis(120);

impl Timing {
    /// Derives all timeouts from `detect`.
    #[must_use]
    pub fn from_detect(detect: Duration) -> Self {
        // Whole milliseconds, as they are written and shown; the margin is rounded up.
        let ms = |micros: u128| Duration::from_millis(u64::try_from(micros).unwrap_or(u64::MAX));
        let percent = |p: u32| ms((detect * p / 100).as_millis());
        let lease = percent(80);
        let plain = Self {
            detect,
            beat: percent(5),
            path_late: percent(15),
            path_lost: percent(30),
            election_min: percent(12),
            election_max: percent(20),
            lease,
            guard_budget: percent(10),
            clock_margin: Duration::ZERO,
            watchdog: Duration::ZERO,
            automatic: false,
        };
        Self { clock_margin: plain.least_clock_margin(), ..plain }
    }

    /// The timing for `detect = "auto"`: the same takeover wait with half the heartbeat rate, and a slightly
    /// earlier election to make up for that. A low `detect` then costs no more than an ordinary one.
    #[must_use]
    pub fn automatic(detect: Duration, watchdog: Duration) -> Self {
        let percent =
            |p: u32| Duration::from_millis(u64::try_from((detect * p / 100).as_millis()).unwrap_or(0));
        let times = Self {
            beat: percent(10),
            path_late: percent(20),
            path_lost: percent(40),
            election_min: percent(10),
            election_max: percent(20),
            watchdog,
            automatic: true,
            ..Self::from_detect(detect)
        };
        Self { clock_margin: times.least_clock_margin(), ..times }
    }

    /// A leader that has been silent for so long is replaced.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.election_max + self.election_min
    }

    /// The stagger between two candidates.
    #[must_use]
    pub fn election_step(&self) -> Duration {
        self.election_max.saturating_sub(self.election_min).max(Duration::from_millis(5))
    }

    /// The vote timeout. A voter that has not heard a leader for this long may stand; the others check the
    /// same for themselves.
    #[must_use]
    pub fn vote_patience(&self) -> Duration {
        self.election_min.max(SLOW_VOTE_TIME.min(self.silence() * 4 / 5))
    }

    /// Raft's leader lease: for this long after a round, it accepts entries and grants no vote to another
    /// candidate. A distant voter's reply must arrive well within it.
    #[must_use]
    pub fn led(&self) -> Duration {
        self.election_max.max(self.vote_patience() + Duration::from_millis(1))
    }

    /// The timing for a cluster in transition between two sets: the longer timeouts, the faster heartbeat,
    /// and a clock margin that covers the result.
    #[must_use]
    pub fn beside(&self, other: &Self) -> Self {
        let mixed = Self {
            detect: self.detect,
            beat: self.beat.min(other.beat),
            path_late: self.path_late.max(other.path_late),
            path_lost: self.path_lost.max(other.path_lost),
            election_min: self.election_min.max(other.election_min),
            election_max: self.election_max.max(other.election_max),
            lease: self.lease.max(other.lease),
            guard_budget: self.guard_budget.max(other.guard_budget),
            clock_margin: self.clock_margin.max(other.clock_margin),
            watchdog: self.watchdog.max(other.watchdog),
            automatic: self.automatic && other.automatic,
        };
        if planted::is(Planted::WatchdogByNewTimes) {
            return Self { clock_margin: mixed.clock_margin.max(mixed.least_clock_margin()), ..mixed };
        }
        // A longer lease lowers `watchdog_cost`, but not for a guard that uses the other set: the margin
        // makes up for it.
        let stop = |times: &Self| times.guard_budget + times.watchdog_cost();
        let held = mixed.holder_duration().max(mixed.lease + stop(self).max(stop(other)));
        Self {
            clock_margin: mixed.clock_margin.max(min_margin(held)) + (held - mixed.holder_duration()),
            ..mixed
        }
    }

    /// The time that the holder measures on its own clock, from sending a request until nothing can still
    /// run.
    fn holder_duration(&self) -> Duration {
        self.lease + self.guard_budget + self.watchdog_cost()
    }

    /// The least clock margin for these times, rounded up to whole milliseconds (R9; see the module).
    #[must_use]
    pub fn least_clock_margin(&self) -> Duration {
        min_margin(self.holder_duration())
    }

    /// The time from a server's last grant until its groups may start elsewhere without confirmation that it
    /// stopped.
    #[must_use]
    pub fn takeover_wait(&self) -> Duration {
        self.holder_duration() + self.clock_margin
    }

    /// The watchdog's share of the takeover wait (R9). If the guard fails, the reset comes at most one
    /// watchdog timeout after the last petting, which is allowed for a quarter of the lease after each
    /// renewal.
    #[must_use]
    pub fn watchdog_cost(&self) -> Duration {
        self.watchdog.saturating_sub(self.lease * 3 / 4 + self.guard_budget)
    }

    /// Checks the relations between the times (R9).
    ///
    /// # Errors
    /// Every relation that does not hold.
    pub fn check(&self) -> Result<(), Vec<TimingError>> {
        let mut broken = Vec::new();
        let mut need = |holds: bool, error: TimingError| {
            if !holds {
                broken.push(error);
            }
        };
        let elections = self.election_max * 3;
        need(self.beat >= Duration::from_millis(5), TimingError::BeatTooShort(self.beat));
        need(
            self.election_min >= self.beat * 2,
            TimingError::ElectionWithinBeats { election_min: self.election_min, beat: self.beat },
        );
        need(
            self.election_max > self.election_min,
            TimingError::ElectionRange { min: self.election_min, max: self.election_max },
        );
        need(
            self.lease > elections + self.beat,
            TimingError::LeaseTooShort { lease: self.lease, needs: elections + self.beat },
        );
        need(
            self.clock_margin >= self.least_clock_margin(),
            TimingError::ClockMargin { margin: self.clock_margin, needs: self.least_clock_margin() },
        );
        need(self.guard_budget >= Duration::from_millis(20), TimingError::GuardBudget(self.guard_budget));
        need(
            self.path_lost > self.path_late && self.path_late >= self.beat * 2,
            TimingError::PathPatience { late: self.path_late, lost: self.path_lost },
        );
        if broken.is_empty() { Ok(()) } else { Err(broken) }
    }
}

/// A violated relation between timeouts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimingError {
    /// Heartbeats less than 5 ms apart cost more than they are worth.
    BeatTooShort(Duration),
    /// A follower would start an election between two heartbeats.
    ElectionWithinBeats { election_min: Duration, beat: Duration },
    /// Equal timeouts cause endless split votes.
    ElectionRange { min: Duration, max: Duration },
    /// A lease must outlast detection and two elections, else the survivors lose it (R9).
    LeaseTooShort {
        lease: Duration,
        /// The duration that the lease must exceed.
        needs: Duration,
    },
    /// The takeover wait would not cover two drifting clocks (R9).
    ClockMargin {
        margin: Duration,
        /// The least margin for this lease and budget.
        needs: Duration,
    },
    /// The guard needs at least 20 ms to stop what runs.
    GuardBudget(Duration),
    /// A path must be late before it is lost, and not before two heartbeats were missed.
    PathPatience { late: Duration, lost: Duration },
}

impl fmt::Display for TimingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BeatTooShort(beat) => write!(f, "beat is {beat:?}; it must be at least 5ms"),
            Self::ElectionWithinBeats { election_min, beat } => {
                write!(f, "election_min is {election_min:?}; it must be at least two beats ({:?})", *beat * 2)
            }
            Self::ElectionRange { min, max } => {
                write!(f, "election_max is {max:?}; it must be above election_min ({min:?})")
            }
            Self::LeaseTooShort { lease, needs } => write!(
                f,
                "lease is {lease:?}; it must be above detection, two elections and one beat \
                 ({needs:?}), else the survivors of a failure lose their own lease"
            ),
            Self::ClockMargin { margin, needs } => {
                write!(
                    f,
                    "clock_margin is {margin:?}; this lease and guard budget need at least {needs:?} \
                     (2/11 of them and of what a watchdog adds)"
                )
            }
            Self::GuardBudget(budget) => {
                write!(f, "guard_budget is {budget:?}; it must be at least 20ms")
            }
            Self::PathPatience { late, lost } => write!(
                f,
                "path_late is {late:?} and path_lost {lost:?}; a path must be late after two beats \
                 at the earliest, and lost after that"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_derived_set_keeps_the_relations() {
        for ms in [200u64, 300, 500, 700, 1000, 2000, 5000, 30_000, 60_000] {
            let timing = Timing::from_detect(Duration::from_millis(ms));
            assert_eq!(timing.check(), Ok(()), "detect = {ms} ms");
        }
    }

    #[test]
    fn r9_automatic_timing_leaves_room_for_a_round_an_election_and_a_second_candidate() {
        for ms in [500u64, 700, 1000, 2000, 10_000] {
            let times = Timing::automatic(Duration::from_millis(ms), Duration::ZERO);
            let (round, ask) = (times.beat * 2, times.beat);
            assert!(
                times.silence() >= round + times.beat,
                "{ms}: a round that is late by a beat costs no leader"
            );
            let elected = times.silence() + times.election_step() * 2;
            assert!(times.lease > elected + ask + times.beat / 2, "{ms}");
            assert!(times.led() < times.silence(), "{ms}");
            assert_eq!(times.takeover_wait(), Timing::from_detect(Duration::from_millis(ms)).takeover_wait());
            assert!(times.path_late >= times.beat * 2 && times.path_lost >= times.path_late * 2);
        }
    }

    #[test]
    fn r9_two_sets_beside_each_other_keep_the_relations_and_the_longer_wait() {
        let sets =
            [200u64, 1000, 3000, 10_000, 60_000].map(|ms| Timing::from_detect(Duration::from_millis(ms)));
        let mut slow_watchdog = Timing { watchdog: Duration::from_secs(20), ..sets[1].clone() };
        slow_watchdog.clock_margin = slow_watchdog.least_clock_margin();
        for one in sets.iter().chain([&slow_watchdog]) {
            for other in sets.iter().chain([&slow_watchdog]) {
                let both = one.beside(other);
                assert_eq!(both.check(), Ok(()), "{one:?} {other:?}");
                assert!(both.takeover_wait() >= one.takeover_wait().max(other.takeover_wait()));
                let grace = |times: &Timing| times.takeover_wait() - times.lease;
                assert!(grace(&both) >= grace(one).max(grace(other)), "{one:?} {other:?}");
            }
            assert_eq!(one.beside(one), *one);
        }
    }

    #[test]
    fn r9_takeover_waits_for_lease_budget_and_margin() {
        let t = Timing::from_detect(Duration::from_secs(1));
        assert_eq!(t.takeover_wait(), t.lease + t.guard_budget + t.clock_margin);
        assert_eq!(t.clock_margin, Duration::from_millis(164), "2/11 of 900 ms");
    }

    #[test]
    fn r9_a_slow_watchdog_adds_its_difference_to_the_wait() {
        let mut t = Timing::from_detect(Duration::from_secs(1));
        let without = t.takeover_wait();
        t.watchdog = Duration::from_millis(600);
        assert_eq!(t.takeover_wait(), without, "it resets in time");
        t.watchdog = Duration::from_secs(2);
        assert_eq!(t.takeover_wait(), without + Duration::from_millis(2000 - 600 - 100));
        assert!(matches!(t.check(), Err(e) if matches!(e[..], [TimingError::ClockMargin { .. }])));
        t.clock_margin = t.least_clock_margin();
        assert_eq!((t.clock_margin, t.check()), (Duration::from_millis(400), Ok(())), "2/11 of 2200 ms");
    }

    #[test]
    fn r9_a_lease_shorter_than_two_elections_is_refused() {
        let mut t = Timing::from_detect(Duration::from_secs(1));
        t.lease = t.election_max * 3;
        assert!(matches!(t.check(), Err(e) if matches!(e[..], [TimingError::LeaseTooShort { .. }, ..])));
    }
}
