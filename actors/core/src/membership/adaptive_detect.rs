//! Adaptive failure detection timeout (`detect = "auto"`).
//!
//! A lower `detect` is safe only if every lease is renewed in time. The leader sees how late each renewal is,
//! whatever the cause: a paused server, packet loss, a slow disk or the leader itself. It picks the lowest
//! value with ample margin for the worst delay, and raises it as soon as a renewal uses half of the margin.
//! It lowers the value one step after a quiet period, but never below what the store's syncs allow an election. The
//! quiet period doubles with each raise, and halves each time that it passes again.
//!
//! Where an expired lease only isolates (R43), it costs a short pause, whereas a higher value slows every later
//! failover. Expiries then raise the value only if they keep recurring and a nearby value prevents them. Where an expiry
//! stops the resources, each one raises it by one step.

use std::time::Duration;

pub use crate::registry::state::timing::{DetectSetting, LateRenewal};
use crate::{
    config::{ClusterSettings, TieBreak},
    ids::ServerName,
    registry::{State, state::ServerEntry},
    time::Timestamp,
    timing::{DETECT_STEPS_MS, Timing},
};

/// The default minimum, which `least_detect` overrides. Below it, heartbeats cost more than they save, and
/// few resources stop within the guard budget.
pub const LEAST: Duration = Duration::from_millis(500);
/// The minimum with a tie-break. The survivor must detect the loss, win the tie-break and be elected within
/// its lease, and renewals do not show how long that takes.
const MIN_DETECT_WITH_TIE_BREAK: Duration = Duration::from_secs(1);
/// The initial quiet period: the time without a late renewal before `detect` is lowered.
const INITIAL_QUIET_PERIOD: Duration = Duration::from_secs(30);
/// The quiet period after the first raise; it doubles with each further one.
const QUIET_PERIOD_AFTER_RAISE: Duration = Duration::from_secs(600);
const MAX_QUIET_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// Delays are ignored for this long after a change, while servers adopt the new heartbeat interval.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// A renewal that misses its lease by more than this follows an outage, which no value should cover.
const OUTAGE: Duration = Duration::from_secs(5);
/// The value is not lowered for this long after a server was missing or lagged.
const POSTPONEMENT: Duration = Duration::from_secs(10);
/// All servers have renewed this many times `detect` after an outage has ended.
const RECOVERY_DETECTS: u32 = 2;
/// This many expiries within [`RECURRENCE_WINDOW`] show that the value is too low for normal operation.
const RECURRING_EXPIRIES: usize = 3;
const RECURRENCE_WINDOW: Duration = Duration::from_secs(60);
/// Neither slow syncs nor recurring expiries raise the value by more than this factor at once.
const MAX_RAISE_FACTOR: u32 = 4;
/// A new cluster takes its lowest value once all servers have renewed in time for this long.
const FIRST_QUIET_PERIOD: Duration = Duration::from_secs(1);
/// The survivors of a leader have about a third of `detect` for the four syncs of an election.
const SYNCS_PER_DETECT: u32 = 12;

