//! Renders a forecast as a table and a list of steps, for confirmation pages and `/whatif`.

use maud::{Markup, html};
use tasuki_app::plan::Plan;
use tasuki_core::{ids::ServerName, placement::forecast::Interruption};
use tasuki_render::stored_text;

use super::page::{Badge, group_link};

pub fn steps(plan: &Plan) -> Markup {
    html! {
        @if !plan.steps.is_empty() {
            details open[plan.steps.len() < 12] {
                summary { "Step by step" }
                ol { @for step in &plan.steps {
                    li {
                        (stored_text::step(&step.text))
                        @if let Some(reason) = &step.reason { small { ": " (stored_text::reason(reason)) } }
                    }
                } }
            }
        }
    }
}

/// The effect on each group.
pub fn outcome(plan: &Plan) -> Markup {
    html! {
        @if plan.interruptions.is_empty() { p { "No group is affected." } }
        @else {
            table.cards {
                thead { tr {
                    @for word in ["Group", "From", "To", "Downtime"] { th scope="col" { (word) } }
                } }
                tbody { @for one in &plan.interruptions {
                    tr {
                        th scope="row" { (group_link(&one.group)) }
                        td data-label="From" { (server_or_nowhere(one.from.as_ref())) }
                        td data-label="To" { (server_or_nowhere(one.to.as_ref())) }
                        td data-label="Downtime" { (downtime_badge(one)) }
                    }
                } }
            }
        }
        @if !plan.down.is_empty() {
            p { (Badge::Bad.says("Should run, but would stay offline:")) " "
                @for group in &plan.down { (group_link(group)) " " } }
        }
        @if !plan.settled { p { (Badge::Bad.says(stored_text::ending(&plan.ending))) } }
    }
}

fn server_or_nowhere(server: Option<&ServerName>) -> &str {
    server.map_or("nowhere", ServerName::as_str)
}

fn downtime_badge(one: &Interruption) -> Markup {
    let seconds = |ms: u64| format!("{}.{} s", ms / 1000, ms % 1000 / 100);
    match (one.interrupts(), one.total_ms()) {
        (_, None) => Badge::Off.says("until it is started again"),
        (false, Some(_)) => Badge::Good.says("it starts"),
        (true, Some(ms)) if one.unknown.is_empty() => Badge::Going.says(format!("about {}", seconds(ms))),
        (true, Some(_)) => Badge::Going.says("unknown (never measured)"),
    }
}
