//! `/events`: the history of changes with time, author and reason, newest first.

use maud::{Markup, html};
use tasuki_app::{AppError, wall_now, wording};
use tasuki_core::{
    registry::{Author, Change, state::HISTORY_LIMIT},
    time::WallTime,
};
use tasuki_render::{spans::since, stored_text};

use super::{
    language::{self, t, worded},
    page::{Page, PageContext, Part, at},
    requests::Fields,
};

const MAX_EVENTS_SHOWN: usize = 200;

pub fn page(seen: &PageContext<'_>, fields: &Fields) -> Result<Page, AppError> {
    let field = |name: &str| fields.get(name).map_or("", |value| value.trim());
    let (about, until) = (field("about"), field("until"));
    let changes = match until {
        "" => changes(seen, about, MAX_EVENTS_SHOWN)?,
        until => changes_until(seen, about, since(until).map_err(AppError::Invalid)?.begins(wall_now()))?,
    };
    let search = html! {
        form.search method="get" action="/events" {
            label for="about" { (t!("About")) }
            input #about name="about" value=(about) placeholder=(t!("a server, group, resource or monitor"));
            label { (t!("Until")) input name="until" value=(until) placeholder="2026-11-23 01:00 (UTC)"; }
            button { (t!("Show")) }
            @if !about.is_empty() || !until.is_empty() { a href="/events" { (t!("All")) } }
        }
    };
    let parts = vec![Part { id: "search", content: search }, Part { id: "events", content: table(&changes) }];
    Ok(Page::new(t!("Events"), parts))
}

/// The newest `most` changes that concern `about` (all if it is empty), worded for display.
pub fn changes(seen: &PageContext<'_>, about: &str, most: usize) -> Result<Vec<Change>, AppError> {
    // Transitional states are filtered out, so fetch more than needed.
    let mut changes = told(seen, &seen.app.history(seen.by, about, Some(2 * most))?);
    changes.drain(..changes.len().saturating_sub(most));
    Ok(changes)
}

/// The last changes up to `until`, including that whole second.
fn changes_until(seen: &PageContext<'_>, about: &str, until: WallTime) -> Result<Vec<Change>, AppError> {
    let mut changes = seen.app.history(seen.by, about, Some(HISTORY_LIMIT))?;
    changes.retain(|change| change.at.0 < until.0 + 1000);
    let mut changes = told(seen, &changes);
    changes.drain(..changes.len().saturating_sub(MAX_EVENTS_SHOWN));
    Ok(changes)
}

/// Drops transitional states and words the rest in the request's language.
pub fn told(seen: &PageContext<'_>, changes: &[Change]) -> Vec<Change> {
    let (events, mut changes) = (seen.events(), changes.to_vec());
    changes.retain(|change| !events.of_change(change).is_transitional());
    stored_text::changes_in(
        &|english, fields| wording::current().fill_event(english, fields),
        &changes,
        &events,
    )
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
