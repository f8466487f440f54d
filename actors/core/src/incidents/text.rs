//! The texts of an incident, for messages, pages and the command line.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Absence, Cause, Incident, Outage, Status, between, groups::is_serving};
use crate::{
    config::Automatic,
    ids::{GroupName, ServerName},
    internal::{min_replicas::lacks_servers, removal::is_removable, verdict::is_web_manager},
    membership::lease::takeover::waits,
    registry::{
        State,
        fencing::FencingState,
        state::{ClusterMode, FailureKind, StartEvent},
    },
    time::WallTime,
    wording::{Worded as _, Wording, sentence},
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
    describe_in(Wording::Stable, state, incident, now)
}

#[must_use]
pub fn describe_in(wording: Wording, state: &State, incident: &Incident, now: WallTime) -> Description {
    if let Some((me, _)) =
        incident.servers.iter().find(|(_, absence)| incident.id == 0 && absence.gap.is_some())
    {
        return describe_local(wording, incident, me, now);
    }
    let lasting = state.incidents.outages_of(incident.id).filter(|one| one.until.is_none());
    let (tolerated, mut down): (Vec<&Outage>, _) =
        lasting.partition(|one| state.incidents.tolerated.contains(&one.group));
    down.sort_by_key(|outage| is_web_manager(outage.group.as_str()));
    let missing = tolerated.first().map(|outage| &outage.group);
    let headline = headline(wording, state, incident, &down, missing, now);
    let cause = cause(wording, state, incident, now);
    Description {
        headline: if incident.drill { sentence!(wording, "drill: {headline}", headline) } else { headline },
        cause: incident.follows.map_or_else(
            || cause.clone(),
            |id| sentence!(wording, "soon after incident {id}: {cause}", id, cause),
        ),
        did: did(wording, state, incident),
        next: next(wording, state, incident, down.first().copied(), missing),
    }
}

/// A length of time, such as `3.9 s`, `4 min 10 s` or `2 h 5 min`.
#[must_use]
pub fn span(length: Duration) -> String {
    span_in(Wording::Stable, length)
}

#[must_use]
pub fn span_in(wording: Wording, length: Duration) -> String {
    match length.as_secs() {
        0 if length.subsec_millis() < 100 => sentence!(wording, "{ms} ms", ms = length.subsec_millis()),
        seconds @ ..60 => {
            sentence!(wording, "{seconds}.{tenths} s", seconds, tenths = length.subsec_millis() / 100)
        }
        seconds @ ..3600 => {
            sentence!(wording, "{minutes} min {seconds} s", minutes = seconds / 60, seconds = seconds % 60)
        }
        seconds @ ..86_400 => {
            sentence!(wording, "{hours} h {minutes} min", hours = seconds / 3600, minutes = seconds / 60 % 60)
        }
        seconds => {
            sentence!(wording, "{days} d {hours} h", days = seconds / 86_400, hours = seconds / 3600 % 24)
        }
    }
}

/// Names the first of `count` groups, beginning with the user's.
fn names<'a>(wording: Wording, groups: impl Iterator<Item = &'a GroupName>, count: u32) -> String {
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|group| is_web_manager(group.as_str()));
    let mut groups = groups.into_iter();
    match (groups.next(), groups.next()) {
        (None, _) => String::new(),
        (Some(first), _) if count <= 1 => first.to_string(),
        (Some(first), Some(second)) if count == 2 => {
            sentence!(wording, "{first} and {second}", first, second)
        }
        (Some(first), _) => sentence!(wording, "{first} and {count} more", first, count = count - 1),
    }
}

fn list<'a>(servers: impl Iterator<Item = &'a ServerName>) -> String {
    servers.map(ServerName::as_str).collect::<Vec<_>>().join(", ")
}

fn away(incident: &Incident) -> impl Iterator<Item = &ServerName> {
    incident.servers.keys().filter(|server| incident.is_away(server))
}

fn describe_local(wording: Wording, incident: &Incident, me: &ServerName, now: WallTime) -> Description {
    let groups = names(wording, incident.groups.iter(), incident.affected);
    let headline = match incident.affected {
        0 => sentence!(wording, "{me} has no quorum: services may be down", me),
        1 => sentence!(wording, "{me} has no quorum: {groups} is down there", me, groups),
        _ => sentence!(wording, "{me} has no quorum: {groups} are down there", me, groups),
    };
    let did =
        (incident.affected > 0).then(|| sentence!(wording, "froze or stopped {groups} on {me}", groups, me));
    let missing = list(incident.servers.keys().filter(|server| *server != me));
    let missing = if missing.is_empty() {
        missing
    } else {
        sentence!(wording, "; it does not reach {missing}", missing)
    };
    Description {
        headline,
        cause: sentence!(
            wording,
            "{me} has had no lease from a majority of the servers for {length}",
            me,
            length = span_in(wording, between(incident.since, now))
        ) + &missing,
        did: did.into_iter().collect(),
        next: sentence!(
            wording,
            "if the other servers have a quorum, they take over; otherwise start them or repair the network, \
               and the services resume"
        ),
    }
}

