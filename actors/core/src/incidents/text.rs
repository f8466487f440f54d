//! The texts of an incident, for messages, pages and the command line. The web manager translates them by their
//! patterns.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Absence, Cause, Incident, Outage, Status, between, groups::is_serving};
use crate::{
    config::Automatic,
    ids::{GroupName, ServerName},
    registry::{
        State,
        fencing::FencingState,
        state::{ClusterMode, FailureKind, StartEvent},
    },
    time::WallTime,
};

/// An incident in words.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// One line that says whether the services run.
    pub headline: String,
    /// It may end with the output of a program.
    pub cause: String,
    /// What the cluster did.
    pub did: Vec<String>,
    /// What the cluster will do, or an operator must.
    pub next: String,
}

#[must_use]
pub fn describe(state: &State, incident: &Incident, now: WallTime) -> Description {
    if let Some((me, _)) =
        incident.servers.iter().find(|(_, absence)| incident.id == 0 && absence.gap.is_some())
    {
        return describe_local(incident, me, now);
    }
    let lasting = state.incidents.outages_of(incident.id).filter(|one| one.until.is_none());
    let (tolerated, down): (Vec<&Outage>, _) =
        lasting.partition(|one| state.incidents.tolerated.contains(&one.group));
    let missing = tolerated.first().map(|outage| &outage.group);
    let headline = headline(state, incident, &down, missing, now);
    let cause = cause(state, incident, now);
    Description {
        headline: if incident.drill { format!("drill: {headline}") } else { headline },
        cause: incident
            .follows
            .map_or_else(|| cause.clone(), |id| format!("soon after incident {id}: {cause}")),
        did: did(state, incident),
        next: next(state, incident, down.first().copied(), missing),
    }
}

/// A length of time, such as `3.9 s`, `4 min 10 s` or `2 h 5 min`.
#[must_use]
pub fn span(length: Duration) -> String {
    match length.as_secs() {
        0 if length.subsec_millis() < 100 => format!("{} ms", length.subsec_millis()),
        seconds @ ..60 => format!("{seconds}.{} s", length.subsec_millis() / 100),
        seconds @ ..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds @ ..86_400 => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{} d {} h", seconds / 86_400, seconds / 3600 % 24),
    }
}

/// Names the first of `count` groups.
fn names<'a>(mut groups: impl Iterator<Item = &'a GroupName>, count: u32) -> String {
    match (groups.next(), groups.next()) {
        (None, _) => String::new(),
        (Some(first), _) if count <= 1 => first.to_string(),
        (Some(first), Some(second)) if count == 2 => format!("{first} and {second}"),
        (Some(first), _) => format!("{first} and {} more", count - 1),
    }
}

fn list<'a>(servers: impl Iterator<Item = &'a ServerName>) -> String {
    servers.map(ServerName::as_str).collect::<Vec<_>>().join(", ")
}

fn away(incident: &Incident) -> impl Iterator<Item = &ServerName> {
    incident.servers.keys().filter(|server| incident.is_away(server))
}

fn describe_local(incident: &Incident, me: &ServerName, now: WallTime) -> Description {
    let groups = names(incident.groups.iter(), incident.affected);
    let headline = match incident.affected {
        0 => format!("{me} has no quorum: services may be down"),
        1 => format!("{me} has no quorum: {groups} is down there"),
        _ => format!("{me} has no quorum: {groups} are down there"),
    };
    let did = (incident.affected > 0).then(|| format!("froze or stopped {groups} on {me}"));
    let missing = list(incident.servers.keys().filter(|server| *server != me));
    let missing = if missing.is_empty() { missing } else { format!("; it does not reach {missing}") };
    Description {
        headline,
        cause: format!(
            "{me} has had no lease from a majority of the servers for {}{missing}",
            span(between(incident.since, now))
        ),
        did: did.into_iter().collect(),
        next:
            "if the other servers have a quorum, they take over; otherwise start them or repair the network, \
               and the services resume"
                .to_owned(),
    }
}

fn headline(
    state: &State,
    incident: &Incident,
    down: &[&Outage],
    missing: Option<&GroupName>,
    now: WallTime,
) -> String {
    let outage = span(incident.outage(now));
    if incident.down > 0 {
        return format!("{}: down for {outage}", names(down.iter().map(|one| &one.group), incident.down));
    }
    if incident.affected == 0 {
        return headline_without_outage(state, incident, missing, now);
    }
    let groups = names(incident.groups.iter(), incident.affected);
    let Some(last) = &incident.last else {
        return format!("{groups}: another instance serves, {outage} outage");
    };
    match (&last.online, incident.affected) {
        (None, 1) => format!("{groups}: stopped after {outage} outage"),
        (Some(online), 1) if last.is_failover() => {
            format!("{groups}: failed over to {}, {outage} outage", online.server)
        }
        (Some(online), 1) => format!("{groups}: running again on {}, {outage} outage", online.server),
        _ if incident.stopped > 0 => format!("{groups}: running again or stopped, {outage} outage"),
        _ if incident.failovers >= incident.affected => format!("{groups}: failed over, {outage} outage"),
        _ => format!("{groups}: running again, {outage} outage"),
    }
}

