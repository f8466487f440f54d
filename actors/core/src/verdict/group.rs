//! The evidence about one group.

use std::collections::BTreeMap;

use super::{Evidence, EvidenceKind, Observer};
use crate::{
    config::GroupConfig,
    ids::{GroupName, MonitorName, ServerName},
    internal::{
        min_replicas::{lacks_replicas, lacks_servers},
        non_critical::{checks_non_critical, is_non_critical},
    },
    membership::lease::takeover::{has_lost_lease, pause_left},
    monitor::checked_service::{Watched, tests_service},
    registry::{
        State,
        former::current_report,
        state::{ClusterMode, GroupEntry, GroupState, MonitorEntry, MonitorState, ResourceState, Target},
    },
    time::WallTime,
};

pub(crate) struct Assessor<'a> {
    pub state: &'a State,
    pub observer: &'a Observer,
    /// An index, so that the work does not grow with groups times monitors.
    checks: BTreeMap<Watched<'a>, Vec<(&'a MonitorName, &'a MonitorEntry)>>,
}

impl<'a> Assessor<'a> {
    pub(crate) fn new(state: &'a State, observer: &'a Observer) -> Self {
        let mut checks = BTreeMap::<_, Vec<_>>::new();
        for (name, entry) in state.monitors.iter().filter(|(_, entry)| tests_service(&entry.config.value)) {
            if let Some(watched) = Watched::by(&entry.config.value) {
                checks.entry(watched).or_default().push((name, entry));
            }
        }
        Self { state, observer, checks }
    }

    /// The evidence for a service. A group counts as stopped from the request on, because no client should rely on it
    /// any more. `None` if the group is not configured.
    pub(super) fn group(&self, name: &GroupName) -> Option<Evidence> {
        let found = self.observe(name)?;
        let stop = self.stop_requested_at(self.state.groups.get(name)?);
        Some(
            stop.map(|at| Evidence::new(EvidenceKind::Stopped, name, found.server.as_ref(), at))
                .unwrap_or(found),
        )
    }

    /// Like [`Self::group`], but a group is stopped only once no server may run it.
    pub(crate) fn observe(&self, name: &GroupName) -> Option<Evidence> {
        let entry = self.state.groups.get(name)?;
        let config = &entry.config.as_ref()?.value;
        let ownership = &entry.ownership.value;
        let server = ownership.owner.as_ref().or(ownership.retained_on());
        if let (Some(at), None) = (self.stop_requested_at(entry), server) {
            return Some(Evidence::new(EvidenceKind::Stopped, name, None, at));
        }
        Some(match (self.why_not_online(name, entry), server) {
            (None, Some(owner)) => self.online(name, entry, config, owner),
            (found, _) => {
                let (kind, since) = found.unwrap_or((EvidenceKind::NotRunning, entry.ownership.at));
                Evidence::new(kind, name, server, since)
            }
        })
    }

    fn stop_requested_at(&self, entry: &GroupEntry) -> Option<WallTime> {
        let shutdown = self.state.mode.as_ref().filter(|mode| matches!(mode.value, ClusterMode::Stopping(_)));
        (entry.target.value == Target::Offline).then_some(entry.target.at).or(shutdown.map(|mode| mode.at))
    }

    /// `None` if an owner with a lease reports it online.
    fn why_not_online(&self, name: &GroupName, entry: &GroupEntry) -> Option<(EvidenceKind, WallTime)> {
        let (state, ownership, now) = (self.state, &entry.ownership.value, self.observer.now);
        let outage = state.incidents.down.get(name);
        let since = |otherwise| outage.map_or(otherwise, |outage| outage.since);
        let is_own = ownership.owner.as_ref() == Some(&self.observer.server);
        match (self.observer.has_quorum, is_own, ownership.exempt) {
            (false, false, _) => return Some((EvidenceKind::NoQuorum, now)),
            (false, true, false) => return Some((EvidenceKind::NoLease, now)),
            _ => {}
        }
        let Some(owner) = &ownership.owner else {
            let kind = if ownership.exempt { EvidenceKind::Unreachable } else { EvidenceKind::NotRunning };
            return Some((kind, since(entry.ownership.at)));
        };
        if self.observer.unreachable.contains(owner) || has_lost_lease(state, owner) && self.is_away(owner) {
            let kind = match () {
                () if !pause_left(state, owner, now).is_zero() => EvidenceKind::ServerPaused,
                () if ownership.exempt => EvidenceKind::Unreachable,
                () => EvidenceKind::NoLease,
            };
            return Some((kind, since(now)));
        }
        let reported_at = entry.report.as_ref().map_or(entry.ownership.at, |report| report.at);
        let kind = match current_report(entry).map(|report| report.value.state) {
            Some(GroupState::Error) => EvidenceKind::NotRunning,
            _ if state.in_maintenance(name) => EvidenceKind::Maintenance,
            Some(GroupState::Online) => return None,
            Some(GroupState::OnlinePending) if self.awaits_replicas(name) => EvidenceKind::AwaitsReplicas,
            _ if state.incidents.has_failed(name) => EvidenceKind::Recovering,
            Some(GroupState::Unknown) => EvidenceKind::NotReported,
            Some(GroupState::Offline) if ownership.release.is_none() => EvidenceKind::NotRunning,
            _ => EvidenceKind::Changing,
        };
        Some((kind, since(reported_at.max(entry.ownership.at))))
    }

