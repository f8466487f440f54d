//! Wall clock synchronisation for servers without NTP: picks a reference server, and slews towards it. The
//! clock is never stepped, and never runs backwards.
//!
//! Wall clocks matter only to operators and logs. Leases use the boot clock, whose rate this slewing changes
//! by 0.05 %: far less than `clock_margin` allows.

use std::time::Duration;

use crate::{ids::ServerName, time::Timestamp};

/// The kernel's slew rate, in microseconds per second.
pub const RATE: u64 = 500;
/// A larger offset would take more than a day to slew away, so an operator must set the clock.
pub const FAR_US: u64 = 60_000_000;
/// A smaller offset is not noticeable in logs.
const NEGLIGIBLE_OFFSET_US: u64 = 2_000;
/// The number of consecutive samples of one reference that must agree.
const AGREEING_SAMPLES: usize = 4;
/// An upper bound on drift plus slewing, in microseconds per second.
const MAX_DRIFT_PPM: u64 = 2_000;
/// The wait before slewing, in case a time daemon restarts or finds its sources again.
const TIME_DAEMON_GRACE: Duration = Duration::from_secs(300);

/// A server's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clock {
    pub server: ServerName,
    /// Its offset from this server's clock.
    pub ahead_us: i64,
    /// The uncertainty of that offset.
    pub error_us: u64,
    /// A time daemon or the hypervisor synchronises it.
    pub is_kept: bool,
    /// It follows another server's clock.
    pub follows: bool,
}

/// One sample of all clocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockSurvey {
    pub me: ServerName,
    /// The name of whatever already synchronises this server's clock.
    pub keeper: Option<String>,
    /// The known clocks, including this server's, ordered by server number.
    pub clocks: Vec<Clock>,
}

/// The synchronisation state of this server's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClockSyncState {
    /// Something else synchronises it, so it is only observed.
    Kept(String),
    /// It has only recently become unsynchronised, or the reference has too few samples.
    Waits,
    /// The other servers follow this clock.
    Reference,
    /// It is in sync with this server.
    Right(ServerName),
    /// It is to be slewed by this many microseconds, towards that server.
    Led(ServerName, i64),
    /// It is this many microseconds from that server's clock: too far to slew.
    Far(ServerName, i64),
}

impl ClockSyncState {
    /// The reference server that this clock follows.
    #[must_use]
    pub fn follows(&self) -> Option<&ServerName> {
        match self {
            Self::Right(server) | Self::Led(server, _) => Some(server),
            _ => None,
        }
    }

    /// The adjustment to request now, in microseconds. It is limited to ten minutes of slewing, so that it
    /// ends soon if the node stops.
    #[must_use]
    pub fn step_us(&self) -> i64 {
        const MAX_STEP_US: i64 = 600 * RATE.cast_signed();
        match self {
            Self::Led(_, by_us) => (*by_us).clamp(-MAX_STEP_US, MAX_STEP_US),
            _ => 0,
        }
    }

    /// The remaining slewing time.
    #[must_use]
    pub fn takes(&self) -> Duration {
        match self {
            Self::Led(_, by_us) => {
                Duration::from_micros(by_us.unsigned_abs().saturating_mul(1_000_000 / RATE))
            }
            _ => Duration::ZERO,
        }
    }
}

/// Chooses the reference and the adjustment from successive samples.
#[derive(Clone, Debug, Default)]
pub struct Follower {
    unsynced_since: Option<Timestamp>,
    /// The last sample of the reference, its time, and the number of samples that have agreed.
    last: Option<(Clock, Timestamp, usize)>,
}

