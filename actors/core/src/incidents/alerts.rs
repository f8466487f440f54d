//! Attaches alerts to incidents, and drops those that would only repeat an incident's.

use std::time::Duration;

use super::{
    Cause, Incident, Incidents,
    groups::{SEARCHED_OUTAGES, last_server},
    later,
};
use crate::{
    ids::{GroupName, ServerName},
    registry::{State, alerts::Alert},
    time::WallTime,
};

/// With this many alerts, an incident gets no more about single failures and failovers.
const ALERTS_PER_INCIDENT: usize = 20;
/// The newest alerts that may still be attached: a failed check is reported before it has consequences.
const SEARCHED_ALERTS: usize = 20;
/// How long an alert may wait for its incident.
const ATTACH_TIME: Duration = Duration::from_secs(60);
/// The longest time between an alert and the part of an incident that it is about.
const DELAY: Duration = Duration::from_secs(5);

impl Incidents {
    /// Whether a server was lost, and not shut down.
    pub(crate) fn is_away(&self, server: &ServerName) -> bool {
        self.open().any(|incident| incident.is_away(server))
    }

    /// Whether a group is down because of a fault.
    #[must_use]
    pub fn has_failed(&self, group: &GroupName) -> bool {
        self.down.get(group).is_some_and(|outage| outage.incident.is_some())
    }

    /// The last loss of the quorum that a server was part of.
    pub(crate) fn quorum_loss_of(&self, server: &ServerName) -> Option<&Incident> {
        self.all().rev().find(|one| one.cause == Cause::QuorumLost && one.servers.contains_key(server))
    }

    fn find_for(&self, state: &State, alert: &Alert) -> Option<u64> {
        if alert.kind == "quorum-lost" {
            return self.quorum_loss_of(&alert.server).map(|incident| incident.id);
        }
        let name = alert.object.split('/').nth(1)?;
        let is_near = |end| later(end, DELAY) >= alert.at;
        let is_during = |incident: &Incident| {
            later(alert.at, DELAY) >= incident.since && incident.resolved.is_none_or(is_near)
        };
        match alert.kind.as_str() {
            "group-failover" | "group-failed" | "resource-failed" | "final-action-withheld" => {
                let group = GroupName::from(name);
                if let Some(outage) = self.down.get(&group) {
                    return outage.incident.filter(|_| later(alert.at, DELAY) >= outage.since);
                }
                if let Some(pending) = self.pending.get(&group).filter(|pending| pending.counted == alert.at)
                {
                    let may_join =
                        |one: &Incident| one.is_recent(alert.at) && !one.is_closed(alert.at, false);
                    return self.newest(|one| one.cause.is_same_failure(&pending.cause) && may_join(one));
                }
                let last =
                    self.ended.iter().rev().take(SEARCHED_OUTAGES).find(|outage| outage.group == group);
                let last = last.filter(|outage| later(alert.at, DELAY) >= outage.since);
                last.filter(|outage| outage.until.is_some_and(is_near))?.incident
            }
            "server-lost" | "rode-through" | "fence-failed" | "fence-try-failed" => {
                let server = ServerName::from(name);
                self.newest(|one| {
                    is_during(one) && one.servers.get(&server).is_some_and(|a| a.back.is_none_or(is_near))
                })
            }
            "commits-wait" => {
                let group = state.promoter(name)?;
                let mut outages = self.outages().rev().filter(|outage| outage.group == *group);
                outages.next().filter(|outage| outage.until.is_none_or(is_near))?.incident
            }
            "monitor-error" => self
                .newest(|one| {
                    matches!(&one.cause, Cause::CheckFailed { monitor, .. } if monitor.as_str() == name)
                        && if alert.over { one.is_recent(alert.at) } else { is_during(one) }
                })
                .or_else(|| self.waiting_for_check(state, alert, name)),
            _ => None,
        }
    }

    /// The incident that began otherwise, such as with a crash, and waits for the monitor of this alert.
    fn waiting_for_check(&self, state: &State, alert: &Alert, monitor: &str) -> Option<u64> {
        if alert.over {
            let mut earlier = state.alerts.kept.iter().rev().filter(|it| it.id < alert.id);
            return self.of_alert(earlier.find(|it| it.kind == alert.kind && it.object == alert.object)?.id);
        }
        let (group, _) = self.failed_checks.iter().find(|(group, awaited)| {
            awaited.as_str() == monitor
                && state.groups.get(*group).and_then(last_server) == Some(&alert.server)
        })?;
        self.down.get(group)?.incident
    }

    /// Whether a new alert about a single event adds nothing to its incident.
    pub(crate) fn has_alert_like(&self, state: &State, alert: &Alert) -> bool {
        let alerts = &state.alerts;
        let id = self.find_for(state, alert).filter(|_| alert.lasting().is_none());
        let Some(id) = id else { return false };
        let first = alerts.kept.front().map_or(0, |oldest| oldest.id);
        let attached = self.alerts.iter().filter(|(_, of)| **of == id);
        let mut attached =
            attached.filter_map(|(one, _)| alerts.kept.get(usize::try_from(one.checked_sub(first)?).ok()?));
        if alert.kind == "quorum-lost" {
            return attached.any(|old| old.kind == alert.kind);
        }
        attached.clone().nth(ALERTS_PER_INCIDENT - 1).is_some()
            || attached.any(|old| {
                (&old.kind, &old.object, &old.server) == (&alert.kind, &alert.object, &alert.server)
            })
    }

    /// Attaches the newest alerts, and forgets those that are no longer kept.
    pub(crate) fn attach(&mut self, state: &State, now: WallTime) {
        let alerts = &state.alerts;
        for alert in alerts.kept.iter().rev().take(SEARCHED_ALERTS) {
            if later(alert.at, ATTACH_TIME) >= now
                && !self.alerts.contains_key(&alert.id)
                && let Some(id) = self.find_for(state, alert)
            {
                self.alerts.insert(alert.id, id);
            }
        }
        let first = alerts.kept.front().map_or(0, |oldest| oldest.id);
        while self.alerts.first_key_value().is_some_and(|(oldest, _)| *oldest < first) {
            self.alerts.pop_first();
        }
    }
}
