//! Parses durations and points in time as operators type them.

use std::time::Duration;

use chrono::DateTime;
use tasuki_core::time::WallTime;

/// Parses a positive duration with its unit.
pub fn span(text: &str) -> Result<Duration, String> {
    // Only the command line and the web manager accept `min`.
    let short = text.strip_suffix("min").map(|number| format!("{number}m"));
    tasuki_config::duration_of(short.as_deref().unwrap_or(text)).filter(|span| !span.is_zero()).ok_or_else(
        || format!("{text:?} is not a duration; write a number and a unit: 500ms, 30s, 5m, 2h, 1d"),
    )
}

/// The value of `--since`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Since {
    /// A duration before now.
    Ago(Duration),
    /// A prefix of a timestamp in its printed form.
    At(String),
}

impl Since {
    /// The time that this stands for; `now` if it lies in the future.
    pub fn begins(&self, now: WallTime) -> WallTime {
        match self {
            Self::Ago(span) => {
                WallTime(now.0.saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
            }
            Self::At(time) => {
                // Binary search: printed timestamps sort chronologically.
                let (mut before, mut from) = (0, now.0);
                while before < from {
                    let middle = before.midpoint(from);
                    match WallTime(middle).to_string() >= *time {
                        true => from = middle,
                        false => before = middle + 1,
                    }
                }
                WallTime(from)
            }
        }
    }

    pub fn covers(&self, at: WallTime, now: WallTime) -> bool {
        match self {
            Self::Ago(span) => u128::from(now.0.saturating_sub(at.0)) <= span.as_millis(),
            Self::At(time) => at.to_string() >= *time,
        }
    }
}

/// Parses a duration, or a time that includes at least the date. A time without an offset is in UTC.
pub fn since(text: &str) -> Result<Since, String> {
    span(text).ok().map(Since::Ago).or_else(|| timestamp(text).map(Since::At)).ok_or_else(|| {
        format!("{text:?} is neither a duration, like 12h, nor a time, like \"2026-11-22 23:00\"")
    })
}

/// The time in UTC, printed as precisely as it was given.
fn timestamp(text: &str) -> Option<String> {
    const DATE: usize = "2026-11-22".len();
    const MINUTES: usize = "2026-11-22T23:00".len();
    const SECONDS: usize = "2026-11-22T23:00:00".len();
    let text = text.trim();
    let whole = match text.len() {
        DATE => format!("{text}T00:00:00Z"),
        MINUTES => format!("{text}:00Z"),
        SECONDS => format!("{text}Z"),
        // The web manager shows a space before the offset.
        _ => text.split_at_checked(SECONDS).map(|(time, rest)| [time, rest.trim_start()].concat())?,
    };
    // ISO 8601 writes the end of a day as 24:00, which RFC 3339 lacks.
    let day_ms = if whole.contains("24:00:00") { 86_400_000 } else { 0 };
    let ms = DateTime::parse_from_rfc3339(&whole.replace("24:00:00", "00:00:00")).ok()?.timestamp_millis();
    let mut printed = WallTime(u64::try_from(ms + day_ms).unwrap_or(0)).to_string();
    if !text.contains('.') {
        printed.truncate(text.len().min(SECONDS));
    }
    Some(printed)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_time_may_be_written_as_far_as_one_cares() {
        assert_eq!(since("12h"), Ok(Since::Ago(Duration::from_secs(12 * 3600))));
        for right in ["2026-11-22", "2026-11-22 23:00", "2026-11-22T23:00:01", "2026-11-22T23:00:01.004Z"] {
            assert!(since(right).is_ok(), "{right}");
        }
        for wrong in ["", "12", "yesterday", "23:00", "2026-11", "2026-11-22 23", "22.11.2026"] {
            assert!(since(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_time_may_be_copied_from_a_page_whatever_zone_that_shows_it_in() {
        for shown in ["2026-12-31 20:30:01Z", "2027-01-01 05:30:01 +09:00", "2026-12-31 17:00:01 -03:30"] {
            assert_eq!(since(shown), Ok(Since::At("2026-12-31T20:30:01".to_owned())), "{shown}");
        }
        for wrong in [
            "2026-12-31 20:30:01 +9",
            "2026-12-31 20:30 +09:00",
            "2026-12-31 20:30:01 JST",
            "2026-12-31 20:30:0é+09:00",
        ] {
            assert!(since(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn older_entries_are_left_out() {
        let (now, hour) = (WallTime(1_795_309_323_004), 3_600_000);
        assert!(Since::Ago(Duration::from_secs(3600)).covers(WallTime(now.0 - hour), now));
        assert!(!Since::Ago(Duration::from_secs(3599)).covers(WallTime(now.0 - hour), now));
        let noon = Since::At("2026-11-22T01:00".to_owned());
        assert_eq!(noon.begins(now).to_string(), "2026-11-22T01:00:00.000Z");
        assert_eq!(Since::At("2027".to_owned()).begins(now), now);
        assert_eq!(Since::Ago(Duration::from_secs(3600)).begins(now), WallTime(now.0 - hour));
        assert!(noon.covers(now, now) && !noon.covers(WallTime(now.0 - hour), now), "{now}");
    }

    #[test]
    fn spans_need_a_unit() {
        assert_eq!(span("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(span("2h"), Ok(Duration::from_secs(7200)));
        for wrong in ["", "90", "s", "0s", "-1s", "9999999999999999999d"] {
            assert!(span(wrong).is_err(), "{wrong}");
        }
    }
}