fn headline_without_outage(
    state: &State,
    incident: &Incident,
    missing: Option<&GroupName>,
    now: WallTime,
) -> String {
    match (missing, incident.cause.group()) {
        (Some(instance), _) if away(incident).next().is_none() => {
            return format!("{instance} is down; no service is affected");
        }
        (None, Some(instance)) if incident.servers.is_empty() => {
            return format!("{instance} was down; no service was affected");
        }
        _ => {}
    }
    let servers = list(incident.servers.keys());
    let length = incident.servers.values().map(|absence| length_of(absence, now)).max().unwrap_or_default();
    match (incident.status(), away(incident).count()) {
        (Status::Resolved, _)
            if incident.servers.keys().all(|server| !state.servers.contains_key(server)) =>
        {
            format!("{servers}: removed; no service was affected")
        }
        (Status::Resolved, _) => format!("{servers}: back after {}; no service was affected", span(length)),
        (_, 1) => format!("{} is lost; no service is affected", list(away(incident))),
        _ => format!("{} are lost; no service is affected", list(away(incident))),
    }
}

fn length_of(absence: &Absence, now: WallTime) -> Duration {
    between(absence.since, absence.back.unwrap_or(now))
}

fn cause(state: &State, incident: &Incident, now: WallTime) -> String {
    let with =
        |text: String, detail: &str| if detail.is_empty() { text } else { format!("{text}: {detail}") };
    let lost = || incident.servers.iter().filter(|(_, absence)| absence.lost.is_some());
    let lost_names = list(lost().map(|(server, _)| server));
    match &incident.cause {
        Cause::ServerLost { .. } if lost().all(|(_, absence)| absence.lost == absence.back) => {
            format!("{lost_names} restarted without a shutdown")
        }
        Cause::ServerLost { .. } => format!("{lost_names} stopped responding"),
        Cause::QuorumLost => {
            let reported = || incident.servers.iter().filter(|(_, absence)| absence.gap.is_some());
            let Some(length) = reported().map(|(_, absence)| length_of(absence, now)).min().map(span) else {
                // A forced recovery declares the servers lost in the change that opens its incident.
                let is_forced = incident.since == incident.opened
                    && lost().any(|(_, it)| it.lost == Some(incident.opened));
                return match is_forced {
                    true => "the quorum was lost, and an operator recovered the cluster by force".to_owned(),
                    false => format!("{lost_names} stopped responding"),
                };
            };
            if lost_names.is_empty() {
                format!("{} had no quorum for {length}", list(reported().map(|(server, _)| server)))
            } else {
                format!("the quorum was lost for {length}; {lost_names} stopped responding")
            }
        }
        Cause::ResourceFailed { resource, server, detail, .. } => {
            with(format!("resource {resource} failed on {server}"), detail)
        }
        Cause::CheckFailed { monitor, server, detail, .. } => {
            with(format!("monitor {monitor} failed on {server}"), detail)
        }
        Cause::RuleUnmet { group, server, unmet } => {
            let config = state.groups.get(group).and_then(|entry| entry.config.as_ref());
            let mut followed = config.iter().flat_map(|config| &config.value.rules.healthy);
            match followed.any(|monitor| unmet.starts_with(&format!("`{monitor}` "))) {
                true => format!("{group} left {server}, because it prefers {unmet}"),
                false => format!("{group} left {server}, because it requires {unmet}"),
            }
        }
        Cause::Many => "more groups failed than there may be open incidents".to_owned(),
    }
}

fn did(state: &State, incident: &Incident) -> Vec<String> {
    let mut did = Vec::new();
    for (server, absence) in &incident.servers {
        match absence.lost {
            Some(lost) if absence.back != Some(lost) => {
                did.push(format!("declared {server} lost after {}", span(between(absence.since, lost))));
            }
            None if absence.gap.is_none() => did.push(format!("took {server} down as the final action")),
            None if incident.affected > 0 => {
                did.push(format!("isolated {server} until it had a lease again"))
            }
            _ => {}
        }
        let fencing = state.servers.get(server).and_then(|entry| entry.fencing.as_ref());
        if fencing.is_some_and(|item| {
            matches!(item.value.state, FencingState::Confirmed { .. })
                && item.at >= absence.since
                && absence.back.is_none_or(|back| item.at <= back)
        }) {
            did.push(format!("fenced {server}"));
        }
    }
    match incident.restarts {
        0 => {}
        1 => did.push("restarted a resource once".to_owned()),
        count => did.push(format!("restarted resources {count} times")),
    }
    did.extend(failovers(state, incident));
    did
}

