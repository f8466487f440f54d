//! When the outage of a group begins and ends, and which incident it belongs to.
//!
//! An outage is planned until there is evidence of a fault. A move whose start fails thus becomes an incident, and
//! the order in which a failure and its report arrive does not matter.

use std::time::Duration;

use super::{Cause, FLAP_WINDOW, Outage, Phase, earlier, later, log::PendingFailure, tracker::Tracker};
use crate::{
    config::{MonitorConfig, ResourceKind},
    ids::{GroupName, MonitorName, ResourceName, ServerName},
    internal::{
        min_replicas::{awaited_servers, write_timeout},
        non_critical::{checks_non_critical, is_non_critical, recovers_non_critical},
    },
    monitor::checked_service::Watched,
    reason::Reason,
    registry::state::{
        FailureKind, GroupEntry, GroupReport, GroupState, MonitorReport, MonitorState, StartEvent, Target,
        Vacate,
    },
    time::WallTime,
};

/// The longest output of a program in a cause, in characters.
const MAX_DETAIL_CHARS: usize = 300;
/// The longest delay between a failure and the changes that follow from it.
pub(super) const CONSEQUENCE_DELAY: Duration = Duration::from_secs(10);
/// The finished outages that one change may search.
pub(super) const SEARCHED_OUTAGES: usize = 64;
/// The longest chain of dependencies that is followed to a fault.
const MAX_DEPTH: usize = 32;

pub(super) fn is_wanted(entry: &GroupEntry) -> bool {
    entry.config.is_some() && entry.target.value == Target::Online
}

pub(super) fn current_report(entry: &GroupEntry) -> Option<&GroupReport> {
    entry.current_report().map(|report| &report.value)
}

/// Whether its owner last reported it online.
pub(super) fn is_serving(entry: &GroupEntry) -> bool {
    current_report(entry).is_some_and(|report| report.state == GroupState::Online)
}

/// Why it is leaving its owner, or has none.
fn vacate_of(entry: &GroupEntry) -> Option<&Vacate> {
    entry.ownership.value.release.as_ref().or(entry.ownership.value.vacated.as_ref())
}

pub(super) fn last_server(entry: &GroupEntry) -> Option<&ServerName> {
    entry.ownership.value.owner.as_ref().or(entry.ownership.value.previous.as_ref())
}

pub(super) fn shorten(detail: &str) -> String {
    detail.chars().take(MAX_DETAIL_CHARS).collect()
}

