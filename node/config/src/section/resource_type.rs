//! `[[type]]`: a user-defined resource type, which adds attributes to its base type.
//!
//! ```toml
//! [[type]]
//! name = "web_service"
//! base = "cluster_resource"
//! attributes.port = { kind = "integer", default = 80, min = 1, max = 65535, comment = "the listening port" }
//! attributes.site = { kind = "string", required = true }
//! attributes.check_interval = { kind = "duration", default = "10s" }
//! ```
//!
//! An attribute shadows a key that is newer than its base type, such as `on_stray` or `routed`: its value is only passed
//! to programs. For `isolation`, `acknowledge`, `disk_timeout`, `sector_size`, `verify_every` and `snapshot_*`, an
//! attribute sets the key if its kind and values are valid for it, and otherwise shadows it with a warning. A running
//! cluster keeps the meaning that the attribute has for its resources.

use std::{collections::BTreeMap, sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{AttributeConfig, TypeConfig, Value, ValueKind},
    ids::TypeName,
    types::ROOT,
};
use toml::{Spanned, de::DeValue};

use crate::{
    draft::{AttributeDraft, Name, TypeDraft, TypeParts},
    form::Input,
    problem::Code,
    reader::Section,
    section::{
        keys,
        table::{self, FLAG, Key, TEXT, TIME, choice, key, plain, reference},
    },
    units::format_duration,
    write::{Item, TomlSection, text},
};

pub(crate) const KINDS: [(&str, ValueKind); 4] = [
    ("string", ValueKind::String),
    ("integer", ValueKind::Integer),
    ("boolean", ValueKind::Boolean),
    ("duration", ValueKind::Duration),
];

type Row = Key<TypeConfig, TypeParts>;
type AttributeRow = Key<AttributeConfig>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::name("The type's name.").required("name = \"…\""),
    key!(TypeConfig.base, reference::<TypeName>(), "The type that it inherits from.")
        .required("base = \"cluster_resource\", or another type"),
    key!(TypeConfig.comment, TEXT, "Free text."),
    Row::new("attributes", Input::Any, "New attributes, and new defaults for inherited ones.", attributes),
]);

/// The keys of one attribute.
#[rustfmt::skip]
pub(crate) static ATTRIBUTE_KEYS: LazyLock<Vec<AttributeRow>> = LazyLock::new(|| vec![
    key!(AttributeConfig.kind, choice!(KINDS), "One of `string`, `integer`, `boolean` and `duration`.")
        .required("kind = \"string\", \"integer\", \"boolean\" or \"duration\""),
    AttributeRow::new("default", Input::Any, "The value for resources that do not set it.", default)
        .with_writer(|attribute| attribute.default.as_ref().map(text::value).map(Item::Value)),
    key!(AttributeConfig.required, FLAG, "Whether every resource must set it."),
    AttributeRow::new("min", Input::Any, "The lower bound of an integer or a duration.", |section, key, to| bound(section, key, to, |range| &mut range.0))
        .with_writer(|attribute| write_bound(attribute.kind, attribute.range?.0, i64::MIN)),
    AttributeRow::new("max", Input::Any, "The upper bound of an integer or a duration.", |section, key, to| bound(section, key, to, |range| &mut range.1))
        .with_writer(|attribute| write_bound(attribute.kind, attribute.range?.1, i64::MAX)),
    key!(AttributeConfig.comment, TEXT, "Free text."),
]);

pub(crate) const ATTRIBUTE_DEFAULTS: AttributeConfig = AttributeConfig {
    kind: ValueKind::String,
    default: None,
    required: false,
    range: None,
    comment: String::new(),
};

pub(crate) fn empty_type() -> TypeConfig {
    TypeConfig { comment: String::new(), base: ROOT.into(), attributes: BTreeMap::new() }
}

pub(crate) fn write(name: &str, config: &TypeConfig) -> TomlSection {
    let mut section = TomlSection::named("[[type]]", name);
    table::write(&mut section, KEYS.iter(), config, Some(&empty_type()));
    for (name, attribute) in &config.attributes {
        let entries = table::entries(&ATTRIBUTE_KEYS, attribute, Some(&ATTRIBUTE_DEFAULTS));
        section.pair(&format!("attributes.{name}"), text::inline(entries));
    }
    section
}

fn write_bound(kind: ValueKind, bound: i64, unbounded: i64) -> Option<Item> {
    (bound != unbounded).then(|| match kind {
        ValueKind::Duration => (TIME.write)(&Duration::from_millis(bound.unsigned_abs())),
        _ => plain(&bound),
    })
}

/// The default of each attribute, by type and attribute.
pub(crate) type Defaults<'a> = BTreeMap<(String, String), &'a Spanned<DeValue<'a>>>;

/// Reads all types, with the defaults of their attributes.
pub(crate) fn read_all<'a>(sections: Vec<Section<'a>>) -> (Vec<TypeDraft>, Defaults<'a>) {
    let mut defaults = Defaults::new();
    let types = sections.into_iter().map(|section| read(section, &mut defaults)).collect();
    (types, defaults)
}

