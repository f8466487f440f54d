//! Time values. This crate never reads a clock.

use std::{fmt, ops, time::Duration};

use serde::{Deserialize, Serialize};

/// Nanoseconds of one server's boot clock (`CLOCK_BOOTTIME`). Comparable only on that server and
/// within one boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The time from `earlier` to `self`; zero when `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The time `span` before `self`, or the clock's zero.
    #[must_use]
    pub fn before(self, span: Duration) -> Timestamp {
        Timestamp(self.0.saturating_sub(nanos(span)))
    }

    /// The last multiple of `step` that is not later.
    #[must_use]
    pub fn rounded_down(self, step: Duration) -> Timestamp {
        Timestamp(self.0 - self.0 % nanos(step).max(1))
    }
}

impl ops::Add<Duration> for Timestamp {
    type Output = Timestamp;
    fn add(self, span: Duration) -> Timestamp {
        Timestamp(self.0.saturating_add(nanos(span)))
    }
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

/// Milliseconds since 1970. Besides display, some decisions depend on it: token expiry, the end of standby
/// and of a monitor's suspension, certificate renewal and the recovery epoch floor. Leases never do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WallTime(pub u64);

impl WallTime {
    /// Midnight UTC of a Gregorian date.
    #[must_use]
    pub fn of_date(year: u64, month: u64, day: u64) -> Self {
        // The inverse of the algorithm in `Display`. Years begin in March, so that a leap day is the last.
        let year = year - u64::from(month <= 2);
        let (era, of_era) = (year / 400, year % 400);
        let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day.saturating_sub(1);
        let days = era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year;
        Self(days.saturating_sub(719_468) * 86_400_000)
    }

    /// The date, as `2026-11-22`.
    #[must_use]
    pub fn date(self) -> String {
        self.to_string().split('T').next().unwrap_or_default().to_owned()
    }

    /// Whether two clocks differ enough for a warning.
    #[must_use]
    pub fn disagrees(self, other: Self) -> bool {
        self.0.abs_diff(other.0) >= 60_000
    }
}

impl fmt::Display for WallTime {
    /// `2026-11-22T01:02:03.004Z`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (days, ms) = (self.0 / 86_400_000, self.0 % 86_400_000);
        // Howard Hinnant's days-to-civil algorithm (public domain), for days since 1970-01-01.
        let z = i64::try_from(days).unwrap_or(0) + 719_468;
        let era = z.div_euclid(146_097);
        let doe = z.rem_euclid(146_097);
        let yoe = (doe - doe / 1460 + doe / 36_524 - doe / 146_096) / 365;
        let doy = doe - (365 * yoe + yoe / 4 - yoe / 100);
        let mp = (5 * doy + 2) / 153;
        let (day, month) = (doy - (153 * mp + 2) / 5 + 1, if mp < 10 { mp + 3 } else { mp - 9 });
        let year = yoe + era * 400 + i64::from(month <= 2);
        write!(
            f,
            "{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}.{:03}Z",
            ms / 3_600_000,
            ms / 60_000 % 60,
            ms / 1000 % 60,
            ms % 1000
        )
    }
}

/// Serialises a [`Duration`] as whole milliseconds.
pub mod millis {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// # Errors
    /// Only the serializer's own.
    pub fn serialize<S: Serializer>(span: &Duration, to: S) -> Result<S::Ok, S::Error> {
        u64::try_from(span.as_millis()).unwrap_or(u64::MAX).serialize(to)
    }

    /// # Errors
    /// Only the deserializer's own.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        Ok(Duration::from_millis(u64::deserialize(from)?))
    }

    /// The same for an `Option`.
    pub(crate) mod optional {
        use super::{Deserialize, Deserializer, Duration, Serialize, Serializer};

        pub(crate) fn serialize<S: Serializer>(span: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
            span.map(|span| u64::try_from(span.as_millis()).unwrap_or(u64::MAX)).serialize(to)
        }

        pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
            Ok(Option::deserialize(from)?.map(Duration::from_millis))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_time_reads_as_a_date() {
        assert_eq!(WallTime(0).to_string(), "1970-01-01T00:00:00.000Z");
        assert_eq!(WallTime(951_827_696_789).to_string(), "2000-02-29T12:34:56.789Z");
        for (year, month, day) in [(1970, 1, 1), (2000, 2, 29), (2027, 12, 24), (2100, 3, 1), (9999, 12, 31)]
        {
            let date = WallTime::of_date(year, month, day).to_string();
            assert_eq!(date, format!("{year:04}-{month:02}-{day:02}T00:00:00.000Z"));
        }
    }

    #[test]
    fn clocks_agree_within_a_minute() {
        let noon = WallTime(43_200_000);
        for (other, disagrees) in [(0, true), (43_140_000, true), (43_140_001, false), (43_260_000, true)] {
            assert_eq!(
                (noon.disagrees(WallTime(other)), WallTime(other).disagrees(noon)),
                (disagrees, disagrees)
            );
        }
    }

    #[test]
    fn spans_saturate() {
        assert_eq!(Timestamp(5).since(Timestamp(9)), Duration::ZERO);
        assert_eq!(Timestamp(5).before(Duration::from_nanos(9)), Timestamp(0));
    }
}
