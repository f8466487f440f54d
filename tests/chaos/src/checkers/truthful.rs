//! At every moment, what Tasuki reports agrees with what its clients experience.

use std::ops::Range;

use super::{Checker, Exception, Finding, seconds};
use crate::{
    history::{Event, History, Impact, Millis, Report, Round, reports},
    layout::{Service, TAKEOVER},
};

pub const CHECKER: Checker = Checker {
    name: "truthful",
    check,
    exceptions: &[PLANNED, UNCHECKED, SAVED_TIME, OWN_RETRIES, RIDE_THROUGH, RETAINED, OPEN_FILES, INJECTED],
};

pub(super) const PLANNED: Exception = Exception {
    page: "observe/incidents.md",
    sentence: "**Planned work opens no incident.** Planned work is a move, a stop, a restart, a standby, a shutdown, \
               an announced pause, a maintenance, a push or a rename.",
};
const UNCHECKED: Exception =
    Exception { page: "services/resources.md", sentence: "Add a [monitor](monitors.md) to detect a hang." };

pub(super) const SAVED_TIME: Exception = Exception {
    page: "observe/incidents.md",
    sentence: "Suppose that all servers were off, or that a server or its node fails and is back before the cluster \
               has declared it lost. The outage then counts from the last time that the server had saved before it \
               failed. A server saves the time every 10 s, so the recorded outage is up to 10 s too long.",
};
const OWN_RETRIES: Exception = Exception {
    page: "observe/incidents.md",
    sentence: "Some checks, such as `tasuki watch-database` and the PostgreSQL agent, retry by themselves before they \
               report a failure. The recorded outage leaves out the time that those retries take.",
};
const RIDE_THROUGH: Exception = Exception {
    page: "observe/incidents.md",
    sentence: "If a server rides through an expiry of its lease, the recorded outage lasts from that expiry until the \
               server resumes its groups. If the cause was a network failure that also cut off clients, those clients \
               fail for longer: from the moment of that failure until TCP has retransmitted their packets.",
};
const RETAINED: Exception = Exception {
    page: "observe/incidents.md",
    sentence: "Suppose that a group [needs no lease](../services/ride-through.md#groups-that-need-no-lease), and its \
               server is lost. The group may still be running there, but it counts as down for as long as the server \
               is lost.",
};
const OPEN_FILES: Exception = Exception {
    page: "observe/incidents.md",
    sentence: "A group counts as down once its disk is unmounted, although its programs may still use their open files.",
};
const INJECTED: Exception = Exception {
    page: "operate/daily-tasks.md",
    sentence: "The injected failure counts like a real failure. It ends when the monitor's target has restarted, or \
               at the latest after one `interval`. If `interval` is shorter than 5 s, that limit is 5 s.",
};

/// For a client's timeout, an election and a busy host.
const SLACK: Millis = 4_000;

fn check(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    for service in &history.layout.services {
        let outages = history.outages(&service.group);
        for round in history.rounds().skip(1) {
            for (at, report) in reports(round.entries) {
                findings.extend(silent_outage(history, round, service, &outages, at, report));
                findings.extend(
                    false_alarm(service, &outages, at, report)
                        .filter(|_| at + SLACK < history.end())
                        .map(|it| it.allow(RETAINED, is_retained(round, service)))
                        .map(|it| it.allow(INJECTED, has_injected_failure(history, round, service)))
                        .map(|it| it.allow(OPEN_FILES, has_action(history, round, &["unmount"]))),
                );
                findings.extend(online_without_power(history, service, at, report));
            }
            findings.extend(wrong_length(history, round, service, &outages));
        }
    }
    findings
}

/// The service keeps running if the monitor's recovery has used up its attempts.
fn has_injected_failure(history: &History, round: Round<'_>, service: &Service) -> bool {
    history
        .steps_of(round)
        .iter()
        .any(|step| step.action == "monitor" && step.how == "fail" && step.group == service.group)
}

