//! Applies servers' reports on groups and monitors, and counts failures.

use std::collections::BTreeMap;

use super::Change;
use crate::{
    ids::{Epoch, GroupName, MonitorName, ResourceName, ServerName},
    registry::{
        Key, Refusal,
        state::{
            FAILURES_LIMIT, FailureKind, FailureRecord, Failures, GroupReport, MonitorReport, ResourceReport,
            ResourceState,
        },
    },
};

impl Change<'_> {
    pub(super) fn report(&mut self, group: &GroupName, report: &GroupReport) -> Result<(), Refusal> {
        self.check_owner(group, &report.server, report.epoch)?;
        let known = self.group(group)?.report.as_ref();
        if known.is_some_and(|known| known.value == *report) {
            return Ok(());
        }
        // An earlier owner's report is obsolete.
        let before = known.map(|known| &known.value).filter(|known| known.epoch == report.epoch).cloned();
        self.note_failures(group, before.as_ref(), report);
        self.note_facts(group, before.as_ref(), report);
        self.forget_recovered_starts(report);
        let item = self.updated_item(report.clone(), Key::Report(group.clone()), |s| {
            s.groups.get(group)?.report.as_deref()
        });
        if let Some(entry) = self.state.groups.get_mut(group) {
            entry.report = Some(item.into());
        }
        Ok(())
    }

    /// Adds each newly failed resource to the failure history. Retries and restarts were recorded when they
    /// were counted, and are not reported as failed.
    fn note_failures(&mut self, group: &GroupName, before: Option<&GroupReport>, report: &GroupReport) {
        for (name, now) in &report.resources {
            let then = before.and_then(|before| before.resources.get(name));
            if then.is_some_and(|then| then.state == now.state) {
                continue;
            }
            let Some(kind) = failure_cause(then, now, report.failed_kind(name)) else { continue };
            if matches!(kind, FailureKind::Start | FailureKind::Misconfigured) {
                self.remember_failed_start(group, name, &report.server);
            }
            let record = FailureRecord { at: now.since, server: report.server.clone(), kind };
            self.change_failures(group, |f| record_failure(f, name, record));
        }
    }

    pub(super) fn count_retry(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        resource: &ResourceName,
        server: &ServerName,
        kind: FailureKind,
    ) -> Result<(), Refusal> {
        self.check_owner(group, server, epoch)?;
        let record = FailureRecord { at: self.at, server: server.clone(), kind };
        self.change_failures(group, |f| {
            // The owner counts stop retries itself; they do not use up start retries.
            if kind != FailureKind::Stop {
                f.of_mut(resource, server).retries += 1;
            }
            record_failure(f, resource, record);
        });
        Ok(())
    }

    pub(super) fn count_restart(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        monitor: &MonitorName,
        resource: &ResourceName,
        server: &ServerName,
    ) -> Result<(), Refusal> {
        self.check_owner(group, server, epoch)?;
        if !self.state.monitors.contains_key(monitor) {
            return Err(Refusal::NoSuchMonitor(monitor.clone()));
        }
        let record = FailureRecord { at: self.at, server: server.clone(), kind: FailureKind::Found };
        self.change_failures(group, |f| {
            f.of_monitor_mut(monitor, server).retries += 1;
            record_failure(f, resource, record);
        });
        Ok(())
    }

    /// Resets the counters, but keeps the history.
    pub(super) fn reset_counters(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        resource: &ResourceName,
        monitors: &[MonitorName],
    ) -> Result<(), Refusal> {
        let owner = self.owner_at(group, epoch)?;
        self.change_failures(group, |f| {
            // Only this server's counters: the resource may still be unable to run on the others.
            remove_counters(&mut f.counts, resource, &owner);
            f.rounds.remove(resource); // it runs again, so the back-off is reset
            for monitor in monitors {
                remove_counters(&mut f.monitors, monitor, &owner);
            }
        });
        Ok(())
    }

    pub(super) fn monitor_report(
        &mut self,
        monitor: &MonitorName,
        server: &ServerName,
        report: &MonitorReport,
    ) -> Result<(), Refusal> {
        let entry = self.state.monitors.get(monitor);
        let entry = entry.ok_or_else(|| Refusal::NoSuchMonitor(monitor.clone()))?;
        // A late report from a server that is down would never be cleared.
        if !self.presence(server)?.up {
            return Err(Refusal::ServerDown(server.clone()));
        }
        if entry.reports.get(server).is_none_or(|known| known.value != *report) {
            self.set_monitor_report(monitor, server, report.clone());
        }
        Ok(())
    }

    pub(super) fn set_monitor_report(
        &mut self,
        monitor: &MonitorName,
        server: &ServerName,
        report: MonitorReport,
    ) {
        let key = Key::MonitorReports(monitor.clone());
        let item = self.updated_item(report, key, |s| s.monitors.get(monitor)?.reports.get(server));
        if let Some(entry) = self.state.monitors.get_mut(monitor) {
            entry.reports.insert(server.clone(), item);
        }
    }
}

impl GroupReport {
    /// The kind of failure, if this is the resource that the owner gave up on.
    fn failed_kind(&self, resource: &ResourceName) -> Option<FailureKind> {
        self.failed.as_ref().filter(|failed| failed.resource == *resource).map(|failed| failed.kind)
    }
}

/// The kind of failure that led to this state; `None` if it is no failure.
fn failure_cause(
    then: Option<&ResourceReport>,
    now: &ResourceReport,
    given_up: Option<FailureKind>,
) -> Option<FailureKind> {
    match now.state {
        ResourceState::OfflineFailure => Some(FailureKind::Stop),
        ResourceState::OnlineFailure => Some(match given_up {
            // `TooOften` describes the frequency; the failure itself was a failed start or an exit.
            Some(
                kind @ (FailureKind::Start
                | FailureKind::Ended
                | FailureKind::Found
                | FailureKind::Misconfigured),
            ) => kind,
            Some(FailureKind::Stop | FailureKind::TooOften) | None => match then.map(|then| then.state) {
                Some(ResourceState::Online | ResourceState::Intermediate | ResourceState::Unknown) => {
                    FailureKind::Ended
                }
                _ => FailureKind::Start,
            },
        }),
        _ => None,
    }
}

/// Keeps the last failures of each resource.
fn record_failure(failures: &mut Failures, resource: &ResourceName, record: FailureRecord) {
    let history = failures.history.entry(resource.clone()).or_default();
    if history.len() >= FAILURES_LIMIT {
        history.pop_front();
    }
    history.push_back(record);
}

/// Removes the counters of one resource or monitor on one server.
fn remove_counters<K: Ord, T>(
    counts: &mut BTreeMap<K, BTreeMap<ServerName, T>>,
    which: &K,
    server: &ServerName,
) {
    if let Some(by) = counts.get_mut(which) {
        by.remove(server);
        if by.is_empty() {
            counts.remove(which);
        }
    }
}
