//! Login throttling: the delay grows with each failed attempt from one source. Other sources are not delayed,
//! and no account is locked.

use std::time::Duration;

use crate::time::Timestamp;

/// Failed attempts that cause no delay.
const FREE: u32 = 3;
const LONGEST: Duration = Duration::from_secs(60);
/// Failures are forgotten after this long without another.
const FORGOTTEN: Duration = Duration::from_secs(15 * 60);

/// The failed attempts from one source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginThrottle {
    wrong: u32,
    last: Timestamp,
}

impl LoginThrottle {
    /// The time until the next attempt is accepted.
    #[must_use]
    pub fn wait(&self, now: Timestamp) -> Duration {
        let Some(beyond) = self.wrong.checked_sub(FREE).filter(|_| !self.are_forgotten(now)) else {
            return Duration::ZERO;
        };
        let pause = Duration::from_secs(1 << beyond.min(6)).min(LONGEST);
        pause.saturating_sub(now.since(self.last))
    }

    /// Counts one more failure.
    #[must_use]
    pub fn and_one(self, now: Timestamp) -> Self {
        let before = if self.are_forgotten(now) { 0 } else { self.wrong };
        Self { wrong: before.saturating_add(1), last: now }
    }

    /// The time of the last failure.
    #[must_use]
    pub fn last(&self) -> Timestamp {
        self.last
    }

    #[must_use]
    pub fn are_forgotten(&self, now: Timestamp) -> bool {
        now.since(self.last) >= FORGOTTEN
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
        let mut guesses = LoginThrottle::default();
        let mut waits = Vec::new();
        for _ in 0..11 {
            waits.push(guesses.wait(at(0)).as_secs());
            guesses = guesses.and_one(at(0));
        }
        assert_eq!(waits, [0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!((guesses.wait(at(59)).as_secs(), guesses.wait(at(60))), (1, Duration::ZERO));
    }

    #[test]
    fn failed_logins_are_forgotten() {
        let mut guesses = (0..9).fold(LoginThrottle::default(), |guesses, _| guesses.and_one(at(0)));
        assert!(!guesses.are_forgotten(at(899)) && guesses.are_forgotten(at(900)));
        guesses = guesses.and_one(at(900));
        assert_eq!(guesses.wait(at(900)), Duration::ZERO, "that was the first one");
    }

    #[test]
    fn a_million_of_them_cost_as_much_as_some() {
        let guesses = LoginThrottle { wrong: u32::MAX, last: at(0) };
        assert_eq!(guesses.and_one(at(0)).wait(at(0)), LONGEST);
    }
}
