//! Writes group members and standalone resources.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{
    config::{
        AddressExtras, Automatic, Cardinality, ClusterSettings, FloatingIpConfig, PlacementPolicy,
        ResourceConfig, ResourceDefinition, ResourceKind, Startup, Value, ValueKind, type_tree::TypeTree,
    },
    ids::{ResourceName, TypeName},
    types::{AttributeKind, NETWORK, ResourceType},
};

use super::{
    dependency_lines,
    text::{keyword_for, quoted, quoted_key, string_list, value},
    toml_section::TomlSection,
    typed,
};
use crate::{
    assemble::network_prefix,
    section::{
        definition::{AUTO_START, PLACEMENT, UNIFORM, default_failback},
        exec,
        floating_ip::{ROUTED, ROUTED_DEVICE},
        group::AUTOMATIC,
        mirror_disk,
        policies::{DEFAULT_STOP_FAILURE, DEFAULT_UPTIME, FINAL_ACTIONS, ON_STRAY, default_start_failure},
        table,
        types::is_passed_by_name,
    },
};

type Types = BTreeMap<TypeName, TypeDefaults>;

/// A resource of a group.
pub(super) fn member(
    name: &ResourceName,
    resource: &ResourceConfig,
    settings: &ClusterSettings,
    types: &Types,
) -> TomlSection {
    let type_name = resource.type_name.clone().unwrap_or_else(|| resource.kind.type_name().into());
    let mut section = new_section("[[group.resource]]", name, &type_name, resource, types);
    kind(&mut section, resource, settings);
    if let Some(depends_on) = &resource.depends_on {
        section.pair("depends_on", string_list(depends_on.iter().map(|name| name.as_str())));
    }
    policies(&mut section, resource, false);
    attributes(&mut section, &type_name, resource, types);
    section
}

/// A standalone resource.
pub(super) fn standalone(
    name: &ResourceName,
    definition: &ResourceDefinition,
    settings: &ClusterSettings,
    types: &Types,
) -> TomlSection {
    let resource = &definition.resource;
    let mut section = new_section("[[resource]]", name, &definition.type_name, resource, types);
    if definition.cardinality != Cardinality::Local {
        let cardinality = match definition.cardinality {
            Cardinality::Number(number) => number.to_string(),
            Cardinality::Uniform | Cardinality::Local => quoted(UNIFORM),
        };
        section.pair_unless_default("1", "cardinality", cardinality);
        let at_home = resource.kind.extras().is_some_and(|extras| extras.home.is_some());
        if !at_home {
            let placement = |policy| quoted(keyword_for(&PLACEMENT, policy));
            section.pair_unless_default(
                &placement(PlacementPolicy::Balanced),
                "placement",
                placement(definition.placement),
            );
            let members = definition.hosting_members.iter().map(|server| server.as_str());
            section.pair_unless_default("[]", "hosting_members", string_list(members));
        }
        let pools = definition.server_pools.iter().map(|pool| pool.as_str());
        section.pair_unless_default("[]", "server_pools", string_list(pools));
        super::placement_rules(&mut section, &definition.rules);
        let automatic = |automatic| quoted(keyword_for(&AUTOMATIC, automatic));
        section.pair_unless_default(&automatic(Automatic::Auto), "failover", automatic(definition.failover));
        section.pair_unless_default(
            &automatic(default_failback(at_home)),
            "failback",
            automatic(definition.failback),
        );
    }
    section.pair_unless_default("1", "load", definition.load.to_string());
    let auto_start = |startup| quoted(keyword_for(&AUTO_START, startup));
    section.pair_unless_default(
        &auto_start(Startup::Always),
        "auto_start",
        auto_start(definition.auto_start),
    );
    section.pair_unless_default("true", "enabled", definition.enabled.to_string());
    let of = types.get(&definition.type_name).and_then(|defaults| defaults.built_in);
    let implicit = of.map(ResourceType::brings).into_iter().chain(resource.kind.brings());
    let (start, stop) = dependency_lines(&definition.start, &definition.stop, implicit);
    section.optional_text("start_dependencies", &start);
    section.optional_text("stop_dependencies", &stop);
    kind(&mut section, resource, settings);
    policies(&mut section, resource, true);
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
    section.optional_text("comment", &resource.comment);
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
        ResourceKind::FloatingIp(floating) => write_floating_ip(section, floating, settings),
        ResourceKind::MirrorDisk(disk) => {
            table::write(section, &mirror_disk::KEYS, disk, Some(&mirror_disk::defaults()))
        }
        ResourceKind::Typed(typed) => {
            let of = resource.kind.resource_type();
            typed::write(section, of.map(|of| of.attributes).unwrap_or_default(), typed);
        }
    }
}

