//! Converts between form input and TOML values. Input that does not parse is kept as a string, for the
//! configuration's checks to report.

use toml::de::{DeTable, DeValue};

use crate::{
    edit::{boolean, duration, integer},
    layout::Value,
    write::text::{inline, list, quoted, quoted_key, string_list},
};

/// One option of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The value in the file.
    pub word: String,
    /// A description; may be empty.
    pub about: String,
}

/// The kind of value that a field accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A string, unchanged.
    Text,
    /// A whole number.
    Number,
    /// A boolean.
    Flag,
    /// A duration; seconds, where no unit is given.
    Time,
    /// One of these words.
    Word(Vec<Choice>),
    /// Any string, with these suggestions.
    Proposed(Vec<Choice>),
    /// Any of these.
    Several(Vec<String>),
    /// An ordered list of names, with these suggestions.
    Names(Vec<String>),
    /// A program and its arguments; several lines are a script for `sh`.
    Command,
    /// One `NAME=value` per line.
    Pairs,
    /// An OCF agent parameter: a string, a number or a boolean.
    Told,
    /// Any TOML value.
    Any,
}

impl Input {
    /// Formats a TOML value for a form.
    pub(super) fn format_value(&self, value: &Value<'_>) -> String {
        let words = || {
            let words = value.get_ref().as_array()?.iter().map(|word| word.get_ref().as_str());
            words.collect::<Option<Vec<&str>>>()
        };
        match (self, value.get_ref()) {
            (Self::Any, DeValue::String(text)) if as_single_value(text).is_some() => quoted(text),
            (_, DeValue::String(text)) => text.to_string(),
            (Self::Command, DeValue::Array(_)) => match words().as_deref() {
                Some(["sh", "-c", script]) if script.contains('\n') => (*script).to_owned(),
                Some(words) => shell_words::join(words),
                None => literal(value.get_ref()),
            },
            (Self::Several(_) | Self::Names(_), DeValue::Array(_)) => {
                words().map_or_else(|| literal(value.get_ref()), listed)
            }
            (Self::Pairs, DeValue::Table(table)) => format_pairs(table),
            (_, other) => literal(other),
        }
    }

    /// Whether the value has the TOML type that this input would write.
    pub(super) fn matches_type(&self, value: &Value<'_>) -> bool {
        match (self, value.get_ref()) {
            (Self::Any, _) | (Self::Pairs, DeValue::Table(_)) => true,
            (Self::Told, value) => !value.is_array() && !value.is_table(),
            (Self::Number, DeValue::String(text)) => text.trim().parse::<i64>().is_err(),
            (Self::Flag, DeValue::String(text)) => !boolean(text.trim()).starts_with(['t', 'f']),
            (Self::Number, DeValue::Integer(_)) | (Self::Flag, DeValue::Boolean(_)) => true,
            (Self::Several(_) | Self::Names(_) | Self::Command, DeValue::Array(_)) => true,
            // Some keys have `false` among their words.
            (Self::Word(choices), DeValue::Boolean(yes)) => {
                choices.iter().any(|one| one.word == yes.to_string())
            }
            (_, value) => value.is_str(),
        }
    }

    /// Converts form input to TOML; `None` if it is empty. `was` is the current value.
    pub(super) fn to_toml(&self, typed: &str, was: Option<&Value<'_>>) -> Option<String> {
        let trimmed = typed.trim();
        if typed.is_empty() || (trimmed.is_empty() && *self != Self::Text) {
            return None;
        }
        Some(match self {
            Self::Text => quoted(typed),
            Self::Number => integer(trimmed),
            Self::Flag => boolean(trimmed),
            Self::Time => duration(trimmed),
            Self::Word(choices)
                if ["true", "false"].contains(&trimmed) && choices.iter().any(|one| one.word == trimmed) =>
            {
                trimmed.to_owned()
            }
            Self::Word(_) | Self::Proposed(_) => quoted(trimmed),
            Self::Several(_) | Self::Names(_) => {
                let names = names(typed);
                match &names[..] {
                    [one] if was.is_some_and(|was| was.get_ref().is_str()) => quoted(one),
                    names => string_list(names.iter().map(String::as_str)),
                }
            }
            Self::Command if trimmed.contains('\n') => {
                list([quoted("sh"), quoted("-c"), multiline_literal(typed)])
            }
            Self::Command => quoted(trimmed),
            Self::Told if ["true", "false"].contains(&trimmed) => trimmed.to_owned(),
            Self::Told => match trimmed.parse::<i64>() {
                Ok(number) if number.to_string() == trimmed => trimmed.to_owned(),
                _ => quoted(typed),
            },
            Self::Any => as_single_value(trimmed).unwrap_or_else(|| quoted(trimmed)),
            Self::Pairs => {
                inline(read_pairs(typed).into_iter().map(|(name, value)| (quoted_key(&name), quoted(&value))))
            }
        })
    }
}

