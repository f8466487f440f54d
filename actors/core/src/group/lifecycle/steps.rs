//! Chooses the resources to start or stop next, and records the results of starts and checks.

use std::{collections::BTreeSet, time::Duration};

use super::{Action, CheckedState, Lifecycle, Phase, Resource};
use crate::{config::ResourceKind, ids::ResourceName, registry::state::ResourceState, time::Timestamp};

impl Lifecycle {
    /// It is up, and so is the group.
    pub(super) fn is_wanted_up(&self, name: &ResourceName) -> bool {
        self.phase == Phase::Up && self.resources.get(name).is_some_and(Resource::is_up)
    }

    /// Records the check result of a running resource. Returns whether it changed.
    pub(super) fn on_checked(
        &mut self,
        name: &ResourceName,
        state: &CheckedState,
        detail: String,
        now: Timestamp,
    ) -> bool {
        let state = match state {
            CheckedState::Online => ResourceState::Online,
            CheckedState::Intermediate => ResourceState::Intermediate,
            CheckedState::Unknown => ResourceState::Unknown,
            CheckedState::Failed(_) => return false, // handled by recovery
        };
        let Some(resource) = self.resources.get_mut(name) else { return false };
        if resource.state == state && resource.detail == detail {
            return false;
        }
        resource.set(state, detail, now);
        true
    }

    /// Records a missing external prerequisite. Returns whether it changed. This is not a failure: a running
    /// resource stays up, and a start continues when it can.
    pub(super) fn set_missing_prerequisite(&mut self, name: &ResourceName, what: Option<String>) -> bool {
        let Some(resource) = self.resources.get_mut(name) else { return false };
        let concerned = resource.is_up() || resource.state == ResourceState::OnlinePending;
        if !concerned || resource.missing == what {
            return false;
        }
        resource.missing = what;
        true
    }

    /// The first critical resource with a missing prerequisite, and its description.
    #[must_use]
    pub fn lack(&self) -> Option<(&ResourceName, &String)> {
        let mut missing = self.resources.iter().filter_map(|(name, r)| Some((name, r.missing.as_ref()?)));
        missing.find(|(name, _)| !self.is_non_critical(name)).filter(|_| self.phase == Phase::Up)
    }

    /// Reports the missing prerequisite if it has changed since the last report.
    pub(super) fn report_missing_prerequisite(&mut self, actions: &mut Vec<Action>) {
        let missing = self.lack().map(|(name, what)| (name.clone(), what.clone()));
        if missing == self.reported_missing || self.phase != Phase::Up {
            return;
        }
        let before = self.reported_missing.take().map(|(name, _)| name);
        if let Some(name) = before.filter(|before| missing.as_ref().is_none_or(|(name, _)| name != before)) {
            actions.push(Action::Lacks(name, None));
        }
        if let Some((name, what)) = &missing {
            actions.push(Action::Lacks(name.clone(), Some(what.clone())));
        }
        self.reported_missing = missing;
    }

    /// The state of a running resource without a check. An address away from its home server is
    /// `Intermediate`.
    pub(super) fn running_state(&self, name: &ResourceName) -> (ResourceState, String) {
        let extras = self.config.resources.get(name).and_then(|config| config.kind.extras());
        match extras.and_then(|extras| extras.short_of(&self.server)) {
            Some(why) => (ResourceState::Intermediate, why),
            None => (ResourceState::Online, String::new()),
        }
    }

    /// Records a successful start. A long-running program with a check is online only after that check
    /// succeeds.
    pub(super) fn on_started(&mut self, name: &ResourceName, now: Timestamp) {
        let deadline = self.config.resources.get(name).and_then(|config| match &config.kind {
            ResourceKind::Exec(exec) if !exec.wait && exec.check.is_some() => Some(now + exec.start_timeout),
            _ => None,
        });
        let (up, short) = self.running_state(name);
        let Some(resource) = self.resources.get_mut(name) else { return };
        let missing = resource.missing.take();
        if deadline.is_some() {
            resource.set(ResourceState::OnlinePending, "its check has not succeeded yet", now);
            resource.patience = deadline;
        } else {
            resource.set(up, short, now);
        }
        (resource.missing, resource.was_active) = (missing, true);
    }

    pub(super) fn on_stopped(&mut self, name: &ResourceName, now: Timestamp) {
        let Some(resource) = self.resources.get_mut(name) else { return };
        resource.set(ResourceState::Offline, "", now);
        resource.was_active = false;
    }

    /// Records the check result of a resource that has not passed its first check. Returns whether it
    /// changed.
    pub(super) fn on_startup_check(
        &mut self,
        name: &ResourceName,
        state: &CheckedState,
        detail: String,
        now: Timestamp,
    ) -> bool {
        let Some(resource) = self.resources.get_mut(name) else { return false };
        let detail = match state {
            CheckedState::Online => {
                resource.set(ResourceState::Online, detail, now);
                return true;
            }
            CheckedState::Intermediate => {
                resource.set(ResourceState::Intermediate, detail, now);
                return true;
            }
            CheckedState::Unknown => detail,
            CheckedState::Failed(why) => why.clone(),
        };
        let new_detail = format!("its check has not succeeded yet: {detail}");
        let changed = resource.detail != new_detail;
        resource.detail = new_detail;
        changed
    }

