//! Which alerts are expected during work that an operator has ordered or announced, and for how long.
//!
//! An expected alert is not raised. If its condition outlasts the work, the leader raises it
//! [later](super::derived::overdue). Incidents do not depend on these rules, so a lost server or a service that is down is
//! announced at once, also during planned work. Only [a shutdown that ends the quorum](crate::leaving::quorum) delays one.

use std::time::Duration;

use crate::{
    config::MonitorKind,
    events::kinds as event,
    ids::{Generation, GroupName, ResourceName, ServerName, VolumeName},
    incidents::Outage,
    leaving::quorum::{self, may_have_shut_down},
    membership::readiness::BLOCKED_PORTS,
    monitor::checked_service,
    registry::{
        Change, Item, Key, State,
        alerts::Alert,
        refusal::ClusterModeLabel,
        state::{ClusterMode, GroupEntry, MonitorEntry, MonitorState, Presence, ServerMode, Target},
    },
    time::WallTime,
};

/// How long planned work may take, unless the operator has announced a later end.
const WORK_TIME: Duration = Duration::from_secs(30 * 60);
/// After the work, links connect and monitors check again within this time.
const SETTLE_TIME: Duration = Duration::from_secs(2 * 60);
/// Within this time, every server has noticed that a service is online, and has withdrawn the failures from before.
const NOTICE_TIME: Duration = Duration::from_secs(10);
/// A witness cannot announce its reboot, so any absence of it that is shorter than this counts as one.
pub(super) const WITNESS_REBOOT_TIME: Duration = Duration::from_secs(5 * 60);

/// The changes with which a server goes down. An incident tells whether it did so by itself.
const DEPARTURES: [&str; 4] = ["server_leaving", "server_stopped", "server_lost", "server_awaited"];

/// The work that is under way at one time.
pub(crate) struct PlannedWork<'a> {
    pub state: &'a State,
    pub now: WallTime,
}

