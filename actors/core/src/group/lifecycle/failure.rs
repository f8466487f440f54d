//! The owner's escalation steps: local retries, and giving up.

use std::collections::{BTreeMap, BTreeSet};

use super::{Action, Lifecycle, Phase, Resource, resource::Pause};
use crate::{
    config::ResourceConfig,
    ids::{MonitorName, ResourceName},
    recovery::{
        backoff,
        escalation::{LocalStep, local_step},
    },
    registry::state::{FailedResource, FailureKind, ResourceState},
    time::Timestamp,
};

impl Lifecycle {
    /// Handles a failed start, or the failure of a running resource.
    pub(super) fn on_start_failed(
        &mut self,
        name: &ResourceName,
        kind: FailureKind,
        why: String,
        now: Timestamp,
        actions: &mut Vec<Action>,
    ) {
        if self.phase != Phase::Up {
            return;
        }
        let has_run = kind == FailureKind::Ended || self.resources.get(name).is_some_and(|r| r.is_recovering);
        let stuck = self.is_stuck() && !(has_run && self.may_recover_beside_failure(name));
        let Some(config) = self.config.resources.get(name) else { return };
        let Some(resource) = self.resources.get_mut(name) else { return };
        let too_often = resource.fails_too_often(config, now);
        let pause = backoff::before_retry(resource.retries);
        let retry = local_step(config.on_start_failure.retries, resource.retries) == LocalStep::Retry;
        // Retrying a misconfigured resource is useless.
        let misconfigured = kind == FailureKind::Misconfigured;
        let gives_up = misconfigured || too_often || !retry || stuck;
        resource.is_recovering = has_run && !gives_up;
        if gives_up {
            self.set_state(name, ResourceState::OnlineFailure, why, now);
            let kind = if too_often && !misconfigured { FailureKind::TooOften } else { kind };
            if self.is_non_critical(name) {
                self.pause_after(name, kind, now);
            } else {
                self.give_up(FailedResource { resource: name.clone(), kind, monitor: None }, now);
            }
        } else {
            resource.retries += 1;
            resource.counted = true;
            actions.push(Action::CountRetry(name.clone(), kind));
            if kind == FailureKind::Ended && config.kind.is_storage() {
                // Its dependants stop first, and start again after it.
                resource.set(ResourceState::OnlineFailure, why, now);
                resource.is_retried = true;
                self.restart.extend(self.order.with_dependents(std::slice::from_ref(name)));
            } else {
                resource.set(ResourceState::OnlinePending, why, now);
                if pause.is_zero() {
                    self.retry_start(name, actions);
                } else {
                    resource.due = Some(now + pause);
                }
            }
        }
    }

    /// Starts a pending resource again, after a stop if it needs one. Its dependants keep running.
    fn retry_start(&mut self, name: &ResourceName, actions: &mut Vec<Action>) {
        let is_to_stop = self.is_non_critical(name) && self.restart.contains(name);
        if !is_to_stop && !self.needs_stop_before_start(name) {
            actions.push(Action::Start(name.clone()));
        } else if let Some(resource) = self.resources.get_mut(name) {
            (resource.state, resource.is_retried) = (ResourceState::OnlineFailure, true);
            self.restart.insert(name.clone());
        }
    }

    /// Uses up the local retries, so that the failure escalates at once.
    pub(super) fn exhaust_retries(&mut self, name: &ResourceName) {
        let all = self.config.resources.get(name).map_or(0, |config| config.on_start_failure.retries);
        if let Some(resource) = self.resources.get_mut(name) {
            resource.retries = resource.retries.max(all);
        }
    }

    pub(super) fn on_stop_failed(
        &mut self,
        name: &ResourceName,
        why: String,
        now: Timestamp,
        actions: &mut Vec<Action>,
    ) {
        let retries = self.config.resources.get(name).map_or(0, |r| r.on_stop_failure.retries);
        let Some(resource) = self.resources.get_mut(name) else { return };
        if local_step(retries, resource.stop_retries) == LocalStep::Retry {
            resource.stop_retries += 1;
            resource.counted = true;
            resource.detail = why;
            actions.push(Action::CountRetry(name.clone(), FailureKind::Stop));
            actions.push(Action::Stop(name.clone()));
        } else {
            self.set_state(name, ResourceState::OfflineFailure, why, now);
            if self.may_stay_unstopped(name) {
                return self.pause_after(name, FailureKind::Stop, now);
            }
            self.restart.clear();
            self.failed =
                Some(FailedResource { resource: name.clone(), kind: FailureKind::Stop, monitor: None });
            self.retry_at = self.resources.get_mut(name).map(|resource| now + resource.rests());
        }
    }

