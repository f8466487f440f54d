//! Writes a configuration as TOML that parses back to it. Default values are omitted.

mod resource;
mod settings;
pub(crate) mod text;
pub(crate) mod toml_section;
pub(crate) mod typed;

use tasuki_core::{
    config::{
        ClusterConfig, StartDependency, StopDependency,
        dependency_syntax::{start_line, stop_line},
        type_tree::TypeTree,
    },
    ids::ResourceName,
    internal::added_keys::{AddedKeys as _, GroupKeys, user_types},
};

pub(crate) use toml_section::{Item, TomlSection};

use crate::section::{
    group, metrics, monitor, notify, pool, resource_type,
    table::{self, Key},
    traces,
};

/// The configuration as a file. It omits the automatic monitors of mirrored disks, whose numbers only
/// [`parse_change`](crate::parse_change) restores.
#[must_use]
pub fn to_toml(config: &ClusterConfig) -> String {
    render(&to_sections(config))
}

/// The keys and values of a resource's section, without its name, type and default values. `None` if there is
/// no such resource.
#[must_use]
pub fn resource_keys(config: &ClusterConfig, name: &ResourceName) -> Option<Vec<(String, String)>> {
    let tree = TypeTree::of(config);
    let type_defaults = resource::defaults_by_type(&tree);
    let member = config.groups.values().find_map(|group| group.resources.get(name));
    let section = match (member, config.resources.get(name)) {
        (Some(member), _) => resource::member(name, member, config, &type_defaults),
        (None, Some(alone)) => resource::standalone(name, alone, config, &type_defaults),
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
    let tree = TypeTree::of(config);
    let type_defaults = resource::defaults_by_type(&tree);
    let mut sections = settings::to_sections(config);
    sections.extend(notify::write(&config.settings.notify));
    let (metrics, traces) = (&config.settings.telemetry.metrics, &config.settings.telemetry.traces);
    sections
        .extend(metrics.iter().map(|it| unnamed("[metrics]", &metrics::KEYS, it, Some(&metrics::DEFAULTS))));
    sections.extend(traces.iter().map(|it| unnamed("[traces]", &traces::KEYS, it, None)));
    sections
        .extend(user_types(&config.types).map(|(name, config)| resource_type::write(name.as_str(), config)));
    sections.extend(
        config
            .pools
            .iter()
            .map(|(name, pool)| named("[[pool]]", name.as_str(), &pool::KEYS, pool, &pool::defaults())),
    );
    for (name, group) in &config.groups {
        let mut section = named("[[group]]", name.as_str(), &group::KEYS, group, &group::defaults());
        let added = GroupKeys::of(config, name.as_str());
        table::write(&mut section, group::ADDED_KEYS.iter(), &added, Some(&GroupKeys::default()));
        sections.push(section);
        let members = group.resources.iter();
        sections.extend(members.map(|(name, member)| resource::member(name, member, config, &type_defaults)));
    }
    let alone = config.resources.iter();
    sections
        .extend(alone.map(|(name, resource)| resource::standalone(name, resource, config, &type_defaults)));
    let automatic = crate::mirror_monitors::automatic(config);
    let monitors = config.monitors.iter().filter(|(name, _)| !automatic.contains(name));
    sections.extend(monitors.map(|(name, monitor)| monitor::write(name, monitor)));
    sections
}

/// A named section with the keys of its table.
fn named<T, P>(header: &'static str, name: &str, keys: &[Key<T, P>], from: &T, defaults: &T) -> TomlSection {
    let mut section = TomlSection::named(header, name);
    table::write(&mut section, keys, from, Some(defaults));
    section
}

fn unnamed<T, P>(header: &'static str, keys: &[Key<T, P>], from: &T, defaults: Option<&T>) -> TomlSection {
    let mut section = TomlSection::new(header);
    table::write(&mut section, keys, from, defaults);
    section
}

/// The start and stop dependencies, except the implicit ones.
pub(crate) fn dependency_lines(
    start: &[StartDependency],
    stop: &[StopDependency],
    implicit: impl IntoIterator<Item = (Vec<StartDependency>, Vec<StopDependency>)>,
) -> (String, String) {
    let (mut start, mut stop) = (start.to_vec(), stop.to_vec());
    for (starts, stops) in implicit {
        start.retain(|one| !starts.contains(one));
        stop.retain(|one| !stops.contains(one));
    }
    (start_line(&start), stop_line(&stop))
}
