//! Adaptive failure detection timeout (`detect = "auto"`).
//!
//! A lower `detect` is safe only if every lease is renewed in time. The leader sees how late each renewal is,
//! whatever the cause: a paused server, packet loss, a slow disk or the leader itself. It picks the lowest
//! value with ample margin for the worst delay, and raises it as soon as a renewal uses half of the margin.
//! An expired lease raises it by one step, because the length of an outage says little about the next one.
//! It lowers the value one step after a quiet period, which doubles with each raise, but never below what the store's
//! syncs allow an election.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    config::{ClusterSettings, TieBreak},
    ids::ServerName,
    registry::{State, state::ServerEntry},
    time::{Timestamp, millis},
    timing::Timing,
};

/// The default minimum, which `least_detect` overrides. Below it, heartbeats cost more than they save, and
/// few resources stop within the guard budget.
pub const LEAST: Duration = Duration::from_millis(500);
/// The minimum with a tie-break. The survivor must detect the loss, win the tie-break and be elected within
/// its lease, and renewals do not show how long that takes.
const MIN_DETECT_WITH_TIE_BREAK: Duration = Duration::from_secs(1);
/// The possible values, in milliseconds.
const DETECT_STEPS_MS: [u64; 11] = [200, 300, 500, 700, 1000, 1500, 2000, 3000, 5000, 7000, 10_000];
/// The initial quiet period: the time without a late renewal before `detect` is lowered.
const INITIAL_QUIET_PERIOD: Duration = Duration::from_secs(30);
/// The quiet period after the first raise; it doubles with each further one.
const QUIET_PERIOD_AFTER_RAISE: Duration = Duration::from_secs(600);
const MAX_QUIET_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// Delays are ignored for this long after a change, while servers adopt the new heartbeat interval.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// A renewal that misses its lease by more than this follows an outage, which no value should cover.
const OUTAGE: Duration = Duration::from_secs(5);
/// A new cluster takes its lowest value once all servers have renewed in time for this long.
const FIRST_QUIET_PERIOD: Duration = Duration::from_secs(1);
/// The survivors of a leader have about a third of `detect` for the four syncs of an election.
const SYNCS_PER_DETECT: u32 = 12;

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

impl DetectSetting {
    /// The initial setting, from the configured value.
    #[must_use]
    pub fn first(detect: Duration) -> Self {
        Self { detect, calm: INITIAL_QUIET_PERIOD, late: None }
    }
}

impl fmt::Display for DetectSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let detect = self.detect.as_millis();
        match &self.late {
            Some(late) => write!(f, "`detect` is {detect} ms now: {late}"),
            None => write!(f, "`detect` is {detect} ms now: everybody renews its lease in time"),
        }
    }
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

/// The margin: how late a renewal may be before the lease expires.
#[must_use]
pub fn room(detect: Duration) -> Duration {
    let timing = Timing::automatic(detect, Duration::ZERO);
    timing.lease.saturating_sub(timing.beat * 3)
}

/// The lowest value that the settings allow.
#[must_use]
pub fn allowed(settings: &ClusterSettings) -> Duration {
    let configured = settings.least_detect.unwrap_or(LEAST);
    if settings.votes.tie_break == TieBreak::None {
        configured
    } else {
        configured.max(MIN_DETECT_WITH_TIE_BREAK)
    }
}

/// The lowest value that this cluster can use now. Raft's shortest timeouts are fixed when it starts, so a
/// value below [`LEAST`] requires that every server has restarted since it was allowed. It also rules out a
/// witness, which uses Raft's own timers.
#[must_use]
pub fn least(registry: &State) -> Duration {
    let Some(now) = registry.settings.as_ref().map(|settings| allowed(&settings.value)) else { return LEAST };
    if now >= LEAST {
        return now;
    }
    let versions = registry.versions.iter().rev();
    let since = versions.take_while(|version| allowed(&version.config.settings) <= now).last();
    let is_ready = |(name, server): (&ServerName, &ServerEntry)| {
        let up = registry.presence(name).filter(|presence| presence.up);
        let has_started = up.is_none_or(|up| since.is_some_and(|since| up.started > since.revision));
        has_started && server.config.value.role.runs_groups()
    };
    if registry.servers.iter().all(is_ready) { now } else { LEAST }
}

