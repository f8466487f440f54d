//! Applies starts, stops and standby of servers, and changes of the cluster's mode.

use std::time::Duration;

use super::Change;
use crate::{
    ids::{BootId, Incarnation, MonitorName, ServerName},
    membership::fencing::is_guarded,
    reason::Reason,
    registry::{
        Key, Level, Refusal,
        command::ClusterModeLabel,
        state::{AfterStop, ClusterMode, MonitorReport, MonitorState, ServerMode, Standby},
    },
    time::WallTime,
};

impl Change<'_> {
    pub(super) fn server_started(
        &mut self,
        server: &ServerName,
        incarnation: Incarnation,
        boot: &BootId,
    ) -> Result<(), Refusal> {
        let presence = self.presence(server)?;
        if self.state.servers.get(server).is_some_and(|entry| !entry.config.value.role.runs_groups()) {
            return Err(Refusal::RunsNoGroups(server.clone()));
        }
        if presence.is_awaited()
            && incarnation == presence.incarnation
            && presence.boot.as_ref() == Some(boot)
        {
            self.readmit(server);
            return Ok(());
        }
        if incarnation <= presence.incarnation {
            return Err(Refusal::OtherIncarnation {
                server: server.clone(),
                named: incarnation,
                current: presence.incarnation,
            });
        }
        // R5: a new boot means that what ran before has stopped. From level 11 on, the leader has waited for that.
        let rebooted = presence.boot.as_ref().is_some_and(|before| before != boot);
        let fresh_start = rebooted || !presence.up;
        // A server that stopped cleanly reported that itself.
        let lost = presence.down_because.as_ref().map_or(rebooted, |why| *why != Reason::SaidSo);
        let after_loss = lost && self.state.level() >= Level::SET_ASIDE;
        let alone = !self.state.servers.keys().any(|other| other != server && self.may_serve(other));
        let now = self.state.revision.next();
        let inherited = self.state.lease_bound(server).filter(|_| !fresh_start);
        self.change_presence(server, |p| {
            p.incarnation = incarnation;
            p.started = now;
            p.boot = Some(boot.clone());
            p.up = true;
            p.mode = ServerMode::Active;
            p.down_because = None;
            p.watchdog = None; // until the new incarnation reports it
            p.speaks = None; // it may be another version
            p.after_loss = after_loss;
            (p.paused_until, p.revoked) = (None, None);
        });
        self.restart_lease_bound(server, inherited);
        self.end_claims(server); // their connections ended with the previous node
        self.update_fencing_on_start(server, rebooted);
        if rebooted {
            self.clear_attributes_of(server, false);
            self.vacate_all_of(server, &Reason::ServerGone { server: server.clone() });
            self.end_exemptions_of(server);
        }
        self.restore_exempt(server);
        let starts_cluster = self.end_cluster_stop() || (fresh_start && alone);
        if starts_cluster {
            self.start_with_cluster();
        } else if fresh_start {
            self.start_with_server(server);
        }
        Ok(())
    }

    /// R5, R10: accepted only from the current incarnation.
    pub(super) fn watchdog_armed(
        &mut self,
        server: &ServerName,
        incarnation: Incarnation,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        self.check_incarnation(server, incarnation)?;
        self.change_presence(server, |p| p.watchdog = Some(timeout));
        Ok(())
    }

    pub(super) fn server_gone(
        &mut self,
        server: &ServerName,
        incarnation: Incarnation,
        reason: Option<&Reason>,
    ) -> Result<(), Refusal> {
        self.check_not_ended(server, incarnation)?;
        if is_guarded(self.state, server) {
            return Err(Refusal::FenceFirst(server.clone())); // R36
        }
        let why = reason.cloned().unwrap_or(Reason::SaidSo);
        self.mark_down(server, why, &Reason::ServerGone { server: server.clone() });
        Ok(())
    }

    pub(super) fn server_stopped(
        &mut self,
        server: &ServerName,
        incarnation: Incarnation,
        reason: Option<&Reason>,
    ) -> Result<(), Refusal> {
        self.check_not_ended(server, incarnation)?;
        self.mark_down(server, Reason::SaidSo, &Reason::ServerLeaving { server: server.clone() });
        // The leader proposes this for a server that self-fenced, which spares exempt groups.
        if !matches!(reason, Some(Reason::LeaseRanOut { .. })) {
            self.end_exemptions_of(server);
        }
        self.cancel_power_on(server)
    }

    pub(super) fn server_leave(&mut self, server: &ServerName, after: AfterStop) -> Result<(), Refusal> {
        let presence = self.presence(server)?;
        if !presence.up {
            return Err(Refusal::ServerDown(server.clone()));
        }
        self.change_presence(server, |p| p.mode = ServerMode::Leaving(after));
        Ok(())
    }

    /// Also allowed for a server that is down: it then returns on standby.
    pub(super) fn server_standby(
        &mut self,
        server: &ServerName,
        until: Option<WallTime>,
        force: bool,
    ) -> Result<(), Refusal> {
        self.presence(server)?;
        if self.state.servers.get(server).is_some_and(|entry| !entry.config.value.role.runs_groups()) {
            return Err(Refusal::RunsNoGroups(server.clone()));
        }
        let standby = Standby { until, force };
        let item = self
            .updated_item(standby, Key::Standby(server.clone()), |s| s.servers.get(server)?.standby.as_ref());
        if let Some(entry) = self.state.servers.get_mut(server) {
            entry.standby = Some(item);
        }
        Ok(())
    }

    pub(super) fn server_resume(&mut self, server: &ServerName) -> Result<(), Refusal> {
        let entry = self.state.servers.get_mut(server);
        let entry = entry.ok_or_else(|| Refusal::NoSuchServer(server.clone()))?;
        if entry.standby.take().is_none() {
            return Err(Refusal::NotOnStandby(server.clone()));
        }
        self.touch(Key::Standby(server.clone()));
        Ok(())
    }

    /// Marks the server as down, frees its groups and clears its monitor results.
    pub(super) fn mark_down(&mut self, server: &ServerName, why: Reason, vacate: &Reason) {
        self.change_presence(server, |p| {
            p.up = false;
            p.down_because = Some(why);
            (p.paused_until, p.revoked) = (None, None);
        });
        self.abandon_fencing(server);
        self.end_claims(server);
        self.vacate_all_of(server, vacate);
        self.on_down(server);
    }

    /// R45: marks the server of a revocation as down. It keeps its other groups.
    pub(super) fn mark_awaited(&mut self, server: &ServerName, why: Reason) {
        self.change_presence(server, |p| (p.up, p.down_because, p.paused_until) = (false, Some(why), None));
        self.on_down(server);
    }

    /// An awaited incarnation has asked for a lease. Its node has not restarted, so all that it announced stays.
    fn readmit(&mut self, server: &ServerName) {
        self.change_presence(server, |p| (p.up, p.down_because) = (true, None));
        self.restart_lease_bound(server, None);
        self.restore_exempt(server);
    }

    fn on_down(&mut self, server: &ServerName) {
        self.state.lease_bounds.remove(server);
        self.clear_monitor_results(server);
        if self.end_cluster_stop() {
            self.start_with_cluster();
        }
    }

    fn clear_monitor_results(&mut self, server: &ServerName) {
        let found =
            |state| matches!(state, MonitorState::Normal | MonitorState::Caution | MonitorState::Error);
        let stale: Vec<MonitorName> = self
            .state
            .monitors
            .iter()
            .filter(|(_, monitor)| monitor.reports.get(server).is_some_and(|item| found(item.value.state)))
            .map(|(name, _)| name.clone())
            .collect();
        for monitor in stale {
            let report = MonitorReport { state: MonitorState::Unknown, detail: format!("{server} is down") };
            self.set_monitor_report(&monitor, server, report);
        }
    }

    /// Whether a server is up, and has not finished a shutdown. When all shut down, the last one has no quorum to record
    /// its stop, and would keep the next boot from counting as a start of the cluster.
    fn may_serve(&self, server: &ServerName) -> bool {
        let has_left = self.state.level() >= Level::QUORUM_SHUTDOWN
            && self.state.presence(server).is_some_and(|presence| presence.mode != ServerMode::Active)
            && self.state.owned_by(server).next().is_none();
        self.is_up(server) && !has_left
    }

    pub(super) fn is_up(&self, server: &ServerName) -> bool {
        self.state.presence(server).is_some_and(|presence| presence.up)
    }

    pub(super) fn set_mode(&mut self, mode: ClusterMode) -> Result<(), Refusal> {
        let now = self.state.cluster_mode();
        let allowed = match mode {
            ClusterMode::Running => now != ClusterMode::Running,
            ClusterMode::Suspended => now == ClusterMode::Running,
            ClusterMode::Stopping(_) => !matches!(now, ClusterMode::Stopping(_)),
        };
        if !allowed {
            return Err(Refusal::WrongMode(ClusterModeLabel(now)));
        }
        let item = self.updated_item(mode, Key::Mode, |s| s.mode.as_ref());
        self.state.mode = Some(item);
        Ok(())
    }

    /// The first server to start after a cluster shutdown restarts the cluster, once every earlier
    /// incarnation has stopped, died or restarted. Returns whether that happened now.
    fn end_cluster_stop(&mut self) -> bool {
        let old = self.state.servers.keys().any(|name| self.state.stops_with_cluster(name).is_some());
        let stopping = matches!(self.state.cluster_mode(), ClusterMode::Stopping(_));
        if !stopping || old || !self.state.servers.keys().any(|name| self.is_up(name)) {
            return false;
        }
        let item = self.updated_item(ClusterMode::Running, Key::Mode, |s| s.mode.as_ref());
        self.state.mode = Some(item);
        true
    }
}
