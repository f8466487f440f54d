//! Frozen: attaches alerts to incidents, and drops those that would only repeat an incident's.

use std::time::Duration;

use super::groups::{SEARCHED_OUTAGES, last_server};
use crate::{
    ids::{GroupName, ServerName},
    incidents::{Cause, Incident, Incidents, later},
    registry::{Level, State, alerts::Alert},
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

fn find_for(log: &Incidents, state: &State, alert: &Alert) -> Option<u64> {
    if alert.kind == "quorum-lost" {
        return log.quorum_loss_of(&alert.server).map(|incident| incident.id);
    }
    let name = alert.object.split('/').nth(1)?;
    let is_near = |end| later(end, DELAY) >= alert.at;
    let is_during = |incident: &Incident| {
        later(alert.at, DELAY) >= incident.since && incident.resolved.is_none_or(is_near)
    };
    match alert.kind.as_str() {
        "group-failover" | "group-failed" | "resource-failed" | "final-action-withheld" => {
            let group = GroupName::from(name);
            if let Some(outage) = log.down.get(&group) {
                return outage.incident.filter(|_| later(alert.at, DELAY) >= outage.since);
            }
            if let Some(pending) = log.pending.get(&group).filter(|pending| pending.counted == alert.at) {
                let may_join = |one: &Incident| {
                    one.is_recent(alert.at)
                        && (state.level() < Level::VERDICTS || !one.is_closed(alert.at, false))
                };
                return log.newest(|one| one.cause.is_same_failure(&pending.cause) && may_join(one));
            }
            let last = log.ended.iter().rev().take(SEARCHED_OUTAGES).find(|outage| outage.group == group);
            let last = last.filter(|outage| later(alert.at, DELAY) >= outage.since);
            last.filter(|outage| outage.until.is_some_and(is_near))?.incident
        }
        "server-lost" | "rode-through" | "fence-failed" | "fence-try-failed" => {
            let server = ServerName::from(name);
            log.newest(|one| {
                is_during(one) && one.servers.get(&server).is_some_and(|a| a.back.is_none_or(is_near))
            })
        }
        "commits-wait" if state.level() >= Level::VERDICTS => {
            let group = state.promoter(name)?;
            let mut outages = log.outages().rev().filter(|outage| outage.group == *group);
            outages.next().filter(|outage| outage.until.is_none_or(is_near))?.incident
        }
        "monitor-error" => log
            .newest(|one| {
                matches!(&one.cause, Cause::CheckFailed { monitor, .. } if monitor.as_str() == name)
                    && if alert.over { one.is_recent(alert.at) } else { is_during(one) }
            })
            .or_else(|| waiting_for_check(log, state, alert, name)),
        _ => None,
    }
}

/// The incident that began otherwise, such as with a crash, and waits for the monitor of this alert.
fn waiting_for_check(log: &Incidents, state: &State, alert: &Alert, monitor: &str) -> Option<u64> {
    if state.level() < Level::FIRST_PASS {
        return None;
    }
    if alert.over {
        let mut earlier = state.alerts.kept.iter().rev().filter(|it| it.id < alert.id);
        return log.of_alert(earlier.find(|it| it.kind == alert.kind && it.object == alert.object)?.id);
    }
    let (group, _) = log.failed_checks.iter().find(|(group, awaited)| {
        awaited.as_str() == monitor && state.groups.get(*group).and_then(last_server) == Some(&alert.server)
    })?;
    log.down.get(group)?.incident
}

/// Whether a new alert about a single event adds nothing to its incident.
pub(super) fn has_alert_like(log: &Incidents, state: &State, alert: &Alert) -> bool {
    let alerts = &state.alerts;
    let id = find_for(log, state, alert).filter(|_| alert.lasting().is_none());
    let Some(id) = id else { return false };
    let first = alerts.kept.front().map_or(0, |oldest| oldest.id);
    let attached = log.alerts.iter().filter(|(_, of)| **of == id);
    let mut attached =
        attached.filter_map(|(one, _)| alerts.kept.get(usize::try_from(one.checked_sub(first)?).ok()?));
    if alert.kind == "quorum-lost" {
        return attached.any(|old| old.kind == alert.kind);
    }
    attached.clone().nth(ALERTS_PER_INCIDENT - 1).is_some()
        || attached
            .any(|old| (&old.kind, &old.object, &old.server) == (&alert.kind, &alert.object, &alert.server))
}

/// Attaches the newest alerts, and forgets those that are no longer kept.
pub(super) fn attach(log: &mut Incidents, state: &State, now: WallTime) {
    let alerts = &state.alerts;
    for alert in alerts.kept.iter().rev().take(SEARCHED_ALERTS) {
        if later(alert.at, ATTACH_TIME) >= now
            && !log.alerts.contains_key(&alert.id)
            && let Some(id) = find_for(log, state, alert)
        {
            log.alerts.insert(alert.id, id);
        }
    }
    let first = alerts.kept.front().map_or(0, |oldest| oldest.id);
    while log.alerts.first_key_value().is_some_and(|(oldest, _)| *oldest < first) {
        log.alerts.pop_first();
    }
}
