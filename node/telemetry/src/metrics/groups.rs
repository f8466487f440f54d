//! The metrics of groups, resources and monitors.

use tasuki_app::{
    monitors,
    observation::Observation,
    status::{self, GroupStatus, RehearsalFinding, ServiceStatus},
};
use tasuki_core::{
    ids::ServerName,
    internal::rehearsal::Readiness,
    measure::Histogram,
    registry::{
        State,
        drift::Drift,
        state::{ClusterMode, GroupState, MonitorState, ResourceState, Target},
    },
    verdict::Verdict,
};

use crate::{
    exposition::Exposition,
    outages::{MOVE_CAUSES, Totals},
};

const GROUP_STATES: [&str; 6] =
    ["online", "offline", "online_pending", "offline_pending", "error", "unknown"];
const RESOURCE_STATES: [&str; 8] = [
    "online",
    "intermediate",
    "offline",
    "online_pending",
    "offline_pending",
    "online_failure",
    "offline_failure",
    "unknown",
];
const MONITOR_STATES: [&str; 5] = ["normal", "caution", "error", "unused", "unknown"];

pub fn collect(out: &mut Exposition, seen: &Observation, totals: &Totals) {
    let state = &*seen.state;
    let groups: Vec<GroupStatus> =
        state.groups.iter().map(|(name, entry)| status::group_in(state, name, entry)).collect();
    // A server without quorum knows only about its own groups. Its stale "online" would hide an outage.
    let is_known = |group: &GroupStatus| seen.quorate || group.server.as_ref() == Some(&seen.server);

    let states = out.gauge("group_state", "The state of each group, and its owner.");
    for group in &groups {
        let current = if is_known(group) { group_state(group.state) } else { "unknown" };
        states.add_states(&[("group", group.name.as_str()), ("on", owner(group))], &GROUP_STATES, current);
    }
    let wanted = out.gauge("group_wanted", "Whether the group should run.");
    let is_stopping = matches!(state.cluster_mode(), ClusterMode::Stopping(_));
    for group in &groups {
        wanted.add(&[("group", group.name.as_str())], group.target == Target::Online && !is_stopping);
    }
    let at_home = out.gauge("group_at_home", "Whether the first server in the group's list owns it.");
    for group in &groups {
        at_home.add(&[("group", group.name.as_str())], group.server.is_some() && group.server == group.home);
    }
    let states = out.gauge("resource_state", "The state of each resource, and its owner.");
    for group in &groups {
        for resource in &group.resources {
            let labels =
                [("resource", resource.name.as_str()), ("group", group.name.as_str()), ("on", owner(group))];
            let current = if is_known(group) { resource_state(resource.state) } else { "unknown" };
            states.add_states(&labels, &RESOURCE_STATES, current);
        }
    }
    let strays =
        out.gauge("group_strays", "The group's resources that run on a server that does not own it.");
    for group in &groups {
        let found = state.drift_of(&group.name).filter(|found| found.drift == Drift::Stray).count();
        strays.add(&[("group", group.name.as_str())], found as f64);
    }
    // Each server reports its own results only, or the series would grow with the square of the servers.
    let states = out.gauge("monitor_state", "The result of each monitor on this server.");
    for monitor in monitors::all(state) {
        for here in monitor.servers.iter().filter(|one| one.server == seen.server) {
            let labels = [("monitor", monitor.name.as_str()), ("on", here.server.as_str())];
            states.add_states(&labels, &MONITOR_STATES, monitor_state(here.state));
        }
    }
    failures(out, state);
    readiness(out, state, &seen.server);

    let moves = out.counter("group_moves", "How often the group came online on another server.");
    for group in &groups {
        let counts = totals.moves.get(&group.name).copied().unwrap_or_default();
        for (cause, count) in MOVE_CAUSES.into_iter().zip(counts) {
            moves.add(&[("group", group.name.as_str()), ("cause", cause)], count);
        }
    }
    let outages = out.histogram("group_outage_seconds", "How long groups were down before they ran again.");
    for (planned, label) in [(false, "false"), (true, "true")] {
        outages
            .add(&[("planned", label)], totals.outages.get(&planned).cloned().unwrap_or(Histogram::OUTAGES));
    }
}

pub fn collect_services(out: &mut Exposition, services: &[ServiceStatus]) {
    let (states, words) =
        (out.gauge("service_state", "The verdict on each service."), Verdict::ALL.map(Verdict::word));
    for service in services {
        states.add_states(&[("service", service.name.as_str())], &words, service.verdict.word());
    }
}

