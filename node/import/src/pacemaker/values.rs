//! Pacemaker's scalar values.

use std::time::Duration;

pub(super) const INFINITY: i32 = 1_000_000;

pub(super) fn score(text: &str) -> Option<i32> {
    match text.trim().to_ascii_uppercase().as_str() {
        "INFINITY" | "+INFINITY" => Some(INFINITY),
        "-INFINITY" => Some(-INFINITY),
        number => {
            let limit = i64::from(INFINITY);
            i32::try_from(number.parse::<i64>().ok()?.clamp(-limit, limit)).ok()
        }
    }
}

/// Adds scores as Pacemaker does: `-INFINITY` outweighs everything, and `INFINITY` the rest.
pub(super) fn add(one: i32, other: i32) -> i32 {
    if one.min(other) == -INFINITY {
        -INFINITY
    } else if one.max(other) == INFINITY {
        INFINITY
    } else {
        (one + other).clamp(-INFINITY, INFINITY)
    }
}

pub(super) fn is_true(text: &str) -> bool {
    ["true", "yes", "on", "y", "1"].iter().any(|word| text.trim().eq_ignore_ascii_case(word))
}

/// Seconds, a number with a unit, or an ISO 8601 duration.
pub(super) fn time(text: &str) -> Option<Duration> {
    let text = text.trim().to_ascii_lowercase();
    if let Some(period) = text.strip_prefix('p') {
        let (days, clock) = period.split_once('t').unwrap_or((period, ""));
        // Before the `T`, an `M` means months.
        if days.contains('m') {
            return None;
        }
        let is_unit = |c: char| c.is_ascii_alphabetic();
        let mut parts = days.split_inclusive(is_unit).chain(clock.split_inclusive(is_unit));
        return parts.try_fold(Duration::ZERO, |sum, part| sum.checked_add(with_unit(part)?));
    }
    with_unit(&text)
}

fn with_unit(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let seconds = match unit {
        "us" | "usec" => 1e-6,
        "ms" | "msec" => 1e-3,
        "" | "s" | "sec" | "secs" | "second" | "seconds" => 1.0,
        "m" | "min" | "mins" | "minute" | "minutes" => 60.0,
        "h" | "hr" | "hour" | "hours" => 3600.0,
        "d" => 86_400.0,
        "w" => 604_800.0,
        _ => return None,
    };
    let millis = (number.trim().parse::<f64>().ok()? * seconds * 1e3).round();
    (0.0..1e12).contains(&millis).then(|| Duration::from_millis(millis as u64))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Started,
    Stopped,
    Promoted,
    Unpromoted,
}

impl Role {
    pub(super) fn of(text: Option<&str>) -> Self {
        match text.unwrap_or_default().to_ascii_lowercase().as_str() {
            "stopped" => Self::Stopped,
            "promoted" | "master" => Self::Promoted,
            "unpromoted" | "slave" => Self::Unpromoted,
            _ => Self::Started,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_all_of_pacemakers_spellings() {
        for (text, millis) in [
            ("20", 20_000),
            ("1min", 60_000),
            ("5m", 300_000),
            ("100ms", 100),
            ("1.5 s", 1500),
            ("PT1M30S", 90_000),
        ] {
            assert_eq!(time(text), Some(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "-1", "soon", "P1M", "1e400", "99999999999999999999h"] {
            assert_eq!(time(text), None, "{text}");
        }
    }

    #[test]
    fn a_ban_outweighs_an_infinite_preference() {
        assert_eq!(score("+INFINITY"), score("99999999999"));
        assert_eq!(add(INFINITY, -INFINITY), -INFINITY);
        assert_eq!(add(INFINITY, -5), INFINITY);
        assert_eq!(add(100, -30), 70);
    }
}
