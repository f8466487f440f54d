//! `/events`: the history of changes with time, author and reason, newest first.

use maud::{Markup, html};
use tasuki_app::{AppError, wall_now};
use tasuki_core::registry::{Author, Change, state::HISTORY_LIMIT};
use tasuki_render::{
    internal::history::{condensed, without_transitions},
    spans::since,
};

use super::{
    language::{self, t, worded},
    page::{Page, PageContext, Part, at},
    requests::Fields,
};

const MAX_EVENTS_SHOWN: usize = 200;
/// More than are shown, because transitional states are left out and network outages are summarised.
const CHANGES_READ: usize = 2 * MAX_EVENTS_SHOWN;

pub fn page(seen: &PageContext<'_>, fields: &Fields) -> Result<Page, AppError> {
    let field = |name: &str| fields.get(name).map_or("", |value| value.trim());
    let (about, until) = (field("about"), field("until"));
    let mut changes = seen.app.history(
        seen.by,
        about,
        Some(if until.is_empty() { CHANGES_READ } else { HISTORY_LIMIT }),
    )?;
    if !until.is_empty() {
        // That whole second is included.
        let end = since(until).map_err(AppError::Invalid)?.begins(wall_now()).0 + 1000;
        changes.retain(|change| change.at.0 < end);
    }
    let all = !field("all").is_empty();
    let entries =
        if all || !about.is_empty() { told(seen, &changes) } else { condensed(&changes, &seen.events()) };
    let changes = newest(entries, MAX_EVENTS_SHOWN);
    let search = html! {
        form.search method="get" action="/events" {
            label for="about" { (t!("About")) }
            input #about name="about" value=(about) placeholder=(t!("a server, group, resource or monitor"));
            label { (t!("Until")) input name="until" value=(until) placeholder="2026-11-23 01:00 (UTC)"; }
            label { input type="checkbox" name="all" value="yes" checked[all]; " " (t!("List each change of a network outage")) }
            button { (t!("Show")) }
            @if !about.is_empty() || !until.is_empty() { a href="/events" { (t!("All")) } }
        }
    };
    let parts = vec![Part { id: "search", content: search }, Part { id: "events", content: table(&changes) }];
    Ok(Page::new(t!("Events"), parts))
}

/// The newest `most` entries of the whole history, worded for display.
pub fn recent(seen: &PageContext<'_>, most: usize) -> Result<Vec<Change>, AppError> {
    let changes = seen.app.history(seen.by, "", Some(CHANGES_READ))?;
    Ok(newest(condensed(&changes, &seen.events()), most))
}

fn newest(mut changes: Vec<Change>, most: usize) -> Vec<Change> {
    changes.drain(..changes.len().saturating_sub(most));
    changes
}

/// Drops transitional states and words the rest in the request's language.
pub fn told(seen: &PageContext<'_>, changes: &[Change]) -> Vec<Change> {
    without_transitions(changes, &seen.events())
}

/// The reason for a change. An operator's own words are shown as they are.
fn reason(change: &Change) -> Markup {
    let reason = change.reason.clone().unwrap_or_default();
    if matches!(change.author, Author::Operator(_)) {
        html! { (reason) }
    } else {
        language::code_spans(&reason)
    }
}

pub fn table(changes: &[Change]) -> Markup {
    html! {
        @if changes.is_empty() { p { (t!("No events.")) } }
        @else {
            table.cards {
                thead { tr {
                    @for word in [t!("Time"), t!("Event"), t!("Reason"), t!("By"), t!("Revision")] { th scope="col" { (word) } }
                } }
                tbody { @for change in changes.iter().rev() {
                    tr {
                        td data-label=(t!("Time")) { (at(change.at)) }
                        td data-label=(t!("Event")) { (language::code_spans(&change.what)) }
                        td data-label=(t!("Reason")) { (reason(change)) }
                        td data-label=(t!("By")) { (worded(&change.author)) }
                        td data-label=(t!("Revision")) { (change.revision) }
                    }
                } }
            }
        }
    }
}
