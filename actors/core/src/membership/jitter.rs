//! Measures heartbeat jitter on one path, and checks that `detect` leaves enough margin for it.
//!
//! A heartbeat that arrives after half of the path's timeout has used half of the margin that separates a
//! busy server from a dead one. If that happens repeatedly, `detect` is too low for the network or the
//! machines. Only the gaps between arrivals are measured. Outages are not counted as jitter; they are
//! reported separately.

use std::{collections::VecDeque, time::Duration};

use serde::{Deserialize, Serialize};

use super::heartbeat_rate::HeartbeatRate;
use crate::{
    ids::{NetworkName, ServerName},
    time::{Timestamp, millis},
    timing::Timing,
};

/// The number of late heartbeats in the window that triggers the warning.
const LATE_WARNING_THRESHOLD: usize = 3;
/// The window, in path timeouts: one minute for a LAN with `detect = "1s"`.
const WINDOW_TIMEOUTS: u32 = 200;
/// A gap of this many timeouts is an outage of the peer or the link, not jitter.
const OUTAGE_TIMEOUTS: u32 = 2;
/// Recommended values, in every power of ten; each is about 1.5 times the previous one.
const RECOMMENDED_STEPS: [u64; 6] = [10, 15, 22, 33, 50, 75];
/// Each gap has a weight of 1/16 in the mean deviation, as in RTP (RFC 3550).
const SMOOTHING_DIVISOR: u32 = 16;

/// Heartbeats are too often late for the path's timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JitterWarning {
    /// The longest recent gap between two heartbeats.
    #[serde(with = "millis")]
    pub worst: Duration,
    /// The path's timeout.
    #[serde(with = "millis")]
    pub patience: Duration,
    /// A `detect` with margin beyond the longest gap.
    #[serde(with = "millis")]
    pub fits: Duration,
}

impl JitterWarning {
    /// The warning for operators.
    #[must_use]
    pub fn sentence(&self, server: &ServerName, path: &NetworkName, detect: Duration) -> String {
        format!(
            "TSK-1790: beats from {server} come up to {} ms apart on {path}, which waits {} ms: `detect` of {} ms \
             is too tight for it; {} ms would do",
            self.worst.as_millis(),
            self.patience.as_millis(),
            detect.as_millis(),
            self.fits.as_millis(),
        )
    }
}

/// The jitter and late heartbeats of one path.
///
/// ```text
///       3 late heartbeats within the window
///  Fits ──────────────────────────────► TooTight
///       ◄──────────────────────────────
///            none within the window
/// ```
#[derive(Clone, Debug, Default)]
pub struct JitterTracker {
    last_arrival: Option<Timestamp>,
    jitter: Duration,
    /// The arrival time and gap of each late heartbeat.
    late: VecDeque<(Timestamp, Duration)>,
    too_tight: bool,
}

impl JitterTracker {
    /// The mean deviation of the gaps from the heartbeat interval.
    #[must_use]
    pub fn jitter(&self) -> Duration {
        self.jitter
    }

    /// Records a heartbeat.
    pub fn heard(&mut self, timing: &Timing, pace: &HeartbeatRate, now: Timestamp) {
        let Some(last) = self.last_arrival.replace(now) else { return };
        let gap = now.since(last);
        if gap >= pace.lost * OUTAGE_TIMEOUTS {
            return;
        }
        let every = timing.beat * u32::try_from(pace.every).unwrap_or(u32::MAX);
        self.jitter = (self.jitter * (SMOOTHING_DIVISOR - 1) + gap.abs_diff(every)) / SMOOTHING_DIVISOR;
        if gap >= pace.late {
            if self.late.len() >= LATE_WARNING_THRESHOLD * 2 {
                self.late.pop_front();
            }
            self.late.push_back((now, gap));
        }
    }

    /// Checks whether `detect` is too low for this path.
    pub fn judge(&mut self, timing: &Timing, pace: &HeartbeatRate, now: Timestamp) -> Option<JitterWarning> {
        // After a change of `detect`, keep only the gaps that are late by the new value.
        self.late.retain(|(at, gap)| now.since(*at) < pace.lost * WINDOW_TIMEOUTS && *gap >= pace.late);
        let enough = if self.too_tight { 1 } else { LATE_WARNING_THRESHOLD };
        self.too_tight = self.late.len() >= enough;
        let worst = self.late.iter().map(|(_, gap)| *gap).max()?;
        self.too_tight.then(|| JitterWarning {
            worst,
            patience: pace.lost,
            fits: recommended_detect(timing, pace, worst),
        })
    }
}

