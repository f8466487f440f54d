//! A drill's report as one HTML file, without scripts or external resources.

use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::{
    report::{Lane, Outcome, Report, Tone},
    text::{self, seconds},
};

const STYLE: &str = "\
:root{color-scheme:light dark;--up:#2e8b57;--changing:#d99a00;--down:#d03b3b;--line:#8885}\
body{font:15px/1.5 system-ui,sans-serif;max-width:52rem;margin:2rem auto;padding:0 1rem;overflow-wrap:anywhere}\
h1{font-size:1.5rem;border-left:.4rem solid var(--down);padding-left:.7rem}h1.passed{border-color:var(--up)}\
h2{font-size:1.1rem;margin-top:1.8rem}table{border-collapse:collapse}\
th,td{text-align:left;vertical-align:top;padding:.25rem 1.5rem .25rem 0;border-bottom:1px solid var(--line)}\
th,td.time{white-space:nowrap}td.time{text-align:right;font-variant-numeric:tabular-nums}\
.results tr:first-child td{font-weight:700}.note{opacity:.75}\
svg{width:100%}svg text{fill:currentColor;font-size:13px}svg line{stroke:var(--line)}\
svg line.fault{stroke:currentColor;stroke-dasharray:3 3}\
.up{fill:var(--up)}.changing{fill:var(--changing)}.down{fill:var(--down)}";

/// The timeline's geometry, in its own units.
const WIDTH: u64 = 800;
const LABEL_WIDTH: u64 = 130;
const PLOT_WIDTH: u64 = 650;
const LANE_HEIGHT: u64 = 26;
const MAX_LANES: usize = 12;
const MAX_LABEL_CHARS: usize = 16;

/// A bar of the timeline: from, to, its colour and its tooltip.
type Bar = (u64, u64, Tone, String);

pub(super) fn page(report: &Report) -> String {
    let headline = text::headline(report);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (headline) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                h1.passed[report.outcome == Outcome::Passed] { (headline) }
                p.note { (report.started_at.to_string()) ", revision " (report.id.to_string()) }
                table.results {
                    @for (label, value) in text::results(report) { tr { th { (label) } td { (value) } } }
                }
                @for note in &report.notes { p.note { (note) } }
                @if !report.left_to_do.is_empty() {
                    h2 { "Left to do" }
                    ul { @for left in &report.left_to_do { li { (left) } } }
                }
                h2 { "Timeline" }
                (timeline(report))
                p.note {
                    "Green is up, amber starting or stopping, red down; the dashed line is the drill's beginning. "
                    "Servers and groups are shown as the cluster saw them."
                }
                table {
                    @for event in &report.events { tr { td.time { (seconds(event.at_ms)) } td { (event.text) } } }
                }
                h2 { "Plan" }
                @for line in text::fault(&report.plan) { p { (line) } }
                table {
                    tr { @for title in text::GROUP_HEADING { th { (title.to_lowercase()) } } }
                    @for row in text::group_rows(&report.plan) { tr { @for cell in row { td { (cell) } } } }
                }
            }
        }
    };
    page.into_string()
}

fn timeline(report: &Report) -> Markup {
    let (lanes, length) = (lanes(report), report.length_ms.max(1));
    let x = |ms: u64| LABEL_WIDTH + ms.min(length) * PLOT_WIDTH / length;
    let bottom = LANE_HEIGHT * u64::try_from(lanes.len()).unwrap_or_default();
    let step = [1, 2, 5, 10, 30, 60, 300].into_iter().find(|step| length / 1000 / step < 10).unwrap_or(1200);
    let ticks = (0..=length / 1000 / step).map(|index| index * step);
    let fault = report.events.iter().find(|event| event.lane == Lane::Drill);
    html! {
        svg viewBox=(format!("0 0 {WIDTH} {}", bottom + 20)) role="img" aria-label="Timeline of the drill" {
            @for second in ticks {
                line x1=(x(second * 1000)) x2=(x(second * 1000)) y1="0" y2=(bottom) {}
                text x=(x(second * 1000)) y=(bottom + 15) text-anchor="middle" { (second) " s" }
            }
            @for (row, (label, bars)) in (0_u64..).zip(&lanes) {
                text x="0" y=(row * LANE_HEIGHT + 17) { (label.chars().take(MAX_LABEL_CHARS).collect::<String>()) }
                @for (from, to, tone, tooltip) in bars {
                    rect class=(class(*tone)) x=(x(*from)) y=(row * LANE_HEIGHT + 4)
                        width=(x(*to).saturating_sub(x(*from)).max(2)) height="18" { title { (tooltip) } }
                }
            }
            @if let Some(fault) = fault {
                line.fault x1=(x(fault.at_ms)) x2=(x(fault.at_ms)) y1="0" y2=(bottom) {}
            }
        }
    }
}