impl Follower {
    pub fn on_look(&mut self, survey: ClockSurvey, now: Timestamp) -> ClockSyncState {
        if let Some(daemon) = survey.keeper {
            *self = Self::default();
            return ClockSyncState::Kept(daemon);
        }
        let since = *self.unsynced_since.get_or_insert(now);
        let Some(clock) = reference(&survey.clocks) else {
            self.last = None;
            return ClockSyncState::Waits;
        };
        let agrees = |last: &Clock, at: Timestamp| {
            last.server == clock.server && !has_jumped(last, clock, now.since(at))
        };
        let samples = match &self.last {
            Some((last, at, samples)) if agrees(last, *at) => samples + 1,
            _ => 1,
        };
        self.last = Some((clock.clone(), now, samples));
        if clock.server == survey.me {
            return ClockSyncState::Reference;
        }
        if samples < AGREEING_SAMPLES || now.since(since) < TIME_DAEMON_GRACE {
            return ClockSyncState::Waits;
        }
        let (server, off) = (clock.server.clone(), clock.ahead_us.unsigned_abs());
        if off > FAR_US {
            ClockSyncState::Far(server, clock.ahead_us)
        } else if off <= NEGLIGIBLE_OFFSET_US.saturating_add(clock.error_us) {
            ClockSyncState::Right(server)
        } else {
            ClockSyncState::Led(server, clock.ahead_us)
        }
    }
}

/// The reference: the first synchronised clock, or else the first. Never one that follows another, which
/// could form a cycle.
fn reference(clocks: &[Clock]) -> Option<&Clock> {
    let mut own = clocks.iter().filter(|clock| !clock.follows);
    own.clone().find(|clock| clock.is_kept).or_else(|| own.next())
}

/// Whether either clock was stepped between two samples.
fn has_jumped(last: &Clock, now: &Clock, passed: Duration) -> bool {
    let drifted = u64::try_from(passed.as_micros()).unwrap_or(u64::MAX) / 1_000_000 * MAX_DRIFT_PPM;
    let known = last.error_us.saturating_add(now.error_us).saturating_add(NEGLIGIBLE_OFFSET_US);
    last.ahead_us.abs_diff(now.ahead_us) > known.saturating_add(drifted)
}

