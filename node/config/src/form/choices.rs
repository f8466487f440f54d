//! The options of form fields: the values of a key, and the types of resources and monitors.

use tasuki_core::{
    config::{
        ValueKind,
        type_tree::{Scope, TypeTree},
    },
    types::{ALL_TYPES, AttributeKind, LSB, OCF, VIP},
};
use tasuki_probes::PROBE_TYPES;

use super::{Choice, Input, SectionKind};

pub(crate) fn keywords<T>(all: &[(&str, T)]) -> Vec<String> {
    all.iter().map(|(keyword, _)| (*keyword).to_owned()).collect()
}

pub(crate) fn choices(keywords: impl IntoIterator<Item = String>) -> Vec<Choice> {
    keywords.into_iter().map(|word| Choice { word, about: String::new() }).collect()
}

pub(crate) fn one_of<T>(all: &[(&str, T)]) -> Input {
    Input::Word(choices(keywords(all)))
}

/// The input for an attribute, and the sections whose names it offers.
pub(crate) fn attribute_input(kind: AttributeKind) -> (Input, &'static [SectionKind]) {
    let input = match kind {
        AttributeKind::Names("servers") => return (Input::Names(Vec::new()), &[SectionKind::Server]),
        AttributeKind::Names("server pools") => return (Input::Several(Vec::new()), &[SectionKind::Pool]),
        AttributeKind::Names("monitors") => return (Input::Several(Vec::new()), &[SectionKind::Monitor]),
        AttributeKind::Names(_) => Input::Names(Vec::new()),
        AttributeKind::Value(ValueKind::Integer) | AttributeKind::NumberOr(_) => Input::Number,
        AttributeKind::Value(ValueKind::Boolean) => Input::Flag,
        AttributeKind::Value(ValueKind::Duration) => Input::Time,
        AttributeKind::Value(ValueKind::String)
        | AttributeKind::Address
        | AttributeKind::Path
        | AttributeKind::Size => Input::Text,
        AttributeKind::Word(keywords) => Input::Word(choices(keywords.iter().map(ToString::to_string))),
        AttributeKind::Command => Input::Command,
        AttributeKind::Parameters => Input::Pairs,
        AttributeKind::Dependencies(_) | AttributeKind::Table => Input::Any,
    };
    (input, &[])
}

/// The types for a group member, or for a standalone resource.
pub(super) fn type_choices(tree: &TypeTree, member: bool) -> Vec<Choice> {
    let mut choices: Vec<(bool, usize, Choice)> = Vec::new();
    for (name, _) in tree.list() {
        let Some(root) = tree.root_of(&name) else { continue };
        let fits = match member {
            true => tree.scope(&name) == Some(Scope::Cluster) && root.name != VIP,
            false => tree.scope(&name).is_some() && !root.facts.only_in_groups,
        };
        if !fits || [OCF, LSB].contains(&name.as_str()) {
            continue;
        }
        let order = ALL_TYPES.iter().position(|of| of.name == name.as_str()).unwrap_or(ALL_TYPES.len());
        // These types exist only for compatibility.
        let old = ["application", "cluster_resource"].contains(&name.as_str());
        let about = tree.comment(&name).unwrap_or_default().to_owned();
        choices.push((old, order, Choice { word: name.to_string(), about }));
    }
    let about = "an OCF resource agent; complete its name, such as ocf:heartbeat:Filesystem";
    choices.push((
        false,
        ALL_TYPES.len(),
        Choice { word: "ocf:heartbeat:".to_owned(), about: about.to_owned() },
    ));
    let about = "an init script; complete its name, such as lsb:vsftpd";
    choices.push((false, ALL_TYPES.len(), Choice { word: "lsb:".to_owned(), about: about.to_owned() }));
    choices.sort_by_key(|(old, order, _)| (*old, *order));
    choices.into_iter().map(|(_, _, choice)| choice).collect()
}

pub(crate) fn monitor_types() -> Vec<Choice> {
    let mut names = crate::section::monitor::types();
    names.sort_unstable();
    names.into_iter().map(|name| Choice { about: monitor_description(name), word: name.to_owned() }).collect()
}

/// The condition that a monitor of this type checks.
fn monitor_description(name: &str) -> String {
    let own = match name {
        "pid" => "the process of a program is running",
        "mirror" => "the local replica of a mirrored disk is healthy",
        "mirror_link" => "the replication link of a mirrored disk is up",
        _ => "",
    };
    let table = PROBE_TYPES.iter().find(|probe| probe.name == name).map_or("", |probe| probe.doc);
    if own.is_empty() { table.to_owned() } else { own.to_owned() }
}