/// The client, the server and the groups. Later bars cover earlier ones.
fn lanes(report: &Report) -> Vec<(String, Vec<Bar>)> {
    let mut lanes = Vec::new();
    if report.plan.probe.is_some() {
        let outages = report.outages.iter().chain(&report.restore_outages).map(|one| {
            (
                one.from_ms,
                one.from_ms + one.length_ms,
                Tone::Down,
                format!("no answer for {}", seconds(one.length_ms)),
            )
        });
        let answers = (0, report.length_ms, Tone::Up, "answered".to_owned());
        lanes.push(("client".to_owned(), [answers].into_iter().chain(outages).collect()));
    }
    let server = (format!("server {}", report.plan.server), Lane::Server(report.plan.server.clone()));
    let groups = report
        .plan
        .affected
        .iter()
        .map(|one| (format!("group {}", one.group), Lane::Group(one.group.clone())));
    for (label, lane) in [server].into_iter().chain(groups).take(MAX_LANES) {
        let events: Vec<_> = report.events.iter().filter(|event| event.lane == lane).collect();
        let ends = events.iter().skip(1).map(|event| event.at_ms).chain([report.length_ms]);
        let bars =
            events.iter().zip(ends).map(|(event, end)| (event.at_ms, end, event.tone, event.text.clone()));
        lanes.push((label, bars.collect()));
    }
    lanes
}

fn class(tone: Tone) -> &'static str {
    match tone {
        Tone::Up => "up",
        Tone::Changing => "changing",
        Tone::Down => "down",
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::time::Duration;

    use tasuki_core::{
        drill::{
            conductor::{Conductor, DrillProblem},
            outage::ClientOutage,
            plan::{AffectedGroup, DrillPlan},
            progress::{DrillProgress, DrilledGroup},
            record::DrillFault,
        },
        ids::{Epoch, Revision},
        registry::state::GroupState,
    };

    use super::*;
    use crate::drill::report::{Course, Event, ReportFiles};

    #[test]
    fn an_aborted_drill_says_what_is_left_and_its_names_stay_text() {
        let name = "../<script>x</script>";
        let plan = DrillPlan {
            group: name.into(),
            fault: DrillFault::Kill,
            server: "kiki".into(),
            epoch: Epoch(1),
            client: "mimi".into(),
            lasts_ms: 12_000,
            affected: vec![AffectedGroup {
                group: name.into(),
                from: "kiki".into(),
                to: None,
                downtime_ms: None,
            }],
            fencing: vec![name.into()],
            probe: Some(format!("http://10.1.0.88/{name}").parse().unwrap()),
        };
        let mut conductor = Conductor::new(&plan, Duration::from_secs(60), 400);
        (conductor.injected_ms, conductor.problem) =
            (Some(500), Some(DrillProblem::Trouble(name.to_owned())));
        let moved = DrilledGroup {
            group: name.into(),
            home: "kiki".into(),
            server: Some("lala".into()),
            state: GroupState::Online,
        };
        let outage = |from_ms, length_ms| ClientOutage {
            from_ms,
            length_ms,
            at_least_ms: 0,
            at_most_ms: length_ms,
            failed_attempts: 1,
            ended: true,
        };
        let course = Course {
            id: Revision(7),
            began_ms: 400,
            length_ms: 4500,
            conductor,
            progress: DrillProgress { groups: vec![moved], ..DrillProgress::default() },
            events: vec![Event {
                at_ms: 0,
                lane: Lane::Group(name.into()),
                tone: Tone::Up,
                text: name.to_owned(),
            }],
            outages: vec![outage(20, 40), outage(500, 3000)],
            counts_restored: false,
            end_error: None,
        };
        let directory = tempfile::tempdir().unwrap();
        let files = ReportFiles::create(directory.path(), &plan).unwrap();
        let report = Report::new(plan, "mimi".to_owned(), course, &files);
        files.write(&report).unwrap();
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 2);
        assert_eq!((report.outcome, report.outage_ms), (Outcome::Aborted, Some(3000)));
        let page = std::fs::read_to_string(&report.html_file).unwrap();
        assert!(!page.contains("<script"), "{page}");
        for part in
            ["&lt;script&gt;", "ends by itself in 8.00 s", "--to kiki", "WILL BE FENCED", "not restored"]
        {
            assert!(page.contains(part), "{part}: {page}");
        }
    }
}
