//! Outages of services, as the [verdict](crate::verdict) defines them.
//!
//! - An instance's outage interrupts nothing while another instance serves, and leaves its incident degraded.
//! - A frontend, such as the address before a proxy, is down with the instance on its server.
//! - A group that is online is down while it fails its health check, lacks a link, or does not commit.

use std::time::Duration;

use super::{
    Cause, Phase, earlier,
    groups::{CONSEQUENCE_DELAY, is_serving, is_wanted, last_server, shorten},
    later,
    tracker::Tracker,
};
use crate::{
    config::instances::resource_of,
    ids::{GroupName, MonitorName, ResourceName, ServerName},
    monitor::checked_service::tests_service,
    registry::state::{GroupEntry, MonitorState},
    time::WallTime,
    verdict::EvidenceKind,
};

/// How long commits have failed when a primary reports it, with the default `max_delay`.
const COMMIT_WAIT: Duration = Duration::from_secs(5);

impl<'a> Tracker<'a> {
    /// Makes [`Self::follow_instances`] look at the group's resource at the end of this change.
    pub(super) fn touch(&mut self, group: &GroupName) {
        self.touched.extend(resource_of(group));
    }

    /// Whether a group's outage counts as one of a service in this incident.
    pub(super) fn interrupts(&self, group: &GroupName, incident: u64) -> bool {
        let Some(resource) = resource_of(group) else { return true };
        // Servers report a lost quorum one by one, so the registry shows the other instances as online.
        let hit_all = self.log.get(incident).is_some_and(|incident| incident.cause == Cause::QuorumLost);
        self.state.frontends(&resource).next().is_none()
            && (hit_all || self.serving_instances(&resource).all(|serving| serving == group))
    }