/// The cluster's timing for this `detect`. A cluster with a tie-break keeps the full heartbeat rate.
#[must_use]
pub fn timing(detect: Duration, settings: &ClusterSettings) -> Timing {
    if settings.votes.tie_break == TieBreak::None {
        return Timing::automatic(detect, settings.timing.watchdog);
    }
    let times = Timing::automatic(detect.max(MIN_DETECT_WITH_TIE_BREAK), settings.timing.watchdog);
    let Timing { detect, watchdog, clock_margin, automatic, .. } = times;
    Timing { watchdog, clock_margin, automatic, ..Timing::from_detect(detect) }
}

/// The next higher value.
#[must_use]
pub fn above(detect: Duration) -> Option<Duration> {
    values().find(|value| *value > detect)
}

/// The possible values, in ascending order.
pub fn values() -> impl DoubleEndedIterator<Item = Duration> {
    DETECT_STEPS_MS.into_iter().map(Duration::from_millis)
}

/// The leader's controller for `detect`.
///
/// ```text
///            a renewal used half of the margin
///   set ────────────────────────────────────────► raise, with a longer quiet period
///    ▲ └── quiet, and a lower value has margin ──► lower by one step
/// ```
#[derive(Clone, Debug)]
pub struct DetectController {
    since: Timestamp,
    worst: Option<LateRenewal>,
    /// The worst delay while the servers were settling, unless that followed a raise. Only an expiry counts.
    early: Option<LateRenewal>,
    has_raised: bool,
    /// The lowest value that the store allows.
    floor: Duration,
}

impl DetectController {
    /// Starts observing, after an election or a change of the value.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self { since: now, worst: None, early: None, has_raised: false, floor: Duration::ZERO }
    }

    /// Records a late renewal.
    pub fn late(&mut self, late: LateRenewal, now: Timestamp) {
        let worst = match now.since(self.since) >= SETTLE_TIME {
            true => &mut self.worst,
            false if self.has_raised => return,
            false => &mut self.early,
        };
        if worst.as_ref().is_none_or(|worst| late.by > worst.by) {
            *worst = Some(late);
        }
    }

    /// Takes the duration of a synced write to the store.
    pub fn set_sync_time(&mut self, sync: Duration) {
        self.floor = sync.saturating_mul(SYNCS_PER_DETECT);
    }

    /// Restarts the quiet period, because a server is missing or lags: a change would wait for its store.
    pub fn postpone(&mut self, now: Timestamp) {
        self.since = self.since.max(now.before(SETTLE_TIME));
    }

    /// The first setting of a cluster whose servers have all renewed their leases since `complete`. An expiry only
    /// isolates, so it starts at the lowest value.
    pub fn start_low(
        &mut self,
        present: &DetectSetting,
        least: Duration,
        complete: Timestamp,
        now: Timestamp,
    ) -> Option<DetectSetting> {
        let detect = values().find(|value| *value >= least.max(self.floor))?;
        if now.since(complete.max(self.since)) < FIRST_QUIET_PERIOD || detect >= present.detect {
            return None;
        }
        (self.since, self.worst) = (now, None);
        Some(DetectSetting::first(detect))
    }

    /// The setting that should replace `present`, if any.
    pub fn decide(
        &mut self,
        present: &DetectSetting,
        least: Duration,
        now: Timestamp,
    ) -> Option<DetectSetting> {
        if present.detect < least {
            *self = Self::new(now);
            return Some(DetectSetting { detect: least, calm: present.calm, late: None });
        }
        let margin = room(present.detect);
        self.worst = self.early.take().filter(|late| late.by >= margin).or(self.worst.take());
        self.worst.take_if(|late| late.by > margin + OUTAGE);
        let by = self.worst.as_ref().map_or(Duration::ZERO, |late| late.by);
        if by >= margin / 2 {
            let late = self.worst.take();
            let covers = |value: Duration| {
                value >= self.floor.min(present.detect * 4) && (by >= margin || by <= room(value) * 2 / 5)
            };
            let fits = values().find(|value| *value > present.detect && covers(*value));
            let calm = (present.calm * 2).clamp(QUIET_PERIOD_AFTER_RAISE, MAX_QUIET_PERIOD);
            (self.since, self.has_raised) = (now, true);
            return Some(DetectSetting { detect: fits.or(values().next_back())?, calm, late })
                .filter(|set| set.detect > present.detect);
        }
        if now.since(self.since) < present.calm {
            return None;
        }
        (self.since, self.worst, self.has_raised) = (now, None, false);
        let lower = values().rev().find(|value| (least.max(self.floor)..present.detect).contains(value))?;
        (by <= room(lower) / 5).then_some(DetectSetting { detect: lower, calm: present.calm, late: None })
    }
}

