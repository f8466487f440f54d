//! A stub for the library of this name, which openraft uses to record its batch sizes.
//!
//! On first use the real library allocates 26 MB of tables for sixteen scales, of which openraft uses one.
//! The counts cannot be read, because openraft's `runtime-stats` feature is off. So this stub records
//! nothing, and has only the interface that openraft needs without that feature.

use std::{fmt, marker::PhantomData};

/// A histogram that records nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    #[must_use]
    pub fn new() -> Self {
        Self(PhantomData)
    }

    /// Discards the value.
    pub fn record(&mut self, _value: u64) {}

    /// Discards the value.
    pub fn record_n(&mut self, _value: u64, _times: u64) {}

    /// Always the default statistics.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// Percentiles of the recorded values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not counted")
    }
}

/// A chart that draws nothing.
#[derive(Clone, Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    #[must_use]
    pub fn new() -> Self {
        Self
    }

    /// Discards the series.
    #[must_use]
    pub fn add(self, _name: &str, _series: Histogram) -> Self {
        self
    }
}
