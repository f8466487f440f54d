//! Refuses a `critical = false`, a `check_retries` or a `min_replicas` that could not have its effect.

use std::collections::BTreeMap;

use tasuki_core::{
    config::{ClusterConfig, GroupConfig, MonitorKind, RecoveryTarget, ResourceKind},
    group::order::GroupOrder,
    ids::ResourceName,
    internal::non_critical::may_be_non_critical,
    types::Call,
};

use crate::{
    draft::Draft,
    problem::Code,
    source::{Reading, Span},
};

/// Where the resources set the keys to something other than their defaults.
#[derive(Default)]
pub(crate) struct KeySpans {
    non_critical: BTreeMap<ResourceName, Span>,
    check_retries: BTreeMap<ResourceName, Span>,
    min_replicas: BTreeMap<ResourceName, (Span, usize)>,
}

impl KeySpans {
    pub(crate) fn of(draft: &Draft) -> Self {
        let mut spans = Self::default();
        for (_, resource) in draft.resources() {
            let Some(name) = &resource.name else { continue };
            let (name, parts) = (ResourceName::new(name.get_ref().as_str()), &resource.parts);
            if let Some(span) = parts.critical_span.clone().filter(|_| parts.added.non_critical) {
                spans.non_critical.insert(name.clone(), span);
            }
            if let Some(key) = parts.min_replicas_span.clone().zip(parts.added.min_replicas) {
                spans.min_replicas.insert(name.clone(), key);
            }
            if let Some(span) = parts.check_retries_span.clone().filter(|_| parts.added.check_retries > 0) {
                spans.check_retries.insert(name, span);
            }
        }
        spans
    }
}

pub(crate) fn check(reading: &Reading, spans: &KeySpans, config: &ClusterConfig) {
    let group_of = |name| config.groups.values().find(|group| group.resources.contains_key(name));
    for (name, span) in &spans.non_critical {
        let obstacle = match group_of(name) {
            Some(group) => {
                obstacle_in_group(name, group, spans).or_else(|| monitor_obstacle(name, config, spans))
            }
            None => Some((
                "it is in no group".to_owned(),
                "remove `critical`: a standalone resource fails alone anyway",
            )),
        };
        if let Some((why, remedy)) = obstacle {
            reading
                .report(Code::BadValue, span, format!("resource {name} cannot be non-critical: {why}"))
                .found("`critical = false`")
                .expected("a program in a group, whose failure affects no critical member")
                .remedy(remedy);
        }
    }
    for (name, (span, needed)) in &spans.min_replicas {
        if let Some(replicas) = group_of(name).map(|group| group.servers.len()).filter(|it| it < needed) {
            reading
                .report(Code::BadValue, span, format!("mirrored disk {name} could never acknowledge a write"))
                .found(format!("`min_replicas = {needed}`"))
                .expected(format!("at most the number of servers in its group, which is {replicas}"))
                .remedy("lower `min_replicas`, or add a server to the group");
        }
        let mut members = group_of(name).into_iter().flat_map(|group| &group.resources);
        if let Some((manual, _)) =
            members.find(|(_, it)| matches!(&it.kind, ResourceKind::MirrorDisk(disk) if !disk.automatic))
        {
            reading
                .report(Code::BadValue, span, format!("a start would wait for ever for a resync of {manual}"))
                .found(format!("`min_replicas = {needed}`, and `automatic = false` in the same group"))
                .expected("automatic resyncs, because even a failover needs one")
                .remedy("remove one of the two");
        }
    }
    for (name, span) in &spans.check_retries {
        let member = group_of(name).and_then(|group| group.resources.get(name));
        let resource = member.or_else(|| Some(&config.resources.get(name)?.resource));
        if resource.is_some_and(|resource| resource.kind.programs(name, Call::Check).is_none()) {
            reading
                .report(
                    Code::NotOfThisType,
                    span,
                    format!("resource {name} runs no check that could be retried"),
                )
                .found("`check_retries`")
                .expected("a program, a script or an agent")
                .remedy("remove `check_retries`; a [[monitor]] of the resource has `retries`");
        }
    }
}

/// The reason and the remedy.
type Obstacle = (String, &'static str);

fn obstacle_in_group(name: &ResourceName, group: &GroupConfig, spans: &KeySpans) -> Option<Obstacle> {
    let is_critical = |member: &&ResourceName| !spans.non_critical.contains_key(*member);
    if !may_be_non_critical(&group.resources.get(name)?.kind) {
        let why = "an address, a route, a disk, a health port or a promoted role is always critical";
        return Some((why.to_owned(), "remove `critical`, or give the resource a group of its own"));
    }
    if !group.resources.keys().any(|member| is_critical(&member)) {
        return Some((
            "its group would have no critical member".to_owned(),
            "keep at least one member critical",
        ));
    }
    let order = GroupOrder::of(group);
    let dependent = order.needed_by(name).find(is_critical)?;
    let remedy = match group.resources.get(dependent)?.depends_on {
        Some(_) => "remove that dependency, or make the dependent non-critical too",
        None => {
            "a health port depends on every member by default: give it a `depends_on` with the critical ones"
        }
    };
    Some((format!("the critical member {dependent} depends on it"), remedy))
}

/// A monitor that checks the member must not recover anything critical.
fn monitor_obstacle(name: &ResourceName, config: &ClusterConfig, spans: &KeySpans) -> Option<Obstacle> {
    let (monitor, _) = config.monitors.iter().find(|(_, monitor)| {
        let recovers = !monitor.recovery.is_nothing() || monitor.kind == MonitorKind::Pid;
        let is_contained =
            matches!(&monitor.recovery.target, RecoveryTarget::Resource(it) if spans.non_critical.contains_key(it));
        monitor.target.as_ref() == Some(name) && recovers && !is_contained
    })?;
    let why = format!("when it fails, monitor {monitor} recovers something critical");
    Some((why, "make this resource the monitor's `recovery.target`"))
}