// Former names.
#[doc(hidden)]
pub use self::{DetectController as Knob, DetectSetting as Setting, LateRenewal as Late};

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn at(ms: u64) -> Timestamp {
        Timestamp(ms * 1_000_000)
    }

    fn late(by: u64) -> LateRenewal {
        LateRenewal { server: "lala".into(), by: ms(by) }
    }

    #[test]
    fn a_calm_cluster_gets_to_the_least_value_step_by_step_and_stays_there() {
        let (mut controller, mut set) = (DetectController::new(at(0)), DetectSetting::first(ms(1000)));
        let mut values = Vec::new();
        for second in 0..300 {
            controller.late(late(12), at(second * 1000));
            if let Some(next) = controller.decide(&set, LEAST, at(second * 1000)) {
                values.push((second, next.detect.as_millis()));
                set = next;
            }
        }
        assert_eq!(values, [(30, 700), (60, 500)]);
        assert_eq!(set.to_string(), "`detect` is 500 ms now: everybody renews its lease in time");
    }

    #[test]
    fn it_is_not_lowered_below_what_a_tie_break_needs() {
        assert_eq!(
            DetectController::new(at(0)).decide(
                &DetectSetting::first(ms(1000)),
                MIN_DETECT_WITH_TIE_BREAK,
                at(60_000)
            ),
            None
        );
    }

    #[test]
    fn it_goes_as_far_down_as_it_is_allowed_and_up_at_once_when_that_is_more() {
        let (mut controller, mut set) = (DetectController::new(at(0)), DetectSetting::first(ms(500)));
        let mut values = Vec::new();
        for second in 0..300 {
            let least = if second < 200 { ms(200) } else { ms(3000) };
            if let Some(next) = controller.decide(&set, least, at(second * 1000)) {
                values.push((second, next.detect.as_millis()));
                set = next;
            }
        }
        assert_eq!(values, [(30, 300), (60, 200), (200, 3000)]);
    }

    #[test]
    fn it_is_raised_at_once_and_lowered_after_a_longer_time_each_time() {
        let (mut controller, set) = (
            DetectController::new(at(0)),
            DetectSetting { detect: ms(500), ..DetectSetting::first(ms(500)) },
        );
        controller.late(late(124), at(10_000));
        assert_eq!(controller.decide(&set, LEAST, at(10_000)), None, "the lease has 250 ms of room");
        controller.late(late(130), at(10_100));
        let raised = controller.decide(&set, LEAST, at(10_100)).expect("it is too tight");
        assert_eq!((raised.detect, raised.calm), (ms(700), QUIET_PERIOD_AFTER_RAISE));
        assert_eq!(raised.to_string(), "`detect` is 700 ms now: lala was 130 ms late with its lease");
        assert_eq!(controller.decide(&raised, LEAST, at(10_100 + 599_999)), None);
        let lower = controller.decide(&raised, LEAST, at(10_100 + 600_000)).expect("it was calm");
        assert_eq!((lower.detect, lower.calm), (ms(500), QUIET_PERIOD_AFTER_RAISE));
        controller.late(late(900), at(700_000));
        let raised = controller.decide(&lower, LEAST, at(700_000)).expect("a server was away for a moment");
        assert_eq!((raised.detect, raised.calm), (ms(700), QUIET_PERIOD_AFTER_RAISE * 2));
    }

    #[test]
    fn one_that_would_be_tight_again_at_once_is_not_taken() {
        let (mut controller, set) = (DetectController::new(at(0)), DetectSetting::first(ms(1000)));
        for second in 0..200 {
            controller.late(late(80), at(second * 1000));
            assert_eq!(controller.decide(&set, LEAST, at(second * 1000)), None, "{second}");
        }
    }

    #[test]
    fn right_after_a_change_nothing_is_late_yet_and_there_is_a_highest_value() {
        let (mut controller, set) = (
            DetectController::new(at(0)),
            DetectSetting { detect: ms(10_000), ..DetectSetting::first(ms(500)) },
        );
        controller.late(late(9000), at(2999));
        assert_eq!(controller.decide(&set, LEAST, at(3000)), None);
        controller.late(late(9000), at(3000));
        assert_eq!(controller.decide(&set, LEAST, at(3000)), None, "there is no higher one");
    }

    #[test]
    fn every_value_has_ample_room_for_what_it_is_chosen_for() {
        for value in values() {
            assert!(Timing::automatic(value, Duration::ZERO).lease > room(value));
            assert!(room(value) * 2 / 5 < room(value) / 2, "what was raised is not tight at once");
        }
        assert!(values().any(|value| value == LEAST));
    }
}
