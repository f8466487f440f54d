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
        type_tree::TypeTree,
    },
    ids::{MonitorName, ResourceName},
};

pub(crate) use sheet::{Item, TomlSection};

use crate::section::group::{AUTOMATIC, EXCLUSIVE, PLACEMENT, QUORUM_LOSS, STARTUP};
use text::{keyword_for, quoted, string_list};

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
    let sheet = match (member, config.resources.get(name)) {
        (Some(member), _) => resource::member(name, member, &config.settings, &type_defaults),
        (None, Some(alone)) => resource::standalone(name, alone, &config.settings, &type_defaults),
        (None, None) => return None,
    };
    let others = sheet.lines.into_iter().filter(|(key, _)| !["name", "type"].contains(&key.as_str()));
    Some(others.map(|(key, item)| (key, item.render())).collect())
}

/// The sections as a file.
pub(crate) fn render(sheets: &[TomlSection]) -> String {
    sheets.iter().map(TomlSection::render).collect::<Vec<_>>().join("\n")
}

/// The sections of the file, in its order.
pub(crate) fn to_sections(config: &ClusterConfig) -> Vec<TomlSection> {
    let tree = TypeTree::new(&config.types).unwrap_or_else(|_| TypeTree::built_in());
    let type_defaults = resource::defaults_by_type(&tree);
    let mut sheets = settings::to_sections(config);
    sheets.extend(notify::to_sections(&config.settings.notify));
    sheets.extend(config.types.iter().map(|(name, config)| types::sheet(name, config)));
    sheets.extend(config.pools.iter().map(|(name, pool)| settings::pool(name, pool)));
    for (name, group) in &config.groups {
        sheets.push(group_section(name.as_str(), group));
        let members = group.resources.iter();
        sheets.extend(
            members.map(|(name, member)| resource::member(name, member, &config.settings, &type_defaults)),
        );
    }
    let alone = config.resources.iter();
    sheets.extend(
        alone.map(|(name, resource)| resource::standalone(name, resource, &config.settings, &type_defaults)),
    );
    let automatic = automatic_monitors(config);
    let monitors = config.monitors.iter().filter(|(name, _)| !automatic.contains(name));
    sheets.extend(monitors.map(|(name, monitor)| monitor::to_section(name, monitor)));
    sheets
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
    let mut sheet = TomlSection::named("[[group]]", name);
    sheet.optional_text("comment", &group.comment);
    sheet.pair("servers", string_list(group.servers.iter().map(|server| server.as_str())));
    sheet.text("startup", keyword_for(&STARTUP, group.startup));
    sheet.text("failover", keyword_for(&AUTOMATIC, group.failover));
    sheet.text("failback", keyword_for(&AUTOMATIC, group.failback));
    sheet.pair_unless_default("\"no\"", "exclusive", quoted(keyword_for(&EXCLUSIVE, group.exclusive)));
    sheet.pair_unless_default("\"ordered\"", "placement", quoted(keyword_for(&PLACEMENT, group.placement)));
    sheet.pair_unless_default(
        "[]",
        "server_pools",
        string_list(group.pools.iter().map(|pool| pool.as_str())),
    );
    sheet.pair_unless_default("1", "load", group.load.to_string());
    sheet.pair_unless_default("true", "enabled", group.enabled.to_string());
    sheet.pair_unless_default(
        "\"stop\"",
        "on_quorum_loss",
        quoted(keyword_for(&QUORUM_LOSS, group.on_quorum_loss)),
    );
    let brought = group.resources.values().filter_map(|resource| resource.kind.brings());
    dependencies(&mut sheet, &group.start, &group.stop, brought);
    sheet
}

/// Writes the dependencies, except the implicit ones.
fn dependencies(
    sheet: &mut TomlSection,
    start: &[StartDependency],
    stop: &[StopDependency],
    brought: impl IntoIterator<Item = (Vec<StartDependency>, Vec<StopDependency>)>,
) {
    let (mut start, mut stop) = (start.to_vec(), stop.to_vec());
    for (starts, stops) in brought {
        start.retain(|one| !starts.contains(one));
        stop.retain(|one| !stops.contains(one));
    }
    sheet.optional_text("start_dependencies", &start_line(&start));
    sheet.optional_text("stop_dependencies", &stop_line(&stop));
}
