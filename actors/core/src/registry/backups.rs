//! The schedule and retention of each server's automatic registry backups.
//!
//! A backup is made every four hours. The last three are kept, and the last one of each of the two latest
//! completed days and weeks that have any. Days and weeks are in UTC; a week begins on Monday.

use std::collections::{BTreeMap, BTreeSet};

use crate::time::WallTime;

/// The interval, in milliseconds.
pub const EVERY: u64 = 4 * 60 * 60 * 1000;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const KEEP_LAST: usize = 3;
const KEEP_DAILY: usize = 2;
const KEEP_WEEKLY: usize = 2;

/// When the next backup is due, which may be in the past. A backup dated in the future comes from a wrong
/// clock, and is ignored.
#[must_use]
pub fn next(made: &BTreeSet<WallTime>, now: WallTime) -> WallTime {
    made.range(..=now).next_back().map_or(now, |last| WallTime(last.0.saturating_add(EVERY)))
}

/// The backups that can be deleted.
#[must_use]
pub fn superfluous(made: &BTreeSet<WallTime>, now: WallTime) -> BTreeSet<WallTime> {
    let newest = |times: &mut dyn DoubleEndedIterator<Item = &WallTime>, count| -> Vec<WallTime> {
        times.rev().take(count).copied().collect()
    };
    let mut kept = newest(&mut made.range(..=now), KEEP_LAST);
    kept.extend(newest(&mut made.iter().filter(|at| **at > now), KEEP_LAST));
    kept.extend(newest(&mut last_of_each(made, now, day).values(), KEEP_DAILY));
    kept.extend(newest(&mut last_of_each(made, now, week).values(), KEEP_WEEKLY));
    made.iter().filter(|at| !kept.contains(at)).copied().collect()
}

/// The last backup of each completed span.
fn last_of_each(
    made: &BTreeSet<WallTime>,
    now: WallTime,
    span: fn(WallTime) -> u64,
) -> BTreeMap<u64, WallTime> {
    made.iter().map(|at| (span(*at), *at)).filter(|(of, _)| *of < span(now)).collect()
}

fn day(at: WallTime) -> u64 {
    at.0 / DAY_MS
}

/// 1970 began on a Thursday.
fn week(at: WallTime) -> u64 {
    (day(at) + 3) / 7
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use proptest::prelude::*;

    use super::*;

    const HOUR: u64 = 60 * 60 * 1000;
    /// Monday, 2026-12-21, 00:00.
    const MONDAY: u64 = 1_797_811_200_000;

    /// Runs the schedule at these times; returns the backups that remain, and all that were made.
    fn run_schedule(times: impl Iterator<Item = u64>) -> (BTreeSet<WallTime>, BTreeSet<WallTime>) {
        let (mut there, mut ever) = (BTreeSet::new(), BTreeSet::new());
        for now in times.map(WallTime) {
            if next(&there, now) <= now {
                there.insert(now);
                ever.insert(now);
                let gone = superfluous(&there, now);
                there.retain(|at| !gone.contains(at));
            }
        }
        (there, ever)
    }

    #[test]
    fn a_month_leaves_three_two_days_and_two_weeks() {
        assert_eq!(WallTime(MONDAY).to_string(), "2026-12-21T00:00:00.000Z");
        let hours = (MONDAY - 30 * DAY_MS..=MONDAY + 2 * DAY_MS + 9 * HOUR).step_by(HOUR as usize);
        let (there, _) = run_schedule(hours);
        let shown: Vec<String> = there.iter().map(|at| at.to_string()[..13].to_owned()).collect();
        assert_eq!(
            shown,
            [
                "2026-12-13T20", // a week
                "2026-12-20T20", // the next
                "2026-12-21T20", // a day
                "2026-12-22T20", // the next, and the first of the last three
                "2026-12-23T00",
                "2026-12-23T04",
                "2026-12-23T08",
            ]
        );
    }

    #[test]
    fn a_clock_that_was_ahead_keeps_no_backup_away() {
        let ahead = WallTime(MONDAY + 365 * DAY_MS);
        let made = BTreeSet::from([ahead]);
        assert_eq!(next(&made, WallTime(MONDAY)), WallTime(MONDAY));
        let made = BTreeSet::from([WallTime(MONDAY), ahead]);
        assert_eq!(next(&made, WallTime(MONDAY + HOUR)), WallTime(MONDAY + EVERY));
        assert!(superfluous(&made, WallTime(MONDAY + HOUR)).is_empty());
    }

    proptest! {
        /// Pruning step by step keeps the same backups as pruning the whole history at the end, even with
        /// downtime.
        #[test]
        fn nothing_is_deleted_that_would_be_kept_later(gaps in prop::collection::vec(
            prop_oneof![9 => 1..HOUR * 5, 1 => 1..DAY_MS * 20], 1..400,
        )) {
            let times = gaps.iter().scan(MONDAY, |now, gap| { *now += gap; Some(*now) });
            let (there, ever) = run_schedule(times);
            let last = *ever.last().unwrap();
            let gone = superfluous(&ever, last);
            prop_assert_eq!(&there, &ever.difference(&gone).copied().collect());
            prop_assert!(there.len() <= KEEP_LAST + KEEP_DAILY + KEEP_WEEKLY);
            prop_assert!(there.contains(&last));
        }

        #[test]
        fn few_are_left_whatever_the_clock_did(
            made in prop::collection::btree_set(0..DAY_MS * 60, 0..300),
            now in 0..DAY_MS * 60,
        ) {
            let (made, now): (BTreeSet<_>, _) = (made.into_iter().map(WallTime).collect(), WallTime(now));
            let left = made.len() - superfluous(&made, now).len();
            prop_assert!(left <= 2 * KEEP_LAST + KEEP_DAILY + KEEP_WEEKLY);
            prop_assert!(next(&made, now).0 <= now.0 + EVERY);
        }
    }
}