impl Tracker<'_> {
    /// Begins a planned outage, unless the group has one in progress. Returns whether it has one now.
    pub(super) fn begin_outage(&mut self, group: &GroupName, from: Option<&ServerName>) -> bool {
        let entry = self.state.groups.get(group).filter(|entry| is_wanted(entry));
        let (Some(entry), Some(from)) = (entry, from) else { return false };
        if !self.log.down.contains_key(group) {
            let outage = Outage {
                number: 0,
                group: group.clone(),
                incident: None,
                reason: vacate_of(entry).map(|vacate| vacate.reason.clone()),
                from: Some(from.clone()),
                since: self.now,
                detected: Phase { at: self.now, server: self.by.unwrap_or(from).clone() },
                assigned: None,
                online: None,
                checked: None,
                until: None,
            };
            self.log.down.insert(group.clone(), outage.into());
            self.touch(group);
        }
        true
    }

    /// Makes a group's outage part of an incident that began at `since`, unless it is part of one already.
    pub(super) fn join(&mut self, id: u64, group: &GroupName, since: WallTime) {
        let Some(outage) = self.log.down.get(group).filter(|outage| outage.incident.is_none()) else {
            return;
        };
        // A long planned stop, such as a shutdown, is not the fault's outage.
        let since = if later(outage.since, FLAP_WINDOW) < since { since } else { since.min(outage.since) };
        self.log.join(id, group, since, self.interrupts(group, id));
        self.touch(group);
        self.changed.insert(id);
    }

    pub(super) fn end_outage(&mut self, group: &GroupName, online: Option<Phase>) {
        self.changed.extend(self.log.end(group, online, self.now));
        self.touch(group);
    }

    pub(super) fn incident_of(&self, group: &GroupName) -> Option<u64> {
        self.log.down.get(group)?.incident
    }

    /// `id`, or a new incident that follows it if it was closed `at` that time.
    pub(super) fn unless_closed(
        &mut self,
        id: u64,
        at: WallTime,
        is_drilled: bool,
        cause: Cause,
        since: WallTime,
    ) -> u64 {
        let is_closed = self.log.get(id).is_some_and(|it| it.is_closed(at, is_drilled));
        if is_closed { self.log.add_after(id, is_drilled, (cause, since, self.now)) } else { id }
    }

    fn incident_for(&mut self, cause: Cause, since: WallTime) -> u64 {
        let is_drilled = match &cause {
            Cause::ResourceFailed { group, server, .. } | Cause::CheckFailed { group, server, .. } => {
                self.state.is_drilled(server, Some(group), self.now)
            }
            _ => false,
        };
        let id = self.log.for_failure(cause.clone(), since, self.now);
        let cause =
            if self.log.get(id).is_some_and(|it| it.cause == Cause::Many) { Cause::Many } else { cause };
        let id = self.unless_closed(id, self.now, is_drilled, cause, since);
        if let Some(incident) = self.log.get_mut(id) {
            incident.note_fault(is_drilled);
        }
        id
    }

    /// Records a failure of a group, and returns its incident.
    pub(super) fn fail(&mut self, group: &GroupName, cause: Cause, since: WallTime) -> Option<u64> {
        if !self.begin_outage(group, self.state.groups.get(group).and_then(last_server)) {
            return None;
        }
        if let Cause::CheckFailed { monitor, .. } = &cause {
            self.log.failed_checks.insert(group.clone(), monitor.clone());
        }
        if self.incident_of(group).is_none() {
            let (id, since) = self
                .loss_of_needed_replica(&cause, since)
                .unwrap_or_else(|| (self.incident_for(cause, since), since));
            self.join(id, group, since);
        }
        self.incident_of(group)
    }

    /// If a mirrored disk has failed because `min_replicas` needs a lost server (R63): the incident of that server, and
    /// since when the disk's writes were blocked.
    fn loss_of_needed_replica(&self, cause: &Cause, failed: WallTime) -> Option<(u64, WallTime)> {
        let Cause::ResourceFailed { group, resource, .. } = cause else { return None };
        let ResourceKind::MirrorDisk(disk) = &self.state.group_config(group)?.resources.get(resource)?.kind
        else {
            return None;
        };
        awaited_servers(self.state, group).into_iter().find_map(|server| {
            let id = self.log.newest(|incident| incident.is_away(server))?;
            let lost = self.log.get(id)?.servers.get(server)?.since;
            Some((id, earlier(failed, write_timeout(disk.peer_timeout)).max(lost)))
        })
    }

    fn count_restart(&mut self, id: Option<u64>) {
        if let Some(incident) = id.and_then(|id| self.log.get_mut(id)) {
            incident.restarts = incident.restarts.saturating_add(1);
        }
    }

    /// The owner has reported the group, or released it.
    pub(super) fn on_report(&mut self, group: &GroupName, was_serving: bool) {
        let Some(entry) = self.state.groups.get(group) else { return };
        if let Some(PendingFailure { cause, since, counted }) = self.take_pending(group)
            && later(counted, CONSEQUENCE_DELAY) >= self.now
        {
            let id = self.fail(group, cause, since);
            self.count_restart(id);
        }
        self.await_next_check(group);
        match current_report(entry) {
            Some(GroupReport { state: GroupState::Online, .. })
                if self.log.has_failed(group) && !self.works(group) => {}
            Some(GroupReport { state: GroupState::Online, server, .. }) => {
                self.end_outage(group, Some(Phase { at: self.now, server: server.clone() }));
            }
            // A restarted node is probing resources that probably run.
            Some(GroupReport { state: GroupState::Unknown, .. }) => {}
            _ if was_serving => drop(self.begin_outage(group, last_server(entry))),
            _ => {}
        }
    }

    fn take_pending(&mut self, group: &GroupName) -> Option<PendingFailure> {
        self.log.pending.get(group)?;
        self.log.pending.remove(group)
    }

    pub(super) fn on_assigned(&mut self, group: &GroupName, server: &ServerName) {
        if !self.log.down.contains_key(group) {
            return;
        }
        let Some(outage) = self.log.down.get_mut(group) else { return };
        let before = outage.assigned.replace(Phase { at: self.now, server: server.clone() });
        let has_moved =
            before.map(|phase| phase.server).or_else(|| outage.from.clone()).as_ref() != Some(server);
        if let Some(incident) = outage.incident.filter(|_| has_moved).and_then(|id| self.log.get_mut(id)) {
            incident.failovers = incident.failovers.saturating_add(1);
        }
    }

    /// The owner starts a resource again that has failed. `reason` has its output.
    pub(super) fn on_retry(
        &mut self,
        group: &GroupName,
        resource: &ResourceName,
        server: &ServerName,
        kind: FailureKind,
        reason: Option<&Reason>,
    ) {
        if kind == FailureKind::Stop {
            return; // only a stop that fails for good is a fault
        }
        if is_non_critical(self.state, resource) {
            return; // its failure is no outage
        }
        let said = reason.map(ToString::to_string).unwrap_or_default();
        let detail = shorten(said.strip_prefix(&format!("{resource}: ")).unwrap_or(&said));
        let (resource, server) = (resource.clone(), server.clone());
        self.on_counted(
            group,
            Cause::ResourceFailed { group: group.clone(), resource, server, detail },
            self.now,
        );
    }

    /// The owner restarts resources after a failed health check.
    pub(super) fn on_restart(&mut self, group: &GroupName, monitor: &MonitorName, server: &ServerName) {
        if self
            .state
            .monitors
            .get(monitor)
            .is_some_and(|it| recovers_non_critical(self.state, &it.config.value))
        {
            return;
        }
        let (cause, since) = self.check_failure(group, monitor, server);
        self.on_counted(group, cause, since);
    }

    /// A counter is proposed beside the reports, so it may arrive before, between or after those of its restart.
    fn on_counted(&mut self, group: &GroupName, cause: Cause, since: WallTime) {
        let Some(entry) = self.state.groups.get(group).filter(|entry| is_wanted(entry)) else { return };
        let mut recent = self.log.ended.iter().enumerate().rev().take(SEARCHED_OUTAGES);
        let overtaken = recent
            .find(|(_, outage)| outage.group == *group)
            .filter(|(_, outage)| outage.until > Some(self.now))
            .map(|(index, outage)| (index, outage.incident, outage.since));
        let id = match overtaken {
            _ if !is_serving(entry) => self.fail(group, cause, since),
            Some((_, Some(id), _)) => Some(id),
            Some((index, None, began)) => {
                let id = self.incident_for(cause, since);
                self.log.join_ended(id, index, since.min(began), self.interrupts(group, id));
                self.changed.insert(id);
                Some(id)
            }
            None => {
                self.log.pending.insert(group.clone(), PendingFailure { cause, since, counted: self.now });
                None
            }
        };
        self.count_restart(id);
    }

    /// The cause, and the time of the first failed check. A monitor reports only after its retries.
    pub(super) fn check_failure(
        &self,
        group: &GroupName,
        monitor: &MonitorName,
        server: &ServerName,
    ) -> (Cause, WallTime) {
        let found = self.state.monitors.get(monitor).and_then(|entry| {
            let report = entry.reports.get(server).filter(|item| item.value.state == MonitorState::Error)?;
            let config = &entry.config.value;
            let is_simulated =
                entry.failed.as_ref().is_some_and(|at| later(at.at, CONSEQUENCE_DELAY) >= self.now);
            let retries = if is_simulated { 0 } else { config.retries };
            Some((shorten(&report.value.detail), earlier(report.at, config.interval.saturating_mul(retries))))
        });
        let (detail, since) = found.unwrap_or_else(|| (String::new(), self.now));
        // A check that fails on a server may be older than the group's time there.
        let entry = self.state.groups.get(group);
        let assigned =
            entry.and_then(|entry| entry.ownership.value.assigned.as_ref()).map(|assigned| assigned.at);
        let back = self.last_outage(group).and_then(|outage| outage.until);
        let since = since.max(assigned.max(back).unwrap_or_default()).min(self.now);
        (
            Cause::CheckFailed {
                group: group.clone(),
                monitor: monitor.clone(),
                server: server.clone(),
                detail,
            },
            since,
        )
    }

    pub(super) fn last_outage(&self, group: &GroupName) -> Option<&Outage> {
        let mut recent = self.log.ended.iter().rev().take(SEARCHED_OUTAGES);
        recent.find(|outage| outage.group == *group).map(|outage| &**outage)
    }

    pub(super) fn watches(&self, monitor: &MonitorConfig, name: &GroupName) -> bool {
        let group = self.state.groups.get(name).and_then(|entry| entry.config.as_ref());
        Watched::by(monitor).is_some_and(|watched| match watched {
            Watched::Resource(resource) => {
                group.is_some_and(|group| group.value.resources.contains_key(resource))
            }
            Watched::Group(group) => group == name,
        }) && !checks_non_critical(self.state, monitor)
    }

    /// Notes the first good check of a group that has come back.
    pub(super) fn on_check(&mut self, monitor: &MonitorName, server: &ServerName, report: &MonitorReport) {
        let entry = self.state.monitors.get(monitor).filter(|_| report.state == MonitorState::Normal);
        let Some(config) = entry.map(|entry| &entry.config.value) else { return };
        // A monitor starts with its target, so it may pass before the group is reported online.
        let starts_here = |group: &&GroupName| {
            let owner = self.state.groups.get(*group).and_then(|entry| entry.ownership.value.owner.as_ref());
            owner == Some(server) && self.watches(config, group)
        };
        let starting = self.log.down.keys().take(SEARCHED_OUTAGES).find(starts_here).cloned();
        if let Some(group) = starting
            && let Some(outage) = self.log.down.get_mut(&group)
        {
            outage.checked = Some(Phase { at: self.now, server: server.clone() });
            return;
        }
        let mut recent = self.log.ended.iter().enumerate().rev().take(SEARCHED_OUTAGES);
        let found = recent.find(|(_, outage)| self.watches(config, &outage.group)).filter(|(_, outage)| {
            let is_here =
                |online: &Phase| online.server == *server && later(online.at, FLAP_WINDOW) >= self.now;
            outage.checked.is_none() && outage.online.as_ref().is_some_and(is_here)
        });
        let index = found.map(|(index, _)| index);
        if let Some(outage) = index.and_then(|index| self.log.ended.get_mut(index)) {
            outage.checked = Some(Phase { at: self.now, server: server.clone() });
        }
    }

    /// Looks for a fault behind a group that is not serving, and ends the outage of one that is no longer wanted.
    pub(super) fn follow_group(&mut self, group: &GroupName) {
        let Some(entry) = self.state.groups.get(group).filter(|entry| is_wanted(entry)) else {
            self.take_pending(group);
            return self.end_outage(group, None);
        };
        self.follow_service(group);
        if self.incident_of(group).is_none() && !is_serving(entry) {
            if let Some((cause, since)) = self.own_failure(group, entry) {
                self.fail(group, cause, since);
            } else if let Some(id) =
                self.incident_behind(group, entry).filter(|_| self.log.down.contains_key(group))
            {
                self.join(id, group, self.now);
            }
        }
        if let Some(vacate) = vacate_of(entry)
            && self.log.down.get(group).is_some_and(|outage| outage.reason.is_none())
            && let Some(outage) = self.log.down.get_mut(group)
        {
            outage.reason = Some(vacate.reason.clone());
        }
    }

    /// The failure that its owner has reported, or for which the leader has released it.
    fn own_failure(&self, group: &GroupName, entry: &GroupEntry) -> Option<(Cause, WallTime)> {
        let server = last_server(entry)?;
        let report = current_report(entry);
        let of_resource = |resource: &ResourceName, detail: &str| {
            let (group, resource, server) = (group.clone(), resource.clone(), server.clone());
            Some((Cause::ResourceFailed { group, resource, server, detail: shorten(detail) }, self.now))
        };
        if let Some((report, failed)) = report.and_then(|report| Some((report, report.failed.as_ref()?))) {
            let detail =
                report.resources.get(&failed.resource).map_or("", |resource| resource.detail.as_str());
            return match &failed.monitor {
                Some(monitor) => Some(self.check_failure(group, monitor, server)),
                None => of_resource(&failed.resource, detail),
            };
        }
        if let Some(missing) = self.state.lacking.get(group).map(|item| &item.value)
            && let Some(Some(what)) = missing.servers.get(server)
            && report.is_some_and(|report| report.epoch == missing.epoch)
        {
            return of_resource(&missing.resource, what);
        }
        // These are the reasons for which a group that is online may be released.
        let vacate = vacate_of(entry).filter(|_| self.log.down.contains_key(group))?;
        match &vacate.reason {
            Reason::Lacks { resource, .. } => of_resource(resource, ""),
            Reason::RuleUnmet { .. }
                if self.leaves_with_backend(group, self.log.down.get(group)?.from.as_ref()?) =>
            {
                None
            }
            Reason::RuleUnmet { group, unmet } if vacate.event == StartEvent::Failover => {
                let cause =
                    Cause::RuleUnmet { group: group.clone(), server: server.clone(), unmet: shorten(unmet) };
                Some((cause, self.now))
            }
            _ => None,
        }
    }

    /// The incident of the dependency or the server that a group stops with.
    fn incident_behind(&self, group: &GroupName, entry: &GroupEntry) -> Option<u64> {
        let mut reason = &vacate_of(entry)?.reason;
        for _ in 0..MAX_DEPTH {
            let on = match reason {
                Reason::DependencyStopped { on } | Reason::InstanceStopped { on } => on,
                Reason::RuleUnmet { .. } => return self.recent_backend_incident(group),
                Reason::ServerLeaving { server } => {
                    return self.log.newest(|incident| incident.is_away(server));
                }
                _ => return None,
            };
            if let Some(id) = self.incident_of(on) {
                return Some(id);
            }
            match vacate_of(self.state.groups.get(on)?) {
                // Dependants stop first, so it may still be serving.
                Some(vacate) => reason = &vacate.reason,
                // It has been restarted in place already.
                None => {
                    let is_recent = |until| later(until, CONSEQUENCE_DELAY) >= entry.ownership.at;
                    return self
                        .last_outage(on)
                        .filter(|outage| outage.until.is_some_and(is_recent))?
                        .incident;
                }
            }
        }
        None
    }
}