/// The text itself, if it is a single TOML value.
fn as_single_value(text: &str) -> Option<String> {
    let line = format!("x = {text}");
    let root = DeTable::parse(&line).ok()?;
    let value = root.get_ref().get("x")?;
    let whole = root.get_ref().len() == 1 && value.span() == (4..line.len());
    (whole && !text.is_empty()).then(|| text.to_owned())
}

/// The content of a TOML basic string.
fn unquoted(text: &str) -> Option<String> {
    let line = format!("x = {text}");
    let root = DeTable::parse(&line).ok()?;
    let value = root.get_ref().get("x")?;
    let whole = text.starts_with('"') && value.span() == (4..line.len());
    value.get_ref().as_str().filter(|_| whole).map(str::to_owned)
}

/// A script as a multi-line literal string, if TOML allows that.
fn multiline_literal(script: &str) -> String {
    let odd = |c: char| c.is_control() && c != '\n' && c != '\t';
    if script.contains("'''") || script.ends_with('\'') || script.contains(odd) {
        return quoted(script);
    }
    format!("'''\n{script}'''")
}

/// The program that a command line runs.
#[must_use]
pub fn program(command: &str) -> Option<String> {
    shell_words::split(command).ok()?.into_iter().next()
}

/// Joins names with commas, and quotes those that would be ambiguous.
#[must_use]
pub fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let odd =
        |name: &str| name.is_empty() || name.starts_with('"') || name.contains([' ', ',', '\n', '\t', '\r']);
    let names = names.into_iter().map(|name| if odd(name) { quoted(name) } else { name.to_owned() });
    names.collect::<Vec<_>>().join(", ")
}

/// Splits the output of [`listed`], or similar input, into names.
#[must_use]
pub fn names(text: &str) -> Vec<String> {
    let parts = |c: char| c == ',' || c.is_whitespace();
    let mut found = Vec::new();
    let mut rest = text.trim_start_matches(parts);
    while !rest.is_empty() {
        // A quoted name ends at the first quote that makes it a valid string.
        let ends = rest.match_indices('"').skip(1).map(|(at, _)| at + 1);
        let name = ends.take(if rest.starts_with('"') { usize::MAX } else { 0 });
        let (name, length) =
            name.filter_map(|end| Some((unquoted(&rest[..end])?, end))).next().unwrap_or_else(|| {
                let end = rest.find(parts).unwrap_or(rest.len());
                (rest[..end].to_owned(), end)
            });
        found.push(name);
        rest = rest[length..].trim_start_matches(parts);
    }
    found
}

/// A table as `NAME=value` lines, in file order.
fn format_pairs(table: &DeTable<'_>) -> String {
    let odd = |text: &str| text.starts_with('"') || text != text.trim() || text.contains(['\n', '\r']);
    let mut entries: Vec<_> = table.iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);
    let lines = entries.into_iter().map(|(key, value)| {
        let key = key.get_ref();
        let key = if odd(key) || key.contains('=') || key.is_empty() { quoted(key) } else { key.to_string() };
        match value.get_ref() {
            DeValue::String(text) if !odd(text) => format!("{key}={text}"),
            other => format!("{key}={}", literal(other)),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Parses `NAME=value` lines.
pub(super) fn read_pairs(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines
        .map(|line| {
            // A name in quotes may have a `=` in it.
            let ends = line.match_indices('=').map(|(at, _)| at);
            let quoted = ends.filter_map(|at| Some((unquoted(line[..at].trim())?, &line[at + 1..]))).next();
            let (name, value) = quoted.unwrap_or_else(|| {
                let (name, value) = line.split_once('=').unwrap_or((line, ""));
                (name.trim().to_owned(), value)
            });
            let value = value.trim();
            (name, unquoted(value).unwrap_or_else(|| value.to_owned()))
        })
        .collect()
}

/// Any value on one line, as TOML has it.
fn literal(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => quoted(text),
        DeValue::Integer(number) => number.to_string(),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(yes) => yes.to_string(),
        DeValue::Datetime(date) => date.to_string(),
        DeValue::Array(values) => list(values.iter().map(|value| literal(value.get_ref()))),
        DeValue::Table(table) => {
            let mut entries: Vec<_> = table.iter().collect();
            entries.sort_by_key(|(key, _)| key.span().start);
            inline(
                entries.into_iter().map(|(key, value)| (quoted_key(key.get_ref()), literal(value.get_ref()))),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_one_text_are_distinguished() {
        assert_eq!(names("kiki, lala momo,,"), ["kiki", "lala", "momo"]);
        for odd in [&["a b", "c,d", "\"e\"", "", "名前"][..], &["\\", "\"", "x"], &["a\nb"]] {
            assert_eq!(names(&listed(odd.iter().copied())), odd);
        }
        assert_eq!(names("\"never closed"), ["\"never", "closed"]);
    }

    #[test]
    fn pairs_are_lines() {
        let read = |text| read_pairs(text);
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(read("A=1\n B = x=y \n\nC"), [pair("A", "1"), pair("B", "x=y"), pair("C", "")]);
        assert_eq!(read("\"a=b\"=\"1\\n2\""), [pair("a=b", "1\n2")]);
    }
}
