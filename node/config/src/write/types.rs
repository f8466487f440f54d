//! Writes `[[type]]` sections.

use std::time::Duration;

use tasuki_core::{
    config::{AttributeConfig, TypeConfig, ValueKind},
    ids::TypeName,
};

use super::{
    text::{inline, quoted, time, value},
    toml_section::TomlSection,
};

pub(super) fn to_section(name: &TypeName, config: &TypeConfig) -> TomlSection {
    let mut section = TomlSection::named("[[type]]", name.as_str());
    section.text("base", config.base.as_str());
    section.optional_text("comment", &config.comment);
    for (name, attribute) in &config.attributes {
        section.pair(&format!("attributes.{name}"), inline(entries(attribute)));
    }
    section
}

fn entries(attribute: &AttributeConfig) -> Vec<(String, String)> {
    let mut entries = vec![("kind", quoted(&attribute.kind.to_string()))];
    entries.extend(attribute.default.as_ref().map(|default| ("default", value(default))));
    if attribute.required {
        entries.push(("required", true.to_string()));
    }
    let (low, high) = attribute.range.unwrap_or((i64::MIN, i64::MAX));
    let bound = |number: i64| match attribute.kind {
        ValueKind::Duration => time(Duration::from_millis(number.unsigned_abs())),
        _ => number.to_string(),
    };
    if low != i64::MIN {
        entries.push(("min", bound(low)));
    }
    if high != i64::MAX {
        entries.push(("max", bound(high)));
    }
    if !attribute.comment.is_empty() {
        entries.push(("comment", quoted(&attribute.comment)));
    }
    entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}
