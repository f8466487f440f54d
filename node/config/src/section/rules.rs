//! Reads placement rules (`require_attributes`, `prefer_attributes`, `prefer_healthy`) and the `attributes` of a
//! server.

use std::collections::BTreeMap;

use tasuki_core::{
    config::rules::{self, Condition, MAX_CONDITIONS, NAME_SYNTAX, SyntaxError, VALUE_SYNTAX},
    ids::MonitorName,
};
use toml::de::DeValue;

use super::table::{Codec, names, string_items};
use crate::{
    form::Input,
    problem::Code,
    reader::{Section, describe},
    write::{Item, text::quoted},
};

pub(crate) const CONDITIONS: Codec<Vec<Condition>> = Codec {
    input: Input::Text,
    read: conditions,
    write: |conditions| Item::Value(quoted(&rules::format(conditions))),
};

pub(crate) const MONITORS: Codec<Vec<MonitorName>> =
    Codec { input: Input::Names(Vec::new()), read: monitors, write: |monitors| string_items(monitors) };

fn monitors(section: &Section<'_>, key: &str) -> Option<Vec<MonitorName>> {
    let monitors = names(section, key, "a list of monitor names, such as [\"proxy-answers\"]")?;
    if monitors.len() > MAX_CONDITIONS {
        section
            .report_value(Code::BadValue, key, "names too many monitors")
            .found(format!("{} monitors", monitors.len()))
            .expected(format!("at most {MAX_CONDITIONS}"))
            .remedy("combine some in a monitor of type \"multi\"");
    }
    Some(monitors)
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
pub(crate) fn attributes(section: &Section<'_>, key: &str) -> Option<BTreeMap<String, String>> {
    let table = section.table(key, "a table { NAME = \"VALUE\", … }")?;
    let mut attributes = BTreeMap::new();
    for (name, value) in table.entries() {
        let label = table.entry_label(&name);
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
        if !rules::is_name(name.get_ref()) {
            let report =
                section.report(Code::BadName, &name.span(), format!("{label} is not a valid attribute name"));
            report.found(format!("`{}`", name.get_ref())).expected(NAME_SYNTAX).remedy("rename it");
        } else if !rules::is_value(&text) {
            section
                .report(Code::BadValue, &value.span(), format!("{label} has a value that no rule could name"))
                .found(describe(value.get_ref()))
                .expected(VALUE_SYNTAX)
                .remedy("use a word such as \"rack-1\"");
        } else {
            attributes.insert(name.into_inner(), text);
        }
    }
    Some(attributes)
}
