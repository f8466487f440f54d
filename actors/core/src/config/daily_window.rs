//! A span of time that recurs every day, such as `22:00-04:00 +09:00`.
//!
//! A window names its offset from UTC. The servers' own time zones may differ, so a window in local time would move
//! with the leader.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::time::WallTime;

const MINUTES_PER_DAY: u16 = 24 * 60;
const MINUTE_MS: u64 = 60_000;
/// No time zone is further from UTC.
const MAX_OFFSET_MINUTES: u16 = 14 * 60;

/// It includes its start and excludes its end. If the end is the earlier time, the window spans midnight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DailyWindow {
    /// Minutes after local midnight.
    start: u16,
    /// Minutes after local midnight, up to a whole day.
    end: u16,
    /// Minutes ahead of UTC.
    offset: i32,
}

/// Why a text is not a [`DailyWindow`]. The message is the remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WindowError {
    #[error("write the start and the end as HH:MM-HH:MM, on a 24-hour clock")]
    Times,
    #[error("end it with `UTC`, or with an offset such as `+09:00`; names of time zones are not supported")]
    Zone,
    #[error("let it end at another time than it starts, or remove it to allow the whole day")]
    Empty,
}

impl DailyWindow {
    #[must_use]
    pub fn contains(self, time: WallTime) -> bool {
        self.minutes_since_start(time) < (self.end + MINUTES_PER_DAY - self.start) % MINUTES_PER_DAY
    }

    /// When the window next opens after `time`.
    #[must_use]
    pub fn next_start(self, time: WallTime) -> WallTime {
        let minutes = u64::from(MINUTES_PER_DAY - self.minutes_since_start(time));
        WallTime((time.0 / MINUTE_MS + minutes).saturating_mul(MINUTE_MS))
    }

    fn minutes_since_start(self, time: WallTime) -> u16 {
        let local = i128::from(time.0 / MINUTE_MS) + i128::from(self.offset);
        let since = (local - i128::from(self.start)).rem_euclid(MINUTES_PER_DAY.into());
        u16::try_from(since).unwrap_or_default()
    }
}

/// The minutes of `HH:MM`, up to `24:00`.
fn minutes(text: &str) -> Option<u16> {
    let number = |digits: &str| {
        let is_two_digits = digits.len() == 2 && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse::<u16>().ok().filter(|_| is_two_digits)
    };
    let (hour, minute) = text.split_once(':')?;
    let total = number(hour)? * 60 + number(minute).filter(|minute| *minute < 60)?;
    (total <= MINUTES_PER_DAY).then_some(total)
}

fn offset(zone: &str) -> Option<i32> {
    let distance = |text| minutes(text).filter(|minutes| *minutes <= MAX_OFFSET_MINUTES).map(i32::from);
    match zone.split_at_checked(1)? {
        ("+", ahead) => distance(ahead),
        ("-", behind) => distance(behind).map(|minutes| -minutes),
        _ => (zone == "UTC").then_some(0),
    }
}

impl FromStr for DailyWindow {
    type Err = WindowError;

    fn from_str(text: &str) -> Result<Self, WindowError> {
        let (times, zone) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
        let (start, end) = times.split_once('-').ok_or(WindowError::Times)?;
        let start = minutes(start).filter(|start| *start < MINUTES_PER_DAY).ok_or(WindowError::Times)?;
        let end = minutes(end).ok_or(WindowError::Times)?;
        let offset = offset(zone.trim()).ok_or(WindowError::Zone)?;
        if start == end % MINUTES_PER_DAY {
            return Err(WindowError::Empty);
        }
        Ok(Self { start, end, offset })
    }
}

impl fmt::Display for DailyWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clock = |minutes: u32| format!("{:02}:{:02}", minutes / 60, minutes % 60);
        write!(f, "{}-{} ", clock(self.start.into()), clock(self.end.into()))?;
        match self.offset {
            0 => f.write_str("UTC"),
            1.. => write!(f, "+{}", clock(self.offset.unsigned_abs())),
            _ => write!(f, "-{}", clock(self.offset.unsigned_abs())),
        }
    }
}

impl TryFrom<String> for DailyWindow {
    type Error = WindowError;

    fn try_from(text: String) -> Result<Self, WindowError> {
        text.parse()
    }
}

impl From<DailyWindow> for String {
    fn from(window: DailyWindow) -> Self {
        window.to_string()
    }
}
