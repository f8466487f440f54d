//! Formats times for people: in UTC, or in the machine's time zone after `--local-time`.

use std::sync::atomic::{AtomicBool, Ordering};

use chrono::{DateTime, Local, TimeZone};
use tasuki_core::time::WallTime;

/// One setting for the process, because a command prints for one person. A node never sets it.
static IS_LOCAL: AtomicBool = AtomicBool::new(false);

pub fn show_local_times() {
    IS_LOCAL.store(true, Ordering::Relaxed);
}

/// `2026-11-22T01:02:03.004Z`, or `2026-11-22T10:02:03.004+09:00`. `--since` accepts both.
#[must_use]
pub fn time_text(at: WallTime) -> String {
    let local = IS_LOCAL.load(Ordering::Relaxed).then(|| in_zone(at, &Local));
    local.flatten().unwrap_or_else(|| at.to_string())
}

/// Like [`time_text`], without the milliseconds: `2026-11-22 01:02:03Z`.
pub(crate) fn time_in_seconds(at: WallTime) -> String {
    let text = time_text(at).replace('T', " ");
    let Some((seconds, rest)) = text.split_once('.') else { return text };
    format!("{seconds}{}", rest.trim_start_matches(|c: char| c.is_ascii_digit()))
}

fn in_zone(at: WallTime, zone: &impl TimeZone) -> Option<String> {
    let time = DateTime::from_timestamp_millis(at.0.try_into().ok()?)?.with_timezone(zone);
    Some(time.to_rfc3339_opts(chrono::SecondsFormat::Millis, false))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use chrono::FixedOffset;

    use super::*;
    use crate::spans::since;

    #[test]
    fn a_local_time_has_its_offset_and_can_be_typed_again() {
        let at = WallTime(1_795_309_323_004);
        let local = in_zone(at, &FixedOffset::west_opt(3 * 3600 + 1800).unwrap()).unwrap();
        assert_eq!(local, "2026-11-21T21:32:03.004-03:30");
        assert_eq!(since(&local).unwrap().begins(WallTime(at.0 + 1000)), at);
        assert_eq!(time_in_seconds(at), "2026-11-22 01:02:03Z");
    }
}
