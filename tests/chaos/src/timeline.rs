//! A history as one HTML page: steps, client results, owners and Tasuki's reports on a common time axis.

use std::ops::Range;

use maud::{DOCTYPE, Markup, html};

use crate::{
    checkers::{Finding, seconds},
    history::{Event, History, Millis, messages, presences, reports, requests},
    layout::Service,
    verdict::Verdict,
};

const MILLIS_PER_PIXEL: Millis = 125;
const STYLE: &str = "
body { font: 14px system-ui, sans-serif; margin: 1.5em; color: #222 }
.chart { overflow-x: auto; border: 1px solid #ccc }
.lane { display: flex; width: max-content; border-bottom: 1px solid #eee }
.lane b { position: sticky; left: 0; z-index: 1; width: 24em; padding: 0 .5em; background: #fafafa; font-weight: normal }
.lane b, .lane i { overflow: hidden; white-space: nowrap; text-overflow: ellipsis; line-height: 20px; font-size: 12px }
.lane div { position: relative }
.lane i { position: absolute; min-width: 3px; font-style: normal; text-indent: 3px; box-shadow: -1px 0 #fff }
.good { background: #a8dcb0 } .bad { background: #f19a93 } .warning { background: #f7d774 } .frozen { background: #b5d3f0 }
.step { background: #d5c4ee } .round { background: #e4e4e4 }
td { padding: .1em .6em; vertical-align: top } pre { margin: 0; white-space: pre-wrap }";

struct Lane {
    name: String,
    bars: Vec<Bar>,
}

struct Bar {
    span: Range<Millis>,
    class: &'static str,
    text: String,
}

impl Lane {
    /// A bar for each run of equal states. A state lasts until the next, and `None` has no bar.
    fn of_states(
        name: String,
        states: impl Iterator<Item = (Millis, Option<(&'static str, String)>)>,
        end: Millis,
    ) -> Self {
        let mut states: Vec<_> = states.collect();
        // A duration or a count in a sentence changes with every sample.
        let words = |state: &Option<(&'static str, String)>| {
            let is_count = |word: &&str| word.starts_with(|first: char| first.is_ascii_digit());
            state.as_ref().map(|(class, text)| {
                (*class, text.split(' ').filter(|word| !is_count(word)).collect::<String>())
            })
        };
        states.dedup_by(|next, last| words(&next.1) == words(&last.1));
        let ends: Vec<Millis> = states.iter().skip(1).map(|(at, _)| *at).chain([end]).collect();
        let bar = |((at, state), end): ((Millis, Option<_>), _)| {
            state.map(|(class, text)| Bar { span: at..end, class, text })
        };
        Self { name, bars: states.into_iter().zip(ends).filter_map(bar).collect() }
    }

    fn of_moments(name: &str, moments: impl Iterator<Item = (Millis, &'static str, String)>) -> Self {
        Self {
            name: name.to_owned(),
            bars: moments.map(|(at, class, text)| Bar { span: at..at + 750, class, text }).collect(),
        }
    }
}

#[must_use]
pub fn render(history: &History, verdict: &Verdict) -> String {
    let origin = history.rounds().next().map_or(0, |round| round.span().start);
    let pixels = |millis: Millis| millis / MILLIS_PER_PIXEL;
    let title = format!("{}, seed {}", history.plan.workload, history.plan.seed);
    let page = html! {
        (DOCTYPE) meta charset="utf-8"; title { (title) } style { (STYLE) }
        h1 { (title) }
        ul {
            @for finding in &verdict.new { li { b { "New: " } (finding) } }
            @for (finding, known) in &verdict.known { li title=(known.description) { "Known as " (known.name) ": " (finding) } }
            @for finding in &verdict.allowed { (allowed(finding)) }
        }
        div.chart {
            @for lane in lanes(history, verdict) {
                div.lane {
                    b title=(lane.name) { (lane.name) }
                    div style=(format!("width: {}px", pixels(history.end().saturating_sub(origin)) + 8)) {
                        @for Bar { span, class, text } in &lane.bars {
                            @let (left, width) = (pixels(span.start.saturating_sub(origin)), pixels(span.end - span.start));
                            i class=(class) style=(format!("left: {left}px; width: {width}px"))
                                title=(format!("{} to {}: {text}", seconds(span.start), seconds(span.end))) { (text) "\u{a0}" }
                        }
                    }
                }
            }
        }
        p { "Point at a bar for its times and its whole text. Blue parts are frozen." }
        h2 { "Plan" } pre { (history.plan) }
        h2 { "Commands" } (commands(history))
    };
    page.into_string()
}

fn allowed(finding: &Finding) -> Markup {
    html! {
        @if let Some(exception) = finding.allowed_by {
            li { "Allowed by " abbr title=(exception.sentence) { (exception.page) } ": " (finding) }
        }
    }
}

fn commands(history: &History) -> Markup {
    html! {
        table {
            @for entry in &history.entries {
                @if let Event::Output { machine, source, succeeded, text } = &entry.event {
                    tr {
                        td { (seconds(entry.at)) } td class=[(!succeeded).then_some("bad")] { (machine) }
                        td { details { summary { code { (source) } } pre { (text) } } }
                    }
                }
            }
        }
    }
}

fn lanes(history: &History, verdict: &Verdict) -> Vec<Lane> {
    let rounds = history.rounds().map(|round| {
        let text = format!("{}, from {}", round.number, seconds(round.span().start));
        Bar { span: round.span(), class: "round", text }
    });
    let new = verdict.new.iter().map(|finding| (finding.at, "bad", finding.to_string()));
    let known = verdict.known.iter().map(|(finding, _)| (finding.at, "warning", finding.to_string()));
    let mut lanes = vec![
        Lane { name: "round".to_owned(), bars: rounds.collect() },
        Lane::of_moments("findings", known.chain(new)),
    ];
    lanes.extend(step_lanes(history));
    lanes.extend(history.layout.services.iter().flat_map(|service| service_lanes(history, service)));
    lanes.extend(history.layout.servers.iter().map(|server| check_lane(history, server)));
    let incidents = reports(&history.entries).filter(|(_, report)| report.confirmed).map(|(at, report)| {
        let worst = report.incidents.iter().filter(|it| it.is_open()).min_by_key(|it| it.status != "down");
        (
            at,
            worst.map(|it| {
                (
                    if it.status == "down" { "bad" } else { "warning" },
                    format!("#{} {}: {}", it.id, it.status, it.text),
                )
            }),
        )
    });
    lanes.push(Lane::of_states("open incident".to_owned(), incidents, history.end()));
    let messages = messages(&history.entries).map(|(at, message)| {
        (
            at,
            if message.status == "resolved" { "good" } else { "bad" },
            format!("{}: {}", message.status, message.subject),
        )
    });
    lanes.push(Lane::of_moments("messages", messages));
    lanes
}

/// A lane for the first step of every round, one for the second, and so on.
fn step_lanes(history: &History) -> Vec<Lane> {
    let mut lanes: Vec<Lane> = Vec::new();
    for (round, steps) in history.rounds().skip(1).zip(&history.plan.rounds) {
        for entry in round.entries {
            let Event::StepBegan { step: index, machine } = &entry.event else { continue };
            let ended = round
                .entries
                .iter()
                .find(|it| matches!(it.event, Event::StepEnded { step } if step == *index));
            while lanes.len() <= *index {
                lanes.push(Lane { name: format!("step {}", lanes.len() + 1), bars: Vec::new() });
            }
            let step = &steps[*index];
            let text = format!("{} {} ({}, {machine})", step.action, step.how, step.group);
            lanes[*index].bars.push(Bar {
                span: entry.at..ended.map_or(history.end(), |it| it.at),
                class: "step",
                text,
            });
        }
    }
    lanes
}

/// The client's results, and a lane for each part on each server that has ever had it.
fn service_lanes(history: &History, service: &Service) -> Vec<Lane> {
    let (group, end) = (&service.group, history.end());
    let results = requests(&history.entries, group).map(|(at, succeeded)| {
        (at, Some(if succeeded { ("good", String::new()) } else { ("bad", "failing".to_owned()) }))
    });
    let mut lanes = vec![Lane::of_states(format!("{group}: client"), results, end)];
    for (part, server) in
        service.parts.iter().flat_map(|part| history.layout.servers.iter().map(move |it| (part, it)))
    {
        let states = presences(&history.entries).map(|(at, sightings)| {
            let seen = sightings
                .iter()
                .find(|seen| (&seen.group, &seen.part, &seen.server) == (group, part, server));
            // The start time separates a process from its successor.
            let text = |started: u64| if started == 0 { String::new() } else { format!("#{started}") };
            (at, seen.map(|seen| (if seen.frozen { "frozen" } else { "good" }, text(seen.started))))
        });
        lanes.push(Lane::of_states(format!("\u{2003}{server}: {part}"), states, end));
    }
    lanes.retain(|lane| !lane.bars.is_empty());
    lanes
}

fn check_lane(history: &History, server: &str) -> Lane {
    let states = history.entries.iter().filter_map(|entry| match &entry.event {
        Event::Report(report) if report.server == server => {
            let class = ["good", "warning"].get(report.check.0 as usize).copied().unwrap_or("bad");
            Some((entry.at, Some((class, report.check.1.clone()))))
        }
        Event::Power { machine, on: false } if machine == server => Some((entry.at, None)),
        _ => None,
    });
    Lane::of_states(format!("tasuki check on {server}"), states, history.end())
}
