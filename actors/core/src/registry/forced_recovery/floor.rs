//! Where epochs and fencing tokens continue when a registry comes back from a copy (R35).
//!
//! Two recoveries from one backup know nothing of each other, so no stored counter can order them. The wall clock can:
//! each continues at its time in microseconds since 1970. No cluster issues a million numbers a second, so a counter
//! never catches up with the clock, and a later recovery starts above everything that an earlier one led to.

use std::ops::Range;

use crate::{ids::Epoch, time::WallTime};

/// From 2025 to 2200. A clock outside that range is wrong.
const PLAUSIBLE_TIMES: Range<WallTime> = WallTime(1_735_689_600_000)..WallTime(7_258_118_400_000);
const EPOCHS_PER_MS: u64 = 1000;

/// The highest number to continue at. It leaves more than 10^15 numbers below 2^53, up to which every JSON reader is
/// exact; SQL's `bigint` and shell arithmetic go further.
pub const HIGHEST: Epoch = Epoch(PLAUSIBLE_TIMES.end.0 * EPOCHS_PER_MS);

/// Evidence that the clock cannot order this recovery after earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClockFault {
    /// It was never set, or is centuries ahead.
    #[error("this server's clock shows {0}, which cannot be right")]
    Implausible(WallTime),
    /// It shows a time that the registry has seen already.
    #[error("this server's clock shows {now}, but the registry was in use at {seen}")]
    Behind {
        /// The clock.
        now: WallTime,
        /// The registry's last entry, or the recovery that its epochs come from.
        seen: WallTime,
    },
}

/// The number at which a recovery continues at this time; `None` if the time cannot be right.
#[must_use]
pub fn at(now: WallTime) -> Option<Epoch> {
    PLAUSIBLE_TIMES.contains(&now).then(|| Epoch(now.0 * EPOCHS_PER_MS))
}

/// As [`at`], checked against the copy: its highest epoch and the time of its last entry, which another server's clock
/// may have written.
///
/// # Errors
/// When the clock is evidently wrong, or was when the copy was written.
pub fn checked(now: WallTime, highest: Epoch, last_entry: WallTime) -> Result<Epoch, ClockFault> {
    let floor = at(now).ok_or(ClockFault::Implausible(now))?;
    if last_entry > now && last_entry.disagrees(now) {
        return Err(ClockFault::Behind { now, seen: last_entry });
    }
    if highest >= floor {
        return Err(ClockFault::Behind { now, seen: WallTime(highest.0 / EPOCHS_PER_MS) });
    }
    Ok(floor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r35_a_clock_that_is_evidently_wrong_gives_no_floor() {
        let now = WallTime::of_date(2027, 3, 1);
        let later = |ms| WallTime(now.0 + ms);
        let floor = Epoch(now.0 * 1000);
        assert_eq!(checked(now, Epoch(7), WallTime(5)), Ok(floor));
        assert_eq!(checked(now, Epoch(7), later(59_000)), Ok(floor), "the clocks of two servers differ");
        assert_eq!(
            checked(now, Epoch(7), later(60_000)),
            Err(ClockFault::Behind { now, seen: later(60_000) })
        );
        assert_eq!(checked(now, floor, now), Err(ClockFault::Behind { now, seen: now }));
        for wrong in
            [WallTime(0), WallTime::of_date(2024, 12, 31), WallTime::of_date(2200, 1, 1), WallTime(u64::MAX)]
        {
            assert_eq!(checked(wrong, Epoch(7), WallTime(0)), Err(ClockFault::Implausible(wrong)));
        }
    }

    #[test]
    fn numbers_stay_exact_in_a_double() {
        assert_eq!(PLAUSIBLE_TIMES, WallTime::of_date(2025, 1, 1)..WallTime::of_date(2200, 1, 1));
        const { assert!(HIGHEST.0 + 1_000_000_000_000_000 < 1 << 53) };
    }
}
