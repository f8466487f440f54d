//! Keeps a start from creating a second instance: it waits for the other servers' probes and strays, and first
//! stops the instances of the group's resources that run here outside Tasuki's control.

use std::{collections::BTreeSet, time::Duration};

use tasuki_core::{
    config::{AtLeaseEnd, OnStray},
    group::{
        foreign_mounts::{awaited_scans, is_reported, scanned_disk},
        strays::{awaits_probes, is_failover, is_probed, possible_local_strays, runs_in_other_group},
    },
    ids::{GroupName, ResourceName},
    registry::State,
    types::{Call, DISK, SYSTEMD},
};
use tokio::time::{Instant, sleep, timeout};

use super::drift::{LocalDrift, MAX_PROBE_WAIT, stray_request};
use crate::{
    context::Context,
    ports::{AgentError, ResourceRequest},
};

/// The bounds of the polling interval. Thousands of starts may wait, so they do not follow each registry change.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));
/// The longest that a probe on the owner may delay a start.
const LOCAL_PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns when the resource may start. `is_first`: it has not been up here during this ownership.
///
/// # Errors
/// If it runs here already, or another resource of its group does, and cannot be stopped.
pub(super) async fn pass(
    context: &Context,
    drift: &LocalDrift,
    request: &ResourceRequest,
    is_first: bool,
) -> Result<(), AgentError> {
    let ResourceRequest { group, resource, .. } = request;
    // A failover acts on what is known, and waits only for the scans for a shared disk.
    let is_urgent = is_first && is_failover(&context.state(), &context.current_name(group));
    let (mut interval, mut excused, mut told) = (POLL_INTERVALS.0, Vec::new(), None);
    let (began, mut was_mounted) = (Instant::now(), false);
    loop {
        let is_mounted = is_mounted_here(context, request, was_mounted).await;
        let registry = context.state();
        let group = &registry.current_name(group).clone();
        if is_mounted && !was_mounted {
            let text =
                format!("{resource} waits: TSK-1522: it is already mounted on {}; unmount it", context.me());
            context.tell("resource-waits", format!("group/{group}"), text);
            was_mounted = true;
        }
        let strays = registry.strays_against(group, resource);
        let stray = strays.into_iter().find(|stray| !excused.contains(stray.resource));
        if let Some(stray) = stray.filter(|stray| told.as_ref() != Some(stray.resource)) {
            let is_disk = scanned_disk(&registry, group, stray.resource, stray.server).is_some();
            if !is_disk && also_runs_here(context, &registry, group, stray.resource).await {
                excused.push(stray.resource.clone());
                continue;
            }
            context.tell("resource-waits", format!("group/{group}"), format!("{resource} waits: {stray}"));
            told = Some(stray.resource.clone());
        }
        let outstanding = !is_urgent && awaits_probes(&registry, group, context.me(), is_first);
        // An administrator who removes the stray during a maintenance expects nothing to start.
        let is_paused = (told.is_some() || was_mounted) && registry.is_unmanaged(group);
        let silent = if is_first { awaited_scans(&registry, group, resource) } else { Vec::new() };
        let is_free = !is_mounted && (silent.is_empty() || began.elapsed() >= MAX_PROBE_WAIT);
        if !drift.waits_for_probes(group, outstanding) && stray.is_none() && !is_paused && is_free {
            for server in silent {
                let text = format!("{resource}: {server} has not reported whether it has the disk mounted");
                context.tell("resource-warning", format!("group/{group}"), text);
            }
            break;
        }
        drop(registry);
        sleep(interval).await;
        interval = (interval * 2).min(POLL_INTERVALS.1);
    }
    if is_first {
        let stopped = drift.strays_stopped(group, request.epoch);
        if stopped.get_or_try_init(|| stop_local_strays(context, drift, group)).await?.contains(resource) {
            return Ok(());
        }
    }
    let group = &context.current_name(group);
    let is_known =
        context.state().drift.get(context.me()).is_some_and(|mine| mine.of(group, resource).is_some());
    if is_urgent && !is_known { Ok(()) } else { stop_local_instance(context, request).await }
}