fn has_action(history: &History, round: Round<'_>, actions: &[&str]) -> bool {
    history.steps_of(round).iter().any(|step| actions.contains(&step.action.as_str()))
}

/// Whether the service's only server may have lost its lease.
fn is_retained(round: Round<'_>, service: &Service) -> bool {
    let [server] = &service.servers[..] else { return false };
    [Impact::Lost(server.clone()), Impact::Isolated(server.clone()), Impact::Blackout]
        .iter()
        .any(|it| round.has(it))
}

/// Once clients have failed for longer than the checks need, `tasuki check` is not OK and an incident is open.
fn silent_outage(
    history: &History,
    round: Round<'_>,
    service: &Service,
    outages: &[Range<Millis>],
    at: Millis,
    report: &Report,
) -> Option<Finding> {
    let group = &service.group;
    let concerns = |impact: fn(String) -> Impact| {
        [group].into_iter().chain(&service.needs).any(|group| round.has(&impact(group.clone())))
    };
    let needs = service.notices_hang.filter(|_| concerns(Impact::Hangs)).unwrap_or(0).max(TAKEOVER) + SLACK;
    let outage =
        outages.iter().find(|outage| outage.start + needs < report.began && at + SLACK < outage.end)?;
    // The checks need their time again after a fault has ended or a server has booted.
    let is_news = |event: &Event| {
        matches!(event, Event::StepEnded { .. } | Event::Power { .. } | Event::HostStalled(_))
    };
    let mut recent = history.until(at).iter().rev().take_while(|entry| entry.at + needs > report.began);
    if recent.any(|entry| is_news(&entry.event)) {
        return None;
    }
    let (kind, claim) = if report.check.0 == 0 {
        ("check-ok-while-down", format!("says {}", report.check.1))
    } else if report.confirmed && !report.incidents.iter().any(|incident| incident.is_open()) {
        ("no-incident-while-down", format!("has no open incident, and says {}", report.check.1))
    } else {
        return None;
    };
    let text = format!(
        "clients of {group} have failed for {}, and {} {claim}",
        seconds(at - outage.start),
        report.server
    );
    let only_planned = concerns(Impact::Moves) || concerns(Impact::Restarts) && !concerns(Impact::Hangs);
    Some(
        Finding::new(kind, at, group, text)
            .allow(PLANNED, concerns(Impact::Unmanaged) || only_planned && report.check.0 != 0)
            .allow(UNCHECKED, concerns(Impact::Hangs) && service.notices_hang.is_none()),
    )
}

/// While clients are served, no incident says that their service is down.
fn false_alarm(service: &Service, outages: &[Range<Millis>], at: Millis, report: &Report) -> Option<Finding> {
    let served = !outages
        .iter()
        .any(|outage| outage.start < at + SLACK && report.began < outage.end + TAKEOVER + SLACK);
    let is_down = |name: &String| report.groups.iter().any(|group| group.name == *name && !group.online);
    let incident = report.incidents.iter().find(|incident| {
        let mut down = incident.groups.iter().filter(|name| is_down(name)).peekable();
        incident.status == "down" && down.peek().is_some() && down.all(|name| service.includes(name))
    });
    let incident = incident.filter(|_| served && report.confirmed)?;
    let text = format!(
        "clients of {} are served, but incident {} is down: {}",
        service.group, incident.id, incident.text
    );
    Some(Finding::new("down-while-served", at, &service.group, text))
}

