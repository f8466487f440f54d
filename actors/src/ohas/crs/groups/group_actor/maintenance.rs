//! Leaves a group alone during its maintenance or the cluster's suspension, and takes it over again afterwards.
//!
//! An administrator may have stopped or restarted anything meanwhile. So every resource is probed before the group is
//! recovered or released again, and those that have stopped are started without counting a failure.

use std::collections::BTreeSet;

use tasuki_core::{
    group::lifecycle::Event,
    ids::ResourceName,
    registry::{State as Registry, state::ResourceState},
};

use super::{NON_CRITICAL_PROBE_WAIT, State, operator_state::Management, requests::RequestKind};

impl State {
    /// Whether checks, monitors and exits are to have no effect now.
    pub(super) fn is_suspended(&self) -> bool {
        let registry = self.context.state();
        !matches!(self.management, Management::Managed)
            || registry.is_unmanaged(registry.current_name(&self.group))
    }

    pub(super) fn is_probing_after_pause(&self) -> bool {
        matches!(self.management, Management::Probing { .. })
    }

    pub(super) fn follow_maintenance(&mut self, registry: &Registry) {
        let now = self.context.ports.clock.now();
        let is_unmanaged = registry.is_unmanaged(registry.current_name(&self.group));
        let was_paused = !matches!(self.management, Management::Managed);
        let (since, mut unanswered) = match std::mem::take(&mut self.management) {
            Management::Paused { since } if !is_unmanaged => (since, self.probe_after_pause()),
            Management::Paused { since } => (since, BTreeSet::new()),
            Management::Probing { since, unanswered } => (since, unanswered),
            Management::Managed => (now, BTreeSet::new()),
        };
        // A probe that fails is repeated, but does not keep the rest of the group unprotected.
        unanswered.retain(|resource| {
            self.pending.get(resource).is_some_and(|asked| asked.ask == RequestKind::Probe && !asked.again)
        });
        if is_unmanaged {
            self.management = Management::Paused { since };
        } else if !unanswered.is_empty() {
            self.management = Management::Probing { since, unanswered };
        } else if was_paused || !self.suspended_exits.is_empty() {
            let mut stopped = BTreeSet::new();
            for (resource, how) in std::mem::take(&mut self.suspended_exits) {
                if self.is_watched(&resource) {
                    stopped.insert(resource);
                } else {
                    self.on_exit(resource, how);
                }
            }
            // As after an isolation, a start that was waiting for its first check gets the time back.
            self.on_event(Event::Resumed { stopped, isolated_for: now.since(since) });
        }
    }

    /// Probes the resources that are believed to run, and returns them.
    fn probe_after_pause(&mut self) -> BTreeSet<ResourceName> {
        if self.releasing.is_some() {
            return BTreeSet::new();
        }
        if !self.begun {
            self.probe_results.clear();
            self.probes_due = self.context.ports.clock.now() + NON_CRITICAL_PROBE_WAIT;
            self.suspended_exits.clear();
        }
        // A disk that was read-only or unmounted meanwhile may be healthy again.
        let resources = &self.lifecycle.config().resources;
        self.suspended_exits.retain(|(name, _)| !resources.get(name).is_some_and(|it| it.kind.is_storage()));
        let may_run = |name: &ResourceName, state: ResourceState| {
            let is_up =
                matches!(state, ResourceState::Online | ResourceState::Intermediate | ResourceState::Unknown);
            let has_exited = self.suspended_exits.iter().any(|(exited, _)| exited == name);
            (is_up || self.lifecycle.settles(name)) && !has_exited && !self.pending.contains_key(name)
        };
        let resources = self.lifecycle.resources().filter(|(name, state, _)| may_run(name, *state));
        let probed: BTreeSet<ResourceName> = resources.map(|(name, ..)| name.clone()).collect();
        for resource in &probed {
            self.send_request(resource, RequestKind::Probe);
        }
        probed
    }
}
