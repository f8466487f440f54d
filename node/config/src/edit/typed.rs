//! Converts attributes given as text to TOML keys and values.

use tasuki_core::{
    config::{ValueKind, type_tree::TypeTree},
    ids::TypeName,
    types::{self, AttributeKind, BuiltIn},
};

use super::Kind;
use crate::{
    form::Input,
    section::{monitor, pool, resource, table::Key},
    write::text::{inline, quoted, quoted_key, string_list},
};

/// The TOML key for an attribute name, which may be in Oracle Clusterware's spelling.
pub(super) fn toml_key(given: &str) -> String {
    let given = given.trim();
    let named = |one: &BuiltIn| one.reference().eq_ignore_ascii_case(given);
    if let Some((_, attribute)) = types::attributes().find(|(_, one)| named(one)) {
        return attribute.name.to_owned();
    }
    // Variable and server names after the dot keep their case.
    match given.split_once('.') {
        Some((table, entry)) => format!("{}.{}", table.to_lowercase(), quoted_key(entry)),
        None => given.to_lowercase(),
    }
}

/// Whether the text is a valid TOML key.
pub(super) fn is_key(key: &str) -> bool {
    let bare = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let (first, entry) = key.split_once('.').map_or((key, None), |(first, entry)| (first, Some(entry)));
    !first.is_empty() && first.chars().all(bare) && entry.is_none_or(|entry| entry != "\"\"")
}

/// The value as TOML; `None` for an empty text.
pub(super) fn toml_value(
    kind: Kind,
    tree: &TypeTree,
    type_name: &str,
    key: &str,
    text: &str,
) -> Option<String> {
    let text = text.trim();
    if text.is_empty() {
        return None;
    }
    if kind == Kind::Type && key.starts_with("attributes.") {
        return Some(attribute(text));
    }
    Some(match shape(kind, tree, type_name, key) {
        Shape::Text => quoted(text),
        Shape::Integer => integer(text),
        Shape::Boolean => boolean(text),
        Shape::Duration => duration(text),
        Shape::List => string_list(text.split([' ', ',']).filter(|part| !part.is_empty())),
        Shape::Table if text.starts_with('{') => text.to_owned(),
        Shape::Table => quoted(text),
    })
}

enum Shape {
    Text,
    Integer,
    Boolean,
    Duration,
    List,
    Table,
}

fn shape(kind: Kind, tree: &TypeTree, type_name: &str, key: &str) -> Shape {
    let (table, entry) = key.split_once('.').unwrap_or((key, ""));
    match (kind, table, entry) {
        (
            _,
            "on_start_failure" | "on_stop_failure" | "recovery" | "environment" | "per_server" | "resync",
            "",
        ) => Shape::Table,
        (_, "on_start_failure" | "on_stop_failure" | "recovery", "retries" | "restarts" | "failovers") => {
            Shape::Integer
        }
        (Kind::Resource, "depends_on", "") => Shape::List,
        (Kind::Resource, "limits", "open_files" | "cpu_percent") => Shape::Integer,
        (Kind::Resource, "limits", "") if tree.attribute(&type_name.into(), key).is_none() => Shape::Table,
        (Kind::Resource, _, "") => {
            let type_name = TypeName::from(type_name);
            let own = tree.attribute(&type_name, key).map(|attribute| attribute.kind);
            own.or_else(|| Some(types::attribute(key)?.1.kind))
                .map(shape_of_kind)
                .or_else(|| shape_in(&resource::ADDED_KEYS, key))
                .unwrap_or(Shape::Text)
        }
        (Kind::Pool, _, "") => shape_in(&pool::KEYS, key).unwrap_or(Shape::Text),
        (Kind::Monitor, _, "") => {
            let keys = tasuki_probes::probe_type(type_name).map(|probe| probe.keys).unwrap_or_default();
            let of_probe = keys.iter().find(|row| row.name == key).map(|row| shape_of_kind(row.kind));
            shape_in(&monitor::KEYS, key).or(of_probe).unwrap_or(Shape::Text)
        }
        _ => Shape::Text,
    }
}

/// `None` for a text, or a key that the table lacks.
fn shape_in<T, P>(keys: &[Key<T, P>], name: &str) -> Option<Shape> {
    match keys.iter().find(|key| key.name == name)?.input {
        Input::Number => Some(Shape::Integer),
        Input::Flag => Some(Shape::Boolean),
        Input::Time => Some(Shape::Duration),
        Input::Names(_) | Input::Several(_) => Some(Shape::List),
        _ => None,
    }
}

fn shape_of_kind(kind: AttributeKind) -> Shape {
    match kind {
        AttributeKind::Value(ValueKind::Integer) | AttributeKind::NumberOr(_) => Shape::Integer,
        AttributeKind::Value(ValueKind::Boolean) => Shape::Boolean,
        AttributeKind::Value(ValueKind::Duration) => Shape::Duration,
        AttributeKind::Names(_) => Shape::List,
        _ => Shape::Text,
    }
}

/// A text that does not parse stays a string, for the configuration's checks to report.
pub(crate) fn integer(text: &str) -> String {
    text.parse::<i64>().map_or_else(|_| quoted(text), |number| number.to_string())
}

pub(crate) fn boolean(text: &str) -> String {
    match text.to_lowercase().as_str() {
        "1" | "true" | "yes" => "true".to_owned(),
        "0" | "false" | "no" => "false".to_owned(),
        _ => quoted(text),
    }
}

pub(crate) fn duration(text: &str) -> String {
    let plain = text.chars().all(|c| c.is_ascii_digit());
    quoted(&if plain { format!("{text}s") } else { text.to_owned() })
}

/// An attribute of a type: `integer`, `integer default=80 min=1 max=65535`, `string required`, or a
/// table as in the file.
fn attribute(text: &str) -> String {
    if text.starts_with('{') {
        return text.to_owned();
    }
    let words = shell_words::split(text).unwrap_or_else(|_| vec![text.to_owned()]);
    let mut words = words.into_iter();
    let kind = words.next().unwrap_or_default();
    let mut entries = vec![("kind".to_owned(), quoted(&kind))];
    for word in words {
        let (key, text) = word.split_once('=').unwrap_or((&word, "true"));
        let value = match (key, kind.as_str()) {
            ("required", _) | ("default", "boolean") => boolean(text),
            ("default" | "min" | "max", "duration") => duration(text),
            ("default", "integer") | ("min" | "max", _) => integer(text),
            _ => quoted(text),
        };
        entries.push((quoted_key(key), value));
    }
    inline(entries)
}
