//! The simulated owners, which run the real lifecycle of each group.

use std::mem;

use super::{Outage, Owner, ScheduledEvent, Simulation, StepKind, link_failure};
use crate::{
    config::instances,
    group::lifecycle::{Action, Event, Lifecycle},
    ids::{Epoch, GroupName, ResourceName, ServerName},
    internal::non_critical::policies_of,
    placement::dependency::waits_for,
    registry::state::{Facts, FailureKind, GroupReport, GroupState, ResourceReport, ResourceState},
    registry::{Author, Command},
};

impl<'a> Simulation<'a> {
    /// Lets every owner handle the changes to its groups.
    pub(super) fn reconcile_owners(&mut self) {
        let mut groups = mem::take(&mut self.touched);
        groups.append(&mut self.held);
        for group in groups {
            self.reconcile_group(&group);
        }
    }

    fn reconcile_group(&mut self, group: &GroupName) {
        let Some(entry) = self.state.groups.get(group) else {
            self.owners.remove(group);
            return;
        };
        let ownership = &entry.ownership.value;
        let here = ownership.owner.clone().filter(|owner| {
            !self.silent.contains(owner)
                && self.state.presence(owner).is_some_and(|presence| !presence.has_ended())
        });
        let Some(server) = here else {
            self.owners.remove(group);
            return;
        };
        let (epoch, released) = (ownership.epoch, ownership.release.is_some());
        if self.owners.get(group).is_some_and(|owner| owner.epoch != epoch) {
            self.owners.remove(group);
        }
        if released && self.must_wait(group) {
            self.held.insert(group.clone());
            return;
        }
        let report = entry.report.as_ref().map(|report| &report.value).filter(|r| r.epoch == epoch);
        let settled = report.is_some_and(|r| r.state == GroupState::Online || r.failed.is_some());
        if !self.owners.contains_key(group) {
            let config = entry.config.as_ref().map(|config| &config.value);
            // A group whose owner has given up cannot fail again.
            let failed = report.and_then(|report| report.failed.as_ref());
            let stuck = failed.is_some_and(|failed| failed.kind != FailureKind::Found);
            let ends = !stuck && config.is_some_and(|config| self.has_link_down(config, &server));
            if settled && !released && !ends {
                return self.stop_removed_resources(group);
            }
            // If the group is online, a resource with an inconclusive check counts as running.
            let all = report.is_some_and(|report| report.state == GroupState::Online);
            let up = |report: &ResourceReport| {
                all && report.state == ResourceState::Unknown
                    || matches!(report.state, ResourceState::Online | ResourceState::Intermediate)
            };
            let resources = report.into_iter().flat_map(|report| &report.resources);
            let running = resources.filter(|(_, report)| up(report)).map(|(name, _)| name.clone()).collect();
            let (failures, now) = (&entry.failures.value, self.clock_now());
            let lifecycle = Lifecycle::new(config.cloned().unwrap_or_default(), &server, failures, now);
            let mut lifecycle = lifecycle.remembering(failures, &server, self.wall(), now);
            lifecycle.on_policies(policies_of(&self.state, group), now);
            let owner = Owner { epoch, server, lifecycle, releasing: false };
            self.owners.insert(group.clone(), owner);
            if !released {
                self.dispatch(group, Event::Begin { running });
            }
        }
        if released
            && let Some(owner) = self.owners.get_mut(group)
            && !mem::replace(&mut owner.releasing, true)
        {
            self.dispatch(group, Event::Release);
        }
        if !released {
            self.fail_on_down_links(group);
        }
    }

    /// Another group may be waiting for the resources that a push has taken from this running one.
    fn stop_removed_resources(&mut self, group: &GroupName) {
        let Some(entry) = self.state.groups.get(group) else { return };
        let (Some(config), Some(report)) = (&entry.config, &entry.report) else { return };
        let is_kept = |name: &ResourceName| config.value.resources.contains_key(name);
        if report.value.resources.keys().all(is_kept) || self.state.is_unmanaged(group) {
            return;
        }
        let mut report = report.value.clone();
        report.resources.retain(|name, _| is_kept(name));
        let author = Author::Server(report.server.clone());
        // The owner and epoch are those of the registry, so this is not refused.
        let _ = self.apply(author, None, Vec::new(), Command::Report { group: group.clone(), report });
    }

    /// Whether dependants have to stop first.
    fn must_wait(&self, group: &GroupName) -> bool {
        self.has_stop_dependencies && !waits_for(&self.state, group).is_empty()
    }

