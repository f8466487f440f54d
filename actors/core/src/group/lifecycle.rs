//! The state machine of a group on its owner, from the first start to the release.
//!
//! ```text
//!            Begin                      Release                      (all offline)
//! Waiting ----------> Up (wanted up) ----------> Down (wanted down) ---------------> Released
//!                      | retries are used up                | a resource does not stop
//!                      v                                    v
//!                     Up, failed (reported; the leader      Down, failed (reported; not released,
//!                     decides the next step)                because it may still be running)
//! ```
//!
//! A resource has at most one operation in progress, except that a stop may interrupt a start. Independent resources
//! proceed in parallel.
//!
//! A monitor may restart part of a running group: its recovery target and that target's dependants stop in reverse
//! order and start again, while the rest keeps running. When a mirrored disk is lost, its dependants restart in the
//! same way, because the files that they have open never recover (R34).
//!
//! A failure that may be transient is retried indefinitely, with back-off. The group also tries the other servers
//! again, provided that moving it would interrupt no running program. During the back-off, the members that still run
//! are restarted locally as usual if they fail.
//!
//! The diagram applies to the critical members. A non-critical member fails on its own, and has its own back-off (see
//! `non_critical`).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use self::resource::Resource;
use super::order::GroupOrder;
use crate::{
    config::GroupConfig,
    ids::{MonitorName, ResourceName, ServerName},
    internal::non_critical::MemberPolicies,
    registry::state::{FailedResource, FailureKind, Failures, GroupState, ResourceState},
    time::{Timestamp, WallTime},
};

mod configured;
mod event;
mod failure;
mod health_ports;
mod non_critical;
mod resource;
mod steps;

pub use event::{Action, CheckedState, Event};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Waiting,
    Up,
    Down,
    Released,
}

/// The local state of a monitor whose recovery target is in the group.
#[derive(Clone, Debug, Default)]
struct MonitorRecovery {
    /// How many restarts the monitor has used on this server.
    restarts: u32,
    /// The registry has counters for this monitor, which must be reset once its targets are stable.
    has_counters: bool,
    /// The monitor has reported a failure, and no recovery since.
    failing: bool,
    /// The resources that the monitor restarts. Empty until its first failure; an empty list stands for all resources.
    targets: Vec<ResourceName>,
    /// A persistent failure that arrived during another operation, and is handled once that operation has ended. Holds
    /// the failure's detail and the monitor's restart limit.
    deferred: Option<(String, u32)>,
    /// The time of its last failure or recovery.
    last_change: Timestamp,
}

/// One group on its owner.
#[derive(Clone, Debug)]
pub struct Lifecycle {
    /// The effective configuration: a running resource keeps the settings that it was started with.
    config: GroupConfig,
    /// The configuration in the registry.
    wanted: GroupConfig,
    /// A configuration that arrived before [`Event::Begin`]. It is applied at that event, once the running resources
    /// have been adopted.
    pending: Option<Box<GroupConfig>>,
    server: ServerName,
    order: GroupOrder,
    phase: Phase,
    resources: BTreeMap<ResourceName, Resource>,
    /// The policies of the members. A member without an entry is critical. A member that was removed from the
    /// configuration keeps its entry until it has stopped.
    policies: MemberPolicies,
    monitors: BTreeMap<MonitorName, MonitorRecovery>,
    /// The resources being stopped for a monitor, a lost disk or a configuration change. Cleared once all
    /// have stopped.
    restart: BTreeSet<ResourceName>,
    failed: Option<FailedResource>,
    /// The time of the next attempt after retries were used up.
    retry_at: Option<Timestamp>,
    /// The missing prerequisite that was reported last.
    reported_missing: Option<(ResourceName, String)>,
}

