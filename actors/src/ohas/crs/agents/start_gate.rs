//! Keeps a start from creating a second instance: it waits for the other servers' probes and strays, and first
//! stops the instances of the group's resources that run here outside Tasuki's control.

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt as _, stream};
use tasuki_core::{
    config::{OnStray, ResourceConfig},
    group::{
        foreign_mounts::{awaited_scans, is_reported, scanned_disk},
        strays::{
            LOCAL_PROBE_TIMEOUT, awaits_probes, early_probe_timeout, has_local_probe, is_failover, is_probed,
            possible_local_strays, runs_in_other_group,
        },
    },
    ids::{GroupName, ResourceName},
    registry::State,
    types::{Call, DISK},
};
use tokio::time::{Instant, sleep, timeout};

use super::drift::{LocalDrift, MAX_PROBE_WAIT, stray_request};
use crate::{
    context::Context,
    ports::{AgentError, ResourceRequest},
};

/// The bounds of the polling interval. Thousands of starts may wait, so they do not follow each registry change.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));
/// How many of a group's resources are probed at once before its start.
const CONCURRENT_PROBES: usize = 32;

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
    let probes: Vec<(ResourceRequest, Duration)> = {
        let registry = context.state();
        let names = possible_local_strays(&registry, current, context.me());
        let limit = |name| early_probe_timeout(&registry, current, name, context.me());
        let probe = |name| Some((stray_request(context, &registry, current, name)?, limit(name)));
        names.iter().filter_map(probe).collect()
    };
    let answers = stream::iter(probes).map(|(request, limit)| async move {
        drift.until_stray_has_stopped(&request.resource).await;
        runs_here_within(context, &request, limit).await.then_some(request)
    });
    let running: Vec<Option<ResourceRequest>> = answers.buffered(CONCURRENT_PROBES).collect().await;
    let mut stopped = BTreeSet::new();
    for request in running.into_iter().flatten() {
        let name = (group.clone(), request.resource.clone());
        // The records are read last, because that takes time linear in the number of resources.
        if !agent.was_pulled_in(&request).await && !agent.running().await?.contains(&name) {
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

fn config_of<'a>(
    registry: &'a State,
    group: &GroupName,
    resource: &ResourceName,
) -> Option<&'a ResourceConfig> {
    registry.groups.get(group)?.config.as_ref()?.value.resources.get(resource)
}

async fn runs_here(context: &Context, request: &ResourceRequest) -> bool {
    runs_here_within(context, request, LOCAL_PROBE_TIMEOUT).await
}

async fn runs_here_within(context: &Context, request: &ResourceRequest, limit: Duration) -> bool {
    timeout(limit, context.ports.agent.is_running_unmanaged(request)).await == Ok(Ok(true))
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
    let on_stray = config_of(registry, group, resource).and_then(|config| config.on_stray);
    on_stray != Some(OnStray::Stop) && runs_here(context, &request).await
}

/// A program that was started by hand or at boot is outside the cgroup. The agents of other types deal with that in
/// their start.
async fn stop_local_instance(context: &Context, request: &ResourceRequest) -> Result<(), AgentError> {
    let ResourceRequest { group, resource, kind, .. } = request;
    let (registry, server) = (context.state(), context.me());
    let group = &registry.current_name(group).clone();
    let is_program = config_of(&registry, group, resource).is_some_and(is_probed)
        && !kind.has_agent()
        && kind.programs(resource, Call::Probe).is_some();
    if !is_program || runs_in_other_group(&registry, group, resource, server) {
        return Ok(());
    }
    drop(registry); // each start would keep another copy of it
    if runs_here(context, request).await { stop_before_start(context, request).await } else { Ok(()) }
}

async fn stop_before_start(context: &Context, request: &ResourceRequest) -> Result<(), AgentError> {
    let ResourceRequest { group, resource, .. } = request;
    let (group, server) = (&context.current_name(group), context.me());
    let is_local_check = config_of(&context.state(), group, resource).is_some_and(has_local_probe);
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
