//! Writes group members and standalone resources.

use std::collections::BTreeMap;

use tasuki_core::{
    config::{
        ClusterConfig, ClusterSettings, ResourceConfig, ResourceDefinition, ResourceKind, Value, ValueKind,
        type_tree::TypeTree,
    },
    ids::{ResourceName, TypeName},
    internal::added_keys::{AddedKeys as _, ResourceKeys},
    types::{AttributeKind, ResourceType},
};

use super::{dependency_lines, text::value, toml_section::TomlSection, typed};
use crate::section::{
    definition, exec, floating_ip, mirror_disk, policies, resource, table, types::is_passed_by_name,
};

type Types = BTreeMap<TypeName, TypeDefaults>;

/// A resource of a group.
pub(super) fn member(
    name: &ResourceName,
    resource: &ResourceConfig,
    config: &ClusterConfig,
    types: &Types,
) -> TomlSection {
    let type_name = resource.type_name.clone().unwrap_or_else(|| resource.kind.type_name().into());
    let mut section = new_section("[[group.resource]]", name, &type_name, resource, types);
    kind(&mut section, resource, &config.settings);
    added_keys(&mut section, name, config);
    table::write(&mut section, resource::KEYS.iter().filter(|key| !key.is_common()), resource, None);
    policies::write(&mut section, resource, false);
    attributes(&mut section, &type_name, resource, types);
    section
}

/// A standalone resource.
pub(super) fn standalone(
    name: &ResourceName,
    definition: &ResourceDefinition,
    config: &ClusterConfig,
    types: &Types,
) -> TomlSection {
    let resource = &definition.resource;
    let mut section = new_section("[[resource]]", name, &definition.type_name, resource, types);
    definition::write(&mut section, definition);
    let of = types.get(&definition.type_name).and_then(|defaults| defaults.built_in);
    let implicit = of.map(ResourceType::brings).into_iter().chain(resource.kind.brings());
    let (start, stop) = dependency_lines(&definition.start, &definition.stop, implicit);
    section.optional_text("start_dependencies", &start);
    section.optional_text("stop_dependencies", &stop);
    kind(&mut section, resource, &config.settings);
    added_keys(&mut section, name, config);
    policies::write(&mut section, resource, true);
    attributes(&mut section, &definition.type_name, resource, types);
    section
}

fn new_section(
    header: &'static str,
    name: &ResourceName,
    type_name: &TypeName,
    resource: &ResourceConfig,
    types: &Types,
) -> TomlSection {
    let mut section = TomlSection::named(header, name.as_str());
    section.text("type", type_name.as_str());
    section.presets = types.get(type_name).map(|defaults| defaults.presets.clone()).unwrap_or_default();
    let keys = resource::KEYS.iter().filter(|key| key.is_common());
    table::write(&mut section, keys, resource, Some(&policies::defaults(false)));
    section
}

/// The properties of a type that the writer needs.
#[derive(Default)]
pub(super) struct TypeDefaults {
    /// The nearest built-in type in its chain of bases.
    built_in: Option<&'static ResourceType>,
    /// The defaults that user types give, as TOML.
    presets: BTreeMap<String, String>,
    /// The attributes that user types add.
    added: Vec<(String, ValueKind)>,
}

/// Computed once for all types, because there are few types and many resources.
pub(super) fn defaults_by_type(tree: &TypeTree) -> BTreeMap<TypeName, TypeDefaults> {
    let defaults = |name: &TypeName| {
        let added = tree.attributes(name).into_iter().filter(|one| is_passed_by_name(tree, one));
        let mut defaults = TypeDefaults { built_in: tree.root_of(name), ..TypeDefaults::default() };
        for attribute in added {
            if let AttributeKind::Value(kind) = attribute.kind {
                defaults.added.push((attribute.name.clone(), kind));
            }
            defaults.presets.extend(attribute.default.map(|default| (attribute.name, value(&default))));
        }
        defaults
            .presets
            .extend(tree.presets(name).into_iter().map(|(name, default)| (name, value(&default))));
        defaults
    };
    tree.list().into_iter().map(|(name, _)| (name.clone(), defaults(&name))).collect()
}

fn kind(section: &mut TomlSection, resource: &ResourceConfig, settings: &ClusterSettings) {
    match &resource.kind {
        ResourceKind::Exec(exec) => exec::write(section, exec),
        ResourceKind::FloatingIp(floating) => floating_ip::write(section, floating, settings),
        ResourceKind::MirrorDisk(disk) => {
            table::write(section, mirror_disk::KEYS.iter(), disk, Some(&mirror_disk::defaults()))
        }
        ResourceKind::Typed(typed) => {
            let of = resource.kind.resource_type();
            typed::write(section, of.map(|of| of.attributes).unwrap_or_default(), typed);
        }
    }
}

fn added_keys(section: &mut TomlSection, name: &ResourceName, config: &ClusterConfig) {
    let keys = ResourceKeys::of(config, name.as_str());
    table::write(section, resource::ADDED_KEYS.iter(), &keys, Some(&ResourceKeys::default()));
}

/// Writes the attributes that user types add, from their environment values.
fn attributes(section: &mut TomlSection, type_name: &TypeName, resource: &ResourceConfig, types: &Types) {
    for (name, kind) in types.get(type_name).into_iter().flat_map(|defaults| &defaults.added) {
        section.lines.retain(|(key, _)| key != name); // the built-in key that it shadows
        let Some(text) = resource.attributes.get(&name.to_uppercase()) else { continue };
        if let Some(found) = parse_env_value(*kind, text) {
            section.pair_unless_default("", name, value(&found));
        }
    }
}

/// Parses the environment value of an attribute.
fn parse_env_value(kind: ValueKind, text: &str) -> Option<Value> {
    match kind {
        ValueKind::String => Some(Value::String(text.to_owned())),
        ValueKind::Integer => text.parse().ok().map(Value::Integer),
        ValueKind::Boolean => Some(Value::Boolean(text == "1")),
        ValueKind::Duration => {
            let (seconds, millis) = text.split_once('.').unwrap_or((text, "000"));
            let (seconds, millis) = (seconds.parse::<u64>().ok()?, millis.parse::<u64>().ok()?);
            Some(Value::Duration(seconds.checked_mul(1000)?.checked_add(millis)?))
        }
    }
}