impl Lifecycle {
    /// A group newly assigned to `server`, with its failure counters so far.
    #[must_use]
    pub fn new(config: GroupConfig, server: &ServerName, failures: &Failures, now: Timestamp) -> Self {
        let resources = config.resources.keys().map(|name| {
            let rounds = failures.rounds.get(name).copied().unwrap_or_default();
            let resource = Resource::new(failures.of(name, server), rounds, now);
            (name.clone(), resource)
        });
        let monitors = failures.monitors.iter().filter_map(|(name, by)| {
            let count = by.get(server)?;
            let findings = MonitorRecovery {
                restarts: count.retries,
                has_counters: true,
                last_change: now,
                ..MonitorRecovery::default()
            };
            Some((name.clone(), findings))
        });
        let (resources, monitors) = (resources.collect(), monitors.collect());
        Self {
            order: GroupOrder::of(&config),
            wanted: config.clone(),
            pending: None,
            server: server.clone(),
            config,
            phase: Phase::Waiting,
            resources,
            policies: MemberPolicies::new(),
            monitors,
            restart: BTreeSet::new(),
            failed: None,
            retry_at: None,
            reported_missing: None,
        }
    }

    /// Loads the failures that this server had in earlier ownerships of the group. `wall` is the wall-clock time at
    /// `now`.
    ///
    /// They still count towards `FAILURE_INTERVAL` after the group has failed over and come back.
    #[must_use]
    pub fn remembering(
        mut self,
        failures: &Failures,
        server: &ServerName,
        wall: WallTime,
        now: Timestamp,
    ) -> Self {
        for (name, resource) in &mut self.resources {
            let history = failures.history.get(name).into_iter().flatten();
            let counts = history.filter(|failure| {
                failure.server == *server && matches!(failure.kind, FailureKind::Start | FailureKind::Ended)
            });
            let ages = counts.map(|failure| Duration::from_millis(wall.0.saturating_sub(failure.at.0)));
            resource.recent = ages.map(|age| now.before(age)).collect();
        }
        self
    }

    #[must_use]
    pub fn state(&self) -> GroupState {
        let online = || self.resources.iter().all(|(name, r)| r.is_up() || self.is_non_critical(name));
        match self.phase {
            _ if self.failed.is_some() => GroupState::Error,
            Phase::Waiting => GroupState::Unknown,
            Phase::Up if online() => GroupState::Online,
            Phase::Up => GroupState::OnlinePending,
            Phase::Down => GroupState::OfflinePending,
            Phase::Released => GroupState::Offline,
        }
    }

    /// The failure that local recovery gave up on.
    #[must_use]
    pub fn failed(&self) -> Option<&FailedResource> {
        self.failed.as_ref()
    }

    /// Every resource with its state and status detail.
    pub fn resources(&self) -> impl Iterator<Item = (&ResourceName, ResourceState, &str)> {
        self.resources
            .iter()
            .map(|(name, r)| (name, r.state, r.missing.as_ref().unwrap_or(&r.detail).as_str()))
    }

    /// Like [`Self::resources`], for the owner's report. A resource that waits for the stop before its retry is pending,
    /// because the registry would record a reported failure a second time.
    #[doc(hidden)]
    pub fn reported_resources(&self) -> impl Iterator<Item = (&ResourceName, ResourceState, &str)> {
        self.resources().map(|(name, state, detail)| {
            let is_retried = state == ResourceState::OnlineFailure
                && self.resources.get(name).is_some_and(|resource| resource.is_retried);
            (name, if is_retried { ResourceState::OnlinePending } else { state }, detail)
        })
    }

    /// The time of the next automatic attempt; `None` if the group has not failed, or has failed permanently.
    #[must_use]
    pub fn next_try(&self) -> Option<Timestamp> {
        self.retry_at.filter(|_| self.failed.is_some())
    }

    /// The next timer: a resource's retry, or the deadline for its first successful check.
    #[must_use]
    pub fn due(&self) -> Option<Timestamp> {
        self.resources.values().filter_map(|r| r.due.or(r.patience)).min().filter(|_| self.phase == Phase::Up)
    }

    /// Whether the resource has been started, but its check has not succeeded yet.
    #[must_use]
    pub fn settles(&self, resource: &ResourceName) -> bool {
        self.resources.get(resource).is_some_and(Resource::settles)
    }

    /// Whether the resource is being stopped for a local restart.
    #[must_use]
    pub fn is_restarting(&self, resource: &ResourceName) -> bool {
        self.restart.contains(resource)
    }

