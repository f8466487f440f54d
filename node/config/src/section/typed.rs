//! Reads a resource of a table-driven type (`tasuki_core::types`), including its `per_server` overrides.

use std::collections::BTreeMap;

use tasuki_core::{
    config::{TypedConfig, Value},
    ids::ServerName,
    secrets::is_hidden_variable,
    types::{AttributeKind, BuiltIn, LSB, OCF, PARAMETER, POSTGRESQL, ResourceType},
};
use toml::{Spanned, de::DeValue};

use crate::{
    draft::{Name, TypedDraft},
    net::parse_address,
    problem::Code,
    reader::Section,
    section::{exec, keys, resource_type, server::bad_address, types::ResolvedType},
    source::Span,
};

pub(crate) fn read(section: &Section<'_>, known: &ResolvedType<'_>) -> TypedDraft {
    let of = known.built_in;
    let Rows { values, spans, complete } = rows_of(section, of.attributes, of.name);
    // These resources keep the name of their agent or script as their type.
    let name = if [OCF, LSB].contains(&of.name) { known.name.get_ref().as_str() } else { of.name };
    let mut config = TypedConfig { name: name.into(), values, per_server: BTreeMap::new() };
    let own = per_server(section, of);
    let named = |(server, values): &(Name, BTreeMap<String, Value>)| {
        (ServerName::new(server.get_ref().as_str()), values.clone())
    };
    config.per_server = own.iter().map(named).collect();
    let servers = own.into_iter().map(|(server, _)| server).collect();
    TypedDraft { config, servers, spans, complete }
}

/// A section's values for the keys of a table.
pub(crate) struct Rows {
    /// Including the defaults of absent keys.
    pub(crate) values: BTreeMap<String, Value>,
    /// The span of each value.
    pub(crate) spans: BTreeMap<&'static str, Span>,
    /// Every required key has a valid value.
    pub(crate) complete: bool,
}

/// Reads the keys of a table.
pub(crate) fn rows(section: &Section<'_>, table: &'static [BuiltIn]) -> Rows {
    rows_of(section, table, "")
}

/// `of` is the type whose table it is.
fn rows_of(section: &Section<'_>, table: &'static [BuiltIn], of: &str) -> Rows {
    let mut values = BTreeMap::new();
    let mut spans = BTreeMap::new();
    for row in table {
        if row.required {
            section.require(row.name, &format!("{} = …: {}", row.name, row.doc.trim_end_matches('.')));
        }
        if row.kind == AttributeKind::Parameters {
            spans.insert(row.name, section.key_span(row.name));
            values.extend(parameters(section, row.name, of));
            continue;
        }
        let given = value(section, row);
        spans.insert(row.name, given.as_ref().map_or_else(|| section.span.clone(), Spanned::span));
        let value = given.map(Spanned::into_inner).or_else(|| row.default.value());
        values.extend(value.map(|value| (row.name.to_owned(), value)));
    }
    let complete = table.iter().all(|row| !row.required || values.contains_key(row.name));
    Rows { values, spans, complete }
}

/// The per-server overrides.
fn per_server(section: &Section<'_>, of: &ResourceType) -> Vec<(Name, BTreeMap<String, Value>)> {
    let rows: Vec<&BuiltIn> = of.attributes.iter().filter(|row| row.per_server).collect();
    let keys: Vec<String> = rows.iter().map(|row| format!("{} = …", row.name)).collect();
    let own = format!("a table {{ {} }}", keys.join(", "));
    if rows.is_empty() {
        return Vec::new();
    }
    let Some(table) =
        section.table("per_server", &format!("a table {{ SERVER = {{ {} }}, … }}", keys.join(", ")))
    else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for (server, entry) in table.entries() {
        let what = format!("`{}` in {}", server.get_ref(), table.what);
        let DeValue::Table(inside) = entry.get_ref() else {
            let _: Option<()> = table.wrong_type(entry, &what, &own);
            continue;
        };
        let inside = Section::new(section.reading, what, server.span(), inside);
        let given = rows.iter().flat_map(|row| match row.kind {
            AttributeKind::Parameters => parameters(&inside, row.name, of.name),
            _ => value(&inside, row)
                .map(|value| (row.name.to_owned(), value.into_inner()))
                .into_iter()
                .collect(),
        });
        let given = given.collect();
        inside.finish();
        found.push((server, given));
    }
    found
}

