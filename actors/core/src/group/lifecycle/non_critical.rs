//! The members with `critical = false` on their owner.
//!
//! | such a member | the owner |
//! |---|---|
//! | has used up its retries | pauses it with a back-off of its own, and then starts it again |
//! | is stopped by an operator | stops it after its dependants, and does not start it |
//! | does not stop | pauses it, and then repeats the stop. The group fails only if a release or a disk needs that stop |
//!
//! The public methods are for Tasuki's own crates, like the items of [`crate::internal`].

use std::collections::BTreeSet;

use super::{Action, Lifecycle, Phase, resource::Pause};
use crate::{
    ids::ResourceName,
    internal::non_critical::{MemberPolicies, MemberPolicy, may_be_non_critical},
    registry::state::{FailureKind, ResourceState},
    time::Timestamp,
};

const STOPPED_DETAIL: &str = "an operator has stopped it";

impl Lifecycle {
    /// Takes the policies of the configured members. They must arrive before the configuration that adds a member.
    #[doc(hidden)]
    pub fn on_policies(&mut self, policies: MemberPolicies, now: Timestamp) -> Vec<Action> {
        let is_changed = |(name, policy): &(&ResourceName, &MemberPolicy)| self.policy(name) != **policy;
        let changed: Vec<_> = policies.iter().filter(is_changed).map(|(name, _)| name.clone()).collect();
        self.policies.extend(policies);
        if changed.is_empty() || self.phase != Phase::Up {
            return Vec::new();
        }
        let mut actions = Vec::new();
        for name in &changed {
            self.end_pause(name, &mut actions);
            if let Some(resource) = self.resources.get_mut(name).filter(|it| it.detail == STOPPED_DETAIL) {
                resource.detail.clear();
            }
        }
        // The member that the group has failed for is no longer critical.
        if self.failed.as_ref().is_some_and(|failed| changed.contains(&failed.resource)) {
            self.retry_failed(now);
        }
        self.advance(actions, now)
    }