    /// Whether a monitor is restarting the whole group.
    #[must_use]
    pub fn restarts_whole_group(&self) -> bool {
        let whole = |found: &MonitorRecovery| found.failing && found.targets.len() == self.resources.len();
        self.resources.len() > 1 && !self.restart.is_empty() && self.monitors.values().any(whole)
    }

    /// The latest configuration. Running resources may still use an earlier one.
    #[must_use]
    pub fn wanted(&self) -> &GroupConfig {
        &self.wanted
    }

    /// The configuration in effect, in which a running resource keeps the settings that it was started with.
    #[must_use]
    pub fn config(&self) -> &GroupConfig {
        &self.config
    }

    /// The dependencies between the resources of [`config`](Self::config).
    #[must_use]
    pub fn order(&self) -> &GroupOrder {
        &self.order
    }

    pub fn on(&mut self, event: Event, now: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Begin { running } if self.phase == Phase::Waiting => {
                let up: Vec<_> = running.iter().map(|name| (name, self.running_state(name))).collect();
                for resource in self.resources.values_mut().filter(|r| r.state == ResourceState::Unknown) {
                    (resource.state, resource.since) = (ResourceState::Offline, now);
                }
                for (name, (state, detail)) in up {
                    let Some(resource) = self.resources.get_mut(name) else { continue };
                    (resource.state, resource.detail, resource.was_active) = (state, detail, true);
                }
                self.phase = Phase::Up;
                self.restart = self.affected_by_lost_disks();
                let down = self.resources.iter().filter(|(_, resource)| !resource.is_up());
                for name in down.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
                    self.close_health_ports(&name);
                }
                if let Some(config) = self.pending.take() {
                    self.reconfigure(*config, now, &mut actions);
                }
            }
            Event::Configured(config) if self.phase == Phase::Waiting => {
                self.pending = Some(config);
                return Vec::new();
            }
            Event::Configured(config) if self.phase == Phase::Up => {
                if !self.reconfigure(*config, now, &mut actions) {
                    return Vec::new();
                }
            }
            Event::Reloaded(name, kind) => {
                self.on_reloaded(&name, &kind);
                return Vec::new();
            }
            Event::OtherAddresses(name) => {
                let learns = self.is_wanted_up(&name) && !self.restart.contains(&name);
                return if learns { vec![Action::Reload(name)] } else { Vec::new() };
            }
            Event::LearnsByAStart(name) if self.is_wanted_up(&name) => self.restart_to_reload(&name),
            Event::Release if matches!(self.phase, Phase::Up | Phase::Waiting) => {
                // If the release comes before `Begin`, the states of the resources are unknown, so all of them are
                // stopped. A stop that failed during a monitor's restart is tried again.
                let waiting = self.phase == Phase::Waiting;
                for resource in self.resources.values_mut() {
                    resource.pause = None;
                    if waiting || resource.state == ResourceState::OfflineFailure {
                        resource.state = ResourceState::Unknown;
                    }
                }
                self.phase = Phase::Down;
                self.restart.clear();
                (self.failed, self.retry_at) = (None, None);
            }
            Event::Started(name) if self.is_in_state(&name, ResourceState::OnlinePending) => {
                self.on_started(&name, now);
            }
            Event::Stopped(name) if self.is_in_state(&name, ResourceState::OfflinePending) => {
                self.on_stopped(&name, now);
            }
            Event::StartFailed(name, why) if self.is_in_state(&name, ResourceState::OnlinePending) => {
                self.on_start_failed(&name, FailureKind::Start, why, now, &mut actions);
            }
            Event::Unfit(name, why) if self.is_in_state(&name, ResourceState::OnlinePending) => {
                self.exhaust_retries(&name);
                self.on_start_failed(&name, FailureKind::Start, why, now, &mut actions);
            }
            Event::Misconfigured(name, why) if self.is_in_state(&name, ResourceState::OnlinePending) => {
                self.on_start_failed(&name, FailureKind::Misconfigured, why, now, &mut actions);
            }
            Event::Ended(name, why) if self.settles(&name) => {
                self.on_start_failed(&name, FailureKind::Start, why, now, &mut actions);
            }
            Event::Checked(name, state, detail) if self.settles(&name) && self.phase == Phase::Up => {
                if !self.on_startup_check(&name, &state, detail, now) {
                    return Vec::new();
                }
            }
            Event::Ended(name, why) | Event::Checked(name, CheckedState::Failed(why), _)
                if self.is_wanted_up(&name) =>
            {
                self.close_health_ports(&name);
                if self.restart.contains(&name) {
                    self.set_state(&name, ResourceState::OnlineFailure, why, now); // stopped in its turn anyway
                } else {
                    self.on_start_failed(&name, FailureKind::Ended, why, now, &mut actions);
                }
            }
            Event::Checked(name, state, detail) if self.is_wanted_up(&name) => {
                if !self.on_checked(&name, &state, detail, now) {
                    return Vec::new();
                }
            }
            Event::Missing(name, what) => {
                if !self.set_missing_prerequisite(&name, what) {
                    return Vec::new();
                }
            }
            Event::Found { monitor, resources, why, restarts, stands } if self.phase == Phase::Up => {
                let new = !self.monitors.get(&monitor).is_some_and(|findings| findings.failing);
                if !self.on_monitor_failed(&monitor, &resources, &why, restarts, now, &mut actions) {
                    let findings = self.monitors.get_mut(&monitor).filter(|_| stands && new);
                    findings
                        .into_iter()
                        .for_each(|findings| findings.deferred = Some((why.clone(), restarts)));
                    return Vec::new();
                }
            }
            Event::Mended { monitor } if self.phase == Phase::Up => {
                if !self.on_monitor_recovered(&monitor, now) {
                    return Vec::new();
                }
            }
            Event::Resumed { stopped, isolated_for } if self.phase == Phase::Up => {
                self.on_resumed(&stopped, isolated_for, now);
            }
            Event::Restart(name) if self.phase == Phase::Up && self.resources.contains_key(&name) => {
                // Clear an earlier failure first, because it would block the start.
                if self.is_non_critical(&name) {
                    self.end_pause(&name, &mut actions);
                } else if self.failed.is_some() {
                    self.retry_failed(now);
                }
                self.restart.extend(self.order.with_dependents(&[name]));
            }
            Event::Reset => {
                self.reset_counters();
                // After an operator's reset, everything that has failed is retried at once.
                let has_ended_pause = self.end_pauses(|_| true, &mut actions);
                if self.failed.is_some() {
                    self.retry_failed(now);
                } else if !has_ended_pause {
                    return Vec::new();
                }
            }
            Event::StopFailed(name, why) if self.is_in_state(&name, ResourceState::OfflinePending) => {
                self.on_stop_failed(&name, why, now, &mut actions);
            }
            Event::Tick => {
                actions = self.reset_stable_counters(now);
                if !self.run_due_timers(now, &mut actions) {
                    return actions;
                }
            }
            _ => return Vec::new(), // a stale result
        }
        self.advance(actions, now)
    }

    /// Adds the starts and stops that the new state allows, and the report.
    fn advance(&mut self, mut actions: Vec<Action>, now: Timestamp) -> Vec<Action> {
        match self.phase {
            Phase::Up => {
                self.handle_deferred_failures(now, &mut actions);
                self.queue_stops_before_retries();
                self.queue_requested_stops();
                self.restart_next(now, &mut actions);
                self.prune_removed();
                self.describe_requested_stops();
                self.start_next(now, &mut actions);
            }
            Phase::Down => self.stop_next(now, &mut actions),
            Phase::Waiting | Phase::Released => {}
        }
        self.refresh_config_for_starts(&actions);
        actions.push(Action::Report);
        self.report_missing_prerequisite(&mut actions);
        if self.phase == Phase::Down && self.resources.values().all(|r| r.state == ResourceState::Offline) {
            self.phase = Phase::Released;
            actions.push(Action::Released);
        }
        actions
    }

    fn is_in_state(&self, name: &ResourceName, state: ResourceState) -> bool {
        self.resources.get(name).is_some_and(|r| r.state == state)
    }

    fn set_state(
        &mut self,
        name: &ResourceName,
        state: ResourceState,
        detail: impl Into<String>,
        now: Timestamp,
    ) {
        if let Some(resource) = self.resources.get_mut(name) {
            resource.set(state, detail, now);
        }
    }
}

#[cfg(test)]
mod tests;
