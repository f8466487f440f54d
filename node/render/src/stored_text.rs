//! Rewords stored texts for display. Texts in the registry and in `--json` output never change, so this
//! module matches them against templates.

mod wordings;

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use tasuki_core::registry::{Author, Change, alerts::Alert};

use self::wordings::{
    ALERTS, CHANGES, ENDINGS, EXPLANATIONS, MOVE_REASONS, NO_OWNER_REASONS, REASONS, STEPS, Wording, nested,
};

/// The changes by which a server acquires and releases a group.
const OWNER_CHANGE_TEMPLATES: [&str; 2] = ["{} owns {}, epoch {}", "{} released {}, epoch {}"];
const RELEASE_TEMPLATE: &str = "{} (epoch {}) should be released";
const FAILURES_TEMPLATE: &str = "{*}: {} retries used, handed on {} times";
const TIGHT_DETECT_TEMPLATE: &str =
    "TSK-1790: {*} apart on {*}: `detect` of {} ms is too tight for it; {} ms would do";

/// Rewords the text of a `Reason`.
pub fn reason(text: &str) -> Cow<'_, str> {
    reword(text, &[REASONS])
}

/// Rewords the reason for a group's placement, or for its having no owner.
pub(super) fn reword_reason(text: &str, owned: bool) -> Cow<'_, str> {
    reword(text, &[if owned { MOVE_REASONS } else { NO_OWNER_REASONS }, REASONS])
}

/// Like [`reword_reason`], with only the display forms that are part of `check --json`.
pub(super) fn reword_reason_for_json(text: &str, owned: bool) -> Cow<'_, str> {
    reword(text, &[if owned { MOVE_REASONS } else { NO_OWNER_REASONS }])
}

/// Rewords the text of a `Command`.
pub fn command(text: &str) -> Cow<'_, str> {
    match match_template(text, RELEASE_TEMPLATE).as_deref() {
        Some([group, _]) => Cow::Owned(format!("{group} has to leave its server")),
        _ => reword(text, &[CHANGES]),
    }
}

/// Rewords the text of an alert.
pub fn alert(text: &str) -> Cow<'_, str> {
    reword(text, &[ALERTS])
}

/// The text search of `AlertFilter`, extended to the displayed text, which is what people search for.
pub fn alert_contains(one: &Alert, wanted: &str) -> bool {
    let (shown, wanted) = (alert(&one.text).into_owned(), wanted.to_lowercase());
    [&shown, &one.text, &one.kind, &one.code].iter().any(|part| part.to_lowercase().contains(&wanted))
}

/// Rewords a step of a forecast.
pub fn step(text: &str) -> Cow<'_, str> {
    reword(text, &[STEPS])
}

/// Rewords the ending of a forecast.
pub fn ending(text: &str) -> String {
    text.split("; ").map(|clause| reword(clause, &[ENDINGS])).collect::<Vec<_>>().join("; ")
}

/// Rewords one sentence of an explanation.
pub fn explained(sentence: &str) -> String {
    if let Some(parts) = match_template(sentence, FAILURES_TEMPLATE)
        && let [what, retries, failovers] = parts[..]
    {
        let what = reword(what, &[EXPLANATIONS]);
        return format!("{what}: restarted {}, failed over {}", times(retries), times(failovers));
    }
    reword(sentence, &[EXPLANATIONS]).into_owned()
}

pub(super) fn times(count: &str) -> String {
    match count {
        "1" => "once".to_owned(),
        "2" => "twice".to_owned(),
        count => format!("{count} times"),
    }
}

/// Merges all TSK-1790 warnings into one, which recommends the largest value.
pub fn warnings(all: &[String]) -> Vec<String> {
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

/// Whether a change records a transitional state, whose outcome a later change records.
pub fn is_passing(change: &Change) -> bool {
    ["{} is Online Pending on {}", "{} is Offline Pending on {}"]
        .iter()
        .any(|kept| match_template(&change.what, kept).is_some())
}

/// Rewords changes for display. The server that must release a group is looked up in the other changes.
#[must_use]
pub fn changes(all: &[Change]) -> Vec<Change> {
    let mut owners = BTreeMap::new();
    for change in all {
        let found = OWNER_CHANGE_TEMPLATES.iter().find_map(|kept| match_template(&change.what, kept));
        if let Some([server, group, epoch]) = found.as_deref() {
            owners.insert((*group, *epoch), *server);
        }
    }
    let what = |change: &Change| {
        if let Some([group, epoch]) = match_template(&change.what, RELEASE_TEMPLATE).as_deref()
            && let Some(server) = owners.get(&(*group, *epoch))
        {
            return format!("{group} has to leave {server}");
        }
        command(&change.what).into_owned()
    };
    let reworded = all.iter().map(|change| {
        let owned = match_template(&change.what, OWNER_CHANGE_TEMPLATES[0]).is_some();
        let reason = change.reason.as_ref().map(|reason| match &change.author {
            // An operator's reason is shown verbatim.
            Author::Operator(_) => reason.clone(),
            _ => reword_reason(reason, owned).into_owned(),
        });
        Change { what: what(change), reason, ..change.clone() }
    });
    reworded.collect()
}

/// Fills in the display form of the first template that matches. Inserted values are not scanned for
/// placeholders.
fn reword<'a>(text: &'a str, tables: &[&[Wording]]) -> Cow<'a, str> {
    let mut all = tables.iter().copied().flatten();
    let found = all.find_map(|&(stored, shown)| Some((match_template(text, stored)?, shown)));
    let Some((values, shown)) = found else { return Cow::Borrowed(text) };
    let mut pieces = shown.split('{');
    let mut filled = pieces.next().unwrap_or_default().to_owned();
    for (placeholder, literal) in pieces.filter_map(|piece| piece.split_once('}')) {
        let (number, table) = placeholder.split_once(':').unwrap_or((placeholder, ""));
        let at = number.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let value = at.and_then(|at| values.get(at).copied()).unwrap_or_default();
        filled.push_str(&reword(value, nested(table)));
        filled.push_str(literal);
    }
    Cow::Owned(filled)
}

/// Matches `text` against a template, and returns the values of its placeholders. `{}` matches only one word,
/// so that a template cannot match the end of a script's output.
pub fn match_template<'a>(text: &'a str, template: &str) -> Option<Vec<&'a str>> {
    let mut pieces = template.split('{').peekable();
    let mut rest = text.strip_prefix(pieces.next()?)?;
    let mut values = Vec::new();
    while let Some(piece) = pieces.next() {
        let (kind, literal) = piece.split_once('}')?;
        let end =
            if pieces.peek().is_some() { rest.find(literal)? } else { rest.strip_suffix(literal)?.len() };
        let value = &rest[..end];
        if kind.is_empty() && value.contains(' ') {
            return None;
        }
        values.push(value);
        rest = &rest[end + literal.len()..];
    }
    rest.is_empty().then_some(values)
}

#[cfg(test)]
mod tests;
