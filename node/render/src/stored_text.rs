//! Words changes and alerts for people, from their [events](tasuki_core::events), and rewords the answers of older nodes.
//!
//! A node builds its sentences in the [wording](tasuki_app::wording) of the request, and those pass through unchanged.
//! An older node knows only the stable wording, which is matched against templates.

mod wordings;

use std::{borrow::Cow, time::Duration};

use tasuki_app::wording;
pub use tasuki_core::events::match_template;
use tasuki_core::{
    events::{ChangeEvent, Event, EventLog, Language, Placement, fill},
    internal::reasons,
    registry::{Change, alerts::Alert},
};

use self::wordings::{ENDINGS, EXPLANATIONS, STEPS, Wording};

const FAILURES_TEMPLATE: &str = "{*}: {} retries used, handed on {} times";
const TIGHT_DETECT_TEMPLATE: &str =
    "TSK-1790: {*} apart on {*}: `detect` of {} ms is too tight for it; {} ms would do";

/// Whether the sentences at hand were built for their reader.
fn is_worded() -> bool {
    !matches!(wording::current(), wording::Wording::Stable)
}

/// Rewords the text of a `Reason`.
pub fn reason(text: &str) -> Cow<'_, str> {
    if is_worded() { text.into() } else { Event::from_stored_reason(text).english().into() }
}

/// Rewords the reason for a group's placement, or for its having no owner.
pub(super) fn reword_reason(text: &str, owned: bool) -> Cow<'_, str> {
    in_the_past(text, owned).map_or_else(|| reason(text), Cow::Owned)
}

/// Like [`reword_reason`], with only the display forms that are part of `check --json`.
pub(super) fn reword_reason_for_json(text: &str, owned: bool) -> Cow<'_, str> {
    if is_worded() { text.into() } else { reasons::for_check(text, placement(owned)).into() }
}

fn placement(owned: bool) -> Placement {
    if owned { Placement::Arrived } else { Placement::Left }
}

fn in_the_past(reason: &str, owned: bool) -> Option<String> {
    if is_worded() {
        return None;
    }
    Event::from_stored_reason(reason).render_in_the_past(placement(owned), &fill)
}

/// Rewords the text of a `Command`.
pub fn command(text: &str) -> Cow<'_, str> {
    if is_worded() { text.into() } else { Event::from_stored_change(text).english().into() }
}

/// Rewords the text of an alert.
pub fn alert(text: &str) -> Cow<'_, str> {
    Event::from_stored_alert(text).english().into()
}

/// Like [`alert_contains_with`], without events.
#[must_use]
pub fn alert_contains(one: &Alert, wanted: &str) -> bool {
    alert_contains_with(one, &EventLog::default(), wanted)
}

/// The text search of `AlertFilter`, extended to the displayed text, which is what people search for.
#[must_use]
pub fn alert_contains_with(one: &Alert, events: &EventLog, wanted: &str) -> bool {
    let (shown, wanted) = (events.of_alert(one).english(), wanted.to_lowercase());
    [&shown, &one.text, &one.kind, &one.code].iter().any(|part| part.to_lowercase().contains(&wanted))
}

/// Rewords a step of a forecast.
pub fn step(text: &str) -> Cow<'_, str> {
    reword(text, STEPS)
}

/// Rewords the ending of a forecast.
pub fn ending(text: &str) -> String {
    text.split("; ").map(|clause| reword(clause, ENDINGS)).collect::<Vec<_>>().join("; ")
}

/// Rewords one sentence of an explanation.
pub fn explained(sentence: &str) -> String {
    if !is_worded()
        && let Some(parts) = match_template(sentence, FAILURES_TEMPLATE)
        && let [what, retries, failovers] = parts[..]
    {
        let what = reword(what, EXPLANATIONS);
        return format!("{what}: restarted {}, failed over {}", times(retries), times(failovers));
    }
    reword(sentence, EXPLANATIONS).into_owned()
}

pub(super) fn times(count: &str) -> String {
    count.parse().map_or_else(|_| format!("{count} times"), wording::times)
}

/// Merges all TSK-1790 warnings into one, which recommends the largest value.
pub fn warnings(all: &[String]) -> Vec<String> {
    if is_worded() {
        return all.to_vec();
    }
    let longest =
        all.iter().filter_map(|warning| parse_tight_warning(warning)).max().map(|(fits, detect)| {
            format!("detect = {detect:?} is too low for the heartbeat jitter; use {fits:?} (TSK-1790)")
        });
    let others = all.iter().filter(|warning| parse_tight_warning(warning).is_none()).cloned();
    longest.into_iter().chain(others).collect()
}

/// Parses a TSK-1790 warning into the recommended `detect` and the current one.
fn parse_tight_warning(warning: &str) -> Option<(Duration, Duration)> {
    let parts = match_template(warning, TIGHT_DETECT_TEMPLATE)?;
    let time = |at: usize| Some(Duration::from_millis(parts.get(at)?.parse().ok()?));
    Some((time(3)?, time(2)?))
}

/// Whether a change without an event records a transitional state.
#[must_use]
pub fn is_passing(change: &Change) -> bool {
    EventLog::default().of_change(change).is_transitional()
}

/// Like [`changes_in`], in English and without events.
#[must_use]
pub fn changes(all: &[Change]) -> Vec<Change> {
    changes_in(&fill, all, &EventLog::default())
}

/// The changes, with their events rendered in place of their stored sentences.
#[must_use]
pub fn changes_in(language: Language<'_>, all: &[Change], events: &EventLog) -> Vec<Change> {
    let worded = |(change, event): (&Change, ChangeEvent)| Change {
        what: event.event.render(language),
        reason: event.render_reason(language),
        ..change.clone()
    };
    all.iter().zip(events.of_changes(all)).map(worded).collect()
}

/// Fills in the display form of the first template that matches. Inserted values are not scanned for
/// placeholders.
fn reword<'a>(text: &'a str, table: &[Wording]) -> Cow<'a, str> {
    if is_worded() {
        return text.into();
    }
    let found = table.iter().find_map(|&(stored, shown)| Some((match_template(text, stored)?, shown)));
    let Some((values, shown)) = found else { return Cow::Borrowed(text) };
    let mut pieces = shown.split('{');
    let mut filled = pieces.next().unwrap_or_default().to_owned();
    for (placeholder, literal) in pieces.filter_map(|piece| piece.split_once('}')) {
        let (number, kind) = placeholder.split_once(':').unwrap_or((placeholder, ""));
        let at = number.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let value = at.and_then(|at| values.get(at).copied()).unwrap_or_default();
        filled.push_str(&match kind {
            "reason" => reason(value),
            "moved" => reword_reason(value, true),
            "left" => reword_reason(value, false),
            "change" => command(value),
            "action" => Event::from_stored_action(value).english().into(),
            _ => value.into(),
        });
        filled.push_str(literal);
    }
    Cow::Owned(filled)
}

#[cfg(test)]
mod tests;
