//! Runs the checks of table-driven resource types and maps their faults to spans in the file.

use std::collections::{BTreeMap, BTreeSet};

use tasuki_core::{
    config::{
        ClusterConfig, GroupConfig, ResourceConfig, ResourceDefinition, ResourceKind, instances::units,
    },
    ids::ResourceName,
    internal::resource_checks::ResourceChecks,
    types::{
        END_POINTS_FILE, END_POINTS_RELOAD, END_POINTS_TEMPLATE, Fault, NETWORK, SYSTEMD, ValidationContext,
        address_faults, end_points_faults,
    },
};

use crate::{
    draft::{Draft, KindDraft},
    problem::{Code, Problem},
    source::{Reading, Source, Span},
};

/// The span of each value, by resource and attribute.
pub(crate) type ValueSpans = BTreeMap<(String, &'static str), Span>;

pub(crate) fn value_spans(draft: &Draft) -> ValueSpans {
    let mut values = ValueSpans::new();
    for (_, resource) in draft.resources() {
        let Some(name) = &resource.name else { continue };
        let own: Vec<(&'static str, Span)> = match &resource.parts.kind {
            Some(KindDraft::Typed(typed)) => {
                typed.parts.spans.iter().map(|(attribute, span)| (*attribute, span.clone())).collect()
            }
            Some(KindDraft::FloatingIp(address)) => {
                let named = ["home", NETWORK];
                named.into_iter().filter_map(|key| Some((key, address.text(key)?.span()))).collect()
            }
            Some(KindDraft::Exec(_)) => {
                let named = [END_POINTS_TEMPLATE, END_POINTS_FILE, END_POINTS_RELOAD]
                    .map(|key| (key, resource.parts.attributes.get(key)));
                named.into_iter().filter_map(|(key, value)| Some((key, value?.span()))).collect()
            }
            _ => Vec::new(),
        };
        values.extend(own.into_iter().map(|(attribute, span)| ((name.get_ref().clone(), attribute), span)));
    }
    values
}

pub(crate) fn check(
    reading: &Reading,
    values: &ValueSpans,
    config: &ClusterConfig,
    stored: Option<&ClusterConfig>,
) {
    let found = faults(config);
    let known =
        stored.filter(|_| !found.is_empty()).map(|stored| kept_faults(stored, config)).unwrap_or_default();
    for one in found {
        let is_tolerated = known.contains(&one);
        let (resource, fault) = one;
        let span = values.get(&(resource.to_string(), fault.attribute)).cloned().unwrap_or(0..0);
        reading.add(to_problem(&reading.source, &span, fault, is_tolerated));
    }
}

/// The faults of resources that an accepted edit has kept, as warnings.
#[must_use]
pub fn stored_fault_warnings(edited: &ClusterConfig) -> Vec<Problem> {
    let source = Source::without_locations("", "");
    faults(edited).into_iter().map(|(_, fault)| to_problem(&source, &(0..0), fault, true)).collect()
}

fn to_problem(source: &Source, span: &Span, fault: Fault, is_tolerated: bool) -> Problem {
    let problem = source.problem(Code::BadResource, span, fault.message);
    Problem { is_tolerated, ..problem.found(fault.found).expected(fault.expected).remedy(fault.remedy) }
}

/// The faults of `stored`, in the resources and on the servers that `new` keeps.
fn kept_faults(stored: &ClusterConfig, new: &ClusterConfig) -> Vec<(ResourceName, Fault)> {
    let mut stored = stored.clone();
    // A fault lists its servers. Removing or reordering them does not make it a new one.
    for (name, group) in &mut stored.groups {
        let Some(new) = new.groups.get(name) else { continue };
        group.servers = new.servers.iter().filter(|server| group.servers.contains(server)).cloned().collect();
    }
    let (before, after): (BTreeMap<_, _>, BTreeMap<_, _>) =
        (resources(&stored).collect(), resources(new).collect());
    let mut kept = faults(&stored);
    kept.retain(|(name, _)| {
        let (Some(before), Some(after)) = (before.get(name), after.get(name)) else { return false };
        new.servers.keys().all(|server| before.kind.on(server) == after.kind.on(server))
    });
    kept
}

fn resources(config: &ClusterConfig) -> impl Iterator<Item = (&ResourceName, &ResourceConfig)> {
    let members = config.groups.values().flat_map(|group| &group.resources);
    members.chain(config.resources.iter().map(|(name, definition)| (name, &definition.resource)))
}

fn faults(config: &ClusterConfig) -> Vec<(ResourceName, Fault)> {
    let mut found = address_faults(config);
    for (name, resource) in resources(config) {
        found.extend(end_points_faults(name, resource).into_iter().map(|fault| (name.clone(), fault)));
    }
    // A standalone resource is checked as the group of its first instance.
    let typed = |definition: &ResourceDefinition| matches!(definition.resource.kind, ResourceKind::Typed(_));
    let instances = if config.resources.values().any(typed) { units(config) } else { BTreeMap::new() };
    let mut seen = BTreeSet::new();
    let is_first = |unit: &&GroupConfig| {
        // A uniform resource has no instance 1 if it does not run on server 1.
        let is_unit = unit.resources.values().any(|resource| resource.kind.type_name() == SYSTEMD);
        unit.instance
            .as_ref()
            .is_some_and(|of| (of.number == 1 || is_unit) && seen.insert(of.resource.clone()))
    };
    let groups = config.groups.values().chain(instances.values().filter(is_first));
    let members = groups.flat_map(|group| group.resources.iter().map(move |one| (group, one)));
    let checks = ResourceChecks::of(config);
    for (group, (name, resource)) in members {
        let ResourceKind::Typed(typed) = &resource.kind else { continue };
        let Some(of) = resource.kind.resource_type() else { continue };
        let faults = checks.faults(of, &ValidationContext { config, group, name, typed });
        found.extend(faults.into_iter().map(|fault| (name.clone(), fault)));
    }
    found
}
