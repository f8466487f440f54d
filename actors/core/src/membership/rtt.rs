//! Checks that a voter's round-trip time (RTT) fits Raft's vote timeout, which derives from `detect`.
//!
//! An RTT of half the timeout leaves no margin for a busy disk or a lost packet, so quorums with this voter
//! fail intermittently. Above the full timeout they always fail.

use std::{collections::VecDeque, time::Duration};

use serde::{Deserialize, Serialize};

use super::jitter::round_up_to_recommended;
use crate::{
    ids::{NetworkName, ServerName},
    time::{Timestamp, millis},
    timing::Timing,
};

/// The number of samples whose median is used.
const MEDIAN_SAMPLES: usize = 9;

/// A voter's RTT is too long for `detect`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RttWarning {
    /// The median RTT.
    #[serde(with = "millis")]
    pub round_trip: Duration,
    /// Raft's vote timeout.
    #[serde(with = "millis")]
    pub patience: Duration,
    /// A `detect` that leaves enough margin.
    #[serde(with = "millis")]
    pub fits: Duration,
}

impl RttWarning {
    /// The warning for operators.
    #[must_use]
    pub fn sentence(&self, server: &ServerName, path: &NetworkName, detect: Duration) -> String {
        format!(
            "TSK-1792: an answer from {server} takes {} ms on {path}, and the vote timeout is {} ms: \
             `detect` of {} ms is too short; raise it to {} ms",
            self.round_trip.as_millis(),
            self.patience.as_millis(),
            detect.as_millis(),
            self.fits.as_millis(),
        )
    }
}

/// RTT samples for one server over one path, with hysteresis.
///
/// ```text
///        RTT >= 1/2 of the vote timeout
///  Near ───────────────────────────────► TooFar
///       ◄───────────────────────────────
///        RTT < 2/5 of it
/// ```
#[derive(Clone, Debug, Default)]
pub struct RttWindow {
    /// Arrival time and RTT of each sample.
    samples: VecDeque<(Timestamp, Duration)>,
    too_far: bool,
}

impl RttWindow {
    /// Records an acknowledged heartbeat. Packets delayed by a link outage arrive in a burst, and count as
    /// one sample.
    pub fn heard(&mut self, round_trip: Duration, timing: &Timing, now: Timestamp) {
        if self.samples.back().is_some_and(|(at, _)| now.since(*at) < timing.beat / 4) {
            self.samples.pop_back();
        } else if self.samples.len() == MEDIAN_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((now, round_trip));
    }

    /// Checks the median RTT against `timing`.
    pub fn judge(&mut self, timing: &Timing) -> Option<RttWarning> {
        let mut all: Vec<Duration> = self.samples.iter().map(|(_, round_trip)| *round_trip).collect();
        all.sort_by(|one, other| other.cmp(one));
        let (round_trip, vote_timeout) = (*all.get(MEDIAN_SAMPLES / 2)?, timing.vote_patience());
        self.too_far =
            if self.too_far { round_trip * 5 / 2 >= vote_timeout } else { round_trip * 2 >= vote_timeout };
        let needed = timing.detect.as_nanos() * round_trip.as_nanos() * 3 / vote_timeout.as_nanos().max(1);
        self.too_far.then(|| RttWarning {
            round_trip,
            patience: vote_timeout,
            fits: round_up_to_recommended(needed).unwrap_or(timing.detect),
        })
    }
}

// Former names.
#[doc(hidden)]
pub use self::{RttWarning as TooFar, RttWindow as Distance};

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn warning(distance: &mut RttWindow, detect: u64) -> Option<RttWarning> {
        distance.judge(&Timing::from_detect(ms(detect)))
    }

    fn at(round_trip: u64) -> RttWindow {
        let mut distance = RttWindow::default();
        feed(&mut distance, 100, round_trip, 50);
        distance
    }

    /// Feeds `count` samples, `apart` milliseconds apart.
    fn feed(distance: &mut RttWindow, count: u32, round_trip: u64, apart: u64) {
        for _ in 0..count {
            let now = distance.samples.back().map_or(Timestamp(0), |(at, _)| *at) + ms(apart);
            distance.heard(ms(round_trip), &Timing::from_detect(ms(1000)), now);
        }
    }

    #[test]
    fn packets_delayed_by_a_link_outage_do_not_affect_the_round_trip() {
        for mut distance in [RttWindow::default(), at(1)] {
            feed(&mut distance, 1, 1000, 3000);
            feed(&mut distance, 40, 900, 1);
            for _ in 0..MEDIAN_SAMPLES {
                assert_eq!(warning(&mut distance, 1000), None);
                feed(&mut distance, 1, 1, 50);
            }
        }
    }

    #[test]
    fn a_server_in_the_same_town_is_near_and_one_slow_answer_changes_nothing() {
        assert_eq!(warning(&mut RttWindow::default(), 1000), None, "nothing was heard yet");
        let mut near = at(10);
        feed(&mut near, 1, 400, 50);
        assert_eq!(warning(&mut near, 1000), None);
    }

    #[test]
    fn a_round_trip_of_half_the_timeout_is_too_long() {
        assert_eq!(warning(&mut at(59), 1000), None);
        let far = warning(&mut at(100), 1000);
        assert_eq!(far, Some(RttWarning { round_trip: ms(100), patience: ms(120), fits: ms(3300) }));
    }

    #[test]
    fn who_takes_the_advice_is_not_given_another() {
        for round_trip in [60, 61, 75, 100, 200, 333, 900] {
            let mut distance = at(round_trip);
            let fits = warning(&mut distance, 1000).map_or(0, |far| far.fits.as_millis() as u64);
            assert_eq!(warning(&mut distance, fits), None, "{round_trip} ms, {fits} ms");
        }
    }

    #[test]
    fn a_borderline_round_trip_does_not_flap() {
        let mut distance = at(61);
        assert!(warning(&mut distance, 1000).is_some());
        feed(&mut distance, 100, 55, 50);
        assert!(warning(&mut distance, 1000).is_some());
        feed(&mut distance, 100, 40, 50);
        assert_eq!(warning(&mut distance, 1000), None);
    }
}
