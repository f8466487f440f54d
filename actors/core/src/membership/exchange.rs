//! The exchange of request and grant between a server and its leader, as the sign of life of both.
//!
//! A lease grows only with each round, and one network is enough to renew it. While that works nothing else has to be
//! quick: the server asks once a round over one path, and the other paths beat slowly. One answer that is missing ends
//! that, and all paths beat at every beat until the next grant. So a lost server is missed as soon as ever, and only a
//! single lost cable later.
//!
//! ```text
//!  Stands ── no grant for a round and half a beat ──► Stalled ── a slow path's patience ──► forgotten
//!    ▲───────────────────── a grant ──────────────────────┘
//! ```

use std::time::Duration;

use super::{lease::BEATS_A_ROUND, pace::Pace};
use crate::{ids::NetworkName, registry::Level, time::Timestamp, timing::Timing};

/// A path that carries no requests sends one beat in so many.
const SPARE: u32 = 8;

/// Whether grants count as signs of life in such a cluster. Where a `beat` is configured, that is kept to; and one of two
/// voters has to break a tie within its lease, so that it has no beat to lose.
#[must_use]
pub fn counts(timing: &Timing, voters: usize, level: Level) -> bool {
    timing.automatic && voters > 2 && level >= Level::KNOB
}

/// The last grant between two servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exchange {
    /// When it was sent, or arrived.
    pub at: Timestamp,
    /// Over which path: the next request takes the same.
    pub over: NetworkName,
}

impl Exchange {
    /// Another grant. Of the answers to a request that went over all paths, the first one counts.
    pub fn renew(&mut self, next: Self, timing: &Timing) {
        if next.at.since(self.at) >= timing.beat / 2 {
            *self = next;
        }
    }

    /// Whether the next one is not overdue.
    #[must_use]
    pub fn stands(&self, timing: &Timing, now: Timestamp) -> bool {
        now.since(self.at) < overdue(timing)
    }

    /// Whether it says nothing about any path any more.
    #[must_use]
    pub fn is_forgotten(&self, timing: &Timing, now: Timestamp) -> bool {
        now.since(self.at) >= Pace::one_in(SPARE, timing).lost
    }

    /// The pace of a path while it stands.
    #[must_use]
    pub fn steady(&self, path: &NetworkName, timing: &Timing) -> Pace {
        let spare = Pace::one_in(SPARE, timing);
        if *path == self.over { Pace { every: BEATS_A_ROUND.into(), ..spare } } else { spare }
    }

    /// The pace at this moment of a path that is `quick` otherwise, and was `heard` then. No beat is missed on it that
    /// was not due.
    #[must_use]
    pub fn pace(&self, quick: Pace, heard: Timestamp, timing: &Timing, now: Timestamp) -> Pace {
        let spare = Pace::one_in(SPARE, timing);
        if self.stands(timing, now) {
            return spare;
        }
        let excused = (self.at + (overdue(timing) - timing.beat)).since(heard);
        Pace {
            late: spare.late.min(quick.late + excused),
            lost: spare.lost.min(quick.lost + excused),
            ..quick
        }
    }
}

/// So long after a grant the next one is overdue.
#[must_use]
pub fn overdue(timing: &Timing) -> Duration {
    timing.beat * BEATS_A_ROUND + timing.beat / 2
}

/// How long until the next beat of a server whose lease `ends` then: about a beat, and in step with the leader's rounds, a
/// little behind them. Its lease is then as fresh as it can be, and all requests wake the leader together.
#[must_use]
pub fn until_next_beat(ends: Timestamp, timing: &Timing, now: Timestamp) -> Duration {
    let (beat, little) = (timing.beat, timing.beat / 8);
    let since_round = (now + timing.lease).since(ends);
    // Half a beat is what one has that is in step.
    let phase = (since_round + beat / 2 - little).as_nanos() % beat.as_nanos().max(1);
    let wait = beat * 3 / 2 - Duration::from_nanos(u64::try_from(phase).unwrap_or(0));
    wait.clamp(beat - little, beat + little)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{config::HeartbeatPath, membership::knob::LEAST};

    fn at(ms: u64) -> Timestamp {
        Timestamp(ms * 1_000_000)
    }

    fn over(path: &str, ms: u64) -> Exchange {
        Exchange { at: at(ms), over: path.into() }
    }

    /// Beats of 50 ms; a quick path is late after 100 and lost after 200.
    fn timing() -> Timing {
        Timing::automatic(LEAST, Duration::ZERO)
    }

    #[test]
    fn a_silent_server_is_lost_on_all_paths_at_once_and_a_single_cable_later() {
        let quick = Pace::of(&HeartbeatPath::Lan { network: "public".into() }, &timing());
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
        assert!(counts(&timing(), 3, Level::KNOB));
        assert!(!counts(&timing(), 2, Level::KNOB) && !counts(&timing(), 3, Level::CREDENTIALS));
        assert!(!counts(&Timing::from_detect(LEAST), 3, Level::KNOB));
    }
}
