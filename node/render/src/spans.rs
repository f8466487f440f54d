//! Parses durations and points in time as operators type them.

use std::time::Duration;

use tasuki_core::time::WallTime;

/// Parses a positive duration with its unit.
pub fn span(text: &str) -> Result<Duration, String> {
    let expected =
        || format!("{text:?} is not a duration; write a number and a unit: 500ms, 30s, 5m, 2h, 1d");
    let unit_at = text.find(|c: char| !c.is_ascii_digit()).ok_or_else(expected)?;
    let (number, unit) = text.split_at(unit_at);
    let number: u64 = number.parse().map_err(|_| expected())?;
    let unit_ms: u64 = match unit {
        "ms" => 1,
        "s" => 1000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(expected()),
    };
    let ms = number.checked_mul(unit_ms).filter(|ms| *ms > 0).ok_or_else(expected)?;
    Ok(Duration::from_millis(ms))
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

/// The printed form of a timestamp.
const TIMESTAMP_PATTERN: &str = "0000-00-00T00:00:00.000Z";

/// Length of the prefix that the web manager shows.
const SHOWN_PREFIX_LEN: usize = "0000-00-00T00:00:00".len();

/// Whether `text` matches `form`, in which `0` stands for any digit.
fn matches_form(text: &str, form: &str) -> bool {
    let fits = |(found, wanted): (char, char)| found == wanted || (wanted == '0' && found.is_ascii_digit());
    text.len() == form.len() && text.chars().zip(form.chars()).all(fits)
}

/// Converts a time with a UTC offset, as the web manager shows it, to UTC. Other text is returned unchanged.
fn to_utc(text: String) -> String {
    let moved = || {
        let (time, distance) = text
            .split_at_checked(SHOWN_PREFIX_LEN)
            .filter(|(time, _)| matches_form(time, &TIMESTAMP_PATTERN[..SHOWN_PREFIX_LEN]))?;
        let distance = distance.trim_start();
        if distance == "Z" {
            return Some(time.to_owned());
        }
        let is_ahead = matches_form(distance, "+00:00");
        if !is_ahead && !matches_form(distance, "-00:00") {
            return None;
        }
        let number = |part: &str| part.parse::<u64>().ok();
        let minutes = |hours: &str, minutes: &str| Some(number(hours)? * 60 + number(minutes)?);
        let day = WallTime::of_date(number(&time[..4])?, number(&time[5..7])?, number(&time[8..10])?);
        let at = day.0 + minutes(&time[11..13], &time[14..16])? * 60_000 + number(&time[17..])? * 1000;
        let distance = minutes(&distance[1..3], &distance[4..])? * 60_000;
        let at = if is_ahead { at.saturating_sub(distance) } else { at + distance };
        Some(WallTime(at).to_string()[..SHOWN_PREFIX_LEN].to_owned())
    };
    moved().unwrap_or(text)
}

/// Parses a duration, or a timestamp prefix that includes at least the date.
pub fn since(text: &str) -> Result<Since, String> {
    if let Ok(span) = span(text) {
        return Ok(Since::Ago(span));
    }
    let time = to_utc(text.trim().replacen(' ', "T", 1));
    if ["0000-00-00".len(), "0000-00-00T00:00".len(), SHOWN_PREFIX_LEN, TIMESTAMP_PATTERN.len()]
        .into_iter()
        .any(|some| matches_form(&time, &TIMESTAMP_PATTERN[..some]))
    {
        return Ok(Since::At(time));
    }
    Err(format!("{text:?} is neither a duration, like 12h, nor a time, like \"2026-11-22 23:00\""))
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
        for wrong in ["", "90", "s", "0s", "-1s", "1.5h", "9999999999999999999d", "1w"] {
            assert!(span(wrong).is_err(), "{wrong}");
        }
    }
}