impl PlannedWork<'_> {
    /// Whether the alert only reports what the work is known to cause.
    pub(crate) fn explains(&self, alert: &Alert) -> bool {
        let name = alert.object.split('/').nth(1).unwrap_or_default();
        match alert.kind.as_str() {
            _ if alert.over => false,
            "monitor-error" | "monitor-degraded" => self.explains_failed_check(name, &alert.server),
            "copy-behind" => self.explains_outdated_replica(&name.into(), &alert.server),
            "no-standby" => self.explains_missing_standby(name),
            "port-blocked" => self.explains_blocked_ports(&alert.server),
            "unconfined" | "no-process" | "restarted-under-control" => self.is_maintained(&name.into()),
            _ => false,
        }
    }

    /// Whether a server was shut down, and should have been back by now.
    pub(super) fn is_overdue(&self, server: &ServerName) -> bool {
        let Some(presence) = self.presence(server) else { return false };
        let has_run = presence.value.boot.is_some();
        has_run && !presence.value.up && !self.state.incidents.is_away(server) && !self.is_absent(server)
    }

    fn is_recent(&self, at: WallTime, span: Duration) -> bool {
        is_near(self.now, at, span)
    }

    fn is_before(&self, end: Option<WallTime>) -> bool {
        end.is_some_and(|end| self.now < end)
    }

    fn presence(&self, server: &ServerName) -> Option<&Item<Presence>> {
        let entry = self.state.servers.get(server).filter(|entry| entry.config.value.role.runs_groups())?;
        entry.presence.as_ref()
    }

    /// Whether a server is paused, is shutting down or was shut down, and is not late yet.
    fn is_absent(&self, server: &ServerName) -> bool {
        let Some(Item { value: presence, at, .. }) = self.presence(server) else { return false };
        if self.state.incidents.is_away(server) {
            return false;
        }
        let has_left = !presence.up
            || presence.mode != ServerMode::Active
            || self.state.stops_with_cluster(server).is_some();
        // After a shutdown of the cluster, the time counts from the start of its first server.
        let running = self.state.servers.keys().filter_map(|other| self.presence(other));
        let first_start = running.filter(|other| other.value.up).map(|other| other.at).min();
        let since = first_start.map_or(self.now, |start| start.max(*at));
        self.is_before(presence.paused_until)
            || has_left && (self.is_recent(since, WORK_TIME) || self.has_standby_time(server))
    }

    fn has_standby_time(&self, server: &ServerName) -> bool {
        let standby = self.state.servers.get(server).and_then(|entry| entry.standby.as_ref());
        standby.is_some_and(|it| self.is_recent(it.at, WORK_TIME) || self.is_before(it.value.until))
    }

    /// Whether a server has come back from a shutdown within `span`. A node that has crashed has not.
    fn has_returned(&self, server: &ServerName, span: Duration) -> bool {
        let presence = self.presence(server).filter(|it| it.value.up && self.is_recent(it.at, span));
        let Some(started) = presence.map(|presence| presence.value.started) else { return false };
        let key = Key::Presence(server.clone());
        let mut earlier = self.state.history.iter().rev().skip_while(|change| change.revision > started);
        let Some(start) = earlier.next().filter(|start| self.is_recent(start.at, span)) else { return false };
        // When all servers are shut down, together or one by one, the last has no quorum to record its stop.
        let has_left = earlier.find_map(|change| {
            if quorum::record_key(self.state).is_some_and(|record| change.keys.contains(&record)) {
                let is_deletion = self.state.events().of_change(change).event == event::quorum_restored();
                return Some(!is_deletion || is_near(change.at, start.at, SETTLE_TIME));
            }
            let is_departure = || DEPARTURES.contains(&self.state.events().of_change(change).event.kind());
            let is_shutdown = change.keys.contains(&Key::Mode)
                && !self.sets_mode(change, ClusterMode::Running)
                && !self.sets_mode(change, ClusterMode::Suspended);
            is_shutdown.then_some(true).or_else(|| change.keys.contains(&key).then(is_departure))
        });
        let mut absences = self.state.incidents.all().filter_map(|incident| incident.servers.get(server));
        let was_lost = absences.any(|it| it.back.is_none_or(|back| is_near(back, start.at, NOTICE_TIME)));
        has_left == Some(true) && !was_lost
    }

    /// Whether a change is an operator's command that sets this mode.
    fn sets_mode(&self, change: &Change, mode: ClusterMode) -> bool {
        self.state.events().of_change(change).event == event::cluster_mode_set(ClusterModeLabel(mode))
    }

    fn is_restarting(&self, server: &ServerName) -> bool {
        self.is_absent(server)
            || self.has_returned(server, SETTLE_TIME)
            || may_have_shut_down(self.state, server, None, self.now) && !self.state.incidents.is_away(server)
    }

    fn explains_failed_check(&self, monitor: &str, server: &ServerName) -> bool {
        let Some(entry) = self.state.monitors.get(&monitor.into()) else { return false };
        let config = &entry.config.value;
        match config.kind {
            MonitorKind::Mirror => self.is_restarting(server),
            MonitorKind::MirrorLink => {
                let name = config.target.as_ref().map(|disk| VolumeName::new(disk.as_str()));
                let Some(volume) = name.and_then(|name| self.state.volumes.get(&name)) else { return false };
                let (restarting, others): (Vec<_>, Vec<_>) =
                    self.servers_of(&volume.value.group).partition(|peer| self.is_restarting(peer));
                !restarting.is_empty() && others.iter().all(|peer| volume.value.good.contains(*peer))
            }
            // A booting server may lack its network, for example. Once it runs a group, its checks matter.
            _ if self.is_restarting(server) && self.state.owned_by(server).next().is_none() => true,
            _ => self.misses_stopped_service(entry, server),
        }
    }

    /// Whether a monitor that always runs has checked a service while that was stopped or moving, without a fault.
    fn misses_stopped_service(&self, monitor: &MonitorEntry, server: &ServerName) -> bool {
        let service = checked_service::group_of(self.state, &monitor.config.value, server);
        let Some((name, group)) = service.filter(|(name, _)| !self.state.incidents.has_failed(name)) else {
            return false;
        };
        let ownership = &group.ownership.value;
        match checked_service::online_report(group) {
            Some(online) => self.is_recent(online.at, NOTICE_TIME),
            None if self.passes_without(monitor, group) => false,
            None if group.target.value == Target::Offline => true,
            None if ownership.owner.is_some() => self.is_changing(name),
            None => {
                ownership.previous.as_ref() == Some(server) && self.has_standby_time(server)
                    || self.is_recent(group.ownership.at.max(group.target.at), SETTLE_TIME)
            }
        }
    }

    /// Whether a monitor still passes on a server that has had the time to notice the group's stop. It then checks the
    /// servers, and not the group's service.
    fn passes_without(&self, monitor: &MonitorEntry, group: &GroupEntry) -> bool {
        let config = &monitor.config.value;
        let attempts = config.retries.saturating_add(1);
        let time_to_fail =
            (config.interval + config.timeout).saturating_mul(attempts).saturating_add(NOTICE_TIME);
        group.ownership.value.owner.is_none()
            && !self.is_recent(group.ownership.at, time_to_fail)
            && passes_somewhere(self.state, monitor)
    }

    fn servers_of(&self, group: &GroupName) -> impl Iterator<Item = &ServerName> {
        let config = self.state.groups.get(group).and_then(|entry| entry.config.as_ref());
        config.into_iter().flat_map(|config| &config.value.servers)
    }

    fn explains_outdated_replica(&self, volume: &VolumeName, server: &ServerName) -> bool {
        let Some(volume) = self.state.volumes.get(volume) else { return false };
        // A new generation begins whenever a replica falls behind.
        let is_first_sync = volume.value.generation == Generation(1) && self.is_recent(volume.at, WORK_TIME);
        let is_catching_up = self.has_returned(server, WORK_TIME)
            && self.presence(server).is_some_and(|presence| volume.modified < presence.value.started);
        is_first_sync || is_catching_up || self.is_restarting(server)
    }

    /// A database has no synchronous standby while that one is stopped, and for a moment after a switchover.
    fn explains_missing_standby(&self, database: &str) -> bool {
        let state = self.state;
        let resource = ResourceName::from(database);
        let instances = state.instances_of(&resource).map(|(name, _)| name);
        let groups: Vec<&GroupName> = instances.chain(state.promoter(database)).collect();
        // A failure explains nothing once its group has been stopped on purpose since.
        let mut last_outages = groups.iter().filter_map(|group| self.last_outage(group));
        let has_failed = last_outages.any(|outage| {
            outage.incident.is_some() && outage.until.is_none_or(|until| self.is_recent(until, SETTLE_TIME))
        });
        let is_worked_on = |server| self.is_restarting(server) || self.has_standby_time(server);
        !has_failed
            && groups.iter().any(|group| self.is_changing(group) || self.servers_of(group).any(is_worked_on))
    }

    fn last_outage(&self, group: &GroupName) -> Option<&Outage> {
        self.state.incidents.outages().rev().find(|outage| outage.group == *group)
    }

    /// Whether a group is being stopped, started or moved, or has just been.
    fn is_changing(&self, group: &GroupName) -> bool {
        let Some(entry) = self.state.groups.get(group) else { return false };
        let is_down = |since, until: Option<WallTime>| match until {
            Some(until) => self.is_recent(until, SETTLE_TIME),
            None => self.is_recent(since, WORK_TIME),
        };
        let span = if entry.ownership.value.owner.is_some() { SETTLE_TIME } else { WORK_TIME };
        self.is_recent(entry.ownership.at.max(entry.target.at), span)
            || self.last_outage(group).is_some_and(|outage| is_down(outage.since, outage.until))
            || self.is_maintained(group)
    }

    fn explains_blocked_ports(&self, server: &ServerName) -> bool {
        let reported = self.state.notes.get(BLOCKED_PORTS.name());
        reported.is_some_and(|reported| self.is_recent(reported.at, WITNESS_REBOOT_TIME))
            && self.state.blocked_peers(server).all(|peer| is_witness(self.state, &peer))
    }

    /// Whether an operator looks after a group, or has just handed it back.
    fn is_maintained(&self, group: &GroupName) -> bool {
        let mut recent = self.state.history.iter().rev().take_while(|it| self.is_recent(it.at, SETTLE_TIME));
        let maintenance = Key::Maintenance(group.clone());
        let hands_back = |change: &Change| {
            change.keys.contains(&maintenance)
                || change.keys.contains(&Key::Mode) && self.sets_mode(change, ClusterMode::Running)
        };
        self.state.is_unmanaged(group) || recent.any(|change| hands_back(change))
    }
}

/// The times come from the clocks of several servers, so either may be the later one.
fn is_near(one: WallTime, other: WallTime, span: Duration) -> bool {
    Duration::from_millis(one.0.abs_diff(other.0)) < span
}

/// Whether the monitor passes on a server that is up.
pub(super) fn passes_somewhere(state: &State, monitor: &MonitorEntry) -> bool {
    monitor.reports.iter().any(|(server, report)| {
        report.value.state == MonitorState::Normal
            && state.presence(server).is_some_and(|presence| presence.up)
    })
}

pub(super) fn is_witness(state: &State, server: &ServerName) -> bool {
    state.servers.get(server).is_some_and(|entry| !entry.config.value.role.runs_groups())
}
