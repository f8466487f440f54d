//! Holds the values of one scrape, and writes them in Prometheus' text format.

use std::{borrow::Cow, fmt};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet, prometheus_text},
    metrics::MetricType,
    registry::Registry,
};
use tasuki_core::measure::Histogram;

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

type Labels = Vec<(&'static str, String)>;

/// A metric with all its series.
#[derive(Debug)]
pub struct Family<T> {
    /// Without the prefix `tasuki_`, and without a counter's `_total`.
    name: &'static str,
    help: &'static str,
    series: Vec<(Labels, T)>,
}

impl<T> Family<T> {
    pub fn add(&mut self, labels: &[(&'static str, &str)], value: impl Into<T>) {
        let labels = labels.iter().map(|(name, value)| (*name, (*value).to_owned()));
        self.series.push((labels.collect(), value.into()));
    }
}

impl Family<f64> {
    /// One series for each of `states`: 1 for `current`, 0 for the others.
    pub fn add_states(&mut self, labels: &[(&'static str, &str)], states: &[&str], current: &str) {
        debug_assert!(states.contains(&current), "{} has no state {current}", self.name);
        for state in states {
            self.add(&[labels, &[("state", *state)]].concat(), *state == current);
        }
    }
}

#[derive(Debug, Default)]
pub struct Exposition {
    gauges: Vec<Family<f64>>,
    counters: Vec<Family<u64>>,
    histograms: Vec<Family<Histogram>>,
}

impl Exposition {
    pub fn gauge(&mut self, name: &'static str, help: &'static str) -> &mut Family<f64> {
        new_family(&mut self.gauges, name, help)
    }

    pub fn counter(&mut self, name: &'static str, help: &'static str) -> &mut Family<u64> {
        new_family(&mut self.counters, name, help)
    }

    pub fn histogram(&mut self, name: &'static str, help: &'static str) -> &mut Family<Histogram> {
        new_family(&mut self.histograms, name, help)
    }

    /// Adds the labels `cluster` and `server` to every series.
    pub fn into_text(self, cluster: &str, server: &str) -> Result<String, fmt::Error> {
        let labels = [("cluster", cluster), ("server", server)];
        let labels = labels.map(|(name, value)| (Cow::Borrowed(name), Cow::Owned(value.to_owned())));
        let mut registry = Registry::with_prefix_and_labels("tasuki", labels.into_iter());
        registry.register_collector(Box::new(self));
        let mut text = String::new();
        prometheus_text::encode(&mut text, &registry)?;
        Ok(text)
    }
}

fn new_family<'a, T>(
    all: &'a mut Vec<Family<T>>,
    name: &'static str,
    help: &'static str,
) -> &'a mut Family<T> {
    let at = all.len();
    all.push(Family { name, help, series: Vec::new() });
    &mut all[at]
}

impl Collector for Exposition {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> fmt::Result {
        for family in &self.gauges {
            let mut metric = out.encode_descriptor(family.name, family.help, None, MetricType::Gauge)?;
            for (labels, value) in &family.series {
                metric.encode_family(labels)?.encode_gauge(value)?;
            }
        }
        for family in &self.counters {
            let mut metric = out.encode_descriptor(family.name, family.help, None, MetricType::Counter)?;
            for (labels, value) in &family.series {
                metric.encode_family(labels)?.encode_counter::<NoLabelSet, u64, u64>(value, None)?;
            }
        }
        for family in &self.histograms {
            let mut metric = out.encode_descriptor(family.name, family.help, None, MetricType::Histogram)?;
            for (labels, value) in &family.series {
                let (sum, buckets) = (value.sum().as_secs_f64(), value.buckets());
                let mut series = metric.encode_family(labels)?;
                series.encode_histogram::<NoLabelSet>(sum, value.count(), &buckets, None)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_name_cannot_leave_its_label() {
        let mut exposition = Exposition::default();
        exposition.counter("moves", "Moves.").add(&[("group", "a\"} 1\nb\\")], 2_u64);
        let text = exposition.into_text("c\"", "s\n").unwrap();
        let expected = r#"tasuki_moves_total{cluster="c\"",server="s\n",group="a\"} 1\nb\\"} 2"#;
        assert_eq!(text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>(), [expected]);
    }
}