    /// Handles the expired timers. Returns whether anything changed.
    pub(super) fn run_due_timers(&mut self, now: Timestamp, actions: &mut Vec<Action>) -> bool {
        let is_over = |at: Option<Timestamp>| at.is_some_and(|at| at <= now);
        let mut changed = false;
        if self.phase == Phase::Up {
            changed = self.end_pauses(|pause| matches!(pause, Pause::Until(at) if at <= now), actions);
            let names: Vec<ResourceName> = self.resources.keys().cloned().collect();
            for name in names {
                let Some(resource) = self.resources.get_mut(&name) else { continue };
                if is_over(resource.due) {
                    resource.due = None;
                    changed = true;
                    if resource.state == ResourceState::OnlinePending {
                        self.retry_start(&name, actions);
                    }
                } else if resource.settles() && is_over(resource.patience) {
                    let why = format!("{}, and its start_timeout has expired", resource.detail);
                    self.on_start_failed(&name, FailureKind::Start, why, now, actions);
                    changed = true;
                }
            }
        }
        if !is_over(self.retry_at) || self.failed.is_none() {
            return changed;
        }
        if let Some(failed) = self.failed.clone().filter(|failed| self.should_retry_elsewhere(failed)) {
            self.resources.values_mut().for_each(|resource| resource.retries = 0);
            actions.push(Action::ClimbAnew(failed.resource));
        }
        self.retry_failed(now);
        true
    }

    /// Whether the other servers should be tried again too. Not while a critical program is running: each
    /// failover would interrupt it for a failure that occurs everywhere.
    fn should_retry_elsewhere(&self, failed: &FailedResource) -> bool {
        let is_program = |name: &ResourceName| {
            let config = self.config.resources.get(name);
            config.is_some_and(|config| config.kind.program_user().is_some()) && !self.is_non_critical(name)
        };
        self.phase == Phase::Up
            && matches!(failed.kind, FailureKind::Start | FailureKind::Ended)
            && !self.resources.iter().any(|(name, resource)| resource.may_run() && is_program(name))
    }

    /// Retries the failed resources now. Running resources are left alone unless they depend on one that
    /// restarts.
    pub(super) fn retry_failed(&mut self, now: Timestamp) {
        (self.failed, self.retry_at) = (None, None);
        let is_group_up = self.phase == Phase::Up;
        let mut to_stop = Vec::new();
        for (name, resource) in self.resources.iter_mut().filter(|(_, resource)| resource.pause.is_none()) {
            let config = self.config.resources.get(name);
            let is_disk = config.is_some_and(|config| config.kind.is_storage());
            match resource.state {
                // It may still be running, so stop it first. During a release it stops in the normal order.
                ResourceState::OfflineFailure if is_group_up => {
                    resource.stop_retries = 0;
                    resource.set(ResourceState::OnlineFailure, "", now);
                    to_stop.push(name.clone());
                }
                ResourceState::OfflineFailure => {
                    resource.stop_retries = 0;
                    resource.state = ResourceState::Unknown;
                }
                // Programs with open files on a lost disk stop before the disk comes back (R34).
                ResourceState::OnlineFailure if is_group_up && is_disk => to_stop.push(name.clone()),
                // It may still be active. It stays failed until its start, so that a push or a release stops it (R47).
                ResourceState::OnlineFailure if resource.was_active => {}
                ResourceState::OnlineFailure if is_group_up => resource.set(ResourceState::Offline, "", now),
                _ => {}
            }
        }
        self.restart.extend(self.order.with_dependents(&to_stop));
    }

