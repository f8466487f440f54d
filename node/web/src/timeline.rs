//! The timeline: a lane for each group, with its measured outages.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use maud::{Markup, html};
use tasuki_core::{
    ids::GroupName,
    incidents::{Outage, span_in},
    internal::verdict::is_web_manager,
    time::WallTime,
};

use crate::{
    language::{msg, t},
    page::{at, group_link},
};

const HOUR_MS: u64 = 3_600_000;
/// The periods on offer: the value of `period` in the query, its label, and its length in milliseconds.
pub const PERIODS: [(&str, &str, u64); 4] = [
    ("1h", msg!("1 hour"), HOUR_MS),
    ("1d", msg!("24 hours"), 24 * HOUR_MS),
    ("7d", msg!("7 days"), 7 * 24 * HOUR_MS),
    ("30d", msg!("30 days"), 30 * 24 * HOUR_MS),
];
/// A lane's resolution. It bounds the number of marks, and how often an open page is redrawn.
const STEPS: u64 = 200;

/// The time that the lanes cover.
#[derive(Clone, Copy)]
pub struct Window {
    from: WallTime,
    length_ms: u64,
    now: WallTime,
}

impl Window {
    /// The last `length_ms`.
    pub fn last(length_ms: u64, now: WallTime) -> Self {
        let until = now.0.next_multiple_of((length_ms / STEPS).max(1));
        Self { from: WallTime(until.saturating_sub(length_ms)), length_ms, now }
    }

    /// The shortest period on offer that shows the newest unplanned outage, or else a day.
    pub fn fitting(outages: &[&Outage], now: WallTime) -> Self {
        let newest = outages.iter().filter(|one| one.incident.is_some()).map(|one| one.since).max();
        let age = newest.map_or(u64::MAX, |since| now.0.saturating_sub(since.0));
        let length = PERIODS.iter().map(|(.., length)| *length).find(|length| age < *length);
        Self::last(length.unwrap_or(24 * HOUR_MS), now)
    }

    /// From the first of these outages to the end of the last, with a margin.
    pub fn around(outages: &[&Outage], now: WallTime) -> Self {
        let from = outages.iter().map(|one| one.since).min().unwrap_or(now).0;
        let until = outages.iter().map(|one| one.until.unwrap_or(now)).max().unwrap_or(now).0;
        let length = until.saturating_sub(from);
        let margin = (length / 10).max(1000);
        let end_margin = margin.min(now.0.saturating_sub(until));
        Self { from: WallTime(from.saturating_sub(margin)), length_ms: margin + length + end_margin, now }
    }

    pub fn length_ms(self) -> u64 {
        self.length_ms
    }

    /// The step in which a time falls. Other servers' clocks may put it outside the window.
    fn step(self, at: WallTime) -> u64 {
        (at.0.saturating_sub(self.from.0).saturating_mul(STEPS) / self.length_ms.max(1)).min(STEPS - 1)
    }
}

/// At most `most` lanes: first the groups with the longest unplanned outages, then the rest of `groups`. The web
/// manager's comes last.
pub fn timeline<'a>(
    groups: impl Iterator<Item = &'a GroupName>,
    outages: &[&'a Outage],
    window: Window,
    most: usize,
) -> Markup {
    let mut lanes: BTreeMap<&GroupName, Vec<&Outage>> = groups.map(|group| (group, Vec::new())).collect();
    for outage in outages.iter().filter(|one| one.until.is_none_or(|until| until >= window.from)) {
        lanes.entry(&outage.group).or_default().push(outage);
    }
    let mut lanes: Vec<_> = lanes.into_iter().collect();
    lanes.sort_by_cached_key(|(group, outages)| {
        (is_web_manager(group.as_str()), Reverse(total(outages, true, window.now).1), outages.is_empty())
    });
    let until = WallTime(window.from.0 + window.length_ms);
    html! {
        div.timeline {
            ul { @for (group, outages) in lanes.iter().take(most) { (lane(group, outages, window)) } }
            p.axis { span { (at(window.from)) span { @if until >= window.now { (t!("now")) } @else { (at(until)) } } } }
            p.legend {
                span { svg aria-hidden="true" { rect.outage x="3" width="6" height="16" {} } (t!("outage")) }
                span { svg aria-hidden="true" { rect.planned x="3" y="4" width="6" height="8" {} } (t!("planned interruption")) }
                @if lanes.len() > most { span { (t!("Groups not shown: {count}", count = lanes.len() - most)) } }
            }
        }
    }
}

/// The number and the total length of the unplanned, or of the planned, outages.
fn total(outages: &[&Outage], unplanned: bool, now: WallTime) -> (usize, Duration) {
    let chosen = outages.iter().filter(|one| one.incident.is_some() == unplanned);
    (chosen.clone().count(), chosen.map(|one| one.length(now)).sum())
}

fn lane(group: &GroupName, outages: &[&Outage], window: Window) -> Markup {
    let now = window.now;
    let length = |length: Duration| span_in(tasuki_app::wording::current(), length);
    // Outages that fall in the same steps share a mark. Unplanned ones are drawn last, on top.
    let mut marks: BTreeMap<(bool, u64, u64), Vec<&Outage>> = BTreeMap::new();
    for one in outages {
        let (first, last) = (window.step(one.since), window.step(one.until.unwrap_or(now)));
        marks.entry((one.incident.is_some(), first, last.max(first))).or_default().push(one);
    }
    let percent = |steps: u64| format!("{}%", steps as f64 * 100.0 / STEPS as f64);
    let ((count, down), (planned, paused)) = (total(outages, true, now), total(outages, false, now));
    html! {
        li {
            (group_link(group))
            svg height="20" aria-hidden="true" { @for ((unplanned, first, last), outages) in &marks {
                @let (class, y, height) = if *unplanned { ("outage", 0, 20) } else { ("planned", 5, 10) };
                rect class=(class) x=(percent(*first)) y=(y) width=(percent(last - first + 1)) height=(height) {
                    title { (outages[0].since) " · " (length(total(outages, *unplanned, now).1)) }
                }
            } }
            span {
                @if count == 1 { strong { (t!("1 outage, {length}", length = length(down))) } " " }
                @if count > 1 { strong { (t!("{count} outages, {length}", count, length = length(down))) } " " }
                @if planned > 0 { small { (t!("{planned} planned, {length}", planned, length = length(paused))) } }
                @if outages.is_empty() { small { (t!("no outage recorded")) } }
            }
        }
    }
}