    pub(super) fn dispatch(&mut self, group: &GroupName, event: Event) {
        let now = self.clock_now();
        let Some(owner) = self.owners.get_mut(group) else { return };
        for action in owner.lifecycle.on(event, now) {
            self.perform(group, action);
        }
    }

    fn perform(&mut self, group: &GroupName, action: Action) {
        let Some(owner) = self.owners.get(group) else { return };
        let (server, epoch) = (owner.server.clone(), owner.epoch);
        match action {
            Action::Start(resource) => self.begin_operation(group, &resource, server, epoch, true),
            Action::Stop(resource) => self.begin_operation(group, &resource, server, epoch, false),
            Action::Report => self.report(group),
            Action::Released => {
                let command = Command::Released { group: group.clone(), epoch, server: server.clone() };
                let done = self.apply(Author::Server(server.clone()), None, Vec::new(), command);
                if done.is_ok() {
                    self.record_step(StepKind::Released { group: group.clone(), server }, None);
                }
            }
            Action::CountRetry(resource, kind) => {
                let command = Command::CountRetry {
                    group: group.clone(),
                    epoch,
                    resource,
                    server: server.clone(),
                    kind,
                };
                // Refused if the server is no longer the owner; a real owner ignores that too.
                let _ = self.apply(Author::Server(server), None, Vec::new(), command);
            }
            Action::Lacks(resource, what) => {
                self.on_missing_prerequisite(group, epoch, &server, &resource, what)
            }
            // The simulation has no monitors, no agents, no failures and no time for a resource to become
            // stable.
            Action::Reload(_)
            | Action::CountRestart { .. }
            | Action::Steady { .. }
            | Action::ClimbAnew(_) => {}
        }
    }

    fn begin_operation(
        &mut self,
        group: &GroupName,
        resource: &ResourceName,
        server: ServerName,
        epoch: Epoch,
        start: bool,
    ) {
        let due = ScheduledEvent::Ends { group: group.clone(), epoch, resource: resource.clone(), start };
        let config = self.owners.get(group).map(|owner| owner.lifecycle.config()).filter(|_| start);
        if let Some(network) = config.and_then(|config| self.down_network(config, resource, &server)) {
            let what = Some(link_failure::no_carrier(&network));
            let (of, name) = (group.clone(), resource.clone());
            self.record_step(StepKind::Fails { group: of, resource: name, server, network, start }, None);
            self.dispatch(group, Event::Missing(resource.clone(), what)); // its start goes on once it can
            return;
        }
        let facts = self.timings(group, resource);
        let takes_ms = facts.and_then(|facts| if start { facts.start_took } else { facts.stop_took });
        if takes_ms.is_none()
            && let Some(outage) = self.outages.get_mut(group)
        {
            outage.mark_unmeasured(resource);
        }
        let (g, r) = (group.clone(), resource.clone());
        self.record_step(
            if start {
                StepKind::Start { group: g, resource: r, server, takes_ms }
            } else {
                StepKind::Stop { group: g, resource: r, server, takes_ms }
            },
            None,
        );
        self.schedule(takes_ms.unwrap_or(0), due);
    }

    /// A resource's recorded timings, or those of another instance if this one never ran.
    fn timings(&self, group: &GroupName, resource: &ResourceName) -> Option<&'a Facts> {
        let known = &self.snapshot.state.groups;
        let of = |name: &GroupName| known.get(name)?.facts.get(resource).map(|item| &item.value);
        of(group).or_else(|| {
            let definition = instances::resource_of(group)?;
            let first = GroupName::new(format!("{definition}#"));
            let siblings = known.range(first.clone()..).map(|(name, _)| name);
            siblings.take_while(|name| name.as_str().starts_with(first.as_str())).find_map(of)
        })
    }

    fn report(&mut self, group: &GroupName) {
        let Some(owner) = self.owners.get(group) else { return };
        let since = self.wall();
        let resources = owner.lifecycle.reported_resources().map(|(name, state, detail)| {
            (name.clone(), ResourceReport { state, detail: detail.to_owned(), since })
        });
        let report = GroupReport {
            epoch: owner.epoch,
            server: owner.server.clone(),
            state: owner.lifecycle.state(),
            resources: resources.collect(),
            failed: owner.lifecycle.failed().cloned(),
        };
        let (server, online) = (owner.server.clone(), report.state == GroupState::Online);
        let command = Command::Report { group: group.clone(), report };
        let was_down = self.outages.get(group).is_some_and(Outage::is_down);
        let done = self.apply(Author::Server(server.clone()), None, Vec::new(), command);
        if done.is_ok() && online && was_down {
            self.record_step(StepKind::Online { group: group.clone(), server }, None);
        }
    }
}
