//! Renders a forecast as a table and a list of steps, for confirmation pages and `/whatif`.

use maud::{Markup, html};
use tasuki_app::{impact::MAX_SHOWN, plan::Plan};
use tasuki_core::{
    ids::ServerName,
    placement::forecast::{Hazard, Interruption, StepKind},
};

use super::{
    language::{self, msg, t},
    page::{Badge, group_link, table_head},
};

/// The name of the checkbox that accepts a request's hazards.
pub const FORCE_FIELD: &str = "force";

/// The part of a form that lists the hazards, if there are any, and asks to accept them. `is_required` does not suit
/// a form with several buttons.
pub fn hazards(hazards: &[Hazard], is_required: bool) -> Markup {
    html! {
        @if !hazards.is_empty() {
            ul.wrong {
                @for hazard in hazards.iter().take(MAX_SHOWN) { li { (Badge::Bad.explains(&language::worded(hazard))) } }
                @if hazards.len() > MAX_SHOWN { li { "…" } }
            }
            p { label { input type="checkbox" name=(FORCE_FIELD) value="yes" required[is_required]; " " (t!("Proceed anyway")) } }
        }
    }
}

pub fn steps(plan: &Plan) -> Markup {
    html! {
        @if !plan.steps.is_empty() {
            details open[plan.steps.len() < 12] {
                summary { (t!("Step by step")) }
                ol { @for step in &plan.steps {
                    li {
                        (language::code_spans(&step.text))
                        @if let Some(reason) = &step.reason {
                            small { ": " (language::code_spans(reason)) }
                        }
                    }
                } }
            }
        }
    }
}

pub fn loses_quorum(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| step.kind == StepKind::StandDown.word())
}

/// The risks, and the effect on each group.
pub fn outcome(plan: &Plan) -> Markup {
    // The first clause says how the forecast ends, and any others are warnings.
    let ends_well = plan.settled && !loses_quorum(plan);
    let badge = if ends_well { Badge::Caution } else { Badge::Bad };
    html! {
        @for clause in plan.ending.split("; ").skip(ends_well.into()) {
            p class={ "risk " (badge.class()) } { (badge.says(clause)) }
        }
        @if !plan.down.is_empty() {
            p.risk.bad {
                (Badge::Bad.says(t!("Should run, but would stay offline:"))) " "
                @for group in &plan.down { (group_link(group)) " " }
            }
        }
        @if plan.interruptions.is_empty() { p { (t!("No group is affected.")) } }
        @else {
            table.cards {
                (table_head(&[msg!("Group"), msg!("From"), msg!("To"), msg!("Downtime")]))
                tbody { @for one in &plan.interruptions {
                    tr {
                        th scope="row" { (group_link(&one.group)) }
                        td data-label=(t!("From")) { (server_or_nowhere(one.from.as_ref())) }
                        td data-label=(t!("To")) { (server_or_nowhere(one.to.as_ref())) }
                        td data-label=(t!("Downtime")) { (downtime_badge(one)) }
                    }
                } }
            }
        }
    }
}

fn server_or_nowhere(server: Option<&ServerName>) -> &str {
    server.map_or(t!("nowhere"), ServerName::as_str)
}

fn downtime_badge(one: &Interruption) -> Markup {
    let seconds = |ms: u64| format!("{}.{}", ms / 1000, ms % 1000 / 100);
    match (one.interrupts(), one.total_ms()) {
        (_, None) => Badge::Off.says(t!("until it is started again")),
        (false, Some(_)) => Badge::Good.says(t!("it starts")),
        (true, Some(ms)) if one.unknown.is_empty() => {
            Badge::Going.says(t!("about {seconds} s", seconds = seconds(ms)))
        }
        (true, Some(_)) => Badge::Going.says(t!("unknown (never measured)")),
    }
}
