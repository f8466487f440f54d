//! Uses lease requests and grants as the heartbeat between a server and its leader.
//!
//! A lease is extended only once per quorum round, and one network is enough to renew it. While renewals
//! succeed, the server sends one request per round over one path, and the other paths send heartbeats slowly.
//! After one missed grant, all paths return to the full rate until the next grant. A lost server is therefore
//! detected as fast as before; only the failure of a single link takes longer to detect.
//!
//! ```text
//!  Current ── no grant for a round and half a beat ──► Stalled ── a slow path's timeout ──► forgotten
//!    ▲───────────────────── a grant ──────────────────────┘
//! ```

use std::time::Duration;

use super::heartbeat_rate::HeartbeatRate;
use crate::{
    ids::NetworkName,
    registry::Level,
    time::Timestamp,
    timing::{BEATS_A_ROUND, Timing},
};

/// A path that carries no lease requests sends every nth heartbeat.
const SPARE_PATH_RATE_DIVISOR: u32 = 8;

/// Whether grants count as heartbeats in this cluster. Not with a fixed `detect`, whose heartbeat interval is
/// honoured, and not with two voters, which must break a tie within one lease and cannot spare a heartbeat.
#[must_use]
pub fn counts(timing: &Timing, voters: usize, level: Level) -> bool {
    timing.automatic && voters > 2 && level >= Level::ADAPTIVE_DETECT
}

/// The last grant between two servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastGrant {
    /// When it was sent or received.
    pub at: Timestamp,
    /// Its path, which the next request uses too.
    pub over: NetworkName,
}

impl LastGrant {
    /// Records a grant. Of the replies to a request sent over all paths, the first counts.
    pub fn renew(&mut self, next: Self, timing: &Timing) {
        if next.at.since(self.at) >= timing.beat / 2 {
            *self = next;
        }
    }

    /// Whether the next grant is not yet overdue.
    #[must_use]
    pub fn stands(&self, timing: &Timing, now: Timestamp) -> bool {
        now.since(self.at) < overdue(timing)
    }

    /// Whether it is too old to affect any path's rate.
    #[must_use]
    pub fn is_forgotten(&self, timing: &Timing, now: Timestamp) -> bool {
        now.since(self.at) >= HeartbeatRate::one_in(SPARE_PATH_RATE_DIVISOR, timing).lost
    }

    /// A path's heartbeat rate while grants arrive on time.
    #[must_use]
    pub fn steady(&self, path: &NetworkName, timing: &Timing) -> HeartbeatRate {
        let spare = HeartbeatRate::one_in(SPARE_PATH_RATE_DIVISOR, timing);
        if *path == self.over { HeartbeatRate { every: BEATS_A_ROUND.into(), ..spare } } else { spare }
    }

    /// The current rate of a path whose normal rate is `quick` and whose last heartbeat arrived at `heard`.
    /// Heartbeats that were not due do not count as missed.
    #[must_use]
    pub fn pace(
        &self,
        quick: HeartbeatRate,
        heard: Timestamp,
        timing: &Timing,
        now: Timestamp,
    ) -> HeartbeatRate {
        let spare = HeartbeatRate::one_in(SPARE_PATH_RATE_DIVISOR, timing);
        if self.stands(timing, now) {
            return spare;
        }
        let grace = (self.at + (overdue(timing) - timing.beat)).since(heard);
        HeartbeatRate {
            late: spare.late.min(quick.late + grace),
            lost: spare.lost.min(quick.lost + grace),
            ..quick
        }
    }
}

/// The time after a grant at which the next one is overdue.
#[must_use]
pub fn overdue(timing: &Timing) -> Duration {
    timing.beat * BEATS_A_ROUND + timing.beat / 2
}

/// The delay until the next heartbeat, given when the lease `ends`: about one interval, phase-locked slightly
/// behind the leader's rounds. This keeps the lease fresh, and lets all requests wake the leader together.
#[must_use]
pub fn until_next_beat(ends: Timestamp, timing: &Timing, now: Timestamp) -> Duration {
    let (beat, offset) = (timing.beat, timing.beat / 8);
    let since_round = (now + timing.lease).since(ends);
    // A server that is in phase has half an interval here.
    let phase = (since_round + beat / 2 - offset).as_nanos() % beat.as_nanos().max(1);
    let wait = beat * 3 / 2 - Duration::from_nanos(u64::try_from(phase).unwrap_or(0));
    wait.clamp(beat - offset, beat + offset)
}

// Former names.
#[doc(hidden)]
pub use self::LastGrant as Exchange;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{config::HeartbeatPath, membership::adaptive_detect::LEAST};

    fn at(ms: u64) -> Timestamp {
        Timestamp(ms * 1_000_000)
    }

    fn over(path: &str, ms: u64) -> LastGrant {
        LastGrant { at: at(ms), over: path.into() }
    }

    /// Heartbeats every 50 ms; a full-rate path is late after 100 ms and lost after 200 ms.
    fn timing() -> Timing {
        Timing::automatic(LEAST, Duration::ZERO)
    }

    #[test]
    fn a_silent_server_is_lost_on_all_paths_at_once_and_a_single_link_later() {
        let quick = HeartbeatRate::of(&HeartbeatPath::Lan { network: "public".into() }, &timing());
        let lost_at = |heard, now| {
            let pace = over("inter", 5000).pace(quick, at(heard), &timing(), at(now));
            (pace.every, at(heard) + pace.lost)
        };
        assert_eq!(lost_at(4700, 5124), (8, at(6300)));
        assert_eq!(lost_at(4700, 5125), (1, at(5275)));
        assert_eq!(lost_at(5000, 5125), (1, at(5275)));
        assert_eq!(lost_at(5300, 5300), (1, at(5500)), "beats without grants come at every beat");
        assert_eq!(lost_at(3000, 5125), (1, at(4600)), "what was lost before is not excused");
    }

    #[test]
    fn beats_fall_in_step_with_the_rounds_and_none_is_far_off_meanwhile() {
        for first in 1000..1100 {
            let mut now = at(first);
            for _ in 0..5 {
                let wait = until_next_beat(at(1400), &timing(), now);
                assert!((43..=56).contains(&wait.as_millis()), "{wait:?}");
                now = now + wait;
            }
            assert_eq!(now.0 % at(50).0, 6_250_000, "{first}");
        }
    }

    #[test]
    fn requests_go_where_the_first_answer_came() {
        let mut exchange = over("inter", 0);
        exchange.renew(over("public", 1), &timing());
        assert_eq!(exchange, over("inter", 0));
        exchange.renew(over("public", 150), &timing());
        assert_eq!(exchange, over("public", 150));
    }

    #[test]
    fn two_voters_older_members_and_configured_times_keep_every_beat() {
        assert!(counts(&timing(), 3, Level::ADAPTIVE_DETECT));
        assert!(!counts(&timing(), 2, Level::ADAPTIVE_DETECT) && !counts(&timing(), 3, Level::CREDENTIALS));
        assert!(!counts(&Timing::from_detect(LEAST), 3, Level::ADAPTIVE_DETECT));
    }
}
