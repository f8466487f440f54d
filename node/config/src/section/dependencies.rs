//! `start_dependencies` and `stop_dependencies`: one line in Oracle Clusterware's syntax, or a list of tables.
//!
//! ```toml
//! start_dependencies = "hard(db, global:vip) pullup:always(db)"
//! start_dependencies = [{ hard = "db" }, { hard = "vip", global = true }, { pullup = "db", always = true }]
//! ```
//!
//! `type:NAME` in place of a name means every resource of that type. Modifiers default to `false`.

use tasuki_core::config::{
    DependencyTarget, StartDependency, StartKind, StopDependency,
    dependency_syntax::{
        SpannedDependency, SyntaxError, normalise_start, normalise_stop, parse_start, parse_stop,
    },
};
use toml::{Spanned, de::DeValue};

use crate::{
    draft::{ResourceDraft, WithSpan},
    problem::Code,
    reader::Section,
    source::Span,
    spell::one_of,
};

/// Each kind of start dependency, with its modifiers.
const START_KINDS: [(&str, &[&str]); 5] = [
    ("hard", &["intermediate", "global"]),
    ("weak", &["concurrent", "global", "uniform"]),
    ("attraction", &["intermediate"]),
    ("pullup", &["always", "intermediate", "global"]),
    ("dispersion", &["active", "intermediate"]),
];

const STOP_KINDS: [(&str, &[&str]); 1] = [("hard", &["intermediate", "global", "shutdown"])];

const EXPECTED_SYNTAX: &str =
    "one line such as \"hard(db) pullup(db)\", or a list of tables such as { hard = \"db\" }";

pub(crate) fn start(section: &Section<'_>, key: &str) -> Option<Vec<WithSpan<StartDependency>>> {
    let found = match line_form(section, key) {
        Some(text) => from_line(section, key, &text, parse_start(text.get_ref())),
        None => entries(section, key, &START_KINDS, |entry, kind, on| {
            let has = |modifier| entry.boolean(modifier).is_some_and(Spanned::into_inner);
            let kind = match kind {
                "hard" => StartKind::Hard { intermediate: has("intermediate"), global: has("global") },
                "weak" => StartKind::Weak {
                    concurrent: has("concurrent"),
                    global: has("global"),
                    uniform: has("uniform"),
                },
                "attraction" => StartKind::Attraction { intermediate: has("intermediate") },
                "pullup" => StartKind::Pullup {
                    always: has("always"),
                    intermediate: has("intermediate"),
                    global: has("global"),
                },
                _ => StartKind::Dispersion { active: has("active"), intermediate: has("intermediate") },
            };
            StartDependency { on, kind }
        }),
    };
    Some(normalised(found, normalise_start))
}

pub(crate) fn stop(section: &Section<'_>, key: &str) -> Option<Vec<WithSpan<StopDependency>>> {
    let found = match line_form(section, key) {
        Some(text) => from_line(section, key, &text, parse_stop(text.get_ref())),
        None => entries(section, key, &STOP_KINDS, |entry, _, on| {
            let has = |modifier| entry.boolean(modifier).is_some_and(Spanned::into_inner);
            let (intermediate, global) = (has("intermediate"), has("global"));
            StopDependency { on, intermediate, global, shutdown: has("shutdown") }
        }),
    };
    Some(normalised(found, normalise_stop))
}

/// Adds the implicit dependencies of resources, each with the span of the key that implies it.
pub(crate) fn add_implicit<'a>(
    start: &mut Vec<WithSpan<StartDependency>>,
    stop: &mut Vec<WithSpan<StopDependency>>,
    resources: impl IntoIterator<Item = &'a ResourceDraft>,
) {
    for resource in resources {
        for ((starts, stops), span) in resource.implicit_dependencies() {
            start.extend(starts.into_iter().map(|one| (one, span.clone())));
            stop.extend(stops.into_iter().map(|one| (one, span.clone())));
        }
    }
    *start = normalised(std::mem::take(start), normalise_start);
    *stop = normalised(std::mem::take(stop), normalise_stop);
}

/// Sorts dependencies into their normal order, and keeps their spans.
fn normalised<T: Clone + PartialEq>(found: Vec<WithSpan<T>>, normalise: fn(&mut Vec<T>)) -> Vec<WithSpan<T>> {
    let mut values: Vec<T> = found.iter().map(|(value, _)| value.clone()).collect();
    normalise(&mut values);
    let span_of = |value: &T| found.iter().find(|(other, _)| other == value).map(|(_, span)| span.clone());
    values.into_iter().filter_map(|value| span_of(&value).map(|span| (value, span))).collect()
}

fn line_form(section: &Section<'_>, key: &str) -> Option<Spanned<String>> {
    if section.get(key)?.get_ref().is_str() { section.string(key) } else { None }
}