/// Each server reports only its own rehearsals, as it does with its monitors.
fn readiness(out: &mut Exposition, state: &State, here: &ServerName) {
    let (readiness, on) = (Readiness::of(state), ("on", here.as_str()));
    let ready = out.gauge(
        "group_ready",
        "Whether this server's rehearsal has found nothing against a start of the group.",
    );
    for (group, entry) in &state.groups {
        if entry.config.as_ref().is_some_and(|config| config.value.servers.contains(here)) {
            ready.add(&[("group", group.as_str()), on], readiness.is_ready(group, here));
        }
    }
    let failures = out
        .gauge("rehearsal_failure", "One series for each part of this server's rehearsal that has failed.");
    let findings = readiness.all().into_iter().map(RehearsalFinding::from);
    for found in findings.filter(|found| found.failed && found.server == *here) {
        let groups = found.groups.iter().map(|group| group.as_str()).collect::<Vec<_>>().join(",");
        let labels = [
            on,
            ("groups", &groups),
            ("subject", &found.subject),
            ("part", &found.part),
            ("problem", &found.problem),
        ];
        failures.add(&labels, true);
    }
    let usage = out.gauge("file_system_usage_ratio", "How full each disk is that this server has mounted.");
    for (disk, _, percent) in readiness.usage().filter(|(_, server, _)| *server == here) {
        usage.add(&[("resource", disk.as_str()), on], f64::from(percent) / 100.0);
    }
}

fn owner(group: &GroupStatus) -> &str {
    group.server.as_ref().map_or("", ServerName::as_str)
}

/// The escalation counters that the registry keeps, which it does from the first failure on, with their limits.
fn failures(out: &mut Exposition, state: &State) {
    let mut rows: Vec<(&str, &ServerName, &str, u32, u32)> = Vec::new();
    for entry in state.groups.values() {
        for (name, by_server) in &entry.failures.value.counts {
            let config = entry.config.as_ref().and_then(|config| config.value.resources.get(name));
            let Some(policy) = config.map(|config| config.on_start_failure) else { continue };
            for (server, count) in by_server {
                rows.push((name.as_str(), server, "retries", count.retries, policy.retries));
                rows.push((name.as_str(), server, "failovers", count.failovers, policy.failovers));
            }
        }
        for (name, by_server) in &entry.failures.value.monitors {
            let Some(policy) = state.monitors.get(name).map(|entry| &entry.config.value.recovery) else {
                continue;
            };
            for (server, count) in by_server {
                rows.push((name.as_str(), server, "monitor_restarts", count.retries, policy.restarts));
                rows.push((name.as_str(), server, "monitor_failovers", count.failovers, policy.failovers));
            }
        }
    }
    // A monitor that recovers the whole server has counters in several groups: keep the highest.
    rows.sort_unstable_by(|a, b| b.cmp(a));
    rows.dedup_by_key(|(name, server, counter, ..)| (*name, *server, *counter));
    let used =
        out.gauge("failures", "The recovery attempts that a resource or monitor has used on a server.");
    for &(name, server, counter, count, _) in &rows {
        used.add(&[("resource", name), ("on", server.as_str()), ("counter", counter)], count);
    }
    let allowed = out.gauge("failure_threshold", "The recovery attempts that it may use.");
    for &(name, server, counter, _, limit) in &rows {
        allowed.add(&[("resource", name), ("on", server.as_str()), ("counter", counter)], limit);
    }
}

fn group_state(state: GroupState) -> &'static str {
    match state {
        GroupState::Online => "online",
        GroupState::Offline => "offline",
        GroupState::OnlinePending => "online_pending",
        GroupState::OfflinePending => "offline_pending",
        GroupState::Error => "error",
        GroupState::Unknown => "unknown",
    }
}

fn resource_state(state: ResourceState) -> &'static str {
    match state {
        ResourceState::Online => "online",
        ResourceState::Intermediate => "intermediate",
        ResourceState::Offline => "offline",
        ResourceState::OnlinePending => "online_pending",
        ResourceState::OfflinePending => "offline_pending",
        ResourceState::OnlineFailure => "online_failure",
        ResourceState::OfflineFailure => "offline_failure",
        ResourceState::Unknown => "unknown",
    }
}

fn monitor_state(state: MonitorState) -> &'static str {
    match state {
        MonitorState::Normal => "normal",
        MonitorState::Caution => "caution",
        MonitorState::Error => "error",
        MonitorState::Unused => "unused",
        MonitorState::Unknown => "unknown",
    }
}
