//! Login throttling: the delay grows with each failed attempt from one source. Other sources are not delayed,
//! and no account is locked.

use std::time::Duration;

use crate::time::Timestamp;

/// Failed attempts that cause no delay.
const FREE_ATTEMPTS: u32 = 3;
const MAX_DELAY: Duration = Duration::from_secs(60);
/// Failures are forgotten after this long without another.
const FORGET_AFTER: Duration = Duration::from_secs(15 * 60);

/// The failed attempts from one source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginThrottle {
    failures: u32,
    last_failure: Timestamp,
}

impl LoginThrottle {
    /// The time until the next attempt is accepted.
    #[must_use]
    pub fn wait(&self, now: Timestamp) -> Duration {
        let Some(beyond) = self.failures.checked_sub(FREE_ATTEMPTS).filter(|_| !self.are_forgotten(now))
        else {
            return Duration::ZERO;
        };
        let pause = Duration::from_secs(1 << beyond.min(6)).min(MAX_DELAY);
        pause.saturating_sub(now.since(self.last_failure))
    }

    /// Counts one more failure.
    #[must_use]
    pub fn and_one(self, now: Timestamp) -> Self {
        let before = if self.are_forgotten(now) { 0 } else { self.failures };
        Self { failures: before.saturating_add(1), last_failure: now }
    }

    /// The time of the last failure.
    #[must_use]
    pub fn last(&self) -> Timestamp {
        self.last_failure
    }

    #[must_use]
    pub fn are_forgotten(&self, now: Timestamp) -> bool {
        now.since(self.last_failure) >= FORGET_AFTER
    }
}

// Former names.
#[doc(hidden)]
pub use self::LoginThrottle as Guesses;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(3_600_000_000_000) + Duration::from_secs(seconds)
    }

    #[test]
    fn each_failed_login_increases_the_delay() {
        let mut throttle = LoginThrottle::default();
        let mut waits = Vec::new();
        for _ in 0..11 {
            waits.push(throttle.wait(at(0)).as_secs());
            throttle = throttle.and_one(at(0));
        }
        assert_eq!(waits, [0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!((throttle.wait(at(59)).as_secs(), throttle.wait(at(60))), (1, Duration::ZERO));
    }

    #[test]
    fn failed_logins_are_forgotten() {
        let mut throttle = (0..9).fold(LoginThrottle::default(), |throttle, _| throttle.and_one(at(0)));
        assert!(!throttle.are_forgotten(at(899)) && throttle.are_forgotten(at(900)));
        throttle = throttle.and_one(at(900));
        assert_eq!(throttle.wait(at(900)), Duration::ZERO, "that was the first one");
    }

    #[test]
    fn a_million_of_them_cost_as_much_as_some() {
        let throttle = LoginThrottle { failures: u32::MAX, last_failure: at(0) };
        assert_eq!(throttle.and_one(at(0)).wait(at(0)), MAX_DELAY);
    }
}
