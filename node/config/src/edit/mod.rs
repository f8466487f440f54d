//! Edits a configuration one definition at a time, for `tasuki resource add`, `type modify`, `pool delete`
//! and similar commands.
//!
//! The configuration is written as TOML, changed, and parsed again with the same checks as a file. Problems
//! name the attribute instead of a line.

mod existing;
mod member;
mod merge;
pub(crate) mod rewrite;
mod server;
mod typed;

use std::collections::BTreeMap;

use tasuki_core::{
    config::{
        ClusterConfig, GroupConfig, MonitorConfig,
        graph::{Subject, dependents_of},
        type_tree::TypeTree,
    },
    ids::MonitorName,
    internal::added_keys::{AddedKeys as _, ResourceKeys},
};

pub use existing::is_defined_as;
pub use member::edit_member_add;
pub use server::{NewServer, edit_server_add, edit_server_remove};
pub(crate) use typed::{boolean, duration, integer};

use crate::{
    parse_unnumbered,
    problem::{Code, ConfigErrors, Problem},
    spell::{did_you_mean, nearest, one_of},
    write::{Item, TomlSection, render, to_sections},
};

/// The kinds of definition that can be added, changed and deleted individually.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A resource. Members of groups can be changed and deleted, but not added.
    Resource,
    /// A resource type.
    Type,
    /// A server pool.
    Pool,
    /// A monitor.
    Monitor,
}

impl Kind {
    /// As in `tasuki KIND add`.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Resource => "resource",
            Self::Type => "type",
            Self::Pool => "pool",
            Self::Monitor => "monitor",
        }
    }

    fn header(self) -> &'static str {
        match self {
            Self::Resource => "[[resource]]",
            Self::Type => "[[type]]",
            Self::Pool => "[[pool]]",
            Self::Monitor => "[[monitor]]",
        }
    }

    fn matches(self, section: &TomlSection) -> bool {
        section.header == self.header() || (self == Self::Resource && section.header == MEMBER_HEADER)
    }
}

pub(crate) const MEMBER_HEADER: &str = "[[group.resource]]";

/// Adds a definition from TOML: the keys of one section, with or without its header.
///
/// # Errors
/// The result is invalid.
pub fn edit_add(config: &ClusterConfig, kind: Kind, toml: &str) -> Result<ClusterConfig, ConfigErrors> {
    let source = format!("{} add", kind.word());
    let header = if toml.trim_start().starts_with("[[") { "" } else { kind.header() };
    let text = format!("{}\n{header}\n{toml}\n", render(&to_sections(config)));
    let edited = parse_unnumbered(&text, &source, config)?.config;
    ensure_no_other_changes(config, kind, edited, &source)
}

/// Adds a definition from attributes given as text, each parsed according to its kind. As in Oracle
/// Clusterware, names may be in capitals (`CHECK_INTERVAL`), and a duration without a unit is in seconds.
///
/// # Errors
/// The result is invalid.
pub fn edit_define(
    config: &ClusterConfig,
    kind: Kind,
    name: &str,
    attributes: &[(String, String)],
) -> Result<ClusterConfig, ConfigErrors> {
    let source = format!("{} add", kind.word());
    let mut all = to_sections(config);
    let mut section = TomlSection::named(kind.header(), name);
    apply_changes(config, kind, &mut section, attributes, &source)?;
    all.push(section);
    let edited = parse_unnumbered(&render(&all), &source, config)?.config;
    ensure_no_other_changes(config, kind, edited, &source)
}