/// The `detect` at which 1.5 times this gap is not late. It is rounded up to a few values, so that small
/// differences between days and paths give the same advice.
fn recommended_detect(timing: &Timing, pace: &HeartbeatRate, worst: Duration) -> Duration {
    let needed = timing.detect.as_nanos() * worst.as_nanos() * 3 / 2 / pace.late.as_nanos().max(1);
    round_up_to_recommended(needed).unwrap_or(timing.detect)
}

/// The lowest recommended value of at least `needed` nanoseconds.
pub(super) fn round_up_to_recommended(needed: u128) -> Option<Duration> {
    let decades = (0..7).map(|power| 10u64.pow(power));
    let mut values =
        decades.flat_map(|scale| RECOMMENDED_STEPS.map(|value| Duration::from_millis(value * scale)));
    values.find(|value| value.as_nanos() >= needed)
}

// Former names.
#[doc(hidden)]
pub use self::{JitterTracker as Punctuality, JitterWarning as TooTight};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::HeartbeatPath;

    struct Path {
        timing: Timing,
        pace: HeartbeatRate,
        now: u64,
        it: JitterTracker,
    }

    impl Path {
        fn new() -> Self {
            let timing = Timing::from_detect(Duration::from_secs(1));
            let pace = HeartbeatRate::of(&HeartbeatPath::Lan { network: "public".into() }, &timing);
            Self { timing, pace, now: 0, it: JitterTracker::default() }
        }

        /// Feeds heartbeats with these gaps, in milliseconds.
        fn beats(&mut self, gaps: &[u64]) -> Option<JitterWarning> {
            for gap in gaps {
                self.now += gap;
                self.it.heard(&self.timing, &self.pace, Timestamp(self.now * 1_000_000));
            }
            self.it.judge(&self.timing, &self.pace, Timestamp(self.now * 1_000_000))
        }
    }

    #[test]
    fn regular_beats_and_a_late_one_now_and_then_fit() {
        let mut path = Path::new();
        assert_eq!(path.beats(&[50; 100]), None);
        assert_eq!(path.it.jitter(), Duration::ZERO);
        assert_eq!(path.beats(&[160, 50, 149, 50, 160, 40]), None, "two late, and one just in time");
    }

    #[test]
    fn the_third_late_beat_within_the_window_is_one_too_many() {
        let mut path = Path::new();
        let tight = path.beats(&[50, 160, 50, 210, 50, 170]);
        let ms = Duration::from_millis;
        assert_eq!(tight, Some(JitterWarning { worst: ms(210), patience: ms(300), fits: ms(2200) }));
        // The warning stays until the window has no late heartbeat, so that it does not flap.
        assert!(path.beats(&[50; 1000]).is_some());
        assert_eq!(path.beats(&[50; 300]), None);
        assert_eq!(path.beats(&[160, 50, 160, 50]), None, "counted anew");
    }

    #[test]
    fn late_beats_that_are_far_apart_are_chance() {
        let mut path = Path::new();
        for _ in 0..10 {
            assert_eq!(path.beats(&[160]), None);
            assert_eq!(path.beats(&[50; 700]), None);
        }
    }

    #[test]
    fn a_path_that_was_away_was_not_late() {
        let mut path = Path::new();
        assert_eq!(path.beats(&[50, 5000, 50, 600, 50, 60_000, 50]), None);
        // A gap just over the timeout does count as late.
        assert!(path.beats(&[350, 50, 420, 50, 599]).is_some());
    }

    #[test]
    fn the_detect_that_fits_leaves_room_and_is_no_more_than_it_must_be() {
        let mut path = Path::new();
        let tight = path.beats(&[50, 299, 299, 299]);
        let fits = tight.map_or(Duration::ZERO, |tight| tight.fits);
        let timing = Timing::from_detect(fits);
        let pace = HeartbeatRate::of(&HeartbeatPath::Lan { network: "public".into() }, &timing);
        assert!(pace.late >= Duration::from_millis(299), "{fits:?}");
        assert!(fits <= Duration::from_millis(3300), "{fits:?}");
    }

    #[test]
    fn who_takes_the_advice_is_not_given_another() {
        let mut path = Path::new();
        let fits = path.beats(&[50, 160, 50, 210, 50, 170]).map_or(Duration::ZERO, |tight| tight.fits);
        path.timing = Timing::from_detect(fits);
        path.pace = HeartbeatRate::of(&HeartbeatPath::Lan { network: "public".into() }, &path.timing);
        assert_eq!(path.beats(&[110]), None, "right after the push");
        assert_eq!(path.beats(&[110, 250, 300, 260, 240, 310]), None, "and on a worse day");
    }

    #[test]
    fn jitter_is_the_mean_deviation_from_the_beat() {
        let mut path = Path::new();
        path.beats(&[60, 40].repeat(100));
        let jitter = path.it.jitter();
        assert!(jitter > Duration::from_millis(9) && jitter <= Duration::from_millis(10), "{jitter:?}");
    }
}
