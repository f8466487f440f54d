//! Applies a configuration change to a running group, as [`changes`] predicts it.

use std::collections::BTreeSet;

use super::{Action, Lifecycle, Resource};
use crate::{
    config::{GroupConfig, ResourceKind},
    group::{
        changes::{ResourceChange, changes, is_same_instance, reloadable},
        end_points::{EndPointsFile, learning},
        order::GroupOrder,
    },
    ids::ResourceName,
    registry::state::{FailureCount, ResourceState},
    time::Timestamp,
};

impl Lifecycle {
    /// Switches to a new configuration. Returns whether it differs.
    pub(super) fn reconfigure(
        &mut self,
        new: GroupConfig,
        now: Timestamp,
        actions: &mut Vec<Action>,
    ) -> bool {
        if new == self.wanted {
            return false;
        }
        let changes = changes(&self.config, &new, &self.server);
        let learning = learning(&self.config, &new);
        let reloadable = reloadable(&self.config, &new, &self.server);
        let mut config = new.clone();
        for (name, before) in std::mem::take(&mut self.config.resources) {
            // A resource that may be running is checked and stopped with the settings that it was started
            // with.
            let runs = self.resources.get(&name).is_some_and(|r| r.state != ResourceState::Offline);
            match config.resources.get_mut(&name) {
                Some(after) if runs => {
                    (after.kind, after.attributes, after.type_name) =
                        (before.kind, before.attributes, before.type_name);
                }
                None if runs => drop(config.resources.insert(name, before)),
                None => drop(self.resources.remove(&name)),
                Some(after) => {
                    if let Some(resource) = self.resources.get_mut(&name) {
                        resource.was_active &= is_same_instance(&before, after, &self.server);
                    }
                }
            }
        }
        (self.config, self.wanted) = (config, new);
        self.order = GroupOrder::of(&self.config);
        self.policies.retain(|name, _| self.config.resources.contains_key(name));
        for (name, change) in &changes {
            if *change == ResourceChange::Starts {
                let mut resource = Resource::new(FailureCount::default(), 0, now);
                (resource.state, resource.is_new) = (ResourceState::Offline, true);
                self.resources.insert(name.clone(), resource);
            }
        }
        let stops =
            |change: &ResourceChange| matches!(change, ResourceChange::Stops | ResourceChange::Restarts);
        let runs = |name: &ResourceName| self.resources.get(name).is_some_and(Resource::may_stop);
        let stop: BTreeSet<ResourceName> = changes
            .iter()
            .filter(|(name, change)| stops(change) && runs(name) && !learning.contains_key(*name))
            .map(|(name, _)| name.clone())
            .collect();
        self.restart.extend(stop);
        let runs_on = |name: &ResourceName| {
            self.resources.get(name).is_some_and(Resource::is_up) && !self.restart.contains(name)
        };
        let to_reload = reloadable.into_keys().chain(learning.into_keys());
        actions.extend(to_reload.filter(runs_on).map(Action::Reload));
        // The change may fix the failure, so retry.
        for name in changes.keys() {
            if let Some(resource) = self.resources.get_mut(name).filter(|it| it.pause.is_some()) {
                resource.retries = 0;
                self.end_pause(name, actions);
            }
        }
        let failed = self.failed.as_ref().map(|failed| &failed.resource);
        if failed.is_some_and(|name| changes.contains_key(name) || !self.resources.contains_key(name)) {
            self.resources.values_mut().for_each(|resource| resource.retries = 0);
            self.retry_failed(now);
        }
        true
    }

    /// Records a successful reload, unless that configuration has been superseded.
    pub(super) fn on_reloaded(&mut self, name: &ResourceName, kind: &ResourceKind) {
        let Some(wanted) = self.wanted.resources.get(name) else { return };
        if EndPointsFile::of(wanted).is_some() {
            // Only the attributes were reloaded; the programs are unchanged.
            let runs = self.config.resources.get_mut(name);
            return runs.into_iter().for_each(|runs| runs.attributes.clone_from(&wanted.attributes));
        }
        if self.resources.get(name).is_some_and(Resource::is_up)
            && wanted.kind.on(&self.server).into_agent() == *kind
        {
            self.config.resources.insert(name.clone(), wanted.clone());
            self.order = GroupOrder::of(&self.config);
        }
    }

    /// Restarts a listener that cannot reload its new end points, together with its dependants.
    pub(super) fn restart_to_reload(&mut self, name: &ResourceName) {
        self.restart.extend(self.order.with_dependents(std::slice::from_ref(name)));
    }

    /// Queues the stop of each failed resource that waits for its retry, if a push has removed or changed it.
    pub(super) fn queue_stops_before_retries(&mut self) {
        if self.is_stuck() {
            return;
        }
        let failed =
            self.resources.keys().filter(|name| self.is_in_state(name, ResourceState::OnlineFailure));
        let outdated = failed.filter(|name| self.is_removed(name) || self.needs_stop_before_start(name));
        let to_stop: Vec<ResourceName> = outdated.cloned().collect();
        self.restart.extend(to_stop);
    }

    /// Whether a failed resource must be stopped before it starts again, because a push has replaced its instance. The
    /// old instance may still be active, and only a stop with its old settings can end that (R47). After any other
    /// change, the start adopts an instance that has recovered.
    ///
    /// Settings with which it was never active get no such stop: it might fail for the same mistake that the push corrects. A
    /// program without a stop command is killed by its next start anyway.
    pub(super) fn needs_stop_before_start(&self, name: &ResourceName) -> bool {
        let kind = self.config.resources.get(name).map(|config| &config.kind);
        self.resources.get(name).is_some_and(|resource| resource.was_active)
            && !matches!(kind, Some(ResourceKind::Exec(exec)) if exec.stop.is_none())
            && self.is_replaced(name)
    }

    /// Whether the latest configuration of a resource describes another instance than its effective one, or none.
    fn is_replaced(&self, name: &ResourceName) -> bool {
        let both = self.config.resources.get(name).zip(self.wanted.resources.get(name));
        !both.is_some_and(|(old, new)| is_same_instance(old, new, &self.server))
    }

    /// Whether a resource was removed from the configuration.
    pub(super) fn is_removed(&self, name: &ResourceName) -> bool {
        !self.wanted.resources.contains_key(name)
    }

    /// Drops the removed resources that have stopped.
    pub(super) fn prune_removed(&mut self) {
        let gone: Vec<ResourceName> = self
            .resources
            .keys()
            .filter(|name| self.is_removed(name) && self.is_in_state(name, ResourceState::Offline))
            .cloned()
            .collect();
        if gone.is_empty() {
            return;
        }
        for name in &gone {
            self.resources.remove(name);
            self.config.resources.remove(name);
            self.policies.remove(name);
            self.restart.remove(name);
        }
        self.order = GroupOrder::of(&self.config);
    }

    /// Gives the resources that are about to start their latest configuration.
    pub(super) fn refresh_config_for_starts(&mut self, actions: &[Action]) {
        for action in actions {
            let Action::Start(name) = action else { continue };
            if self.is_replaced(name)
                && let Some(resource) = self.resources.get_mut(name)
            {
                resource.was_active = false;
            }
            if let Some(wanted) = self.wanted.resources.get(name)
                && self.config.resources.get(name) != Some(wanted)
            {
                self.config.resources.insert(name.clone(), wanted.clone());
                self.order = GroupOrder::of(&self.config);
            }
        }
    }
}
