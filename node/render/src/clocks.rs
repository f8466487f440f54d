//! Renders the servers' clock offsets.

use std::time::Duration;

use tasuki_app::clocks::ServerClock;

use super::format_duration;
use crate::table::{Cell, Style, table};

/// The offset, in microseconds, from which the logs of two servers are hard to correlate.
const LARGE_OFFSET_US: u64 = 500_000;

/// Renders one row per server.
#[must_use]
pub fn clocks(clocks: &[ServerClock], color: bool) -> String {
    let row = |clock: &ServerClock| -> Vec<Cell> {
        let far = clock.ahead_us.unsigned_abs() > LARGE_OFFSET_US.saturating_add(clock.error_us);
        let offset = match clock {
            ServerClock { problem, .. } if !problem.is_empty() => {
                Cell::new(format!("unknown: {problem}"), Style::Dim)
            }
            ServerClock { reference: true, .. } => "reference".into(),
            _ => {
                let direction = if clock.ahead_us < 0 { "behind" } else { "ahead" };
                let by = Duration::from_micros(clock.ahead_us.unsigned_abs());
                let error = Duration::from_micros(clock.error_us);
                Cell::new(
                    format!("{by:.1?} {direction}, ± {error:.1?}"),
                    if far { Style::Warn } else { Style::Plain },
                )
            }
        };
        let kept = match (clock.kept_by.as_str(), clock.problem.is_empty()) {
            ("", true) => Cell::new("nothing", Style::Warn),
            _ if !clock.follows.is_empty() => match clock.right_in_s {
                0 => format!("Tasuki, following {}", clock.follows).into(),
                left => format!("Tasuki, following {}: in sync in {}", clock.follows, format_duration(left))
                    .into(),
            },
            (time_service, _) => time_service.into(),
        };
        vec![clock.server.as_str().into(), offset, kept]
    };
    let rows: Vec<Vec<Cell>> = clocks.iter().map(row).collect();
    table(&["SERVER", "CLOCK", "SYNCHRONISED BY"], &rows, color)
}