    /// The disks that are down under running dependants, with those dependants. A restarted node finds its
    /// programs, but not its devices (R34).
    pub(super) fn affected_by_lost_disks(&self) -> BTreeSet<ResourceName> {
        let is_up = |name: &ResourceName| self.resources.get(name).is_some_and(Resource::is_up);
        let disks = self.config.resources.iter().filter(|(_, resource)| resource.kind.is_storage());
        let lost = disks.filter(|(name, _)| !is_up(name));
        let with_users = lost.map(|(name, _)| self.order.with_dependents(std::slice::from_ref(name)));
        with_users.filter(|all| all.iter().any(is_up)).flatten().collect()
    }

    /// Marks the resources that an isolation stopped, so that they start again. A start that it froze gets the lost
    /// time back.
    pub(super) fn on_resumed(
        &mut self,
        stopped: &BTreeSet<ResourceName>,
        isolated_for: Duration,
        now: Timestamp,
    ) {
        let has_run =
            |name: &&ResourceName| self.resources.get(*name).is_some_and(|r| r.is_up() || r.settles());
        let lost: BTreeSet<ResourceName> = stopped.iter().filter(has_run).cloned().collect();
        for (name, resource) in &mut self.resources {
            resource.patience = resource.patience.map(|deadline| deadline + isolated_for);
            if !lost.contains(name) {
                continue;
            }
            match self.order.all_needs(name).into_iter().find(|need| lost.contains(*need)) {
                Some(need) => {
                    resource.set(ResourceState::OnlinePending, format!("it resumes after {need}"), now);
                    resource.awaits_needs = true;
                }
                None => resource.set(ResourceState::Offline, "", now),
            }
        }
        self.restart.extend(self.affected_by_lost_disks());
    }

    /// Stops the restarting and removed resources in reverse order. Once all are offline, those still
    /// configured start again in the normal way.
    pub(super) fn restart_next(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        self.settle_unstoppable_members();
        let ready: Vec<ResourceName> = self
            .restart
            .iter()
            .filter(|name| {
                let resource = self.resources.get(*name);
                let starts = |r: &Resource| {
                    let is_abandoned = self.is_removed(name) || self.is_non_critical(name);
                    r.awaits_needs || r.state == ResourceState::OnlinePending && is_abandoned
                };
                resource.is_some_and(|r| r.is_up() || r.state == ResourceState::OnlineFailure || starts(r))
                    // Do not wait for dependants that stay up: an address changes under its programs.
                    && self.stopped_before(name).all(|user| {
                        !self.restart.contains(user) || self.is_in_state(user, ResourceState::Offline)
                    })
            })
            .cloned()
            .collect();
        for name in ready {
            let Some(resource) = self.resources.get_mut(&name) else { continue };
            resource.is_recovering |= resource.is_up();
            resource.set(ResourceState::OfflinePending, resource.detail.clone(), now);
            actions.push(Action::Stop(name));
        }
        // The critical members wait only for the non-critical ones that depend on them, and those have stopped first.
        let critical = self.restart.iter().filter(|name| !self.is_non_critical(name));
        let critical: BTreeSet<ResourceName> = critical.cloned().collect();
        if critical.iter().all(|name| self.is_in_state(name, ResourceState::Offline)) {
            self.restart.retain(|name| !critical.contains(name));
        }
        if self.restart.iter().all(|name| self.is_in_state(name, ResourceState::Offline)) {
            self.restart.clear();
        }
    }

    /// Starts every resource whose dependencies are online, unless a failure blocks it. If none does, a resource that
    /// is still failed is waiting for its retry.
    pub(super) fn start_next(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        // An added resource may be a removed one under a new name, so wait for removals first. Only the added
        // resources wait for that of a non-critical member.
        let removed: Vec<_> = self.resources.keys().filter(|name| self.is_removed(name)).collect();
        if removed.iter().any(|name| !self.is_non_critical(name)) {
            return;
        }
        let is_held = |name: &ResourceName, r: &Resource| {
            self.is_stuck() && !(r.is_recovering && self.may_recover_beside_failure(name))
                || r.is_new && !removed.is_empty()
                || self.order.needs(name).any(|need| self.restart.contains(need))
                || r.pause.is_some()
                || removed.contains(&name)
                || self.is_stopped_by_operator(name)
        };
        let ready: Vec<ResourceName> = self
            .resources
            .iter()
            .filter(|(name, r)| {
                let is_down = matches!(r.state, ResourceState::Offline | ResourceState::OnlineFailure);
                let starts = is_down && self.has_its_needs(name);
                (starts || r.awaits_needs && self.are_needs_up(name))
                    && !self.restart.contains(*name)
                    && !is_held(name, r)
            })
            .map(|(name, _)| name.clone())
            .collect();
        for name in ready {
            self.set_state(&name, ResourceState::OnlinePending, "", now);
            actions.push(Action::Start(name));
        }
    }

    /// Stops every resource whose dependants are offline. That includes failed starts, which may have left
    /// something running.
    pub(super) fn stop_next(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        let ready: Vec<ResourceName> = self
            .resources
            .iter()
            .filter(|(name, r)| {
                let may_run = matches!(r.state, ResourceState::OnlinePending | ResourceState::OnlineFailure);
                (r.is_up() || may_run)
                    && self.stopped_before(name).all(|user| self.is_in_state(user, ResourceState::Offline))
            })
            .map(|(name, _)| name.clone())
            .collect();
        for name in ready {
            self.set_state(&name, ResourceState::OfflinePending, "", now);
            actions.push(Action::Stop(name));
        }
    }
}