impl DetectSetting {
    /// The initial setting, from the configured value.
    #[must_use]
    pub fn first(detect: Duration) -> Self {
        Self { detect, calm: INITIAL_QUIET_PERIOD, late: None }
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
    /// An expired lease isolates the resources instead of stopping them.
    rides_through: bool,
    /// When a renewal used half of the margin. It may be the beginning of an outage.
    tight_since: Option<Timestamp>,
    /// The longest delay of the expiry in progress, and when it was measured. Every server reports the same outage.
    expiry: Option<(LateRenewal, Timestamp)>,
    /// Until then, a shorter delay belongs to the recovery from an expiry.
    recovers_until: Timestamp,
    /// The recent expiries that a nearby value would have prevented.
    short_expiries: Vec<Timestamp>,
    /// The value is not lowered before this.
    postponed_until: Timestamp,
    /// How often the stored quiet period has been halved. Only a change of the value stores the result.
    halvings: u32,
}

/// Whether a value has ample margin for this delay, so that the same delay does not raise it again.
fn covers(value: Duration, delay: Duration) -> bool {
    delay <= room(value) * 2 / 5
}

impl DetectController {
    /// Starts observing.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self {
            since: now,
            worst: None,
            early: None,
            has_raised: false,
            floor: Duration::ZERO,
            rides_through: false,
            tight_since: None,
            expiry: None,
            recovers_until: now,
            short_expiries: Vec::new(),
            postponed_until: now,
            halvings: 0,
        }
    }

    /// Starts observing again after an election. Earlier expiries still count, because they may have caused it.
    pub fn restart(&mut self, now: Timestamp) {
        let short_expiries = std::mem::take(&mut self.short_expiries);
        *self = Self { short_expiries, rides_through: self.rides_through, ..Self::new(now) };
    }

    /// From now on an expired lease isolates the resources instead of stopping them (R43).
    pub fn enable_ride_through(&mut self) {
        self.rides_through = true;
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

    /// Postpones a change, because a server is missing or lags: a change would wait for its store.
    pub fn postpone(&mut self, now: Timestamp) {
        if !self.rides_through {
            self.since = self.since.max(now.before(SETTLE_TIME));
            return;
        }
        (self.postponed_until, self.tight_since) = (now + POSTPONEMENT, None);
        self.expiry.iter_mut().for_each(|(_, at)| *at = now);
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
            self.restart(now);
            return Some(DetectSetting { detect: least, calm: present.calm, late: None });
        }
        let margin = room(present.detect);
        self.worst = self.early.take().filter(|late| late.by >= margin).or(self.worst.take());
        if self.rides_through && self.worst_delay() >= margin {
            self.recovers_until = now + present.detect * RECOVERY_DETECTS;
        }
        if self.expiry.is_some() || now < self.recovers_until {
            return self.follow_expiry(present, now);
        }
        self.worst.take_if(|late| late.by > margin + OUTAGE);
        let by = self.worst_delay();
        if by >= margin / 2 {
            if self.rides_through && now.since(*self.tight_since.get_or_insert(now)) < margin {
                return None;
            }
            let late = self.worst.take();
            let fits = self.higher_values(present).find(|value| by >= margin || covers(*value, by));
            return self.raise(present, fits.or(values().next_back())?, late, now);
        }
        if now.since(self.since) < self.quiet_period(present) || now < self.postponed_until {
            return None;
        }
        let lower = values().rev().find(|value| (least.max(self.floor)..present.detect).contains(value));
        let is_quiet = by <= room(lower.unwrap_or(present.detect)) / 5;
        // The first period after a raise keeps its length, so that a cause that returns soon still lengthens it.
        if is_quiet && !self.has_raised {
            self.halvings = self.halvings.saturating_add(1);
        }
        (self.since, self.worst, self.has_raised) = (now, None, false);
        let (detect, calm) = (lower.filter(|_| is_quiet)?, self.quiet_period(present));
        self.halvings = 0;
        Some(DetectSetting { detect, calm, late: None })
    }

    fn worst_delay(&self) -> Duration {
        self.worst.as_ref().map_or(Duration::ZERO, |late| late.by)
    }

    fn quiet_period(&self, present: &DetectSetting) -> Duration {
        (present.calm / 2_u32.saturating_pow(self.halvings)).max(INITIAL_QUIET_PERIOD.min(present.calm))
    }

    /// The values above the present one that the store allows.
    fn higher_values(&self, present: &DetectSetting) -> impl Iterator<Item = Duration> + use<> {
        let (detect, floor) = (present.detect, self.floor.min(present.detect * MAX_RAISE_FACTOR));
        values().filter(move |value| *value > detect && *value >= floor)
    }

    fn raise(
        &mut self,
        present: &DetectSetting,
        detect: Duration,
        late: Option<LateRenewal>,
        now: Timestamp,
    ) -> Option<DetectSetting> {
        let calm = (self.quiet_period(present) * 2).clamp(QUIET_PERIOD_AFTER_RAISE, MAX_QUIET_PERIOD);
        (self.since, self.has_raised, self.tight_since, self.halvings) = (now, true, None, 0);
        self.short_expiries.clear();
        (detect > present.detect).then_some(DetectSetting { detect, calm, late })
    }

    /// Judges an expiry once its delay has stopped growing.
    fn follow_expiry(&mut self, present: &DetectSetting, now: Timestamp) -> Option<DetectSetting> {
        self.tight_since = None;
        let is_longer = |late: &LateRenewal| self.expiry.as_ref().is_none_or(|(known, _)| late.by > known.by);
        if let Some(late) = self.worst.take().filter(|late| late.by >= room(present.detect)).filter(is_longer)
        {
            self.expiry = Some((late, now));
        }
        let (late, _) = self.expiry.take_if(|(_, at)| now.since(*at) >= present.detect * RECOVERY_DETECTS)?;
        let is_near = |value: &Duration| *value <= present.detect * MAX_RAISE_FACTOR;
        let detect = self.higher_values(present).filter(is_near).find(|value| covers(*value, late.by))?;
        self.short_expiries.retain(|at| now.since(*at) < RECURRENCE_WINDOW);
        self.short_expiries.push(now);
        if self.short_expiries.len() < RECURRING_EXPIRIES {
            return None;
        }
        self.raise(present, detect, Some(late), now)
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

    /// A leader that rides through expiries and decides at every heartbeat.
    struct Leader {
        controller: DetectController,
        set: DetectSetting,
        now: u64,
    }

    impl Leader {
        const BEAT: u64 = 50;

        fn with(detect: u64, calm: Duration) -> Self {
            let mut controller = DetectController::new(at(0));
            controller.enable_ride_through();
            let mut leader =
                Self { controller, set: DetectSetting { detect: ms(detect), calm, late: None }, now: 0 };
            leader.quiet(5000);
            leader
        }

        fn beat(&mut self, by: u64) {
            self.now += Self::BEAT;
            self.controller.late(late(by), at(self.now));
            if let Some(next) = self.controller.decide(&self.set, LEAST, at(self.now)) {
                self.set = next;
            }
        }

        fn quiet(&mut self, span: u64) {
            (0..span / Self::BEAT).for_each(|_| self.beat(1));
        }

        /// The leader's own renewals show the delay as it grows, and the recovery has shorter ones.
        fn outage(&mut self, by: u64) {
            (1..=by / Self::BEAT).for_each(|beat| self.beat(beat * Self::BEAT));
            self.beat(by.min(200));
        }

        /// The same outage, but the leader decides nothing while the leases are expired.
        fn outage_with_unfit_servers(&mut self, by: u64) {
            (1..=5).for_each(|beat| self.beat(beat * Self::BEAT));
            self.now += by - 250;
            self.controller.postpone(at(self.now));
            self.beat(by);
        }
    }

    #[test]
    fn six_switch_outages_of_3_s_change_nothing() {
        for outage in [Leader::outage, Leader::outage_with_unfit_servers] {
            let mut leader = Leader::with(500, INITIAL_QUIET_PERIOD);
            for _ in 0..6 {
                outage(&mut leader, 2850);
                leader.quiet(8000);
                assert_eq!(leader.set, DetectSetting::first(ms(500)));
            }
        }
    }

    #[test]
    fn the_recovery_from_an_outage_that_closely_follows_another_does_not_raise_it() {
        let mut leader = Leader::with(500, INITIAL_QUIET_PERIOD);
        leader.outage_with_unfit_servers(550);
        leader.quiet(450);
        leader.outage(550);
        leader.quiet(5000);
        assert_eq!(leader.set, DetectSetting::first(ms(500)));
    }

    #[test]
    fn short_expiries_raise_it_only_if_they_keep_recurring_and_then_to_a_value_that_covers_them() {
        for (pause, is_deposed, raised) in [(40_000, false, 500), (10_000, false, 1500), (10_000, true, 1500)]
        {
            let mut leader = Leader::with(500, INITIAL_QUIET_PERIOD);
            let mut values = Vec::new();
            for _ in 0..6 {
                leader.outage(300);
                leader.quiet(pause / 2);
                if is_deposed {
                    leader.controller.restart(at(leader.now));
                }
                leader.quiet(pause / 2);
                values.push(leader.set.detect.as_millis());
            }
            assert_eq!(values, [500, 500, raised, raised, raised, raised], "every {pause} ms");
        }
    }

    #[test]
    fn a_renewal_that_was_only_just_in_time_still_raises_it() {
        let mut leader = Leader::with(500, INITIAL_QUIET_PERIOD);
        leader.beat(130);
        leader.quiet(250);
        assert_eq!(leader.set.to_string(), "`detect` is 700 ms now: lala was 130 ms late with its lease");
    }

    #[test]
    fn outages_do_not_restart_the_quiet_period() {
        let mut leader = Leader::with(700, QUIET_PERIOD_AFTER_RAISE);
        leader.quiet(590_000);
        leader.outage_with_unfit_servers(2850);
        leader.quiet(9000);
        assert_eq!(leader.set.detect, ms(700), "a server was missing a moment ago");
        leader.quiet(1000);
        assert_eq!(leader.set.detect, ms(500));
    }

    #[test]
    fn the_quiet_period_shrinks_while_nothing_is_late() {
        let hour = Duration::from_secs(3600);
        let mut leader = Leader::with(1000, hour);
        leader.quiet(3_600_000);
        assert_eq!((leader.set.detect, leader.set.calm), (ms(700), hour / 2));
        leader.quiet(1_800_000);
        assert_eq!((leader.set.detect, leader.set.calm), (ms(500), hour / 4));
        leader.quiet(1_810_000);
        leader.beat(130);
        leader.quiet(250);
        assert_eq!((leader.set.detect, leader.set.calm), (ms(700), QUIET_PERIOD_AFTER_RAISE));
    }

    proptest::proptest! {
        #[test]
        fn outages_that_no_nearby_value_covers_never_raise_it(
            outages in proptest::collection::vec((450..8000_u64, 0..20_000_u64, proptest::bool::ANY), 1..12),
        ) {
            let mut leader = Leader::with(500, INITIAL_QUIET_PERIOD);
            for (by, pause, has_unfit) in outages {
                if has_unfit { leader.outage_with_unfit_servers(by) } else { leader.outage(by) }
                leader.quiet(pause);
                proptest::prop_assert_eq!(&leader.set, &DetectSetting::first(ms(500)));
            }
        }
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