    /// Lets the group begin without the probe of a non-critical member. The member may be running, so it counts as
    /// failed: its start adopts it, and a release stops it.
    #[doc(hidden)]
    pub fn on_unanswered_probe(&mut self, name: &ResourceName, now: Timestamp) {
        if self.phase == Phase::Waiting
            && self.is_non_critical(name)
            && let Some(resource) = self.resources.get_mut(name)
        {
            resource.set(ResourceState::OnlineFailure, "its probe gave no answer", now);
            resource.was_active = true;
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_non_critical(&self, name: &ResourceName) -> bool {
        // A running resource keeps its type when a push gives its name to a program.
        self.policy(name) != MemberPolicy::Critical
            && self.config.resources.get(name).is_some_and(|config| may_be_non_critical(&config.kind))
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_stopped_by_operator(&self, name: &ResourceName) -> bool {
        self.policy(name) == MemberPolicy::Stopped && self.is_non_critical(name)
    }

    /// Like [`Self::next_try`], for a non-critical member.
    #[doc(hidden)]
    #[must_use]
    pub fn next_try_of(&self, name: &ResourceName) -> Option<Timestamp> {
        match self.resources.get(name)?.pause? {
            Pause::Until(at) => Some(at),
            Pause::Indefinite => None,
        }
    }

    fn policy(&self, name: &ResourceName) -> MemberPolicy {
        self.policies.get(name).copied().unwrap_or_default()
    }

    /// The same kinds of failure are retried as for a whole group.
    pub(super) fn pause_after(&mut self, name: &ResourceName, kind: FailureKind, now: Timestamp) {
        let Some(resource) = self.resources.get_mut(name) else { return };
        let is_final = matches!(kind, FailureKind::TooOften | FailureKind::Misconfigured);
        resource.pause =
            Some(if is_final { Pause::Indefinite } else { Pause::Until(now + resource.rests()) });
    }

    /// Ends the pauses that are `over`. Returns whether there was one.
    pub(super) fn end_pauses(&mut self, over: impl Fn(Pause) -> bool, actions: &mut Vec<Action>) -> bool {
        let paused = self.resources.iter().filter(|(_, resource)| resource.pause.is_some_and(&over));
        let paused: Vec<ResourceName> = paused.map(|(name, _)| name.clone()).collect();
        paused.iter().for_each(|name| self.end_pause(name, actions));
        !paused.is_empty()
    }

    /// Repeats a failed stop now. A failed start is repeated once its dependencies allow it.
    pub(super) fn end_pause(&mut self, name: &ResourceName, actions: &mut Vec<Action>) {
        let Some(resource) = self.resources.get_mut(name) else { return };
        if resource.pause.take().is_some() && resource.state == ResourceState::OfflineFailure {
            (resource.state, resource.stop_retries) = (ResourceState::OfflinePending, 0);
            actions.push(Action::Stop(name.clone()));
        }
    }

    /// The members that stop before this one: its direct dependants, and the non-critical ones at any distance. One of
    /// those may run although a member between them is offline.
    pub(super) fn stopped_before<'a>(
        &'a self,
        name: &'a ResourceName,
    ) -> impl Iterator<Item = &'a ResourceName> {
        let needs_it = move |user: &&ResourceName| {
            self.is_non_critical(user) && self.order.all_needs(user).contains(name)
        };
        self.order.needed_by(name).chain(self.policies.keys().filter(needs_it))
    }

    /// Whether the group can carry on while this member does not stop. A release cannot, because the member would run
    /// twice (R13). Nor can the restart of a disk that it may have files open on (R34).
    pub(super) fn may_stay_unstopped(&self, name: &ResourceName) -> bool {
        let is_restarting_disk = |need: &ResourceName| {
            self.restart.contains(need)
                && self.config.resources.get(need).is_some_and(|it| it.kind.is_storage())
        };
        self.phase == Phase::Up
            && self.is_non_critical(name)
            && !self.order.all_needs(name).into_iter().any(is_restarting_disk)
    }

    /// Lets a restart go on without the members that do not stop. If it cannot, it repeats their stop, whose next failure
    /// is the group's.
    pub(super) fn settle_unstoppable_members(&mut self) {
        let is_unstoppable = |name: &&ResourceName| {
            let resource = self.resources.get(*name);
            resource.is_some_and(|r| r.state == ResourceState::OfflineFailure && r.pause.is_some())
        };
        for name in self.restart.iter().filter(is_unstoppable).cloned().collect::<Vec<_>>() {
            if self.may_stay_unstopped(&name) {
                self.restart.remove(&name);
            } else if let Some(resource) = self.resources.get_mut(&name) {
                (resource.state, resource.pause) = (ResourceState::OnlineFailure, None);
            }
        }
    }

    /// Queues the stop of the members that an operator has stopped, with their dependants.
    pub(super) fn queue_requested_stops(&mut self) {
        let runs = |name: &ResourceName| {
            self.resources.get(name).is_some_and(|r| r.may_stop() && r.state != ResourceState::OfflineFailure)
        };
        let requested = self.resources.keys().filter(|name| self.is_stopped_by_operator(name));
        let requested: Vec<ResourceName> = requested.cloned().collect();
        let affected = self.order.with_dependents(&requested).into_iter();
        let to_stop: BTreeSet<_> = affected.filter(|name| self.is_non_critical(name)).collect();
        // The whole chain is queued, so that the order holds across a member that is down already.
        if to_stop.iter().any(runs) {
            self.restart.extend(to_stop);
        }
    }

    pub(super) fn describe_requested_stops(&mut self) {
        for (name, _) in self.policies.iter().filter(|(_, policy)| **policy == MemberPolicy::Stopped) {
            if let Some(resource) = self.resources.get_mut(name).filter(|r| r.state == ResourceState::Offline)
            {
                STOPPED_DETAIL.clone_into(&mut resource.detail);
            }
        }
    }
}