/// Reads an agent's parameters, each as a separate value.
fn parameters(section: &Section<'_>, key: &str, of: &str) -> Vec<(String, Value)> {
    let Some(table) = section.table(key, "a table { NAME = VALUE, … }") else { return Vec::new() };
    let mut found = Vec::new();
    for (name, given) in table.entries() {
        let parameter = name.get_ref().as_str();
        let label = format!("`{parameter}` in {}", table.what);
        let Some(value) = scalar(given.get_ref()) else {
            let _: Option<()> = table.wrong_type(given, &label, "text in quotes, a whole number, or `true`");
            continue;
        };
        if matches!(&value, Value::String(text) if is_hidden_variable(parameter, text)) {
            super::exec::refuse_redacted(section, &name.span(), &label);
            continue;
        }
        // The settings of PostgreSQL's extensions have a dot, and are no variables of the environment.
        let plain =
            |c: char| c.is_ascii_alphanumeric() || c == '_' || c == if of == POSTGRESQL { '.' } else { '-' };
        let wanted = if parameter.is_empty() || !parameter.chars().all(plain) {
            "a name of letters, digits and `_`"
        } else if parameter.starts_with("CRM_meta") {
            "a name that does not begin with `CRM_meta`"
        } else if matches!(&value, Value::String(text) if text.contains('\0')) {
            "a string without a NUL byte"
        } else {
            found.push((format!("{PARAMETER}{parameter}"), value));
            continue;
        };
        section
            .report(Code::BadValue, &name.span(), format!("{label} cannot be passed to an agent"))
            .found(format!("`{parameter}`"))
            .expected(wanted)
            .remedy("remove or correct it: `tasuki type show` with the resource's type lists the parameters");
    }
    found
}

/// A value that can be passed in an environment variable.
fn scalar(given: &DeValue<'_>) -> Option<Value> {
    match given {
        DeValue::String(text) => Some(Value::String(text.to_string())),
        DeValue::Boolean(yes) => Some(Value::Boolean(*yes)),
        DeValue::Integer(number) => {
            i64::from_str_radix(number.as_str(), number.radix()).ok().map(Value::Integer)
        }
        _ => None,
    }
}

/// Reads one value according to its kind.
fn value(section: &Section<'_>, row: &BuiltIn) -> Option<Spanned<Value>> {
    let key = row.name;
    let span = section.get(key)?.span();
    let text = |text: String| Some(Spanned::new(span.clone(), Value::String(text)));
    match row.kind {
        AttributeKind::Value(kind) => resource_type::value(section, key, kind, row.range),
        AttributeKind::Word(keywords) => {
            let keywords: Vec<(&str, &str)> = keywords.iter().map(|keyword| (*keyword, *keyword)).collect();
            text(section.choice(key, &keywords)?.into_inner().to_owned())
        }
        AttributeKind::Path if key == "mount" => text(path_to_string(keys::mount(section)?)),
        AttributeKind::Path => text(path_to_string(keys::path(section, key)?)),
        AttributeKind::Size => {
            let bytes = i64::try_from(section.size(key)?.into_inner()).unwrap_or(i64::MAX);
            Some(Spanned::new(span, Value::Integer(bytes)))
        }
        AttributeKind::Names("mount options") => text(keys::mount_options(section).join(" ")),
        AttributeKind::Names(of) => {
            let names = section.names(key, &format!("a list of {of}"))?;
            text(names.into_iter().map(Spanned::into_inner).collect::<Vec<_>>().join(" "))
        }
        AttributeKind::Command => text(shell_words::join(exec::command(section, key)?)),
        AttributeKind::Address => {
            let given = section.string(key)?;
            let address = given.get_ref().split('%').next().unwrap_or_default();
            match parse_address(address) {
                Ok(_) => text(given.into_inner()),
                Err(remedy) => {
                    bad_address(section, &given, &section.label(key), remedy);
                    None
                }
            }
        }
        // No table-driven type has these kinds (`tasuki_core::types::tests`).
        AttributeKind::NumberOr(_)
        | AttributeKind::Dependencies(_)
        | AttributeKind::Parameters
        | AttributeKind::Table => text(section.string(key)?.into_inner()),
    }
}

fn path_to_string(path: Spanned<std::path::PathBuf>) -> String {
    path.into_inner().display().to_string()
}
