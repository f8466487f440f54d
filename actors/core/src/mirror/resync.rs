//! Rate control for a resync. [`super::dirty_map::DirtyMap::next_run`] chooses the extents.
//!
//! A resync shares the disk and the link with the application. Its rate grows while the application's write
//! latency is about normal, and shrinks otherwise. It stays between the floor, which ensures that it
//! finishes, and the ceiling. Without application writes it runs at the ceiling, or unthrottled.

use std::time::Duration;

/// The most bytes that a resync reads and sends at a time.
pub const RUN: u64 = 1024 * 1024;

/// The factor by which write latency may exceed its baseline.
const MAX_SLOWDOWN: f64 = 2.0;
/// Write latency below this never counts as slow.
const MIN_SLOW_LATENCY: Duration = Duration::from_micros(200);
/// The lowest initial rate, in bytes per second. The initial rate is four times the floor if that is more.
const MIN_INITIAL_RATE: u64 = 64 * 1024 * 1024;
/// The highest weight of one sample in the moving averages.
const MAX_SAMPLE_WEIGHT: f64 = 0.2;

/// The measurements of one period.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    pub span: Duration,
    /// Bytes resynced.
    pub copied: u64,
    /// Application writes completed.
    pub writes: u64,
    /// Their mean latency; meaningless without writes.
    pub latency: Duration,
}

/// The rate controller of one resync.
#[derive(Clone, Debug)]
pub struct Pace {
    floor: u64,
    /// Zero means no limit.
    ceiling: u64,
    /// The current limit in bytes per second.
    limit: u64,
    /// The baseline write latency in seconds.
    baseline_latency: Option<f64>,
    /// The recent rate in bytes per second.
    rate: f64,
}

impl Pace {
    /// `floor` and `ceiling` are in bytes per second; a ceiling of zero means no limit. `usual` is the write
    /// latency before the resync, if measured.
    #[must_use]
    pub fn new(floor: u64, ceiling: u64, usual: Option<Duration>) -> Self {
        let floor = floor.max(1);
        let usual = usual.map(|usual| usual.as_secs_f64());
        let mut pace = Self { floor, ceiling, limit: 0, baseline_latency: usual, rate: 0.0 };
        pace.limit = pace.bounded(floor.saturating_mul(4).max(MIN_INITIAL_RATE));
        pace
    }

    /// Changes the floor and the ceiling of a running resync.
    pub fn set_bounds(&mut self, floor: u64, ceiling: u64) {
        if (floor.max(1), ceiling) != (self.floor, self.ceiling) {
            *self = Self {
                rate: self.rate,
                baseline_latency: self.baseline_latency,
                ..Self::new(floor, ceiling, None)
            };
        }
    }

    fn bounded(&self, rate: u64) -> u64 {
        let rate = rate.max(self.floor);
        if self.ceiling == 0 { rate } else { rate.min(self.ceiling) }
    }

    /// The current limit in bytes per second; `None` if unthrottled.
    #[must_use]
    pub fn allowed(&self) -> Option<u64> {
        (self.limit < u64::MAX).then_some(self.limit)
    }

    /// The pause before the next run, after `bytes` were processed in `took`.
    #[must_use]
    pub fn wait(&self, bytes: u64, took: Duration) -> Duration {
        let Some(allowed) = self.allowed() else { return Duration::ZERO };
        Duration::from_secs_f64(bytes as f64 / allowed as f64).saturating_sub(took)
    }

    /// Adjusts the limit. A few samples per second are enough.
    pub fn on(&mut self, sample: &Sample) {
        let span = sample.span.as_secs_f64();
        if span <= 0.0 {
            return;
        }
        let now = sample.copied as f64 / span;
        self.rate = if self.rate == 0.0 {
            now
        } else {
            self.rate * (1.0 - MAX_SAMPLE_WEIGHT) + now * MAX_SAMPLE_WEIGHT
        };
        if sample.writes == 0 {
            self.limit = if self.ceiling == 0 { u64::MAX } else { self.bounded(self.ceiling) };
            return;
        }
        let latency = sample.latency.as_secs_f64();
        let usual = *self.baseline_latency.get_or_insert(latency);
        // The baseline falls quickly and rises slowly.
        let weight = if latency < usual { MAX_SAMPLE_WEIGHT } else { MAX_SAMPLE_WEIGHT / 20.0 };
        self.baseline_latency = Some(usual * (1.0 - weight) + latency * weight);
        let slow = latency > (usual * MAX_SLOWDOWN).max(MIN_SLOW_LATENCY.as_secs_f64());
        let from = if self.limit == u64::MAX { now as u64 } else { self.limit };
        let next = if slow { from / 2 } else { from.saturating_add(from / 4) };
        self.limit = self.bounded(next.max(1));
    }

    /// The recent rate in bytes per second.
    #[must_use]
    pub fn rate(&self) -> u64 {
        self.rate as u64
    }

    /// The time for `bytes` at that rate; `None` until a rate is known.
    #[must_use]
    pub fn remaining(&self, bytes: u64) -> Option<Duration> {
        if bytes == 0 {
            return Some(Duration::ZERO);
        }
        let seconds = bytes as f64 / self.rate;
        (self.rate >= 1.0).then(|| Duration::from_secs(seconds.min(1e9) as u64 + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn sample(copied: u64, writes: u64, micros: u64) -> Sample {
        let latency = Duration::from_micros(micros);
        Sample { span: Duration::from_millis(100), copied, writes, latency }
    }

    #[test]
    fn without_writes_it_goes_as_fast_as_it_can_up_to_the_ceiling() {
        let mut free = Pace::new(10 * MIB, 0, None);
        free.on(&sample(50 * MIB, 0, 0));
        assert_eq!(free.allowed(), None);
        assert_eq!(free.wait(MIB, Duration::ZERO), Duration::ZERO);
        let mut bounded = Pace::new(10 * MIB, 30 * MIB, None);
        bounded.on(&sample(50 * MIB, 0, 0));
        assert_eq!(bounded.allowed(), Some(30 * MIB));
        assert_eq!(bounded.wait(30 * MIB, Duration::from_millis(400)), Duration::from_millis(600));
    }

    #[test]
    fn writes_that_become_slow_make_it_slower_down_to_the_floor_and_no_further() {
        let mut pace = Pace::new(10 * MIB, 0, Some(Duration::from_micros(500)));
        for _ in 0..30 {
            pace.on(&sample(8 * MIB, 100, 5_000));
        }
        assert_eq!(pace.allowed(), Some(10 * MIB));
    }

    #[test]
    fn writes_as_quick_as_usual_let_it_grow() {
        let mut pace = Pace::new(MIB, 0, Some(Duration::from_micros(500)));
        let first = pace.allowed().unwrap_or_default();
        pace.on(&sample(8 * MIB, 100, 600));
        assert!(pace.allowed().is_some_and(|now| now > first));
    }

    #[test]
    fn the_remaining_time_follows_the_rate() {
        let mut pace = Pace::new(MIB, 0, None);
        assert_eq!(pace.remaining(MIB), None);
        pace.on(&sample(10 * MIB, 0, 0));
        assert_eq!(pace.rate(), 100 * MIB);
        assert_eq!(pace.remaining(1000 * MIB), Some(Duration::from_secs(11)));
        assert_eq!(pace.remaining(0), Some(Duration::ZERO));
    }
}
