//! Writes the keys of table-driven resource types and probes.

use std::collections::BTreeMap;

use tasuki_core::{
    config::{TypedConfig, Value},
    types::{AttributeKind, BuiltIn, PARAMETER},
};

use super::{
    sheet::TomlSection,
    text::{inline, quoted, quoted_key, texts, value},
};
use crate::units::format_size;

pub(super) fn write(sheet: &mut TomlSection, rows: &[BuiltIn], typed: &TypedConfig) {
    let kind = |name: &str| rows.iter().find(|row| row.name == name).map(|row| row.kind);
    for row in rows {
        if row.kind == AttributeKind::Parameters {
            let own = parameters(&typed.values);
            if !own.is_empty() {
                sheet.table(row.name, own);
            }
            continue;
        }
        let Some(given) = typed.values.get(row.name) else { continue };
        let default = row.default.value().map(|default| written(Some(row.kind), &default));
        sheet.unless(&default.unwrap_or_default(), row.name, written(Some(row.kind), given));
    }
    // Keys from a later version are kept unchanged.
    let told = rows.iter().any(|row| row.kind == AttributeKind::Parameters);
    let unknown = |name: &str| kind(name).is_none() && !(told && name.starts_with(PARAMETER));
    for (name, given) in typed.values.iter().filter(|(name, _)| unknown(name)) {
        sheet.pair(name, written(None, given));
    }
    if !typed.per_server.is_empty() {
        let own = |values: &BTreeMap<String, Value>| {
            let told = Some(parameters(values)).filter(|own| told && !own.is_empty());
            let told = told.map(|own| (PARAMETER.trim_end_matches('.').to_owned(), inline(own)));
            let others = values.iter().filter(|(name, _)| kind(name).is_some() || unknown(name));
            inline(others.map(|(name, value)| (name.clone(), written(kind(name), value))).chain(told))
        };
        let entries = typed.per_server.iter();
        sheet.table("per_server", entries.map(|(server, values)| (quoted_key(server.as_str()), own(values))));
    }
}

/// The agent's parameters, without their prefix.
fn parameters(values: &BTreeMap<String, Value>) -> Vec<(String, String)> {
    let own = values.iter().filter_map(|(name, given)| Some((name.strip_prefix(PARAMETER)?, given)));
    own.map(|(name, given)| (quoted_key(name), value(given))).collect()
}

/// A value as its kind is written.
fn written(kind: Option<AttributeKind>, given: &Value) -> String {
    match (kind, given) {
        (Some(AttributeKind::Names(_)), Value::String(names)) => {
            texts(names.split(' ').filter(|name| !name.is_empty()))
        }
        (Some(AttributeKind::Command), Value::String(line)) => {
            let words = shell_words::split(line).unwrap_or_default();
            texts(words.iter().map(String::as_str))
        }
        (Some(AttributeKind::Size), Value::Integer(bytes)) => quoted(&format_size(bytes.unsigned_abs())),
        _ => value(given),
    }
}