/// Changes attributes of a definition, given as for [`edit_define`]. An empty value restores the default. A
/// dotted name such as `recovery.restarts` changes one entry of a table.
///
/// # Errors
/// The definition does not exist, or the result is invalid.
pub fn edit_modify(
    config: &ClusterConfig,
    kind: Kind,
    name: &str,
    changes: &[(String, String)],
) -> Result<ClusterConfig, ConfigErrors> {
    let source = format!("{} modify", kind.word());
    let mut all = to_sections(config);
    let at = find(&all, kind, name, &source)?;
    for (key, _) in changes {
        let key = typed::toml_key(key);
        if key == "name" || (key == "type" && kind != Kind::Pool) {
            let message = format!("`{key}` of {} {name} cannot be changed", kind.word());
            let problem = Problem::without_location(Code::BadValue, &source, message)
                .found(format!("`{key}`"))
                .expected("other attributes")
                .remedy(format!("delete it, and add another {}", kind.word()));
            return Err(ConfigErrors::one(problem));
        }
    }
    apply_changes(config, kind, &mut all[at], changes, &source)?;
    let edited = parse_unnumbered(&render(&all), &source, config)?.config;
    ensure_no_other_changes(config, kind, edited, &source)
}

/// Deletes a definition.
///
/// # Errors
/// The definition does not exist, or is still in use.
pub fn edit_delete(config: &ClusterConfig, kind: Kind, name: &str) -> Result<ClusterConfig, ConfigErrors> {
    let source = format!("{} delete", kind.word());
    let mut all = to_sections(config);
    let at = find(&all, kind, name, &source)?;
    let subject = match kind {
        Kind::Resource => Some(Subject::Resource(name.into())),
        Kind::Type => Some(Subject::Type(name.into())),
        Kind::Pool => Some(Subject::Pool(name.into())),
        Kind::Monitor => None, // nothing refers to a monitor
    };
    // The automatic monitors of a mirrored disk have no section, and go with it.
    let mut written = config.clone();
    written.monitors.retain(|monitor, _| {
        all.iter().any(|section| Kind::Monitor.matches(section) && section.name == monitor.as_str())
    });
    let needed: Vec<String> = subject
        .map(|subject| dependents_of(&written, &subject))
        .into_iter()
        .flatten()
        .map(|dependent| dependent.to_string())
        .collect();
    if !needed.is_empty() {
        let message = format!("{} {name} is still in use", kind.word());
        let problem = Problem::without_location(Code::StillNeeded, &source, message)
            .found(needed.join(", "))
            .expected("no references to it")
            .remedy("change or delete these first");
        return Err(ConfigErrors::one(problem));
    }
    let has_only_it = |group: &GroupConfig| group.resources.keys().map(|it| it.as_str()).eq([name]);
    if let Some((group, _)) = config.groups.iter().find(|(_, it)| kind == Kind::Resource && has_only_it(it)) {
        let message = format!("resource {name} is the only member of the group {group}");
        let problem = Problem::without_location(Code::StillNeeded, &source, message)
            .remedy("remove the whole group from the output of `tasuki config show`, and push that file");
        return Err(ConfigErrors::one(problem));
    }
    all.remove(at);
    Ok(parse_unnumbered(&render(&all), &source, config)?.config)
}

fn find(all: &[TomlSection], kind: Kind, name: &str, source: &str) -> Result<usize, ConfigErrors> {
    if let Some(at) = all.iter().position(|section| kind.matches(section) && section.name == name) {
        return Ok(at);
    }
    let names = || all.iter().filter(|section| kind.matches(section)).map(|section| section.name.as_str());
    let problem =
        Problem::without_location(Code::UnknownName, source, format!("there is no {} `{name}`", kind.word()))
            .found(format!("`{name}`"))
            .expected(one_of(names()))
            .remedy(did_you_mean(nearest(name, names()), format!("see `tasuki {} list`", kind.word())));
    Err(ConfigErrors::one(problem))
}