    /// A planned start that only waits for a resync, as of a new disk, is an ordinary change.
    fn awaits_replicas(&self, name: &GroupName) -> bool {
        lacks_servers(self.state, name)
            || self.state.incidents.has_failed(name) && lacks_replicas(self.state, name)
    }

    /// A server that was readmitted keeps its revocation until it has resumed.
    fn is_away(&self, server: &ServerName) -> bool {
        self.state.incidents.is_away(server) || self.state.is_awaited(server)
    }

    fn online(
        &self,
        name: &GroupName,
        entry: &GroupEntry,
        config: &GroupConfig,
        owner: &ServerName,
    ) -> Evidence {
        let found = |kind, since| Evidence::new(kind, name, Some(owner), since);
        let outage = self.state.incidents.down.get(name).filter(|outage| outage.incident.is_some());
        let began = outage.map(|outage| outage.since);
        if let Some(fault) = self.state.fault_while_online(name, entry) {
            return found(fault.kind, began.unwrap_or(self.observer.now))
                .about(fault.resource, &fault.detail);
        }
        let starts = current_report(entry).into_iter().flat_map(|report| report.value.resources.values());
        let started = starts.map(|resource| resource.since).max().unwrap_or(entry.ownership.at);
        let watched = config.resources.keys().map(Watched::Resource).chain([Watched::Group(name)]);
        let checks = watched.filter_map(|watched| self.checks.get(&watched)).flatten();
        let results = checks.filter(|(_, check)| self.state.runs_monitor(check, owner)).filter_map(
            |(monitor, check)| {
                let report = check.reports.get(owner);
                let detail = report.map_or("", |report| report.value.detail.as_str());
                let kind = match report.map(|report| report.value.state) {
                    Some(MonitorState::Normal) => EvidenceKind::CheckPasses,
                    Some(MonitorState::Error) if self.state.is_acted_on(monitor, check) => {
                        EvidenceKind::CheckFails
                    }
                    Some(MonitorState::Error | MonitorState::Caution) => EvidenceKind::CheckWarns,
                    // A monitor that only reports is not awaited.
                    _ if !self.state.is_acted_on(monitor, check) => return None,
                    // A slow start after a failure: the detail says why it has not passed.
                    Some(MonitorState::Unknown) if began.is_some() && !detail.is_empty() => {
                        EvidenceKind::CheckFails
                    }
                    Some(MonitorState::Unused | MonitorState::Unknown) | None => EvidenceKind::AwaitsCheck,
                };
                // The check of a non-critical member can only degrade the service.
                let kind = match kind {
                    _ if !checks_non_critical(self.state, &check.config.value) => kind,
                    EvidenceKind::CheckFails | EvidenceKind::CheckWarns => EvidenceKind::CheckWarns,
                    _ => return None,
                };
                Some(found(kind, report.map_or(started, |report| report.at)).about(monitor, detail))
            },
        );
        let checked =
            results.reduce(Evidence::worse).unwrap_or_else(|| found(EvidenceKind::Running, started));
        let mut members = current_report(entry).into_iter().flat_map(|report| &report.value.resources);
        let is_up = |state| {
            matches!(state, ResourceState::Online | ResourceState::Intermediate | ResourceState::Unknown)
        };
        let checked = match members.find(|(name, it)| !is_up(it.state) && is_non_critical(self.state, name)) {
            Some((name, it)) => {
                found(EvidenceKind::MemberDown, it.since).about(name, &it.detail).worse(checked)
            }
            None => checked,
        };
        let checked = match lacks_replicas(self.state, name) {
            true => found(EvidenceKind::TooFewReplicas, self.observer.now).worse(checked),
            false => checked,
        };
        // A restart alone does not show that the service works again.
        began.into_iter().map(|since| found(EvidenceKind::Recovering, since)).fold(checked, Evidence::worse)
    }
}