    /// Handles a monitor's failure: restarts its targets while restarts remain, then escalates to the leader.
    /// Ignored while an affected resource is starting or stopping. Returns whether anything changed.
    pub(super) fn on_monitor_failed(
        &mut self,
        monitor: &MonitorName,
        resources: &[ResourceName],
        why: &str,
        restarts: u32,
        now: Timestamp,
        actions: &mut Vec<Action>,
    ) -> bool {
        let known = |name: &&ResourceName| self.resources.contains_key(*name);
        let targets: Vec<ResourceName> = resources.iter().filter(known).cloned().collect();
        let critical = targets.iter().find(|name| !self.is_non_critical(name));
        let Some(first) = critical.or(targets.first()).cloned() else { return false };
        // A non-critical member has no failover and no final action, so its restarts never run out.
        let restarts = if critical.is_some() { restarts } else { u32::MAX };
        let (to_restart, is_stuck) = (self.restartable(&targets), self.is_stuck());
        let counter = self.monitors.entry(monitor.clone()).or_default();
        (counter.failing, counter.targets, counter.last_change) = (true, targets, now);
        let step = local_step(restarts, counter.restarts);
        let Some(to_restart) = to_restart.filter(|_| step == LocalStep::Retry || !is_stuck) else {
            return false;
        };
        counter.deferred = None;
        let why = format!("monitor {monitor}: {why}");
        if step == LocalStep::Retry {
            counter.restarts += 1;
            counter.has_counters = true;
            actions.push(Action::CountRestart { monitor: monitor.clone(), resource: first.clone() });
            self.restart.extend(to_restart);
        } else {
            let (resource, monitor) = (first.clone(), Some(monitor.clone()));
            self.give_up(FailedResource { resource, kind: FailureKind::Found, monitor }, now);
        }
        if let Some(resource) = self.resources.get_mut(&first) {
            resource.detail = why;
        }
        true
    }

    /// The resources that a monitor's restart of `targets` stops. `None` while the monitor's failure may be the effect
    /// of another operation or failure.
    fn restartable(&self, targets: &[ResourceName]) -> Option<BTreeSet<ResourceName>> {
        let is_up = |name: &ResourceName| self.resources.get(name).is_some_and(Resource::is_up);
        let is_critical = |name: &ResourceName| !self.is_non_critical(name);
        let mut all = self.order.with_dependents(targets);
        if self.failed.is_some() {
            let may_recover = |name: &ResourceName| is_up(name) && self.may_recover_beside_failure(name);
            if !targets.iter().all(may_recover) {
                return None;
            }
            // The failed members keep waiting for their own retry.
            let waits = [ResourceState::OnlineFailure, ResourceState::Offline];
            all.retain(|name| !waits.iter().any(|state| self.is_in_state(name, *state)));
            // Whatever is stopped must be able to start again.
            if all.iter().any(|name| is_critical(name) && !may_recover(name)) {
                return None;
            }
        }
        let is_at_rest = match targets.iter().any(is_critical) {
            true => all.iter().all(|name| is_up(name) || !is_critical(name)),
            false => targets.iter().all(|name| is_up(name) && !self.restart.contains(name)),
        };
        (is_at_rest && !self.restart.iter().any(is_critical)).then_some(all)
    }

    /// Whether a member may be restarted while another one waits for its retry. It may not while a stop has failed. Nor
    /// may a disk, because its failed dependants may still have files open (R34).
    pub(super) fn may_recover_beside_failure(&self, name: &ResourceName) -> bool {
        let is_of_another = |failed: &FailedResource| {
            failed.resource != *name
                && !matches!(failed.kind, FailureKind::Stop | FailureKind::Found)
                && !self.order.all_needs(name).contains(&failed.resource)
        };
        self.failed.as_ref().is_some_and(is_of_another)
            && self.config.resources.get(name).is_some_and(|config| !config.kind.is_storage())
            && self.are_needs_up(name)
    }

    /// Handles the monitor failures that were deferred during another operation.
    pub(super) fn handle_deferred_failures(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        let waiting = self.monitors.iter().filter_map(|(monitor, findings)| {
            let (why, restarts) = findings.deferred.clone()?;
            Some((monitor.clone(), findings.targets.clone(), why, restarts))
        });
        for (monitor, targets, why, restarts) in waiting.collect::<Vec<_>>() {
            self.on_monitor_failed(&monitor, &targets, &why, restarts, now, actions);
        }
    }

