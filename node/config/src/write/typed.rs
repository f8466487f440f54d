//! Writes the keys of table-driven resource types and probes.

use std::collections::BTreeMap;

use tasuki_core::{
    config::{TypedConfig, Value},
    types::{AttributeKind, BuiltIn, PARAMETER},
};

use super::{
    text::{inline, quoted, quoted_key, string_list, value},
    toml_section::{Item, TomlSection},
};
use crate::{
    section::{table, typed::keys},
    units::format_size,
};

pub(crate) fn write(section: &mut TomlSection, rows: &'static [BuiltIn], typed: &TypedConfig) {
    let kind = |name: &str| rows.iter().find(|row| row.name == name).map(|row| row.kind);
    table::write(section, &keys(rows), typed, None);
    // Keys from a later version are kept unchanged.
    let has_parameters = rows.iter().any(|row| row.kind == AttributeKind::Parameters);
    let unknown = |name: &str| kind(name).is_none() && !(has_parameters && name.starts_with(PARAMETER));
    for (name, given) in typed.values.iter().filter(|(name, _)| unknown(name)) {
        section.pair(name, format_value(None, given));
    }
    if !typed.per_server.is_empty() {
        let own = |values: &BTreeMap<String, Value>| {
            let has_parameters = Some(parameters(values)).filter(|own| has_parameters && !own.is_empty());
            let has_parameters =
                has_parameters.map(|own| (PARAMETER.trim_end_matches('.').to_owned(), inline(own)));
            let others = values.iter().filter(|(name, _)| kind(name).is_some() || unknown(name));
            inline(
                others
                    .map(|(name, value)| (name.clone(), format_value(kind(name), value)))
                    .chain(has_parameters),
            )
        };
        let entries = typed.per_server.iter();
        section
            .table("per_server", entries.map(|(server, values)| (quoted_key(server.as_str()), own(values))));
    }
}

pub(crate) fn write_attribute(attribute: &BuiltIn, typed: &TypedConfig) -> Option<Item> {
    Some(match attribute.kind {
        AttributeKind::Parameters => Item::Table(parameters(&typed.values)),
        kind => Item::Value(format_value(Some(kind), typed.values.get(attribute.name)?)),
    })
}

/// The agent's parameters, without their prefix.
fn parameters(values: &BTreeMap<String, Value>) -> Vec<(String, String)> {
    let own = values.iter().filter_map(|(name, given)| Some((name.strip_prefix(PARAMETER)?, given)));
    own.map(|(name, given)| (quoted_key(name), value(given))).collect()
}

/// A value as its kind is written.
pub(crate) fn format_value(kind: Option<AttributeKind>, given: &Value) -> String {
    match (kind, given) {
        (Some(AttributeKind::Names(_)), Value::String(names)) => {
            string_list(names.split(' ').filter(|name| !name.is_empty()))
        }
        (Some(AttributeKind::Command), Value::String(line)) => {
            let argv = shell_words::split(line).unwrap_or_default();
            string_list(argv.iter().map(String::as_str))
        }
        (Some(AttributeKind::Size), Value::Integer(bytes)) => quoted(&format_size(bytes.unsigned_abs())),
        _ => value(given),
    }
}
