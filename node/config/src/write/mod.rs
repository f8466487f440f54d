//! Writes a configuration as TOML that parses back to it. Default values are omitted.

mod fence;
mod mirror_disk;
mod monitor;
mod notify;
mod resource;
mod settings;
pub(crate) mod sheet;
pub(crate) mod text;
mod typed;
mod types;

use tasuki_core::{
    config::{
        ClusterConfig, GroupConfig, StartDependency, StopDependency,
        dependency_syntax::{start_line, stop_line},
        mirror_monitors,
        rules::{self, PlacementRules},
        type_tree::TypeTree,
    },
    ids::{MonitorName, ResourceName},
};

pub(crate) use sheet::{Item, TomlSection};

use crate::section::{
    group::{AUTOMATIC, EXCLUSIVE, PLACEMENT, QUORUM_LOSS, STARTUP},
    rules::{HEALTHY, PREFER, REQUIRE},
};
use text::{keyword_for, quoted, string_list, time};

/// The configuration as a file.
#[must_use]
pub fn to_toml(config: &ClusterConfig) -> String {
    render(&to_sections(config))
}

/// The keys and values of a resource's section, without its name, type and default values. `None` if there is
/// no such resource.
#[must_use]
pub fn resource_keys(config: &ClusterConfig, name: &ResourceName) -> Option<Vec<(String, String)>> {
    let tree = TypeTree::new(&config.types).unwrap_or_else(|_| TypeTree::built_in());
    let type_defaults = resource::defaults_by_type(&tree);
    let member = config.groups.values().find_map(|group| group.resources.get(name));
    let section = match (member, config.resources.get(name)) {
        (Some(member), _) => resource::member(name, member, &config.settings, &type_defaults),
        (None, Some(alone)) => resource::standalone(name, alone, &config.settings, &type_defaults),
        (None, None) => return None,
    };
    let others = section.lines.into_iter().filter(|(key, _)| !["name", "type"].contains(&key.as_str()));
    Some(others.map(|(key, item)| (key, item.render())).collect())
}

/// The sections as a file.
pub(crate) fn render(sections: &[TomlSection]) -> String {
    sections.iter().map(TomlSection::render).collect::<Vec<_>>().join("\n")
}

/// The sections of the file, in its order.
pub(crate) fn to_sections(config: &ClusterConfig) -> Vec<TomlSection> {
    let tree = TypeTree::new(&config.types).unwrap_or_else(|_| TypeTree::built_in());
    let type_defaults = resource::defaults_by_type(&tree);
    let mut sections = settings::to_sections(config);
    sections.extend(notify::to_sections(&config.settings.notify));
    sections.extend(config.settings.telemetry.metrics.as_ref().map(crate::section::metrics::write));
    sections.extend(config.settings.telemetry.traces.as_ref().map(crate::section::traces::write));
    sections.extend(config.types.iter().map(|(name, config)| types::sheet(name, config)));
    sections.extend(config.pools.iter().map(|(name, pool)| settings::pool(name, pool)));
    for (name, group) in &config.groups {
        sections.push(group_section(name.as_str(), group));
        let members = group.resources.iter();
        sections.extend(
            members.map(|(name, member)| resource::member(name, member, &config.settings, &type_defaults)),
        );
    }
    let alone = config.resources.iter();
    sections.extend(
        alone.map(|(name, resource)| resource::standalone(name, resource, &config.settings, &type_defaults)),
    );
    let automatic = automatic_monitors(config);
    let monitors = config.monitors.iter().filter(|(name, _)| !automatic.contains(name));
    sections.extend(monitors.map(|(name, monitor)| monitor::to_section(name, monitor)));
    sections
}

/// The monitors of mirrored disks that equal the automatically added ones.
fn automatic_monitors(config: &ClusterConfig) -> Vec<&MonitorName> {
    let others = config.monitors.iter().filter(|(_, monitor)| !monitor.kind.is_of_mirror());
    let others = others.map(|(name, monitor)| (name.clone(), monitor.clone())).collect();
    let usual = mirror_monitors(&config.groups, &others);
    let same = config.monitors.iter().filter(|(name, monitor)| usual.get(*name) == Some(*monitor));
    same.map(|(name, _)| name).collect()
}

fn group_section(name: &str, group: &GroupConfig) -> TomlSection {
    let mut section = TomlSection::named("[[group]]", name);
    section.optional_text("comment", &group.comment);
    section.pair("servers", string_list(group.servers.iter().map(|server| server.as_str())));
    section.text("startup", keyword_for(&STARTUP, group.startup));
    section.text("failover", keyword_for(&AUTOMATIC, group.failover));
    section.text("failback", keyword_for(&AUTOMATIC, group.failback));
    section.pair_unless_default("\"no\"", "exclusive", quoted(keyword_for(&EXCLUSIVE, group.exclusive)));
    section.pair_unless_default("\"ordered\"", "placement", quoted(keyword_for(&PLACEMENT, group.placement)));
    section.pair_unless_default(
        "[]",
        "server_pools",
        string_list(group.pools.iter().map(|pool| pool.as_str())),
    );
    placement_rules(&mut section, &group.rules);
    section.pair_unless_default(
        "[]",
        HEALTHY,
        string_list(group.rules.healthy.iter().map(MonitorName::as_str)),
    );
    section.pair_unless_default("1", "load", group.load.to_string());
    section.pair_unless_default("true", "enabled", group.enabled.to_string());
    section.pair_unless_default(
        "\"isolate\"",
        "on_quorum_loss",
        quoted(keyword_for(&QUORUM_LOSS, group.on_quorum_loss)),
    );
    if let Some(delay) = group.failover_delay {
        section.pair("failover_delay", time(delay));
    }
    let brought = group.resources.values().filter_map(|resource| resource.kind.brings());
    dependencies(&mut section, &group.start, &group.stop, brought);
    section
}

fn placement_rules(section: &mut TomlSection, rules: &PlacementRules) {
    // Presets do not apply: one of such a name belongs to a user type's attribute.
    for (key, conditions) in [(REQUIRE, &rules.require), (PREFER, &rules.prefer)] {
        if !conditions.is_empty() {
            section.text(key, &rules::format(conditions));
        }
    }
}

/// Writes the dependencies, except the implicit ones.
fn dependencies(
    section: &mut TomlSection,
    start: &[StartDependency],
    stop: &[StopDependency],
    brought: impl IntoIterator<Item = (Vec<StartDependency>, Vec<StopDependency>)>,
) {
    let (mut start, mut stop) = (start.to_vec(), stop.to_vec());
    for (starts, stops) in brought {
        start.retain(|one| !starts.contains(one));
        stop.retain(|one| !stops.contains(one));
    }
    section.optional_text("start_dependencies", &start_line(&start));
    section.optional_text("stop_dependencies", &stop_line(&stop));
}