fn read<'a>(section: Section<'a>, defaults: &mut Defaults<'a>) -> TypeDraft {
    let draft = table::read(&section, KEYS.iter(), empty_type());
    // A resource reads these as if they were its own values, so they stay TOML.
    let attributes = section.get("attributes").and_then(|attributes| attributes.get_ref().as_table());
    for (attribute, own) in
        attributes.into_iter().flatten().filter(|(name, _)| !keys::is_extra(name.get_ref()))
    {
        if let (Some(name), Some(default)) = (&draft.name, own.get_ref().get("default")) {
            defaults.insert((name.get_ref().clone(), attribute.get_ref().to_string()), default);
        }
    }
    section.finish();
    draft
}

fn attributes(section: &Section<'_>, key: &str, to: &mut TypeDraft) -> Option<()> {
    let table = section.table(key, "a table { NAME = { kind = \"string\" }, … }")?;
    for (name, value) in table.entries() {
        let what = format!("attribute `{}` of {}", name.get_ref(), section.what);
        let attribute = match value.get_ref() {
            DeValue::Table(own) => {
                read_attribute(Section::new(section.reading, what, name.span(), own), &name)
            }
            _ => table.wrong_type(value, &what, "a table such as { kind = \"string\" }"),
        };
        to.parts.has_invalid_attributes |= attribute.is_none();
        to.config.attributes.extend(attribute.as_ref().map(|own| (name.into_inner(), own.config.clone())));
        to.parts.attributes.extend(attribute);
    }
    Some(())
}

fn read_attribute(section: Section<'_>, name: &Name) -> Option<AttributeDraft> {
    if keys::is_extra(name.get_ref()) {
        section
            .report(Code::BadName, &name.span(), format!("{} has a reserved name", section.what))
            .found(format!("`{}`", name.get_ref()))
            .expected("a name that is not already a resource key")
            .remedy("rename it");
        return None;
    }
    section.list_first(&["default"]);
    let draft = table::read(&section, ATTRIBUTE_KEYS.iter(), ATTRIBUTE_DEFAULTS);
    if draft.config.required && draft.has("default") {
        let message = format!("{} is required, so its default is never used", section.what);
        section
            .report(Code::BadValue, &draft.value_span("default"), message)
            .found("`required = true` with a `default`")
            .expected("one of the two")
            .remedy("remove one of the two");
    }
    section.finish();
    draft.has("kind").then(|| AttributeDraft { name: Some(name.clone()), ..draft })
}

fn default(section: &Section<'_>, key: &str, to: &mut AttributeDraft) -> Option<()> {
    let kind = to.has("kind").then_some(to.config.kind)?;
    to.config.default = Some(value(section, key, kind, None)?.into_inner());
    Some(())
}

/// Reads one `end` of the range.
fn bound(
    section: &Section<'_>,
    key: &str,
    to: &mut AttributeDraft,
    end: fn(&mut (i64, i64)) -> &mut i64,
) -> Option<()> {
    let bound = match to.has("kind").then_some(to.config.kind)? {
        ValueKind::Duration => i64::try_from(section.duration(key)?.get_ref().as_millis()).ok()?,
        _ => section.signed_integer(key, i64::MIN..=i64::MAX)?.into_inner(),
    };
    *end(to.config.range.get_or_insert((i64::MIN, i64::MAX))) = bound;
    Some(())
}

/// A value of an attribute, within its bounds.
pub(crate) fn value(
    section: &Section<'_>,
    key: &str,
    kind: ValueKind,
    range: Option<(i64, i64)>,
) -> Option<Spanned<Value>> {
    let (low, high) = range.unwrap_or((i64::MIN, i64::MAX));
    let value_span = section.get(key)?.span();
    let value = match kind {
        ValueKind::String => Value::String(section.string(key)?.into_inner()),
        ValueKind::Boolean => Value::Boolean(section.boolean(key)?.into_inner()),
        ValueKind::Integer => Value::Integer(section.signed_integer(key, low..=high)?.into_inner()),
        ValueKind::Duration => {
            let span = section.duration(key)?;
            if !within_bounds(section, key, &span, range) {
                return None;
            }
            Value::Duration(u64::try_from(span.get_ref().as_millis()).ok()?)
        }
    };
    Some(Spanned::new(value_span, value))
}

/// Whether a duration is within bounds, in milliseconds; reports it if not.
pub(crate) fn within_bounds(
    section: &Section<'_>,
    key: &str,
    span: &Spanned<Duration>,
    range: Option<(i64, i64)>,
) -> bool {
    let (low, high) = range.unwrap_or((i64::MIN, i64::MAX));
    let millis = i64::try_from(span.get_ref().as_millis()).unwrap_or(i64::MAX);
    if (low..=high).contains(&millis) {
        return true;
    }
    let shown = |millis: i64| format_duration(Duration::from_millis(millis.unsigned_abs()));
    let expected = match (low, high) {
        (low, i64::MAX) => format!("at least {}", shown(low)),
        (i64::MIN, high) => format!("at most {}", shown(high)),
        (low, high) => format!("{} to {}", shown(low), shown(high)),
    };
    section
        .report_value(Code::BadValue, key, "is out of range")
        .found(format!("`{}`", format_duration(*span.get_ref())))
        .expected(&expected)
        .remedy(format!("use {expected}"));
    false
}
