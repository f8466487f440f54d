//! Runs the checks of table-driven resource types and maps their faults to spans in the file.

use std::collections::{BTreeMap, BTreeSet};

use tasuki_core::{
    config::{ClusterConfig, GroupConfig, ResourceDefinition, ResourceKind, instances::units},
    ids::ResourceName,
    types::{
        END_POINTS_FILE, END_POINTS_RELOAD, END_POINTS_TEMPLATE, Fault, NETWORK, SYSTEMD, ValidationContext,
        address_faults, end_points_faults,
    },
};

use crate::{
    draft::{Draft, KindDraft},
    problem::Code,
    source::{Reading, Span},
};

/// The span of each value, by resource and attribute.
pub(crate) type ValueSpans = BTreeMap<(String, &'static str), Span>;

pub(crate) fn value_spans(draft: &Draft) -> ValueSpans {
    let mut values = ValueSpans::new();
    for (_, resource) in draft.resources() {
        let Some(name) = &resource.name else { continue };
        let own: Vec<(&'static str, Span)> = match &resource.kind {
            Some(KindDraft::Typed(typed)) => {
                typed.spans.iter().map(|(attribute, span)| (*attribute, span.clone())).collect()
            }
            Some(KindDraft::FloatingIp(address)) => {
                let named = [("home", &address.home), (NETWORK, &address.network)];
                named.into_iter().filter_map(|(key, name)| Some((key, name.as_ref()?.span()))).collect()
            }
            Some(KindDraft::Exec(_)) => {
                let named = [END_POINTS_TEMPLATE, END_POINTS_FILE, END_POINTS_RELOAD]
                    .map(|key| (key, resource.attributes.get(key)));
                named.into_iter().filter_map(|(key, value)| Some((key, value?.span()))).collect()
            }
            _ => Vec::new(),
        };
        values.extend(own.into_iter().map(|(attribute, span)| ((name.get_ref().clone(), attribute), span)));
    }
    values
}

pub(crate) fn check(reading: &Reading, values: &ValueSpans, config: &ClusterConfig) {
    let report = |resource: &ResourceName, fault: Fault| {
        let span = values.get(&(resource.to_string(), fault.attribute)).cloned().unwrap_or(0..0);
        let problem = reading
            .problem(Code::BadResource, &span, fault.message)
            .found(fault.found)
            .expected(fault.expected)
            .remedy(fault.remedy);
        reading.add(problem);
    };
    address_faults(config).into_iter().for_each(|(resource, fault)| report(&resource, fault));
    let members = config.groups.values().flat_map(|group| &group.resources);
    let alone = config.resources.iter().map(|(name, definition)| (name, &definition.resource));
    for (name, resource) in members.chain(alone) {
        end_points_faults(name, resource).into_iter().for_each(|fault| report(name, fault));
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
    for (group, (name, resource)) in members {
        let ResourceKind::Typed(typed) = &resource.kind else { continue };
        let Some(of) = resource.kind.resource_type() else { continue };
        let faults = (of.check)(&ValidationContext { config, group, name, typed });
        faults.into_iter().for_each(|fault| report(name, fault));
    }
}