fn headline(
    wording: Wording,
    state: &State,
    incident: &Incident,
    down: &[&Outage],
    missing: Option<&GroupName>,
    now: WallTime,
) -> String {
    let outage = span_in(wording, incident.outage(now));
    if incident.down > 0 {
        return sentence!(
            wording,
            "{groups}: down for {outage}",
            groups = names(wording, down.iter().map(|one| &one.group), incident.down),
            outage
        );
    }
    if incident.affected == 0 {
        return headline_without_outage(wording, state, incident, missing, now);
    }
    let groups = names(wording, incident.groups.iter(), incident.affected);
    let Some(last) = &incident.last else {
        return sentence!(wording, "{groups}: another instance serves, {outage} outage", groups, outage);
    };
    match (&last.online, incident.affected) {
        (None, 1) => sentence!(wording, "{groups}: stopped after {outage} outage", groups, outage),
        (Some(online), 1) if last.is_failover() => {
            sentence!(
                wording,
                "{groups}: failed over to {server}, {outage} outage",
                groups,
                server = online.server,
                outage
            )
        }
        (Some(online), 1) => sentence!(
            wording,
            "{groups}: running again on {server}, {outage} outage",
            groups,
            server = online.server,
            outage
        ),
        _ if incident.stopped > 0 => {
            sentence!(wording, "{groups}: running again or stopped, {outage} outage", groups, outage)
        }
        _ if incident.failovers >= incident.affected => {
            sentence!(wording, "{groups}: failed over, {outage} outage", groups, outage)
        }
        _ => sentence!(wording, "{groups}: running again, {outage} outage", groups, outage),
    }
}

fn headline_without_outage(
    wording: Wording,
    state: &State,
    incident: &Incident,
    missing: Option<&GroupName>,
    now: WallTime,
) -> String {
    match (missing, incident.cause.group()) {
        (Some(instance), _) if away(incident).next().is_none() => {
            return sentence!(wording, "{instance} is down; no service is affected", instance);
        }
        (None, Some(instance)) if incident.servers.is_empty() => {
            return sentence!(wording, "{instance} was down; no service was affected", instance);
        }
        _ => {}
    }
    let servers = list(incident.servers.keys());
    let length = incident.servers.values().map(|absence| length_of(absence, now)).max().unwrap_or_default();
    match (incident.status(), away(incident).count()) {
        (Status::Resolved, _)
            if incident.servers.keys().all(|server| !state.servers.contains_key(server)) =>
        {
            sentence!(wording, "{servers}: removed; no service was affected", servers)
        }
        // A server that has rebooted reports the length later.
        (Status::Resolved, _) if length.is_zero() => {
            sentence!(wording, "{servers}: restarted; no service was affected", servers)
        }
        (Status::Resolved, _) => sentence!(
            wording,
            "{servers}: back after {length}; no service was affected",
            servers,
            length = span_in(wording, length)
        ),
        (_, 1) => {
            sentence!(wording, "{server} is lost; no service is affected", server = list(away(incident)))
        }
        _ => sentence!(wording, "{servers} are lost; no service is affected", servers = list(away(incident))),
    }
}

fn length_of(absence: &Absence, now: WallTime) -> Duration {
    between(absence.since, absence.back.unwrap_or(now))
}

