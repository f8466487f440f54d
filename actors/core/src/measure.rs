//! Measurements of constant size, for metrics and charts. No decision depends on them.

use std::{collections::VecDeque, time::Duration};

use crate::time::Timestamp;

/// The time that one point of a [`Trend`] covers.
pub const STEP: Duration = Duration::from_secs(5);
/// The points that a [`Trend`] keeps.
pub const POINTS: usize = 120;

/// The buckets of a [`Histogram`], without the last one, which has no upper bound.
const BOUNDS: usize = 11;

/// Counts durations in fixed buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram {
    /// Inclusive upper bounds, in milliseconds.
    bounds: &'static [u32; BOUNDS],
    counts: [u64; BOUNDS + 1],
    sum: Duration,
}

impl Histogram {
    /// For delays of up to ten seconds. Alert rules compare with 0.5 s and 1 s, so those are bounds.
    pub const DELAYS: Self = Self::new(&[1, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 10_000]);
    /// For outages of up to an hour.
    pub const OUTAGES: Self =
        Self::new(&[250, 500, 1000, 2000, 5000, 10_000, 30_000, 60_000, 300_000, 900_000, 3_600_000]);

    const fn new(bounds: &'static [u32; BOUNDS]) -> Self {
        Self { bounds, counts: [0; BOUNDS + 1], sum: Duration::ZERO }
    }

    pub fn record(&mut self, value: Duration) {
        let bucket = self.bounds.partition_point(|bound| Duration::from_millis((*bound).into()) < value);
        self.counts[bucket] += 1;
        self.sum = self.sum.saturating_add(value);
    }

    #[must_use]
    pub fn sum(&self) -> Duration {
        self.sum
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Each bucket's upper bound in seconds, and its own count: they are not cumulative.
    #[must_use]
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = self.bounds.iter().map(|bound| f64::from(*bound) / 1000.0);
        bounds.chain([f64::INFINITY]).zip(self.counts).collect()
    }
}

/// The largest value in each of the last [`POINTS`] steps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trend {
    /// Step numbers with their values, oldest first.
    steps: VecDeque<(u64, u64)>,
}

impl Trend {
    pub fn record(&mut self, value: u64, now: Timestamp) {
        let step = step_of(now);
        match self.steps.back_mut() {
            Some((last, largest)) if *last >= step => *largest = value.max(*largest),
            _ => {
                if self.steps.len() == POINTS {
                    self.steps.pop_front();
                }
                self.steps.push_back((step, value));
            }
        }
    }

    /// Exactly [`POINTS`] values, oldest first, ending with the current step; `None` for a step without a sample.
    #[must_use]
    pub fn points(&self, now: Timestamp) -> Vec<Option<u64>> {
        let mut points = vec![None; POINTS];
        for (step, value) in &self.steps {
            let age = usize::try_from(step_of(now).saturating_sub(*step)).unwrap_or(usize::MAX);
            if let Some(at) = (POINTS - 1).checked_sub(age) {
                points[at] = Some(*value);
            }
        }
        points
    }

    /// Whether none of its points has a value any more.
    #[must_use]
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.steps.back().is_none_or(|(last, _)| step_of(now).saturating_sub(*last) >= POINTS as u64)
    }
}

fn step_of(at: Timestamp) -> u64 {
    Duration::from_nanos(at.0).as_secs() / STEP.as_secs()
}

/// Measures how much later than its interval each heartbeat of one path arrives.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeartbeatDelay {
    /// The last arrival, and the interval then.
    last: Option<(Timestamp, Duration)>,
}

impl HeartbeatDelay {
    /// The delay of a heartbeat that arrives `now`. `None` for the first, and after an outage of the path: a delay
    /// of more than twice `detect`.
    pub fn heard(&mut self, interval: Duration, detect: Duration, now: Timestamp) -> Option<Duration> {
        let (last, earlier_interval) = self.last.replace((now, interval))?;
        // When the rate has changed, the heartbeat may have been due by either.
        let delay = now.since(last).saturating_sub(interval.max(earlier_interval));
        (delay <= detect.saturating_mul(2)).then_some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Timestamp {
        Timestamp(millis * 1_000_000)
    }

    #[test]
    fn a_bucket_includes_its_upper_bound() {
        let mut histogram = Histogram::DELAYS;
        for micros in [0, 1000, 1001, 500_000, 10_000_001] {
            histogram.record(Duration::from_micros(micros));
        }
        let used: Vec<_> = histogram.buckets().into_iter().filter(|(_, count)| *count > 0).collect();
        assert_eq!(used, [(0.001, 2), (0.005, 1), (0.5, 1), (f64::INFINITY, 1)]);
        assert_eq!((histogram.count(), histogram.sum()), (5, Duration::from_micros(10_502_002)));
    }

    #[test]
    fn a_trend_keeps_the_largest_value_of_each_step_and_shows_gaps() {
        let mut trend = Trend::default();
        for (value, millis) in [(3, 0), (9, 1000), (2, 4999), (1, 10_000)] {
            trend.record(value, at(millis));
        }
        assert_eq!(trend.points(at(15_000))[POINTS - 5..], [None, Some(9), None, Some(1), None]);
        assert!(!trend.has_expired(at(609_999)) && trend.points(at(609_999))[0] == Some(1));
        assert!(trend.has_expired(at(610_000)) && trend.points(at(610_000)) == [None; POINTS]);
        (0..1000).for_each(|step| trend.record(step, at(20_000 + step * 5000)));
        assert_eq!(trend.steps.len(), POINTS);
    }

    #[test]
    fn neither_an_outage_nor_a_change_of_rate_is_a_delay() {
        let mut path = HeartbeatDelay::default();
        let mut heard = |interval, millis| {
            let delay = path.heard(Duration::from_millis(interval), Duration::from_secs(1), at(millis));
            delay.map(|delay| delay.as_millis())
        };
        let delays = [heard(50, 0), heard(50, 40), heard(50, 790), heard(50, 5000)];
        assert_eq!(delays, [None, Some(0), Some(700), None]);
        assert_eq!([heard(400, 5400), heard(50, 5800), heard(50, 6200)], [Some(0), Some(0), Some(350)]);
    }
}
