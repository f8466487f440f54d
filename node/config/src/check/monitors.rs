//! Checks the targets and recovery targets of monitors.

use std::collections::BTreeMap;

use tasuki_core::{
    config::{ClusterConfig, MonitorKind, MonitorTiming},
    ids::MonitorName,
    monitor::counted,
    types::FLOATING_IP,
};
use toml::Spanned;

use super::references::DefinedNames;
use crate::{
    assemble::CLUSTER_TARGET,
    draft::{Draft, KindDraft, MonitorDraft, Name},
    problem::Code,
    source::{Reading, Span},
};

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    let resources =
        DefinedNames::new("resource", draft.resources().map(|(_, resource)| resource.name.as_ref()));
    for monitor in &draft.monitors {
        let name = monitor.label();
        if let Some(target) = monitor.text("target") {
            resources.check_defined(reading, target, &format!("monitor {name} watches"));
            let resource = draft.resources().find(|(_, resource)| resource.is_named(target.get_ref()));
            if let Some((monitor, resource)) =
                monitor.kind().zip(resource.and_then(|(_, it)| it.parts.kind.as_ref()))
            {
                check_target(reading, name, monitor, target, resource);
            }
        }
        check_timing(reading, monitor);
        if let Some(target) = &monitor.parts.recovery_target {
            check_recovery_target(reading, draft, name, target);
        }
    }
}

/// The target must be of the kind that the monitor can check.
fn check_target(reading: &Reading, name: &str, monitor: &MonitorKind, target: &Name, resource: &KindDraft) {
    let (checks, why, expected, remedy) = match (monitor, resource) {
        (MonitorKind::Pid, _) => {
            let Some((why, remedy)) = why_no_process(resource) else { return };
            ("watches a process", why, "an exec resource with `wait = false`", remedy)
        }
        (MonitorKind::Mirror | MonitorKind::MirrorLink, KindDraft::MirrorDisk(_)) => return,
        (MonitorKind::Mirror | MonitorKind::MirrorLink, _) => (
            "watches a mirrored disk",
            "is not one",
            "a resource with type = \"mirror_disk\"",
            "set `target` to a mirrored disk, or use another monitor type",
        ),
        (MonitorKind::Look(_), KindDraft::FloatingIp(_)) => return,
        // Without `address`, a `floating_ip` monitor checks the address of its target.
        (MonitorKind::Look(probe), _)
            if probe.name.as_str() == FLOATING_IP && probe.text("address").is_empty() =>
        {
            (
                "checks a floating address",
                "is not one",
                "a resource with type = \"floating_ip\"",
                "set `target` to a floating address, or set `address`",
            )
        }
        _ => return,
    };
    let target_name = target.get_ref();
    reading
        .report(Code::BadMonitor, &target.span(), format!("monitor {name} {checks}, but {target_name} {why}"))
        .found(format!("`{target_name}`"))
        .expected(expected)
        .remedy(remedy);
}

/// The reason and the remedy, if a resource leaves a `pid` monitor nothing to watch.
fn why_no_process(resource: &KindDraft) -> Option<(&'static str, &'static str)> {
    let watch_exec = "watch an exec resource with `wait = false`";
    match resource {
        KindDraft::Exec(exec) => exec.config.wait.then_some((
            "is synchronous: its start command exits and leaves no process to watch",
            "set `wait = false` if its start command keeps running, or use a monitor of type \"exec\"",
        )),
        KindDraft::FloatingIp(_) => Some(("is an address, which has no process", watch_exec)),
        KindDraft::MirrorDisk(_) => Some((
            "is a mirrored disk, which has no process",
            "use a monitor of type \"mirror\"; one is added automatically",
        )),
        KindDraft::Typed(_) => Some(("has no process", watch_exec)),
    }
}

/// The span of `monitors` in each `multi` monitor.
pub(crate) fn multi_spans(draft: &Draft) -> BTreeMap<String, Span> {
    let span_of = |monitor: &MonitorDraft| {
        Some((monitor.name.as_ref()?.get_ref().clone(), monitor.parts.probe_spans.get("monitors")?.clone()))
    };
    draft.monitors.iter().filter_map(span_of).collect()
}

/// A `multi` monitor may count only monitors that exist and are not `multi` themselves. This needs the
/// assembled configuration, because some monitors are added automatically.
pub(crate) fn check_multi(reading: &Reading, spans: &BTreeMap<String, Span>, config: &ClusterConfig) {
    let counts = |name: &MonitorName| {
        config.monitors.get(name).is_some_and(|monitor| counted(&monitor.kind).next().is_some())
    };
    let probing_monitors = config.monitors.keys().filter(|name| !counts(name)).map(MonitorName::as_str);
    let known = DefinedNames::new_complete("monitor with its own health check", probing_monitors);
    for (name, monitor) in &config.monitors {
        let span = spans.get(name.as_str()).cloned().unwrap_or(0..0);
        for other in counted(&monitor.kind) {
            let other = Spanned::new(span.clone(), other.to_string());
            known.check_defined(reading, &other, &format!("monitor {name} counts"));
        }
    }
}

fn check_timing(reading: &Reading, monitor: &MonitorDraft) {
    let name = monitor.label();
    let active = monitor.config.timing == MonitorTiming::WhileActive;
    let (message, found, remedy) = match (monitor.kind(), monitor.text("target")) {
        (Some(MonitorKind::Pid), _) if !active => (
            format!(
                "monitor {name} can run only while its target is active: there is no process to check before that"
            ),
            "`always` with type \"pid\"",
            "remove `timing`",
        ),
        (Some(MonitorKind::Pid), _) => return, // without a target: that has been reported
        (_, None) if active => (
            format!("monitor {name} runs only while its target is active, but has no target"),
            "`while_active` without `target`",
            "add target = \"…\" with the name of a resource, or remove `timing`",
        ),
        _ => return,
    };
    reading
        .report(Code::BadMonitor, &monitor.value_span("timing"), message)
        .found(found)
        .expected("`while_active` with a target, or `always`")
        .remedy(remedy);
}

fn check_recovery_target(reading: &Reading, draft: &Draft, monitor: &str, target: &Name) {
    let target_name = target.get_ref().as_str();
    let group = draft.groups.iter().any(|group| group.is_named(target_name));
    let resource = draft.resources().any(|(_, resource)| resource.is_named(target_name));
    let meanings = usize::from(group) + usize::from(resource) + usize::from(target_name == CLUSTER_TARGET);
    if meanings > 1 {
        reading
            .report(
                Code::BadMonitor,
                &target.span(),
                format!("the recovery target `{target_name}` of monitor {monitor} is ambiguous"),
            )
            .found(format!("several definitions named `{target_name}`"))
            .expected("a name that only one resource or group has, or `cluster`")
            .remedy("rename one of them");
        return;
    }
    if meanings == 0 {
        let groups = draft.groups.iter().map(|group| group.name.as_ref());
        let resources = draft.resources().map(|(_, resource)| resource.name.as_ref());
        let known = DefinedNames::new("resource or group", groups.chain(resources)).with(CLUSTER_TARGET);
        known.check_defined(reading, target, &format!("monitor {monitor} recovers"));
    }
}
