//! Statistics and formatting for measured durations, and seeded random numbers.

use std::{fmt, time::Duration};

/// Samples of one measurement.
#[derive(Clone, Debug, Default)]
pub struct Times(Vec<Duration>);

impl Times {
    /// Accepts samples in any order.
    #[must_use]
    pub fn new(mut times: Vec<Duration>) -> Self {
        times.sort();
        Self(times)
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The sample that `share` (0 to 1) of all samples do not exceed.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let last = self.0.len().checked_sub(1)?;
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::cast_precision_loss)]
        let at = (last as f64 * share).round() as usize;
        self.0.get(at.min(last)).copied()
    }

    #[must_use]
    pub fn median(&self) -> Option<Duration> {
        self.quantile(0.5)
    }
}

impl fmt::Display for Times {
    /// Minimum, median and maximum as three cells of a table.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cell = |share| self.quantile(share).map_or_else(|| "-".to_owned(), ms);
        write!(f, "{} | {} | {}", cell(0.0), cell(0.5), cell(1.0))
    }
}

/// Formats milliseconds with only the significant digits.
#[must_use]
pub fn ms(time: Duration) -> String {
    let ms = time.as_secs_f64() * 1e3;
    match ms {
        ms if ms < 10.0 => format!("{ms:.2}"),
        ms if ms < 100.0 => format!("{ms:.1}"),
        ms => format!("{ms:.0}"),
    }
}

/// Draws the same numbers for the same seed.
#[derive(Clone, Debug)]
pub struct Dice(pub u64);

impl Dice {
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb) % limit
    }
}

/// Chooses between the repetitions or bounds of CI, and those of `.ci/tests whole`, which sets `TASUKI_WHOLE`.
pub fn ci_or_whole<T>(ci: T, whole: T) -> T {
    if std::env::var_os("TASUKI_WHOLE").is_some() { whole } else { ci }
}

/// Asserts an upper bound on a time if `TASUKI_ASSERT_SPEED` is set, as by `.ci/tests whole`, and otherwise only
/// prints it, because a busy host can exceed any bound. A bound that a safety rule depends on needs a plain assertion.
#[track_caller]
pub fn assert_speed(what: &str, measured: Duration, limit: Duration) {
    let report = format!("{what}: {measured:?}, with a limit of {limit:?}");
    assert!(measured <= limit || std::env::var_os("TASUKI_ASSERT_SPEED").is_none(), "{report}");
    println!("{report}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_measurements_themselves() {
        let times = Times::new([5, 1, 3, 2, 4].map(Duration::from_millis).to_vec());
        assert_eq!(times.to_string(), "1.00 | 3.00 | 5.00");
        assert_eq!(times.quantile(0.99), Some(Duration::from_millis(5)));
        assert_eq!(Times::default().median(), None);
        assert_eq!(Times::default().to_string(), "- | - | -");
    }
}