/// The failovers that have ended, and those that have not.
fn failovers(state: &State, incident: &Incident) -> impl Iterator<Item = String> {
    let is_under_way = |outage: &&Outage| {
        outage.until.is_none()
            && outage.assigned.as_ref().is_some_and(|to| outage.from.as_ref() != Some(&to.server))
    };
    let under_way = state.incidents.outages_of(incident.id).filter(is_under_way).count();
    let moved =
        incident.last.as_ref().filter(|last| last.is_failover()).and_then(|last| last.online.as_ref());
    let ended = match ((incident.failovers as usize).saturating_sub(under_way), moved, &incident.groups[..]) {
        (0, ..) => None,
        (1, Some(online), [group]) => Some(format!("failed {group} over to {}", online.server)),
        (1, ..) => Some("carried out 1 failover".to_owned()),
        (count, ..) => Some(format!("carried out {count} failovers")),
    };
    ended.into_iter().chain(match under_way {
        0 => None,
        1 => Some("began 1 failover, which has not finished".to_owned()),
        count => Some(format!("began {count} failovers, which have not finished")),
    })
}

fn next(state: &State, incident: &Incident, down: Option<&Outage>, missing: Option<&GroupName>) -> String {
    match (down, away(incident).next()) {
        (Some(outage), _) => next_for_group(state, incident, &outage.group),
        (None, Some(server)) => {
            format!("start {server} again; if it is lost for good, run `tasuki server remove {server}`")
        }
        (None, None) => {
            missing.map_or_else(|| "nothing".to_owned(), |group| next_for_group(state, incident, group))
        }
    }
}

fn next_for_group(state: &State, incident: &Incident, group: &GroupName) -> String {
    let explain = || {
        format!("{group} starts when a server can take it; `tasuki explain {group}` says what it waits for")
    };
    let Some(entry) = state.groups.get(group) else { return explain() };
    let ownership = &entry.ownership.value;
    if let Some(owner) = ownership.owner.as_ref().filter(|owner| state.incidents.is_away(owner)) {
        let fencing = state.servers.get(owner).and_then(|entry| entry.fencing.as_ref());
        return match fencing.map(|item| &item.value.state) {
            Some(FencingState::Failed) => {
                format!(
                    "{owner} could not be fenced: make sure that it is off, then run `tasuki fence confirm {owner} --yes`"
                )
            }
            Some(FencingState::Requested) => format!("{group} fails over once {owner} is fenced"),
            _ if incident.cause.is_of_servers() => {
                format!("{group} waits for {owner} until its failover delay ends")
            }
            _ => explain(),
        };
    }
    if let Some(server) = ownership.retained_on() {
        return format!("{group} runs only on {server}, and waits for it");
    }
    if state.in_maintenance(group) {
        return format!("{group} is in maintenance, and is not recovered until that ends");
    }
    if state.cluster_mode() != ClusterMode::Running {
        return format!("the cluster is suspended or shutting down, so {group} is not recovered");
    }
    let Some(owner) = &ownership.owner else {
        let is_manual =
            entry.config.as_ref().is_some_and(|config| config.value.failover == Automatic::Manual);
        let fails_over =
            ownership.vacated.as_ref().is_some_and(|vacate| vacate.event == StartEvent::Failover);
        return match is_manual && fails_over {
            true => format!("the failover of {group} is manual: run `tasuki group start {group}`"),
            false => explain(),
        };
    };
    let report =
        entry.report.as_ref().map(|report| &report.value).filter(|report| report.epoch == ownership.epoch);
    match report.and_then(|report| report.failed.as_ref()) {
        Some(failed) if failed.kind == FailureKind::Stop => {
            format!(
                "{owner} keeps trying to stop {}; {group} cannot start elsewhere before that",
                failed.resource
            )
        }
        _ if ownership.release.is_some() => format!("{group} is stopping on {owner}, to start again"),
        Some(failed) if matches!(failed.kind, FailureKind::Start | FailureKind::Ended) => {
            format!(
                "the cluster keeps retrying, with growing pauses; `tasuki resource log {}` shows the output",
                failed.resource
            )
        }
        Some(_) => format!(
            "unless it can fail over, {group} stays failed: fix the cause, then run `tasuki group start {group}`"
        ),
        None if is_serving(entry) => {
            format!("{group} runs on {owner}, but does not serve; `tasuki check` says why")
        }
        None => format!("{group} is starting on {owner}"),
    }
}
