//! The attributes of table-driven resource types (`tasuki_core::types`) and of probes, as rows of a table of keys.

use std::collections::BTreeMap;

use tasuki_core::{
    config::{TypedConfig, Value},
    secrets::is_hidden_variable,
    types::{AttributeKind, BuiltIn, LSB, OCF, PARAMETER, POSTGRESQL, ResourceType},
};
use toml::{Spanned, de::DeValue};

use super::table::{self, Key};
use crate::{
    draft::{TypedDraft, TypedParts},
    form::choices::attribute_input,
    net::parse_address,
    problem::Code,
    reader::Section,
    section::{exec, keys, resource_type, server::bad_address, types::ResolvedType},
    write::typed::write_attribute,
};

pub(crate) type Row = Key<TypedConfig, TypedParts>;

/// The row of an attribute, whose value is stored under its name.
pub(crate) fn key(attribute: &'static BuiltIn) -> Row {
    let (input, offers) = attribute_input(attribute.kind);
    Row::new(attribute.name, input, attribute.doc, move |section, _, to| {
        read_attribute(section, attribute, to)
    })
    .with_writer(move |typed| write_attribute(attribute, typed))
    .offers(offers)
    .of_attribute(attribute)
}

pub(crate) fn keys(attributes: &'static [BuiltIn]) -> Vec<Row> {
    attributes.iter().map(key).collect()
}

pub(crate) fn read(section: &Section<'_>, known: &ResolvedType<'_>) -> TypedDraft {
    let of = known.built_in;
    let mut draft = read_attributes(section, of.name, of.attributes);
    // These resources keep the name of their agent or script as their type.
    if [OCF, LSB].contains(&of.name) {
        draft.config.name = known.name.get_ref().as_str().into();
    }
    read_per_server(section, of, &mut draft);
    draft
}

/// The values include the defaults of absent keys.
pub(crate) fn read_attributes(
    section: &Section<'_>,
    name: &str,
    attributes: &'static [BuiltIn],
) -> TypedDraft {
    let defaults = attributes.iter().filter_map(|row| Some((row.name.to_owned(), row.default.value()?)));
    let mut draft =
        table::read(section, &keys(attributes), TypedConfig { values: defaults.collect(), ..empty(name) });
    draft.parts.complete =
        attributes.iter().all(|row| !row.required || draft.config.values.contains_key(row.name));
    draft
}

pub(crate) fn empty(name: &str) -> TypedConfig {
    TypedConfig { name: name.into(), values: BTreeMap::new(), per_server: BTreeMap::new() }
}

fn read_attribute(section: &Section<'_>, attribute: &BuiltIn, to: &mut TypedDraft) -> Option<()> {
    let key = attribute.name;
    if attribute.kind == AttributeKind::Parameters {
        to.parts.spans.insert(key, section.key_span(key));
        to.config.values.extend(parameters(section, key, to.config.name.as_str()));
        return Some(());
    }
    let given = value(section, attribute);
    to.parts.spans.insert(key, given.as_ref().map_or_else(|| section.span.clone(), Spanned::span));
    to.config.values.insert(key.to_owned(), given?.into_inner());
    Some(())
}

fn read_per_server(section: &Section<'_>, of: &ResourceType, to: &mut TypedDraft) {
    let keys: Vec<Row> =
        of.attributes.iter().filter(|row| row.per_server).map(|row| key(row).optional()).collect();
    if keys.is_empty() {
        return;
    }
    let example = keys.iter().map(|key| format!("{} = …", key.name)).collect::<Vec<_>>().join(", ");
    let Some(table) = section.table("per_server", &format!("a table {{ SERVER = {{ {example} }}, … }}"))
    else {
        return;
    };
    for (server, own) in table.named_tables(&format!("a table {{ {example} }}")) {
        let values = table::read_all(own, &keys, empty(of.name)).config.values;
        to.config.per_server.insert(server.get_ref().as_str().into(), values);
        to.parts.servers.push(server);
    }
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
        AttributeKind::Path if key == "mount" => text(keys::mount(section, key)?.display().to_string()),
        AttributeKind::Path => text(keys::path(section, key)?.display().to_string()),
        AttributeKind::Size => {
            let bytes = i64::try_from(section.size(key)?.into_inner()).unwrap_or(i64::MAX);
            Some(Spanned::new(span, Value::Integer(bytes)))
        }
        AttributeKind::Names("mount options") => text(keys::mount_options(section, key).join(" ")),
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