fn from_line<T>(
    section: &Section<'_>,
    key: &str,
    text: &Spanned<String>,
    parsed: Result<Vec<SpannedDependency<T>>, SyntaxError>,
) -> Vec<WithSpan<T>> {
    let within = |span: &Span| subspan(section, text, span);
    match parsed {
        Ok(found) => found.into_iter().map(|one| (one.value, within(&one.span))).collect(),
        Err(error) => {
            let token = text.get_ref().get(error.span.clone()).unwrap_or_default();
            let found = if token.is_empty() { "nothing".to_owned() } else { format!("`{token}`") };
            section
                .report(Code::BadDependency, &within(&error.span), format!("{}: {error}", section.label(key)))
                .found(found)
                .expected(error.fault.expected())
                .remedy(error.fault.remedy());
            Vec::new()
        }
    }
}

/// The span of a part of a string; of the whole string if it contains escapes.
fn subspan(section: &Section<'_>, text: &Spanned<String>, part: &Span) -> Span {
    let whole = text.span();
    let start = whole.start + 1;
    let same = section.reading.source.slice(&(start..start + text.get_ref().len()));
    if same == Some(text.get_ref().as_str()) { start + part.start..start + part.end } else { whole }
}

/// The list form: a table for each dependency, with its kind, its name and its modifiers.
fn entries<T>(
    section: &Section<'_>,
    key: &str,
    kinds: &'static [(&'static str, &'static [&'static str])],
    make: impl Fn(&Section<'_>, &str, DependencyTarget) -> T,
) -> Vec<WithSpan<T>> {
    let Some(value) = section.get(key) else { return Vec::new() };
    let DeValue::Array(list) = value.get_ref() else {
        let _: Option<()> = section.wrong_type(value, &section.label(key), EXPECTED_SYNTAX);
        return Vec::new();
    };
    let mut found = Vec::new();
    for entry in list {
        let DeValue::Table(table) = entry.get_ref() else {
            let label = format!("an entry of {}", section.label(key));
            let _: Option<()> = section.wrong_type(entry, &label, "a table such as { hard = \"db\" }");
            continue;
        };
        let what = format!("an entry of {}", section.label(key));
        let entry = Section::new(section.reading, what, entry.span(), table);
        if let Some((kind, on)) = kind_and_target(&entry, kinds) {
            let span = on.span();
            let value = make(&entry, kind, parse_target(on.get_ref()));
            entry.finish();
            found.push((value, span));
        }
    }
    found
}

/// The kind of a dependency entry, and its target.
fn kind_and_target(
    entry: &Section<'_>,
    kinds: &'static [(&'static str, &'static [&'static str])],
) -> Option<(&'static str, Spanned<String>)> {
    let keywords = || kinds.iter().map(|(kind, _)| *kind);
    let given: Vec<_> = kinds.iter().filter(|(kind, _)| entry.has_key(kind)).collect();
    let [(kind, own)] = given[..] else {
        let found: Vec<String> = entry.entries().map(|(key, _)| key.into_inner()).collect();
        let near = found.iter().find_map(|given_key| crate::spell::nearest(given_key, keywords()));
        entry
            .report(
                Code::BadDependency,
                &entry.span,
                format!("{} must have exactly one dependency kind", entry.what),
            )
            .found(if found.is_empty() {
                "nothing".to_owned()
            } else {
                one_of(found.iter().map(String::as_str)).replace(" or ", " and ")
            })
            .expected(format!("exactly one of {}", one_of(keywords())))
            .remedy(crate::spell::did_you_mean(
                near.filter(|_| given.is_empty()),
                "write an entry for each dependency: { hard = \"db\" }, { pullup = \"db\" }",
            ));
        return None;
    };
    for (other, modifiers) in kinds.iter().filter(|(other, _)| other != kind) {
        for modifier in modifiers.iter().filter(|modifier| !own.contains(modifier)) {
            let message = format!("`{modifier}` is not a modifier of `{kind}`");
            let remedy = format!("remove it; it applies to `{other}`");
            entry.refuse(modifier, message, &one_of(own.iter().copied()), &remedy);
        }
    }
    let name = entry.string(kind)?;
    let given_key = name.get_ref();
    if given_key.is_empty() || given_key == "type:" || given_key.contains([' ', ',', '(', ')']) {
        entry
            .report_value(Code::BadDependency, kind, "is empty or invalid")
            .found(format!("{given_key:?}"))
            .expected("the name of one resource, or `type:` and the name of a type")
            .remedy("name one resource in each entry");
        return None;
    }
    Some((kind, name))
}

fn parse_target(text: &str) -> DependencyTarget {
    match text.strip_prefix("type:") {
        Some(name) => DependencyTarget::Type(name.into()),
        None => DependencyTarget::Resource(text.into()),
    }
}