/// Puts attributes that are given as text into a section.
fn apply_changes(
    config: &ClusterConfig,
    kind: Kind,
    section: &mut TomlSection,
    changes: &[(String, String)],
    source: &str,
) -> Result<(), ConfigErrors> {
    let tree = TypeTree::of(config);
    // The type decides how values are parsed, wherever it is in the list of changes.
    let type_name =
        changes.iter().find(|(key, _)| typed::toml_key(key) == "type").map(|(_, text)| text.clone());
    let type_name = type_name.or_else(|| section.text_of("type")).unwrap_or_default();
    for (given, text) in changes {
        let key = typed::toml_key(given);
        if !typed::is_key(&key) {
            let problem = Problem::without_location(Code::BadName, source, "invalid attribute name")
                .found(format!("{given:?}"))
                .expected("letters, digits, `-` and `_`, with a `.` before an entry of a table")
                .remedy("write NAME=VALUE");
            return Err(ConfigErrors::one(problem));
        }
        if key == "script_timeout" {
            // `script_timeout` replaces the timeouts that the same change does not set.
            for other in ["start_timeout", "stop_timeout", "check_timeout"] {
                section.lines.retain(|(line, _)| line != other);
            }
        }
        section.set(&key, typed::toml_value(kind, &tree, &type_name, &key, text));
    }
    Ok(())
}

/// The edited configuration, provided that nothing else has changed with it.
fn ensure_no_other_changes(
    before: &ClusterConfig,
    kind: Kind,
    after: ClusterConfig,
    source: &str,
) -> Result<ClusterConfig, ConfigErrors> {
    let before = parse_unnumbered(&render(&to_sections(before)), source, before)?.config;
    let mut masked = after.clone();
    match kind {
        Kind::Resource => {
            for name in ResourceKeys::all(&before).keys().chain(ResourceKeys::all(&after).keys()) {
                ResourceKeys::of(&before, name.as_str()).store(&mut masked.types, name.as_str());
            }
            masked.resources.clone_from(&before.resources);
            for (name, group) in &mut masked.groups {
                let old = before.groups.get(name).map(|old| old.resources.clone());
                group.resources = old.unwrap_or_default();
            }
            // The monitors of mirrored disks are added and removed with their disks.
            let by_itself = |monitors: &BTreeMap<MonitorName, MonitorConfig>| -> BTreeMap<_, _> {
                let others = monitors.iter().filter(|(_, monitor)| !monitor.kind.is_of_mirror());
                others.map(|(name, monitor)| (name.clone(), monitor.clone())).collect()
            };
            if by_itself(&masked.monitors) == by_itself(&before.monitors) {
                masked.monitors.clone_from(&before.monitors);
            }
        }
        // A change of a type also changes its resources.
        Kind::Type => {
            masked.types.clone_from(&before.types);
            masked.resources.clone_from(&before.resources);
            masked.groups.clone_from(&before.groups);
        }
        Kind::Pool => masked.pools.clone_from(&before.pools),
        Kind::Monitor => masked.monitors.clone_from(&before.monitors),
    }
    if masked == before {
        return Ok(after);
    }
    let message = format!("this would change more than one {}", kind.word());
    let problem = Problem::without_location(Code::BadValue, source, message)
        .found("additional sections")
        .expected(format!("the keys of one {}", kind.header()))
        .remedy("give one definition, or push a whole file with `tasuki config push`");
    Err(ConfigErrors::one(problem))
}

impl TomlSection {
    /// The value of a key as text.
    fn text_of(&self, key: &str) -> Option<String> {
        let (_, item) = self.lines.iter().find(|(line, _)| line == key)?;
        match item {
            Item::Value(value) => Some(value.trim_matches('"').to_owned()),
            Item::Table(_) => None,
        }
    }

    /// Sets or removes a key. `a.b` is the entry `b` of the table `a`, if that table exists.
    fn set(&mut self, key: &str, value: Option<String>) {
        if let Some((table, entry)) = key.split_once('.')
            && let Some((_, Item::Table(entries))) = self.lines.iter_mut().find(|(line, _)| line == table)
        {
            entries.retain(|(name, _)| name != entry);
            entries.extend(value.map(|value| (entry.to_owned(), value)));
            return;
        }
        let at = self.lines.iter().position(|(line, _)| line == key);
        match (at, value) {
            (Some(at), Some(value)) => self.lines[at].1 = Item::Value(value),
            (Some(at), None) => {
                self.lines.remove(at);
            }
            (None, Some(value)) => self.lines.push((key.to_owned(), Item::Value(value))),
            (None, None) => {}
        }
    }
}