fn cause(wording: Wording, state: &State, incident: &Incident, now: WallTime) -> String {
    let with =
        |text: String, detail: &str| if detail.is_empty() { text } else { format!("{text}: {detail}") };
    let lost = || incident.servers.iter().filter(|(_, absence)| absence.lost.is_some());
    let lost_names = list(lost().map(|(server, _)| server));
    match &incident.cause {
        Cause::ServerLost { .. } if lost().all(|(_, absence)| absence.lost == absence.back) => {
            sentence!(wording, "{lost_names} restarted without a shutdown", lost_names)
        }
        Cause::ServerLost { .. } => sentence!(wording, "{lost_names} stopped responding", lost_names),
        Cause::QuorumLost => {
            let reported = || incident.servers.iter().filter(|(_, absence)| absence.gap.is_some());
            let Some(length) = reported().map(|(_, absence)| length_of(absence, now)).min() else {
                // A forced recovery declares the servers lost in the change that opens its incident.
                let is_forced = incident.since == incident.opened
                    && lost().any(|(_, it)| it.lost == Some(incident.opened));
                return match is_forced {
                    true => sentence!(
                        wording,
                        "the quorum was lost, and an operator recovered the cluster by force"
                    ),
                    false => sentence!(wording, "{lost_names} stopped responding", lost_names),
                };
            };
            let length = span_in(wording, length);
            if lost_names.is_empty() {
                sentence!(
                    wording,
                    "{servers} had no quorum for {length}",
                    servers = list(reported().map(|(server, _)| server)),
                    length
                )
            } else {
                sentence!(
                    wording,
                    "the quorum was lost for {length}; {lost_names} stopped responding",
                    length,
                    lost_names
                )
            }
        }
        Cause::ResourceFailed { resource, server, detail, .. } => {
            with(sentence!(wording, "resource {resource} failed on {server}", resource, server), detail)
        }
        Cause::CheckFailed { monitor, server, detail, .. } => {
            with(sentence!(wording, "monitor {monitor} failed on {server}", monitor, server), detail)
        }
        Cause::RuleUnmet { group, server, unmet } => {
            let config = state.groups.get(group).and_then(|entry| entry.config.as_ref());
            let mut followed = config.iter().flat_map(|config| &config.value.rules.healthy);
            match followed.any(|monitor| unmet.starts_with(&format!("`{monitor}` "))) {
                true => sentence!(
                    wording,
                    "{group} left {server}, because it prefers {unmet}",
                    group,
                    server,
                    unmet
                ),
                false => sentence!(
                    wording,
                    "{group} left {server}, because it requires {unmet}",
                    group,
                    server,
                    unmet
                ),
            }
        }
        Cause::Many => sentence!(wording, "more groups failed than there may be open incidents"),
    }
}

fn did(wording: Wording, state: &State, incident: &Incident) -> Vec<String> {
    let mut did = Vec::new();
    for (server, absence) in &incident.servers {
        match absence.lost {
            Some(lost) if absence.back != Some(lost) => {
                did.push(sentence!(
                    wording,
                    "declared {server} lost after {length}",
                    server,
                    length = span_in(wording, between(absence.since, lost))
                ));
            }
            None if absence.gap.is_none() => {
                did.push(sentence!(wording, "took {server} down as the final action", server))
            }
            None if incident.affected > 0 => {
                did.push(sentence!(wording, "isolated {server} until it had a lease again", server))
            }
            _ => {}
        }
        let fencing = state.servers.get(server).and_then(|entry| entry.fencing.as_ref());
        if fencing.is_some_and(|item| {
            matches!(item.value.state, FencingState::Confirmed { .. })
                && item.at >= absence.since
                && absence.back.is_none_or(|back| item.at <= back)
        }) {
            did.push(sentence!(wording, "fenced {server}", server));
        }
    }
    match incident.restarts {
        0 => {}
        1 => did.push(sentence!(wording, "restarted a resource once")),
        count => did.push(sentence!(wording, "restarted resources {count} times", count)),
    }
    did.extend(failovers(wording, state, incident));
    did
}

/// The failovers that have ended, and those that have not.
fn failovers(wording: Wording, state: &State, incident: &Incident) -> impl Iterator<Item = String> {
    let is_under_way = |outage: &&Outage| {
        outage.until.is_none()
            && outage.assigned.as_ref().is_some_and(|to| outage.from.as_ref() != Some(&to.server))
    };
    let under_way = state.incidents.outages_of(incident.id).filter(is_under_way).count();
    let moved =
        incident.last.as_ref().filter(|last| last.is_failover()).and_then(|last| last.online.as_ref());
    let ended = match ((incident.failovers as usize).saturating_sub(under_way), moved, &incident.groups[..]) {
        (0, ..) => None,
        (1, Some(online), [group]) => {
            Some(sentence!(wording, "failed {group} over to {server}", group, server = online.server))
        }
        (1, ..) => Some(sentence!(wording, "carried out 1 failover")),
        (count, ..) => Some(sentence!(wording, "carried out {count} failovers", count)),
    };
    ended.into_iter().chain(match under_way {
        0 => None,
        1 => Some(sentence!(wording, "began 1 failover, which has not finished")),
        count => Some(sentence!(wording, "began {count} failovers, which have not finished", count)),
    })
}

fn next(
    wording: Wording,
    state: &State,
    incident: &Incident,
    down: Option<&Outage>,
    missing: Option<&GroupName>,
) -> String {
    match (down, away(incident).next()) {
        (Some(outage), _) => next_for_group(wording, state, incident, &outage.group),
        (None, Some(server)) => next_for_server(wording, state, server),
        (None, None) => missing.map_or_else(
            || sentence!(wording, "nothing"),
            |group| next_for_group(wording, state, incident, group),
        ),
    }
}

