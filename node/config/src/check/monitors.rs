//! Checks the targets and recovery targets of monitors.

use std::collections::BTreeMap;

use tasuki_core::{
    config::{ClusterConfig, MonitorTiming},
    ids::MonitorName,
    monitor::counted,
    types::FLOATING_IP,
};
use toml::Spanned;

use super::references::DefinedNames;
use crate::{
    assemble::CLUSTER_TARGET,
    draft::{Draft, KindDraft, MonitorDraft, MonitorKindDraft, Name, RecoveryDraft, ResourceDraft, label},
    problem::Code,
    source::{Reading, Span},
};

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    let resources =
        DefinedNames::new("resource", draft.resources().map(|(_, resource)| resource.name.as_ref()));
    for monitor in &draft.monitors {
        let name = label(monitor.name.as_ref());
        if let Some(target) = &monitor.target {
            resources.check_defined(reading, target, &format!("monitor {name} watches"));
            if matches!(monitor.kind, Some(MonitorKindDraft::Pid)) {
                check_process_target(reading, draft, name, target);
            }
        }
        if let (Some(target), Some(MonitorKindDraft::Mirror | MonitorKindDraft::MirrorLink)) =
            (&monitor.target, &monitor.kind)
        {
            check_disk_target(reading, draft, name, target);
        }
        if let (Some(target), Some(MonitorKindDraft::Probe(what, _))) = (&monitor.target, &monitor.kind)
            && what.name.as_str() == FLOATING_IP
            && what.text("address").is_empty()
        {
            check_address_target(reading, draft, name, target);
        }
        check_timing(reading, monitor);
        if let Some(recovery) = &monitor.recovery {
            check_recovery_target(reading, draft, name, recovery);
        }
    }
}

/// A `pid` monitor watches a process, so there must be one.
fn check_process_target(reading: &Reading, draft: &Draft, monitor: &str, target: &Name) {
    let target_name = target.get_ref().as_str();
    let named =
        |resource: &&ResourceDraft| resource.name.as_ref().is_some_and(|own| own.get_ref() == target_name);
    let Some(resource) = draft.resources().map(|(_, resource)| resource).find(named) else { return };
    let (why, remedy) = match &resource.kind {
        Some(KindDraft::Exec(exec)) if exec.config.wait => (
            "is synchronous: its start command exits and leaves no process to watch",
            "set `wait = false` if its start command keeps running, or use a monitor of type \"exec\"",
        ),
        Some(KindDraft::FloatingIp(_)) => {
            ("is an address, which has no process", "watch an exec resource with `wait = false`")
        }
        Some(KindDraft::MirrorDisk(_)) => (
            "is a mirrored disk, which has no process",
            "use a monitor of type \"mirror\"; one is added automatically",
        ),
        Some(KindDraft::Typed(_)) => ("has no process", "watch an exec resource with `wait = false`"),
        _ => return,
    };
    reading
        .report(
            Code::BadMonitor,
            &target.span(),
            format!("monitor {monitor} watches a process, but {target_name} {why}"),
        )
        .found(format!("`{target_name}`"))
        .expected("an exec resource with `wait = false`")
        .remedy(remedy);
}

fn check_disk_target(reading: &Reading, draft: &Draft, monitor: &str, target: &Name) {
    let target_name = target.get_ref().as_str();
    let named =
        |resource: &&ResourceDraft| resource.name.as_ref().is_some_and(|own| own.get_ref() == target_name);
    let Some(resource) = draft.resources().map(|(_, resource)| resource).find(named) else { return };
    if !matches!(resource.kind, Some(KindDraft::Exec(_) | KindDraft::FloatingIp(_) | KindDraft::Typed(_))) {
        return;
    }
    reading
        .report(
            Code::BadMonitor,
            &target.span(),
            format!("monitor {monitor} watches a mirrored disk, but {target_name} is not one"),
        )
        .found(format!("`{target_name}`"))
        .expected("a resource with type = \"mirror_disk\"")
        .remedy("set `target` to a mirrored disk, or use another monitor type");
}

/// Without `address`, a `floating_ip` monitor checks the address of its target.
fn check_address_target(reading: &Reading, draft: &Draft, monitor: &str, target: &Name) {
    let target_name = target.get_ref().as_str();
    let named =
        |resource: &&ResourceDraft| resource.name.as_ref().is_some_and(|own| own.get_ref() == target_name);
    let Some(resource) = draft.resources().map(|(_, resource)| resource).find(named) else { return };
    if matches!(resource.kind, None | Some(KindDraft::FloatingIp(_))) {
        return;
    }
    reading
        .report(
            Code::BadMonitor,
            &target.span(),
            format!("monitor {monitor} checks a floating address, but {target_name} is not one"),
        )
        .found(format!("`{target_name}`"))
        .expected("a resource with type = \"floating_ip\"")
        .remedy("set `target` to a floating address, or set `address`");
}

/// The span of `monitors` in each `multi` monitor.
pub(crate) fn multi_spans(draft: &Draft) -> BTreeMap<String, Span> {
    let span_of = |monitor: &MonitorDraft| match &monitor.kind {
        Some(MonitorKindDraft::Probe(_, spans)) => {
            Some((monitor.name.as_ref()?.get_ref().clone(), spans.get("monitors")?.clone()))
        }
        _ => None,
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
    let name = label(monitor.name.as_ref());
    let active = *monitor.timing.get_ref() == MonitorTiming::WhileActive;
    let (message, found, remedy) = match (&monitor.kind, &monitor.target) {
        (Some(MonitorKindDraft::Pid), _) if !active => (
            format!(
                "monitor {name} can run only while its target is active: there is no process to check before that"
            ),
            "`always` with type \"pid\"",
            "remove `timing`",
        ),
        (Some(MonitorKindDraft::Pid), _) => return, // without a target: that has been reported
        (_, None) if active => (
            format!("monitor {name} runs only while its target is active, but has no target"),
            "`while_active` without `target`",
            "add target = \"…\" with the name of a resource, or remove `timing`",
        ),
        _ => return,
    };
    reading
        .report(Code::BadMonitor, &monitor.timing.span(), message)
        .found(found)
        .expected("`while_active` with a target, or `always`")
        .remedy(remedy);
}

fn check_recovery_target(reading: &Reading, draft: &Draft, monitor: &str, recovery: &RecoveryDraft) {
    let target_name = recovery.target.get_ref().as_str();
    let is = |name: Option<&Name>| name.is_some_and(|name| name.get_ref() == target_name);
    let group = draft.groups.iter().any(|group| is(group.name.as_ref()));
    let resource = draft.resources().any(|(_, resource)| is(resource.name.as_ref()));
    let meanings = usize::from(group) + usize::from(resource) + usize::from(target_name == CLUSTER_TARGET);
    if meanings > 1 {
        reading
            .report(
                Code::BadMonitor,
                &recovery.target.span(),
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
        known.check_defined(reading, &recovery.target, &format!("monitor {monitor} recovers"));
    }
}
