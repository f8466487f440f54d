//! Reads placement rules (`require_attributes`, `prefer_attributes`, `prefer_healthy`) and the `attributes` of a
//! server.

use std::collections::BTreeMap;

use tasuki_core::config::rules::{
    self, Condition, MAX_CONDITIONS, NAME_SYNTAX, PlacementRules, SyntaxError, VALUE_SYNTAX,
};
use toml::de::DeValue;

use crate::{
    draft::Name,
    problem::Code,
    reader::{Section, describe},
    source::Span,
};

pub(crate) const REQUIRE: &str = "require_attributes";
pub(crate) const PREFER: &str = "prefer_attributes";
pub(crate) const HEALTHY: &str = "prefer_healthy";

/// Rules, with the spans of their keys' values.
#[derive(Default)]
pub(crate) struct RulesDraft {
    pub(crate) rules: PlacementRules,
    pub(crate) require_span: Span,
    pub(crate) prefer_span: Span,
    /// The monitors of `prefer_healthy`.
    pub(crate) healthy: Vec<Name>,
}

pub(crate) fn read(section: &Section<'_>) -> RulesDraft {
    let rule = |key: &str| conditions(section, key).unwrap_or_default();
    RulesDraft {
        rules: PlacementRules { require: rule(REQUIRE), prefer: rule(PREFER), healthy: Vec::new() },
        require_span: section.value_span(REQUIRE),
        prefer_span: section.value_span(PREFER),
        healthy: Vec::new(),
    }
}

/// The rules of a group, which include `prefer_healthy`.
pub(crate) fn read_of_group(section: &Section<'_>) -> RulesDraft {
    let mut draft = read(section);
    draft.healthy =
        section.names(HEALTHY, "a list of monitor names, such as [\"proxy-answers\"]").unwrap_or_default();
    if draft.healthy.len() > MAX_CONDITIONS {
        let message = format!("{} names too many monitors", section.label(HEALTHY));
        section
            .report(Code::BadValue, &section.value_span(HEALTHY), message)
            .found(format!("{} monitors", draft.healthy.len()))
            .expected(format!("at most {MAX_CONDITIONS}"))
            .remedy("combine some in a monitor of type \"multi\"");
    }
    draft.rules.healthy = draft.healthy.iter().map(|name| name.get_ref().as_str().into()).collect();
    draft
}

fn conditions(section: &Section<'_>, key: &str) -> Option<Vec<Condition>> {
    let expected = "one text with commas between its conditions, such as \"pingd > 0, site == east\"";
    let text = section.as_string(section.get(key)?, &section.label(key), expected)?;
    let (whole, text) = (text.span(), text.into_inner());
    let SyntaxError { range, message, remedy } = match rules::parse(&text) {
        Ok(conditions) => return Some(conditions),
        Err(error) => error,
    };
    // Offsets in the text are offsets in the file, unless the text has escapes or triple quotes.
    let is_verbatim = whole.len() == text.len() + 2;
    let span = if is_verbatim { whole.start + 1 + range.start..whole.start + 1 + range.end } else { whole };
    section
        .report(Code::BadRule, &span, format!("{}: {message}", section.label(key)))
        .found(format!("`{}`", text.get(range).unwrap_or_default()))
        .expected("`defined NAME`, `not_defined NAME`, or a name, one of `== != < <= > >=` and a value")
        .remedy(remedy);
    None
}

/// Numbers and booleans are stored as text, like the values that agents set.
pub(crate) fn attributes(section: &Section<'_>) -> BTreeMap<String, String> {
    let mut attributes = BTreeMap::new();
    let Some(table) = section.table("attributes", "a table { NAME = \"VALUE\", … }") else {
        return attributes;
    };
    for (name, value) in table.entries() {
        let label = format!("`{}` in {}", name.get_ref(), table.what);
        let text = match value.get_ref() {
            DeValue::Integer(digits) => Some(
                i64::from_str_radix(digits.as_str(), digits.radix())
                    .map_or_else(|_| digits.to_string(), |number| number.to_string()),
            ),
            DeValue::Float(number) => Some(number.to_string()),
            DeValue::Boolean(yes) => Some(yes.to_string()),
            DeValue::String(text) => Some(text.to_string()),
            _ => table.wrong_type(value, &label, "text in quotes, a number, true or false"),
        };
        let Some(text) = text else { continue };
        let problem = if !rules::is_name(name.get_ref()) {
            let message = format!("{label} is not a valid attribute name");
            let problem = section.reading.problem(Code::BadName, &name.span(), message);
            problem.found(format!("`{}`", name.get_ref())).expected(NAME_SYNTAX).remedy("rename it")
        } else if !rules::is_value(&text) {
            let message = format!("{label} has a value that no rule could name");
            let problem = section.reading.problem(Code::BadValue, &value.span(), message);
            problem
                .found(describe(value.get_ref()))
                .expected(VALUE_SYNTAX)
                .remedy("use a word such as \"rack-1\"")
        } else {
            attributes.insert(name.into_inner(), text);
            continue;
        };
        section.reading.add(problem);
    }
    attributes
}