// Former names.
#[doc(hidden)]
pub use self::{ClockSurvey as Look, ClockSyncState as Standing};

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY: Duration = Duration::from_secs(16);

    fn clock(server: &str, ahead_us: i64) -> Clock {
        Clock { server: server.into(), ahead_us, error_us: 300, is_kept: false, follows: false }
    }

    fn survey_of(clocks: Vec<Clock>) -> ClockSurvey {
        ClockSurvey { me: "lala".into(), keeper: None, clocks }
    }

    /// Samples until the initial wait is over, and returns the state then.
    fn settled(clocks: &[Clock]) -> (Follower, Timestamp, ClockSyncState) {
        let (mut follower, mut now) = (Follower::default(), Timestamp(1));
        loop {
            let sync_state = follower.on_look(survey_of(clocks.to_vec()), now);
            if now.since(Timestamp(1)) >= TIME_DAEMON_GRACE {
                return (follower, now, sync_state);
            }
            assert!(
                matches!(sync_state, ClockSyncState::Waits | ClockSyncState::Reference),
                "{sync_state:?}"
            );
            now = now + EVERY;
        }
    }

    #[test]
    fn the_clock_follows_the_first_server_and_reports_until_when() {
        let (.., sync_state) = settled(&[clock("kiki", 1_000_000), clock("lala", 0)]);
        assert_eq!(sync_state, ClockSyncState::Led("kiki".into(), 1_000_000));
        assert_eq!((sync_state.takes(), sync_state.step_us()), (Duration::from_secs(2000), 300_000));
        let (.., sync_state) = settled(&[clock("kiki", -2_200), clock("lala", 0)]);
        assert_eq!(sync_state, ClockSyncState::Right("kiki".into()), "nobody notices that");
        let (.., sync_state) = settled(&[clock("lala", 0), clock("mimi", 5_000_000)]);
        assert_eq!(sync_state, ClockSyncState::Reference);
    }

    #[test]
    fn a_clock_that_is_kept_right_comes_before_a_lower_number() {
        let kept = Clock { is_kept: true, ..clock("mimi", -9_000) };
        let (.., sync_state) = settled(&[clock("kiki", 1_000_000), clock("lala", 0), kept]);
        assert_eq!(sync_state, ClockSyncState::Led("mimi".into(), -9_000));
    }

    #[test]
    fn an_existing_time_service_is_never_disturbed_and_may_return() {
        let all = [clock("kiki", 1_000_000), clock("lala", 0)];
        let (mut follower, now, _) = settled(&all);
        let kept = ClockSurvey { keeper: Some("chronyd".to_owned()), ..survey_of(all.to_vec()) };
        assert_eq!(follower.on_look(kept, now + EVERY), ClockSyncState::Kept("chronyd".to_owned()));
        let sync_state = follower.on_look(survey_of(all.to_vec()), now + EVERY * 2);
        assert_eq!(sync_state, ClockSyncState::Waits, "it may only be started anew");
    }

    #[test]
    fn a_reference_that_jumps_is_followed_once_it_stands() {
        let at = |ahead_us| survey_of(vec![clock("kiki", ahead_us), clock("lala", 0)]);
        let (mut follower, now, _) = settled(&at(50_000).clocks);
        let mut standings = [30_000_000, -4_000_000, 7_000_000, 7_000_100, 7_000_200, 7_000_100]
            .into_iter()
            .zip(1..)
            .map(|(ahead_us, n)| follower.on_look(at(ahead_us), now + EVERY * n));
        assert!(standings.by_ref().take(5).all(|standing| standing == ClockSyncState::Waits));
        assert_eq!(standings.next(), Some(ClockSyncState::Led("kiki".into(), 7_000_100)));
    }

    #[test]
    fn a_large_offset_is_left_to_the_operator() {
        let (.., sync_state) = settled(&[clock("kiki", -61_000_000), clock("lala", 0)]);
        assert_eq!(sync_state, ClockSyncState::Far("kiki".into(), -61_000_000));
        assert_eq!((sync_state.follows(), sync_state.takes()), (None, Duration::ZERO));
    }

    #[test]
    fn without_its_reference_it_is_led_no_further_until_another_is_known_well() {
        let (mut follower, now, _) = settled(&[clock("kiki", 900_000), clock("lala", 0)]);
        let alone = survey_of(vec![clock("lala", 0)]);
        assert_eq!(follower.on_look(alone, now + EVERY), ClockSyncState::Reference);
        let back = survey_of(vec![clock("kiki", 900_000), clock("lala", 0)]);
        assert_eq!(follower.on_look(back, now + EVERY * 2), ClockSyncState::Waits);
        assert_eq!(follower.on_look(survey_of(Vec::new()), now + EVERY * 3), ClockSyncState::Waits);
    }

    /// Each of two servers repeatedly and wrongly believes that the other's clock is synchronised.
    #[test]
    fn two_servers_do_not_go_by_each_other() {
        let names: [ServerName; 2] = ["kiki".into(), "lala".into()];
        let (mut followers, mut now) = ([Follower::default(), Follower::default()], Timestamp(1));
        let (mut offsets, mut follows) = ([0_i64, 3_000_000], [false; 2]);
        let mut both = 0;
        for round in 0..2000 {
            let before = follows;
            for me in 0..2 {
                let clocks = (0..2).map(|n| Clock {
                    // Each learns of the other's time daemon one sample late.
                    is_kept: n != me && round % 200 == 0,
                    follows: n != me && before[n],
                    ..clock(names[n].as_str(), offsets[n] - offsets[me])
                });
                let survey = ClockSurvey { me: names[me].clone(), keeper: None, clocks: clocks.collect() };
                let sync_state = followers[me].on_look(survey, now);
                follows[me] = sync_state.follows().is_some();
                if let ClockSyncState::Led(_, by_us) = sync_state {
                    let most = i64::try_from(EVERY.as_secs() * RATE).unwrap_or_default();
                    offsets[me] += by_us.clamp(-most, most);
                }
            }
            both += usize::from(follows == [true; 2]);
            now = now + EVERY;
        }
        assert_eq!(both, 0);
        assert!(offsets[0].abs_diff(offsets[1]) <= 3_000, "{offsets:?}");
    }
}
