//! Measures contenders in interleaved rounds, so that a slow phase of the host affects them all.

use std::{fmt, io};

pub const ROUNDS: usize = 5;

/// Shown as the median, and half of the range as a share of it.
pub struct Rate {
    pub median: f64,
    range: f64,
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0} ±{:.0} %", self.median, 50.0 * self.range / self.median)
    }
}

pub fn interleaved<T>(
    contenders: &[T],
    mut measure: impl FnMut(&T) -> io::Result<f64>,
) -> io::Result<Vec<Rate>> {
    let mut samples = vec![[0.0; ROUNDS]; contenders.len()];
    for round in 0..ROUNDS {
        for (contender, rates) in contenders.iter().zip(&mut samples) {
            rates[round] = measure(contender)?;
        }
    }
    let summary = |mut rates: [f64; ROUNDS]| {
        rates.sort_by(f64::total_cmp);
        Rate { median: rates[ROUNDS / 2], range: rates[ROUNDS - 1] - rates[0] }
    };
    Ok(samples.into_iter().map(summary).collect())
}
