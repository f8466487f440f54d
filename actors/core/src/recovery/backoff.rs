//! The back-off between recovery attempts.
//!
//! | between | pause | reason |
//! |---|---|---|
//! | a failure and the first retry | none | most crashes are isolated |
//! | further retries on the same server | 1 s | a brief outage should not use up the retries |
//! | two in-place recoveries by an agent | 1 min | an earlier failure is left to the normal retries |
//! | a monitor's restart or failover that did not help, and the next | 5 s, 10 s, 20 s, … 5 min | each one interrupts the service |
//! | two rounds over all servers | 5 s, 10 s, 20 s, … 5 min | a transient failure recovers, and a permanent one costs little |

use std::time::Duration;

use crate::time::Timestamp;

/// The pause before each retry after the first.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Between two recoveries in place.
const IN_PLACE_INTERVAL: Duration = Duration::from_secs(60);
/// The shortest pause between two rounds.
const MIN_ROUND_DELAY: Duration = Duration::from_secs(5);
/// The longest.
const MAX_ROUND_DELAY: Duration = Duration::from_secs(300);

/// The pause before a local retry, after `used` retries.
#[must_use]
pub fn before_retry(used: u32) -> Duration {
    if used == 0 { Duration::ZERO } else { RETRY_DELAY }
}

/// Whether an agent may recover its instance in place, given its `last` such recovery.
#[must_use]
pub fn in_place(last: Option<Timestamp>, now: Timestamp) -> bool {
    last.is_none_or(|last| now.since(last) >= IN_PLACE_INTERVAL)
}

/// The pause before a new round, after `times` exhausted rounds in a row.
#[must_use]
pub fn before_round(times: u32) -> Duration {
    let doubled = 1_u32.checked_shl(times.saturating_sub(1)).unwrap_or(u32::MAX);
    MIN_ROUND_DELAY.saturating_mul(doubled).min(MAX_ROUND_DELAY)
}

/// The pause before a monitor repeats a restart or a failover, after `in_vain` of them that did not help.
#[must_use]
pub fn before_repeat(in_vain: u32) -> Duration {
    if in_vain == 0 { Duration::ZERO } else { before_round(in_vain) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_have_an_end() {
        let rounds: Vec<u64> = (0..10).map(|times| before_round(times).as_secs()).collect();
        assert_eq!(rounds, [5, 5, 10, 20, 40, 80, 160, 300, 300, 300]);
        for times in [31, 32, 33, 1000, u32::MAX] {
            assert_eq!((before_retry(times), before_round(times)), (RETRY_DELAY, MAX_ROUND_DELAY));
        }
        assert_eq!(before_retry(0), Duration::ZERO);
    }

    #[test]
    fn a_second_failure_within_a_minute_is_not_recovered_in_place() {
        let at = |seconds| Timestamp(0) + Duration::from_secs(seconds);
        assert!(in_place(None, at(5)));
        assert!(!in_place(Some(at(5)), at(64)));
        assert!(in_place(Some(at(5)), at(65)));
    }
}