/// A server that is down can always be replaced, but not always removed.
fn next_for_server(wording: Wording, state: &State, server: &ServerName) -> String {
    // A forced recovery has left it behind. With its old registry, it could run services twice.
    let is_left_behind = state.presence(server).is_none();
    match (is_left_behind, is_removable(state, server)) {
        (true, true) => sentence!(
            wording,
            "keep {server} off until its data directory is erased, then join it again; \
             or run `tasuki server remove {server}`",
            server
        ),
        (true, false) => sentence!(
            wording,
            "keep {server} off until its data directory is erased, then join it again with \
             `tasuki server replace {server}`",
            server
        ),
        (false, true) => sentence!(
            wording,
            "start {server} again; if it is lost for good, run `tasuki server remove {server}`",
            server
        ),
        (false, false) => sentence!(
            wording,
            "start {server} again; if it is lost for good, run `tasuki server replace {server}` to let a new \
             machine take its place",
            server
        ),
    }
}

fn next_for_group(wording: Wording, state: &State, incident: &Incident, group: &GroupName) -> String {
    let explain = || {
        sentence!(
            wording,
            "{group} starts when a server can take it; `tasuki explain {group}` says what it waits for",
            group
        )
    };
    let Some(entry) = state.groups.get(group) else { return explain() };
    let ownership = &entry.ownership.value;
    if let Some(owner) = ownership.owner.as_ref().filter(|owner| state.incidents.is_away(owner)) {
        let fencing = state.servers.get(owner).and_then(|entry| entry.fencing.as_ref());
        return match fencing.map(|item| &item.value.state) {
            Some(FencingState::Failed) => {
                sentence!(
                    wording,
                    "{owner} could not be fenced: make sure that it is off, then run `tasuki fence confirm {owner} --yes`",
                    owner
                )
            }
            Some(FencingState::Requested) => {
                sentence!(wording, "{group} fails over once {owner} is fenced", group, owner)
            }
            _ if incident.cause.is_of_servers() => {
                match waits(state, owner).remove(group).and_then(|wait| wait.obstacle) {
                    Some(obstacle) => sentence!(
                        wording,
                        "{group} waits for {owner}, because {obstacle}",
                        group,
                        owner,
                        obstacle = obstacle.worded(wording)
                    ),
                    None => sentence!(
                        wording,
                        "{group} waits for {owner} until its failover delay ends",
                        group,
                        owner
                    ),
                }
            }
            _ => explain(),
        };
    }
    if let Some(server) = ownership.retained_on() {
        return sentence!(wording, "{group} runs only on {server}, and waits for it", group, server);
    }
    if state.in_maintenance(group) {
        return sentence!(wording, "{group} is in maintenance, and is not recovered until that ends", group);
    }
    if state.cluster_mode() != ClusterMode::Running {
        return sentence!(
            wording,
            "the cluster is suspended or shutting down, so {group} is not recovered",
            group
        );
    }
    // `tasuki group start` refuses a disabled group.
    if entry.config.as_ref().is_some_and(|config| !config.value.enabled) {
        return sentence!(
            wording,
            "{group} is disabled, and does not start until the configuration enables it",
            group
        );
    }
    let Some(owner) = &ownership.owner else {
        let is_manual =
            entry.config.as_ref().is_some_and(|config| config.value.failover == Automatic::Manual);
        let fails_over =
            ownership.vacated.as_ref().is_some_and(|vacate| vacate.event == StartEvent::Failover);
        return match is_manual && fails_over {
            true => sentence!(
                wording,
                "the failover of {group} is manual: run `tasuki group start {group}`",
                group
            ),
            false => explain(),
        };
    };
    let report =
        entry.report.as_ref().map(|report| &report.value).filter(|report| report.epoch == ownership.epoch);
    match report.and_then(|report| report.failed.as_ref()) {
        Some(failed) if failed.kind == FailureKind::Stop => {
            sentence!(
                wording,
                "{owner} keeps trying to stop {resource}; {group} cannot start elsewhere before that",
                owner,
                resource = failed.resource,
                group
            )
        }
        _ if ownership.release.is_some() => {
            sentence!(wording, "{group} is stopping on {owner}, to start again", group, owner)
        }
        Some(failed) if matches!(failed.kind, FailureKind::Start | FailureKind::Ended) => {
            sentence!(
                wording,
                "the cluster keeps retrying, with growing pauses; `tasuki resource log {resource}` shows the output",
                resource = failed.resource
            )
        }
        Some(_) => sentence!(
            wording,
            "unless it can fail over, {group} stays failed: fix the cause, then run `tasuki group start {group}`",
            group
        ),
        None if is_serving(entry) => {
            sentence!(
                wording,
                "{group} runs on {owner}, but does not serve; `tasuki check` says why",
                group,
                owner
            )
        }
        None if lacks_servers(state, group) => sentence!(
            wording,
            "{group} starts when a server with its replica is back, or when you lower min_replicas (TSK-1873)",
            group
        ),
        None => sentence!(wording, "{group} is starting on {owner}", group, owner),
    }
}
