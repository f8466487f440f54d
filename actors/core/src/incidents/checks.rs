//! Keeps an outage open until the group's health checks have answered. A start alone does not show that a service works.

use super::{
    Cause, Phase,
    groups::{current_report, is_serving, last_server},
    tracker::Tracker,
};
use crate::{
    config::MonitorTiming,
    ids::{GroupName, MonitorName, ServerName},
    internal::non_critical::checks_non_critical,
    monitor::MULTI,
    monitor::checked_service::tests_service,
    registry::state::{MonitorEntry, MonitorState, ResourceState},
};

/// A degraded answer counts too.
fn has_answered(monitor: &MonitorEntry, server: &ServerName) -> bool {
    let state = monitor.reports.get(server).map(|report| report.value.state);
    matches!(state, Some(MonitorState::Normal | MonitorState::Caution))
}

impl<'a> Tracker<'a> {
    /// Makes the outage of a group that is online again wait for a check that has not answered. Returns whether it waits.
    pub(super) fn await_next_check(&mut self, group: &GroupName) -> bool {
        if !self.log.has_failed(group) {
            return false;
        }
        if self.has_passed(group) != Some(false)
            && let Some(monitor) = self.unanswered_check(group)
        {
            self.log.failed_checks.insert(group.clone(), monitor.clone());
        }
        let waits = self.has_passed(group) == Some(false);
        self.note_start(group, waits);
        waits
    }

    /// Keeps the end of the start apart from the first pass, for the phases of a trace.
    fn note_start(&mut self, group: &GroupName, waits: bool) {
        let owner = self.state.groups.get(group).filter(|entry| is_serving(entry)).and_then(last_server);
        let Some(outage) = self.log.down.get_mut(group) else { return };
        outage.online.take_if(|online| Some(&online.server) != owner);
        if let Some(owner) = owner.filter(|_| waits) {
            outage.online.get_or_insert_with(|| Phase { at: self.now, server: owner.clone() });
        }
    }

    /// Only a check that probes as soon as its target has started counts. Any other would add its delay or its interval
    /// to the outage of a service that works.
    fn unanswered_check(&self, group: &GroupName) -> Option<&'a MonitorName> {
        let state = self.state;
        let report = current_report(state.groups.get(group).filter(|entry| is_serving(entry))?)?;
        let is_unanswered = |(name, entry): &(&MonitorName, &MonitorEntry)| {
            let config = &entry.config.value;
            let target = config.target.as_ref().and_then(|target| report.resources.get(target));
            target.is_some_and(|target| target.state == ResourceState::Online)
                && config.timing == MonitorTiming::WhileActive
                && config.start_delay.is_zero()
                && tests_service(config)
                && !checks_non_critical(state, config)
                && config.kind.type_name() != MULTI
                && !has_answered(entry, &report.server)
                && state.runs_monitor(entry, &report.server)
                && state.is_acted_on(name, entry)
        };
        state.monitors.iter().find(is_unanswered).map(|(name, _)| name)
    }

    /// For an outage that waits for a health check: whether that check no longer objects on the group's owner.
    pub(super) fn has_passed(&self, group: &GroupName) -> Option<bool> {
        let state = self.state;
        let monitor =
            match (self.log.failed_checks.get(group), &self.log.get(self.incident_of(group)?)?.cause) {
                (Some(monitor), _) | (None, Cause::CheckFailed { monitor, .. }) => monitor,
                (None, _) => return None,
            };
        let Some(entry) = state.monitors.get(monitor) else { return Some(true) };
        let (config, owner) = (&entry.config.value, state.groups.get(group)?.ownership.value.owner.as_ref()?);
        let checks_service = self.watches(config, group) && tests_service(config);
        Some(has_answered(entry, owner) || !state.runs_monitor(entry, owner) || !checks_service)
    }

    /// Ends the outages of the online groups whose check has now passed, or will not run.
    pub(super) fn on_monitors_changed(&mut self) {
        let passed =
            self.log.down.keys().filter(|group| self.has_passed(group) == Some(true)).filter_map(|group| {
                let entry =
                    self.state.groups.get(group).filter(|entry| is_serving(entry) && self.works(group))?;
                let owner = last_server(entry).filter(|owner| !self.log.is_away(owner))?;
                Some((group.clone(), Phase { at: self.now, server: owner.clone() }))
            });
        for (group, online) in passed.collect::<Vec<_>>() {
            if !self.await_next_check(&group) {
                self.end_outage(&group, Some(online));
            }
        }
    }
}