    /// Clears a monitor's failure; the group continues without a restart. Returns whether anything changed.
    pub(super) fn on_monitor_recovered(&mut self, monitor: &MonitorName, now: Timestamp) -> bool {
        let Some(counter) = self.monitors.get_mut(monitor) else { return false };
        if counter.failing {
            (counter.failing, counter.deferred, counter.last_change) = (false, None, now);
        }
        let gave_up = self.failed.as_ref().filter(|failed| failed.monitor.as_ref() == Some(monitor));
        let Some(failed) = gave_up else { return false };
        if let Some(resource) = self.resources.get_mut(&failed.resource) {
            resource.detail.clear();
        }
        self.failed = None;
        true
    }

    /// Records a failure for the leader. A resource's failure replaces a monitor's; otherwise the first one
    /// stays.
    fn give_up(&mut self, failed: FailedResource, now: Timestamp) {
        if self.is_stuck() {
            return;
        }
        // No automatic retry for the other kinds: a monitor's target is still running, FAILURE_THRESHOLD is
        // meant to end all attempts, and a configuration error is not transient.
        let passes = matches!(failed.kind, FailureKind::Start | FailureKind::Ended);
        let resource = self.resources.get_mut(&failed.resource).filter(|_| passes);
        self.retry_at = resource.map(|resource| now + resource.rests());
        self.failed = Some(failed);
    }

    /// Whether a failure blocks further starts. A monitor's failure does not.
    pub(super) fn is_stuck(&self) -> bool {
        self.failed.as_ref().is_some_and(|failed| failed.kind != FailureKind::Found)
    }

    /// Resets the counters of resources that have been up for UPTIME_THRESHOLD, and of healthy monitors whose
    /// targets have all been up that long since the failure.
    pub(super) fn reset_stable_counters(&mut self, now: Timestamp) -> Vec<Action> {
        let threshold =
            |config: Option<&ResourceConfig>| config.map_or_else(Default::default, |c| c.uptime_threshold);
        if self.phase != Phase::Up {
            return Vec::new(); // not probed yet, or stopping
        }
        let non_critical: BTreeSet<ResourceName> =
            self.resources.keys().filter(|name| self.is_non_critical(name)).cloned().collect();
        let config = &self.config.resources;
        let mut steady = BTreeMap::<ResourceName, Vec<MonitorName>>::new();
        for (name, resource) in &mut self.resources {
            let not_restarting = !self.restart.contains(name);
            if not_restarting && resource.counted && resource.is_steady(threshold(config.get(name)), now) {
                (resource.retries, resource.stop_retries, resource.counted) = (0, 0, false);
                resource.rounds = 0;
                steady.entry(name.clone()).or_default();
            }
        }
        for (monitor, counter) in self.monitors.iter_mut().filter(|(_, c)| c.has_counters && !c.failing) {
            let mut all: BTreeSet<&ResourceName> = if counter.targets.is_empty() {
                self.resources.keys().collect()
            } else {
                counter.targets.iter().collect()
            };
            if all.iter().any(|name| !non_critical.contains(*name)) {
                all.retain(|name| !non_critical.contains(*name));
            }
            let long_enough = all.iter().all(|name| {
                let threshold = threshold(config.get(*name));
                let resource = self.resources.get(*name);
                let up =
                    resource.is_some_and(|r| r.is_steady(threshold, now)) && !self.restart.contains(*name);
                up && now.since(counter.last_change) >= threshold
            });
            if let Some(first) = all.first().filter(|_| long_enough) {
                steady.entry((*first).clone()).or_default().push(monitor.clone());
                (counter.restarts, counter.has_counters) = (0, false);
            }
        }
        steady.into_iter().map(|(resource, monitors)| Action::Steady { resource, monitors }).collect()
    }

    /// Resets all counters.
    pub(super) fn reset_counters(&mut self) {
        for resource in self.resources.values_mut() {
            (resource.retries, resource.stop_retries, resource.counted) = (0, 0, false);
            resource.rounds = 0;
            resource.recent.clear();
            // A pending retry happens at the next tick.
            resource.due = resource.due.map(|_| Timestamp::default());
        }
        for counter in self.monitors.values_mut() {
            (counter.restarts, counter.has_counters) = (0, false);
        }
    }
}
