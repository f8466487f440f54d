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
    types::ROOT,
};
use toml::{Spanned, de::DeValue};

use crate::{
    draft::{AttributeDraft, Name, TypeDraft},
    form::Input,
    problem::Code,
    reader::Section,
    section::{
        keys,
        table::{self, FLAG, Key, TEXT, TIME, choice, key, plain},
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

type Row = Key<AttributeConfig>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Key<TypeConfig>>> = LazyLock::new(|| vec![
    Key::special("name", Input::Text, "The type's name.").required("name = \"…\""),
    Key::<TypeConfig>::special("base", Input::Text, "The type that it inherits from.")
        .required("base = \"cluster_resource\", or another type").with_writer(|config| table::text(&config.base)),
    key!(TypeConfig.comment, TEXT, "Free text."),
    Key::special("attributes", Input::Any, "New attributes, and new defaults for inherited ones."),
]);

/// The keys of one attribute.
#[rustfmt::skip]
pub(crate) static ATTRIBUTE_KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    key!(AttributeConfig.kind, choice!(KINDS), "One of `string`, `integer`, `boolean` and `duration`.")
        .required("kind = \"string\", \"integer\", \"boolean\" or \"duration\""),
    Row::special("default", Input::Any, "The value for resources that do not set it.")
        .with_writer(|attribute| attribute.default.as_ref().map(text::value).map(Item::Value)),
    key!(AttributeConfig.required, FLAG, "Whether every resource must set it."),
    Row::special("min", Input::Any, "The lower bound of an integer or a duration.")
        .with_writer(|attribute| write_bound(attribute.kind, attribute.range?.0, i64::MIN)),
    Row::special("max", Input::Any, "The upper bound of an integer or a duration.")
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
    let mut config = empty_type();
    table::read(&section, KEYS.iter(), &mut config);
    let name = section.string("name");
    let mut attributes = Vec::new();
    let mut given = 0;
    let example = "a table { NAME = { kind = \"string\" }, … }";
    if let Some(table) = section.table("attributes", example) {
        for (attribute, value) in table.entries() {
            given += 1;
            let what = format!("attribute `{}` of {}", attribute.get_ref(), section.what);
            let DeValue::Table(own) = value.get_ref() else {
                let _: Option<()> = table.wrong_type(value, &what, "a table such as { kind = \"string\" }");
                continue;
            };
            let own = Section::new(section.reading, what, attribute.span(), own);
            if keys::is_extra(attribute.get_ref()) {
                section
                    .report(Code::BadName, &attribute.span(), format!("{} has a reserved name", own.what))
                    .found(format!("`{}`", attribute.get_ref()))
                    .expected("a name that is not already a resource key")
                    .remedy("rename it");
                continue;
            }
            if let (Some(name), Some(default)) = (&name, own.get("default")) {
                defaults.insert((name.get_ref().clone(), attribute.get_ref().clone()), default);
            }
            attributes.extend(read_attribute(own, attribute));
        }
    }
    let has_invalid_attributes = attributes.len() < given;
    let draft = TypeDraft { config, name, base: section.string("base"), attributes, has_invalid_attributes };
    section.finish();
    draft
}

fn read_attribute(section: Section<'_>, name: Name) -> Option<AttributeDraft> {
    let mut config = ATTRIBUTE_DEFAULTS;
    if !table::read(&section, ATTRIBUTE_KEYS.iter(), &mut config).contains(&"kind") {
        section.finish();
        return None;
    }
    let range = range(&section, config.kind);
    let default = value(&section, "default", config.kind, None);
    if let Some(default) = default.as_ref().filter(|_| config.required) {
        let message = format!("{} is required, so its default is never used", section.what);
        section
            .report(Code::BadValue, &default.span(), message)
            .found("`required = true` with a `default`")
            .expected("one of the two")
            .remedy("remove one of the two");
    }
    let draft = AttributeDraft {
        name,
        default: default.as_ref().map(Spanned::span),
        config: AttributeConfig { default: default.map(Spanned::into_inner), range, ..config },
    };
    section.finish();
    Some(draft)
}

fn range(section: &Section<'_>, kind: ValueKind) -> Option<(i64, i64)> {
    let bound = |key| {
        if kind != ValueKind::Duration {
            return section.signed_integer(key, i64::MIN..=i64::MAX).map(Spanned::into_inner);
        }
        i64::try_from(section.duration(key)?.get_ref().as_millis()).ok()
    };
    let (min, max) = (bound("min"), bound("max"));
    (min.is_some() || max.is_some()).then_some((min.unwrap_or(i64::MIN), max.unwrap_or(i64::MAX)))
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
