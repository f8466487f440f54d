//! Detects dependency cycles among the resources of a group.

use std::collections::BTreeMap;

use crate::{
    draft::{GroupDraft, KindDraft, Name, ResourceDraft},
    problem::Code,
    source::Reading,
};

struct Node<'a> {
    name: &'a Name,
    /// Its dependencies, each with the name as written; `None` for one from the default order.
    dependencies: Vec<(&'a str, Option<&'a Name>)>,
}

/// Reports each cycle once, at the dependency that closes it.
pub(crate) fn check(reading: &Reading, group: &GroupDraft) {
    let nodes = nodes(group);
    let mut done: Vec<&str> = Vec::new();
    for start in group.parts.resources.iter().filter_map(|resource| resource.name.as_ref()) {
        let mut path = Vec::new();
        visit(reading, &nodes, start.get_ref(), &mut path, &mut done);
    }
}

fn nodes(group: &GroupDraft) -> BTreeMap<&str, Node<'_>> {
    // As at run time, a resource with `depends_on` takes no part in the default order.
    let rank = |resource: &ResourceDraft| resource.parts.kind.as_ref().and_then(KindDraft::rank);
    let mut nodes = BTreeMap::new();
    for resource in &group.parts.resources {
        let Some(name) = &resource.name else { continue };
        let edges = if resource.config.depends_on.is_none() {
            let own = rank(resource);
            let earlier = group.parts.resources.iter().filter(|other| {
                other.config.depends_on.is_none() && rank(other).is_some() && rank(other) < own
            });
            let earlier = earlier.filter_map(|other| other.name.as_ref());
            earlier.map(|other| (other.get_ref().as_str(), None)).collect()
        } else {
            let list = resource.names("depends_on").iter();
            list.map(|other| (other.get_ref().as_str(), Some(other))).collect()
        };
        nodes.entry(name.get_ref().as_str()).or_insert(Node { name, dependencies: edges });
    }
    nodes
}

fn visit<'a>(
    reading: &Reading,
    nodes: &BTreeMap<&'a str, Node<'a>>,
    at: &'a str,
    path: &mut Vec<&'a str>,
    done: &mut Vec<&'a str>,
) {
    let Some(node) = nodes.get(at) else { return };
    if done.contains(&at) {
        return;
    }
    path.push(at);
    for (next, written) in &node.dependencies {
        match path.iter().position(|on| on == next) {
            Some(begin) => report_cycle(reading, nodes, &path[begin..], written.unwrap_or(node.name)),
            None => visit(reading, nodes, next, path, done),
        }
    }
    path.pop();
    done.push(at);
}

fn report_cycle(reading: &Reading, nodes: &BTreeMap<&str, Node<'_>>, cycle: &[&str], edge: &Name) {
    let mut shown: Vec<String> = cycle.iter().map(|name| format!("`{name}`")).collect();
    shown.extend(shown.first().cloned());
    let by_default = cycle.iter().find(|name| {
        nodes.get(*name).is_some_and(|node| node.dependencies.iter().any(|(_, written)| written.is_none()))
    });
    let remedy = match by_default {
        Some(name) => format!(
            "`{name}` depends on the floating addresses by default: give it an explicit `depends_on`, \
             or remove one of the other dependencies"
        ),
        None => "remove one of these dependencies".to_owned(),
    };
    reading
        .report(Code::DependencyCycle, &edge.span(), "these resources form a dependency cycle")
        .found(shown.join(" after "))
        .expected("dependencies without a cycle")
        .remedy(remedy);
}