fn write_floating_ip(section: &mut TomlSection, floating: &FloatingIpConfig, settings: &ClusterSettings) {
    let AddressExtras { home, network, devices } = &floating.extras;
    let with_device = |device: &String| format!("{}%{device}", floating.address);
    let routed = floating.is_routed(&settings.networks);
    let address = match &floating.device {
        Some(device) if routed && device == ROUTED_DEVICE => floating.address.to_string(),
        Some(device) if !section.presets.contains_key("device") => with_device(device),
        _ => floating.address.to_string(),
    };
    section.text("address", &address);
    if let Some(home) = home {
        section.pair_unless_default("", "home", quoted(home.as_str()));
    }
    if let Some(network) = network {
        section.pair_unless_default("", NETWORK, quoted(network.as_str()));
    }
    if let Some(device) = floating.device.as_ref().filter(|_| section.presets.contains_key("device")) {
        section.pair_unless_default("", "device", quoted(device));
    }
    let own = network_prefix(floating.address, &settings.networks);
    let own = own.map(|prefix| prefix.to_string()).unwrap_or_default();
    if routed {
        section.pair(ROUTED, "true");
    }
    if !routed || section.presets.contains_key("prefix") {
        section.pair_unless_default(&own, "prefix", floating.prefix.to_string());
    }
    if !floating.per_server.is_empty() {
        let entries = floating.per_server.iter().map(|(server, address)| {
            let device = devices.get(server).map(|device| format!("%{device}")).unwrap_or_default();
            (quoted_key(server.as_str()), quoted(&format!("{address}{device}")))
        });
        section.table("per_server", entries);
    }
}

/// Writes the failure policies; a standalone resource uses `restart_attempts`.
fn policies(section: &mut TomlSection, resource: &ResourceConfig, alone: bool) {
    let default = default_start_failure(matches!(resource.kind, ResourceKind::FloatingIp(_)));
    let start = resource.on_start_failure;
    let last = |action| quoted(keyword_for(&FINAL_ACTIONS, action));
    let mut entries = vec![("failovers", start.failovers.to_string()), ("final", last(start.last))];
    let others_differ = (start.failovers, start.last) != (default.failovers, default.last);
    if alone || section.presets.contains_key("restart_attempts") {
        section.pair_unless_default(
            &default.retries.to_string(),
            "restart_attempts",
            start.retries.to_string(),
        );
        if others_differ {
            section.table("on_start_failure", entries);
        }
    } else if others_differ || start.retries != default.retries {
        entries.insert(0, ("retries", start.retries.to_string()));
        section.table("on_start_failure", entries);
    }
    let stop = resource.on_stop_failure;
    if stop != DEFAULT_STOP_FAILURE {
        let entries = [("retries", stop.retries.to_string()), ("final", last(stop.last))];
        section.table("on_stop_failure", entries);
    }
    section.time_unless_default(DEFAULT_UPTIME, "uptime_threshold", resource.uptime_threshold);
    section.pair_unless_default("0", "failure_threshold", resource.failure_threshold.to_string());
    section.time_unless_default(Duration::ZERO, "failure_interval", resource.failure_interval);
    if let Some(response) = resource.on_stray {
        section.pair_unless_default("", "on_stray", quoted(keyword_for(&ON_STRAY, response)));
    }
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