/// Stops the group's strays on this server, and returns their names. `group` is its original name.
async fn stop_local_strays(
    context: &Context,
    drift: &LocalDrift,
    group: &GroupName,
) -> Result<BTreeSet<ResourceName>, AgentError> {
    let (agent, current) = (&context.ports.agent, &context.current_name(group));
    let requests: Vec<ResourceRequest> = {
        let registry = context.state();
        let names = possible_local_strays(&registry, current, context.me());
        names.iter().filter_map(|name| stray_request(context, &registry, current, name)).collect()
    };
    let mut stopped = BTreeSet::new();
    for request in requests {
        drift.until_stray_has_stopped(&request.resource).await;
        let name = (group.clone(), request.resource.clone());
        // The records are read last, because that takes time linear in the number of resources.
        if runs_here(context, &request).await
            && !agent.was_pulled_in(&request).await
            && !agent.running().await?.contains(&name)
        {
            stop_before_start(context, &request).await?;
            stopped.insert(request.resource);
        }
    }
    Ok(stopped)
}

/// The start of a `disk` would fail on a foreign mount, and its cleanup would unmount that.
async fn is_mounted_here(context: &Context, request: &ResourceRequest, was_mounted: bool) -> bool {
    if request.kind.type_name() != DISK {
        return false;
    }
    let group = context.current_name(&request.group);
    let was_found = was_mounted || is_reported(&context.state(), &group, &request.resource, context.me());
    context.ports.agent.has_foreign_mount(request, was_found).await.unwrap_or(was_found)
}

fn on_stray(registry: &State, group: &GroupName, resource: &ResourceName) -> Option<OnStray> {
    registry.groups.get(group)?.config.as_ref()?.value.resources.get(resource)?.on_stray
}

async fn runs_here(context: &Context, request: &ResourceRequest) -> bool {
    timeout(LOCAL_PROBE_TIMEOUT, context.ports.agent.is_running_unmanaged(request)).await == Ok(Ok(true))
}

/// If the owner's probe succeeds too, it may be one that succeeds everywhere, and the group would wait for ever. If
/// not, the start replaces the local instance and adds none.
async fn also_runs_here(
    context: &Context,
    registry: &State,
    group: &GroupName,
    resource: &ResourceName,
) -> bool {
    let Some(request) = stray_request(context, registry, group, resource) else { return false };
    on_stray(registry, group, resource) != Some(OnStray::Stop) && runs_here(context, &request).await
}

/// A program that was started by hand or at boot is outside the cgroup. The agents of other types deal with that in
/// their start.
async fn stop_local_instance(context: &Context, request: &ResourceRequest) -> Result<(), AgentError> {
    let ResourceRequest { group, resource, kind, .. } = request;
    let (registry, server) = (context.state(), context.me());
    let group = &registry.current_name(group).clone();
    let config = registry.groups.get(group).and_then(|entry| entry.config.as_ref());
    let is_program = config.and_then(|config| config.value.resources.get(resource)).is_some_and(is_probed)
        && !kind.has_agent()
        && kind.programs(resource, Call::Probe).is_some();
    if !is_program || runs_in_other_group(&registry, group, resource, server) {
        return Ok(());
    }
    drop(registry); // each start would keep another copy of it
    if runs_here(context, request).await { stop_before_start(context, request).await } else { Ok(()) }
}

async fn stop_before_start(context: &Context, request: &ResourceRequest) -> Result<(), AgentError> {
    let ResourceRequest { group, resource, kind, .. } = request;
    let (group, server) = (&context.current_name(group), context.me());
    // Only the key promises that a check tests the local instance, unless it is that of a unit or a daemon's agent.
    let is_daemon = kind.has_agent() && kind.isolation() == AtLeaseEnd::Freeze;
    let is_local_check =
        is_daemon || kind.type_name() == SYSTEMD || on_stray(&context.state(), group, resource).is_some();
    context.until_resumed().await;
    let stopped = context.ports.agent.stop_unmanaged(request).await;
    let object = format!("resource/{group}/{resource}");
    if !runs_here(context, request).await {
        let text = format!("{resource} ran on {server} outside Tasuki's control, and is restarted");
        context.tell("restarted-under-control", object, text);
        return Ok(());
    }
    let why = stopped.err().map_or(String::new(), |error| format!(" ({error})"));
    let text = format!("TSK-1522: the check of {resource} succeeds before its start, and after a stop{why}");
    if is_local_check {
        return Err(AgentError::Failed(format!("{text}; stop it by hand")));
    }
    context.tell("resource-warning", object, text);
    Ok(())
}
