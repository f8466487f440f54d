//! Small charts of the last minutes: heartbeat delay and mirror lag, as the answering server measured them.

use std::{cmp::Reverse, fmt::Write as _};

use maud::{Markup, html};
use tasuki_app::trends::{POINTS, STEP, Trends};
use tasuki_core::ids::ServerName;
use tasuki_render::mirror::bytes;

use crate::language::t;

/// The most charts of one kind. Those with the highest peaks are shown.
const MAX_CHARTS: usize = 6;
/// The height of the plot, in SVG units.
const HEIGHT: u128 = 40;

struct Series<'a> {
    title: &'static str,
    subject: String,
    /// Oldest first; `None` leaves a gap.
    values: &'a [Option<u64>],
    /// The top of the scale is at least this, so that noise looks small.
    least_scale: u64,
    unit: fn(u64) -> String,
}

/// The charts about one peer, or about all.
pub fn charts(trends: &Trends, here: &ServerName, peer: Option<&ServerName>) -> Markup {
    let is_shown = |other: &ServerName| peer.is_none_or(|peer| peer == other);
    let delays = trends.heartbeat_delay.iter().filter(|one| is_shown(&one.peer)).map(|one| Series {
        title: t!("Heartbeat delay"),
        subject: format!("{} · {}", one.peer, one.path),
        values: &one.micros,
        least_scale: 5000,
        unit: milliseconds,
    });
    let lags = trends.mirror_lag.iter().filter(|one| is_shown(&one.peer)).map(|one| Series {
        title: t!("Mirror lag"),
        subject: format!("{} · {}", one.volume, one.peer),
        values: &one.bytes,
        least_scale: 1 << 20,
        unit: bytes,
    });
    let all: Vec<Series<'_>> = highest(delays.collect()).into_iter().chain(highest(lags.collect())).collect();
    let minutes = STEP.as_secs() * POINTS as u64 / 60;
    html! {
        @if !all.is_empty() {
            h2 { (t!("The last {minutes} minutes, measured by {here}", minutes, here)) }
            div.charts { @for series in &all { (series.chart()) } }
        }
    }
}

/// Keeps the order, so that charts do not jump around in an open page.
fn highest(all: Vec<Series<'_>>) -> Vec<Series<'_>> {
    let mut all: Vec<_> = all.into_iter().enumerate().collect();
    all.sort_by_key(|(_, series)| Reverse(series.peak()));
    all.truncate(MAX_CHARTS);
    all.sort_by_key(|(index, _)| *index);
    all.into_iter().map(|(_, series)| series).collect()
}

pub fn milliseconds(micros: u64) -> String {
    format!("{}.{:02} ms", micros / 1000, micros % 1000 / 10)
}

impl Series<'_> {
    fn peak(&self) -> Option<u64> {
        self.values.iter().flatten().copied().max()
    }

    fn chart(&self) -> Markup {
        // The current step may not have a sample yet.
        let latest = self.values.iter().rev().take(2).flatten().next().copied();
        let missing = if self.peak().is_some() { t!("no current value") } else { t!("no data") };
        let text = |value: Option<u64>| value.map_or_else(|| missing.to_owned(), self.unit);
        html! {
            figure {
                figcaption { small { (self.title) } " " (self.subject) }
                p { strong { (text(latest)) } " " small { (t!("peak {peak}", peak = text(self.peak()))) } }
                svg viewBox={ "0 0 " (POINTS - 1) " " (HEIGHT) } preserveAspectRatio="none" aria-hidden="true" {
                    path d=(self.line()) {}
                }
            }
        }
    }

    /// The SVG path. `h0` makes a lone sample visible.
    fn line(&self) -> String {
        let scale = u128::from(self.peak().unwrap_or_default().max(self.least_scale));
        let (mut path, mut is_drawing) = (String::new(), false);
        for (x, value) in self.values.iter().enumerate() {
            if let Some(value) = value {
                let y = HEIGHT - u128::from(*value) * HEIGHT / scale;
                let _ = if is_drawing { write!(path, "L{x} {y}") } else { write!(path, "M{x} {y}h0") };
            }
            is_drawing = value.is_some();
        }
        path
    }
}

#[cfg(test)]
mod tests {
    use tasuki_app::trends::{HeartbeatTrend, MirrorTrend};

    use super::*;

    #[test]
    fn a_chart_has_gaps_where_nothing_was_measured_and_names_stay_text() {
        let lag = MirrorTrend {
            volume: "<md>".into(),
            peer: "lala".into(),
            bytes: vec![Some(0), Some(u64::MAX), None, Some(u64::MAX / 2 + 1), None, None],
        };
        let trends = Trends { mirror_lag: vec![lag], ..Trends::default() };
        let chart = charts(&trends, &"kiki".into(), None).into_string();
        assert!(chart.contains("d=\"M0 40h0L1 0M3 20h0\""), "{chart}");
        assert!(chart.contains("&lt;md&gt; · lala") && chart.contains("<strong>no current value"), "{chart}");
        assert_eq!(charts(&trends, &"kiki".into(), Some(&"mimi".into())).into_string(), "");
    }

    #[test]
    fn a_large_cluster_shows_the_longest_delays() {
        let trend = |number: u64| HeartbeatTrend {
            peer: ServerName::new(format!("s{number:02}")),
            path: "public".into(),
            micros: vec![Some(if number == 20 { 90_000 } else { 100 })],
        };
        let trends = Trends { heartbeat_delay: (0..31).map(trend).collect(), ..Trends::default() };
        let chart = charts(&trends, &"kiki".into(), None).into_string();
        assert_eq!(chart.matches("<figure>").count(), MAX_CHARTS);
        assert!(chart.contains("s20 · public") && chart.contains("90.00 ms"), "{chart}");
    }
}
