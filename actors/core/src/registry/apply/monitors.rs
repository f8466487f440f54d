//! Applies operators' commands on monitors: suspend, resume and simulate a failure.

use super::Change;
use crate::{
    ids::{MonitorName, ServerName},
    registry::{
        Key, Refusal,
        state::{MonitorEntry, MonitorState, Suspension},
    },
    time::WallTime,
};

impl Change<'_> {
    pub(super) fn monitor_suspend(
        &mut self,
        monitor: &MonitorName,
        until: Option<WallTime>,
    ) -> Result<(), Refusal> {
        self.monitor(monitor)?;
        let key = Key::MonitorSuspension(monitor.clone());
        let item =
            self.updated_item(Suspension { until }, key, |s| s.monitors.get(monitor)?.suspended.as_ref());
        self.monitor(monitor)?.suspended = Some(item);
        Ok(())
    }

    pub(super) fn monitor_resume(&mut self, monitor: &MonitorName) -> Result<(), Refusal> {
        if self.monitor(monitor)?.suspended.take().is_none() {
            return Err(Refusal::MonitorNotSuspended(monitor.clone()));
        }
        self.touch(Key::MonitorSuspension(monitor.clone()));
        Ok(())
    }

    /// Only on a server where the monitor is active.
    pub(super) fn monitor_fail(&mut self, monitor: &MonitorName, server: &ServerName) -> Result<(), Refusal> {
        let entry = self.monitor(monitor)?;
        if entry.suspended.is_some() {
            return Err(Refusal::MonitorSuspended(monitor.clone()));
        }
        let state = entry.reports.get(server).map(|report| report.value.state);
        self.presence(server)?;
        if !state.is_some_and(MonitorState::looks) {
            return Err(Refusal::DoesNotLook { monitor: monitor.clone(), server: server.clone() });
        }
        let key = Key::MonitorFailure(monitor.clone());
        let item = self.updated_item(server.clone(), key, |s| s.monitors.get(monitor)?.failed.as_ref());
        self.monitor(monitor)?.failed = Some(item);
        Ok(())
    }

    fn monitor(&mut self, monitor: &MonitorName) -> Result<&mut MonitorEntry, Refusal> {
        self.state.monitors.get_mut(monitor).ok_or_else(|| Refusal::NoSuchMonitor(monitor.clone()))
    }
}