    fn serving_instances(&self, resource: &ResourceName) -> impl Iterator<Item = &'a GroupName> {
        let online =
            self.state.instances_of(resource).filter(|(_, entry)| is_wanted(entry) && is_serving(entry));
        online.map(|(name, _)| name).filter(|name| !self.log.down.contains_key(*name))
    }

    /// Draws the consequences of a change to a resource's instances.
    pub(super) fn follow_instances(&mut self, resource: &ResourceName) {
        let state = self.state;
        if state.frontends(resource).next().is_some() {
            return state.frontends(resource).for_each(|group| self.follow_service(group));
        }
        let serves = self.serving_instances(resource).next().is_some();
        let failed =
            state.instances_of(resource).map(|(name, _)| name).filter(|name| self.log.has_failed(name));
        let (tolerated, counted): (Vec<_>, Vec<_>) =
            failed.partition(|name| self.log.tolerated.contains(*name));
        if serves {
            counted.into_iter().for_each(|group| self.log.tolerate(group, self.now));
        } else if let ([first, ..], []) = (&tolerated[..], &counted[..]) {
            self.log.stop_tolerating(first, self.now);
        }
    }

    /// Begins or ends the outage of a group whose report alone does not say whether it serves.
    pub(super) fn follow_service(&mut self, group: &GroupName) {
        let Some(entry) = self.state.groups.get(group).filter(|entry| is_wanted(entry)) else { return };
        if self.log.has_failed(group) {
            let ownership = &entry.ownership.value;
            let owner = ownership.owner.as_ref().filter(|owner| !self.log.is_away(owner));
            if let Some(owner) = owner.filter(|_| is_serving(entry) && ownership.release.is_none())
                && self.works(group)
            {
                self.end_outage(group, Some(Phase { at: self.now, server: owner.clone() }));
            }
        } else if let Some((id, since)) = self.backend_failure(group, entry) {
            self.begin_outage(group, last_server(entry));
            self.join(id, group, since);
        } else if is_serving(entry) {
            self.follow_online_fault(group, entry);
        }
    }

    fn follow_online_fault(&mut self, group: &GroupName, entry: &GroupEntry) {
        let fault = self.state.fault_while_online(group, entry).filter(|_| !self.state.is_unmanaged(group));
        let (Some(fault), Some(server)) = (fault, last_server(entry)) else { return };
        let has_waited = fault.kind == EvidenceKind::CommitsWait;
        let back = self.last_outage(group).and_then(|outage| outage.until).unwrap_or_default();
        let since =
            if has_waited { earlier(self.now, COMMIT_WAIT).max(back).min(self.now) } else { self.now };
        // Commits may wait for a standby that has failed.
        let mut standbys =
            self.state.instances_of(fault.resource).filter(|_| fault.kind == EvidenceKind::CommitsWait);
        if let Some(id) = standbys.find_map(|(instance, _)| self.incident_of(instance)) {
            self.begin_outage(group, Some(server));
            return self.join(id, group, since);
        }
        let (resource, server, detail) = (fault.resource.clone(), server.clone(), shorten(&fault.detail));
        self.fail(group, Cause::ResourceFailed { group: group.clone(), resource, server, detail }, since);
    }

    /// Whether nothing objects to ending the outage of a group that is online.
    pub(super) fn works(&self, group: &GroupName) -> bool {
        let has_fault = |entry: &GroupEntry| {
            let owner = entry.ownership.value.owner.as_ref();
            self.state.fault_while_online(group, entry).is_some()
                || self.awaits_first_commit(entry)
                || owner.is_some_and(|owner| self.backends_at(group, owner).any(|it| self.log.has_failed(it)))
        };
        self.has_passed(group) != Some(false) && !self.state.groups.get(group).is_some_and(has_fault)
    }

    /// Whether the group has promoted a database that has not committed since. It may be waiting for a standby.
    fn awaits_first_commit(&self, entry: &GroupEntry) -> bool {
        let members = entry.config.iter().flat_map(|config| config.value.resources.values());
        let mut databases = members.filter_map(|member| self.state.database(member.kind.promotes()?));
        databases.any(|it| Some(&it.record.primary) == last_server(entry) && !it.record.is_confirmed())
    }

    /// The instances that a group's clients use on a server.
    fn backends_at(&self, group: &GroupName, server: &ServerName) -> impl Iterator<Item = &'a GroupName> {
        let state = self.state;
        let config = state.groups.get(group).and_then(|entry| entry.config.as_ref());
        let backends = config.into_iter().flat_map(|config| state.backends(&config.value));
        backends.filter_map(move |resource| state.instance_at(resource, server))
    }

    /// The incident of a failed backend on the server that a group is on or has just left, and since when its
    /// clients are affected.
    fn backend_failure(&self, group: &GroupName, entry: &GroupEntry) -> Option<(u64, WallTime)> {
        let failure = |server: &ServerName| {
            self.backends_at(group, server).find_map(|instance| {
                let outage = self.log.down.get(instance)?;
                Some((outage.incident?, outage.since))
            })
        };
        let ownership = &entry.ownership.value;
        let left = self.log.down.get(group).and_then(|outage| failure(outage.from.as_ref()?));
        let here = || {
            let ((id, since), assigned) = (failure(ownership.owner.as_ref()?)?, ownership.assigned.as_ref()?);
            Some((id, since.max(assigned.at)))
        };
        let back = self.last_outage(group).and_then(|outage| outage.until).unwrap_or_default();
        left.or_else(here).map(|(id, since)| (id, since.max(back)))
    }

    /// Whether a group leaves a server because its backend has stopped there. That is a fault only if the stop is.
    pub(super) fn leaves_with_backend(&self, group: &GroupName, server: &ServerName) -> bool {
        self.backends_at(group, server).any(|instance| {
            let entry = self.state.groups.get(instance);
            entry.is_none_or(|entry| {
                !is_wanted(entry) || !is_serving(entry) || entry.ownership.value.release.is_some()
            }) || self.recent_outage(instance).is_some()
        })
    }

    /// The incident of a backend that was back before the group had left its server.
    pub(super) fn recent_backend_incident(&self, group: &GroupName) -> Option<u64> {
        let from = self.log.down.get(group)?.from.as_ref()?;
        self.backends_at(group, from).find_map(|instance| self.recent_outage(instance)?.incident)
    }

    fn recent_outage(&self, group: &GroupName) -> Option<&super::Outage> {
        let is_recent = |until| later(until, CONSEQUENCE_DELAY) >= self.now;
        self.last_outage(group).filter(|outage| outage.until.is_some_and(is_recent))
    }

    /// A failed health check begins an outage, whether or not a restart follows.
    pub(super) fn on_failed_check(&mut self, monitor: &MonitorName, server: &ServerName) {
        let state = self.state;
        let Some(entry) = state.monitors.get(monitor) else { return };
        let fails = entry.reports.get(server).is_some_and(|report| report.value.state == MonitorState::Error);
        let config = &entry.config.value;
        if !(fails
            && tests_service(config)
            && state.runs_monitor(entry, server)
            && state.is_acted_on(monitor, entry))
        {
            return;
        }
        for (group, _) in state.owned_by(server).filter(|(_, entry)| is_serving(entry)) {
            if self.watches(config, group) {
                let (cause, since) = self.check_failure(group, monitor, server);
                self.fail(group, cause, since);
            }
        }
    }
}