/// A group is not online on a server whose lease must have expired.
fn online_without_power(
    history: &History,
    service: &Service,
    at: Millis,
    report: &Report,
) -> Option<Finding> {
    let group =
        report.groups.iter().find(|group| group.name == service.group && group.online && report.confirmed)?;
    let switched = history.until(at).iter().rev().find_map(|entry| match &entry.event {
        Event::Power { machine, on } if *machine == group.server => Some((entry.at, *on)),
        _ => None,
    });
    let (since, _) = switched.filter(|(since, on)| !on && since + TAKEOVER + SLACK < report.began)?;
    let round = history.round_at(at).filter(|round| !round.has_double_fault(at))?;
    let text = format!(
        "{} is shown online on {}, which has been off for {}",
        group.name,
        group.server,
        seconds(at - since)
    );
    let unmanaged = round.has(&Impact::Unmanaged(group.name.clone()));
    Some(Finding::new("online-without-power", at, &group.name, text).allow(PLANNED, unmanaged))
}

/// After one fault, the recorded outage of a service is as long as its clients'.
fn wrong_length(
    history: &History,
    round: Round<'_>,
    service: &Service,
    outages: &[Range<Millis>],
) -> Option<Finding> {
    let (span, group) = (round.span(), &service.group);
    let ended = round.recovered_at()?;
    let is_planned = |(_, impact)| matches!(impact, &Impact::Unmanaged(_) | &Impact::Moves(_));
    if round.steps() != 1 || round.host_stalled() || round.impacts(span.end).any(is_planned) {
        return None;
    }
    // An incident's outage covers all its groups, so only one that concerns this service alone can be compared.
    let incidents_at = |at: Millis| {
        reports(history.until(at)).rfind(|(_, report)| report.confirmed).map(|(_, report)| &report.incidents)
    };
    let (before, after) = (incidents_at(span.start)?, incidents_at(span.end)?);
    let changed: Vec<_> =
        after.iter().filter(|incident| !before.contains(incident) && !incident.groups.is_empty()).collect();
    if changed.is_empty()
        || !changed.iter().flat_map(|incident| &incident.groups).all(|name| service.includes(name))
    {
        return None;
    }
    let earlier =
        |id: u64| before.iter().find(|incident| incident.id == id).map_or(0, |incident| incident.outage);
    let recorded: Millis =
        changed.iter().map(|incident| incident.outage.saturating_sub(earlier(incident.id))).sum();
    let seen: Millis = outages
        .iter()
        .filter(|outage| span.contains(&outage.end))
        .map(|outage| outage.end - outage.start)
        .sum();
    let hangs = round.has(&Impact::Hangs(group.clone()));
    let tolerance = SLACK + service.check_interval.filter(|_| hangs).unwrap_or(0);
    let text = format!(
        "clients of {group} were not served for {}, but incidents record {}",
        seconds(seen),
        seconds(recorded)
    );
    let finding = Finding::new(
        if recorded > seen { "outage-too-long" } else { "outage-too-short" },
        ended,
        group,
        text,
    );
    let rebooted = round.entries.iter().any(|entry| matches!(entry.event, Event::Power { .. }));
    let restarted = rebooted || has_action(history, round, &["kill", "hang"]);
    let lacks_at_most = |limit: Millis| (recorded..recorded + tolerance + limit).contains(&seen);
    let retries = service.notices_hang.filter(|_| hangs && service.check_retries_itself);
    let is_cut_off = service.rides_through && has_action(history, round, &["cut-off"]);
    let finding = finding
        .allow(UNCHECKED, hangs && service.notices_hang.is_none())
        .allow(SAVED_TIME, restarted && (seen..seen + tolerance + 10_000).contains(&recorded))
        .allow(OWN_RETRIES, retries.is_some_and(lacks_at_most))
        .allow(RIDE_THROUGH, is_cut_off && lacks_at_most(TAKEOVER))
        .allow(RETAINED, recorded > seen && !rebooted && is_retained(round, service));
    (recorded.abs_diff(seen) > tolerance).then_some(finding)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::{
        super::example::{Example, incident},
        *,
    };

    /// The clients fail from 2 s to 40 s, and the servers report at that time.
    fn during_an_outage(impacts: &[Impact], at: Millis, edit: impl Fn(&mut Report)) -> Vec<&'static str> {
        let mut example = Example::new();
        example
            .round(impacts)
            .requests(2_000, true)
            .requests(at, false)
            .reports(edit)
            .requests(40_000, false);
        example.violations(&CHECKER)
    }

    #[test]
    fn an_outage_is_reported_once_the_checks_have_had_their_time() {
        assert_eq!(during_an_outage(&[], 8_000, |_| ()), [""; 0]);
        assert_eq!(during_an_outage(&[], 15_000, |_| ()), ["check-ok-while-down"]);
        assert_eq!(during_an_outage(&[], 15_000, |report| report.check.0 = 2), ["no-incident-while-down"]);
        let reported =
            |report: &mut Report| (report.check.0, report.incidents) = (2, vec![incident("down", 0)]);
        assert_eq!(during_an_outage(&[], 15_000, reported), [""; 0]);
        let hang = [Impact::Hangs("web".to_owned())];
        assert_eq!(during_an_outage(&hang, 15_000, |_| ()), [""; 0]);
        assert_eq!(during_an_outage(&hang, 30_000, |_| ()), ["check-ok-while-down"]);
        assert_eq!(during_an_outage(&[Impact::Unmanaged("web".to_owned())], 30_000, |_| ()), [""; 0]);
    }

    #[test]
    fn a_service_that_is_served_is_not_down() {
        let mut example = Example::new();
        example.round(&[]).requests(20_000, true);
        example.reports(|report| {
            (report.groups[0].online, report.incidents) = (false, vec![incident("down", 0)])
        });
        assert_eq!(example.requests(30_000, true).violations(&CHECKER), ["down-while-served"]);
    }

    #[test]
    fn nothing_is_online_on_a_server_without_power() {
        let mut example = Example::new();
        example.round(&[]).event(Event::Power { machine: "kiki".to_owned(), on: false });
        assert_eq!(example.at(8_000).reports(|_| ()).violations(&CHECKER), [""; 0]);
        assert_eq!(example.at(15_000).reports(|_| ()).violations(&CHECKER), ["online-without-power"]);
    }

    #[test]
    fn the_recorded_outage_is_the_clients() {
        let recorded = |outage: Millis| {
            let mut example = Example::new();
            example.reports(|_| ()).round(&[Impact::Lost("kiki".to_owned())]);
            example.requests(2_000, true).requests(10_000, false).requests(13_000, true);
            example.reports(|report| report.incidents = vec![incident("resolved", outage)]);
            example.event(Event::RoundEnded { recovered: true }).violations(&CHECKER)
        };
        assert_eq!(recorded(7_000), [""; 0]);
        assert_eq!(recorded(97), ["outage-too-short"]);
        assert_eq!(recorded(30_000), ["outage-too-long"]);
    }

    #[test]
    fn a_short_record_is_allowed_only_for_the_documented_fault_and_up_to_its_bound() {
        let is_allowed = |action: &str, check_retries_itself, seen: Millis| {
            let mut example = Example::new();
            example.reports(|_| ()).round(&[Impact::Hangs("web".to_owned())]);
            example.requests(2_000, true).requests(2_000 + seen, false).requests(5_000 + seen, true);
            example.reports(|report| report.incidents = vec![incident("resolved", 1_000)]);
            let mut history = example.event(Event::RoundEnded { recovered: true }).finish();
            history.plan = toml::from_str(&format!(
                "workload = 'proxy'\nrounds = [[{{ action = '{action}', group = 'web' }}]]"
            ))
            .unwrap();
            history.layout.services[0].check_retries_itself = check_retries_itself;
            let finding = check(&history).into_iter().find(|finding| finding.kind == "outage-too-short");
            finding.is_some_and(|finding| finding.allowed_by.is_some())
        };
        assert!(is_allowed("cut-off", false, 10_000) && !is_allowed("cut-off", false, 12_000));
        assert!(is_allowed("service-hang", true, 24_000) && !is_allowed("service-hang", true, 26_000));
        assert!(!is_allowed("service-hang", false, 10_000));
    }
}
