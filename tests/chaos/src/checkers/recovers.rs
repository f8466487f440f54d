//! After the last step of a round has undone its fault, everything runs again without an operator.

use std::collections::{BTreeMap, BTreeSet};

use tasuki_tests::hosts::is_only_jitter;

use super::{Checker, Exception, Finding};
use crate::{
    history::{Event, History, Impact, Millis, Report, reports, requests},
    layout::{Part, Service},
    workloads::MIXED_VERSIONS,
};

pub(super) const CHECKER: Checker =
    Checker { name: "recovers", check, exceptions: &[MANUAL, FINAL, JITTER, MIXED] };

const MANUAL: Exception = Exception {
    page: "configuration.md",
    sentence: "Whether the group moves to another server after a failure: `auto` or `manual`",
};

const FINAL: Exception =
    Exception { page: "services/monitors.md", sentence: "**A monitor's final action is its last step**" };
/// One for a restart, one for a failover, and one for the final action.
const FAULTS_TO_FINAL_ACTION: usize = 3;

/// A warning of `tasuki check` that does not count. A busy host and most faults cause it.
pub(super) const JITTER: Exception = Exception {
    page: "install/timing.md",
    sentence: "`tasuki cluster status` also warns, and suggests a value, when heartbeat jitter",
};
/// Another, until the plan has upgraded every machine.
const MIXED: Exception =
    Exception { page: "errors/TSK-1843.md", sentence: "No action is needed during a rolling upgrade." };
/// Clients must have been served for this long.
const STABLE: Millis = 2_000;
/// An older report is that of a node which no longer answers.
const REPORT_AGE: Millis = 8_000;

fn check(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    for round in history.rounds() {
        for entry in round.entries {
            match &entry.event {
                Event::RoundEnded { recovered: false } => findings.extend(problems(history, entry.at)),
                Event::StartedByOperator(group) => {
                    // An expired lease alone is no failure of the group or of its server.
                    let is_failure = |(_, impact)| matches!(impact, &Impact::Lost(_) | &Impact::Restarts(_));
                    let failed = round.impacts(entry.at).any(is_failure) || round.has_double_fault(entry.at);
                    let is_manual = history.layout.service(group).is_some_and(|it| it.manual_failover);
                    let text = format!("{group} stayed down until an operator started it");
                    findings.push(
                        Finding::new("needed-operator", entry.at, group, text)
                            .allow(MANUAL, is_manual && failed)
                            .allow(FINAL, may_have_reached_final_action(history, group, entry.at)),
                    );
                }
                _ => (),
            }
        }
    }
    findings
}

/// Whether the group's monitor has failed it, after enough faults of its service to use up the recovery.
pub(crate) fn may_have_reached_final_action(history: &History, group: &str, now: Millis) -> bool {
    let Some(monitor) = history.layout.service(group).and_then(|it| it.monitor.as_ref()) else {
        return false;
    };
    let is_fault =
        |impact: &Impact| matches!(impact, Impact::Restarts(it) | Impact::Hangs(it) if it == group);
    let faults = history.rounds().flat_map(|round| {
        let steps = round.impacts(now).filter(|(_, impact)| is_fault(impact));
        steps.map(move |(step, _)| (round.number, step))
    });
    let has_failed = |report: &Report| {
        let mut failed = report.groups.iter().filter(|it| it.name == group && !it.online);
        failed.any(|it| it.reason.contains(&format!("monitor {monitor}:")))
    };
    faults.collect::<BTreeSet<_>>().len() >= FAULTS_TO_FINAL_ACTION
        && reports(history.until(now)).next_back().is_some_and(|(_, report)| has_failed(report))
}

/// What keeps the cluster from being healthy at a time after a round's steps. Symptoms of a service that is down or
/// misplaced are left out.
#[must_use]
pub fn problems(history: &History, now: Millis) -> Vec<Finding> {
    let entries = history.until(now);
    let healed =
        entries.iter().rev().find(|entry| matches!(entry.event, Event::Healed)).map_or(0, |entry| entry.at);
    let mut latest: BTreeMap<&str, &Report> = BTreeMap::new();
    for (_, report) in reports(entries).rev().take_while(|(at, _)| at + REPORT_AGE > now) {
        latest.entry(&report.server).or_insert(report);
    }
    latest.retain(|_, report| report.began >= healed);
    let check = latest.values().next().map_or("no node answers", |report| &report.check.1);

    let mut problems = Vec::new();
    for service in &history.layout.services {
        let group = &service.group;
        let mut recent = requests(entries, group).rev().take_while(|(at, _)| at + STABLE > now).peekable();
        if recent.peek().is_none() || !recent.all(|(_, succeeded)| succeeded) {
            problems.push(Finding::new(
                "not-served",
                now,
                group,
                format!("clients of {group} fail; {check}"),
            ));
        } else if let Some(text) = misplaced(history, service, now) {
            problems.push(Finding::new("misplaced", now, group, format!("{text}; {check}")));
        }
    }
    if problems.is_empty() {
        let unhealthy = history.layout.servers.iter().find_map(|server| match latest.get(server.as_str()) {
            None => Some(format!("the node on {server} does not answer")),
            Some(report) => {
                complaint(report, is_mixed(history, now)).map(|text| format!("{server} says: {text}"))
            }
        });
        problems.extend(unhealthy.map(|text| Finding::new("not-healthy", now, "", text)));
    }
    problems
}

/// Each part must be active on the server with the service's address and on no other, and each instance on all.
fn misplaced(history: &History, service: &Service, now: Millis) -> Option<String> {
    let servers_of = |part: &Part| -> Vec<String> {
        let sightings =
            history.presence_at(now).iter().filter(|seen| seen.group == service.group && seen.part == *part);
        sightings
            .map(|seen| format!("{}{}", seen.server, if seen.frozen { " (frozen)" } else { "" }))
            .collect()
    };
    let holders = history.presence_at(now).iter().filter(|seen| seen.part == Part::Address(service.address));
    let owner: Vec<String> = holders.map(|seen| seen.server.clone()).take(1).collect();
    service.parts.iter().find_map(|part| {
        let expected = if matches!(part, Part::Instance(_)) { &history.layout.servers } else { &owner };
        let found = servers_of(part);
        (found != *expected)
            .then(|| format!("{part} of {} is on {found:?} instead of {expected:?}", service.group))
    })
}

fn is_mixed(history: &History, now: Millis) -> bool {
    let begun = history.round_at(now).map_or(0, |round| round.number);
    let mut steps = history.plan.rounds.iter().take(begun).flatten();
    history.plan.features.iter().any(|it| it == MIXED_VERSIONS)
        && !steps.any(|it| it.action == "rolling-upgrade")
}

fn complaint(report: &Report, is_mixed: bool) -> Option<String> {
    let (code, line) = &report.check;
    let is_expected = line.strip_prefix("WARNING: ").is_some_and(|reasons| {
        let others: Vec<_> =
            reasons.split("; ").filter(|it| !(is_mixed && it.starts_with("TSK-1843"))).collect();
        others.is_empty() || is_only_jitter(&format!("WARNING: {}", others.join("; ")))
    });
    if *code != 0 && !is_expected {
        return Some(line.clone());
    }
    let open = report.incidents.iter().find(|incident| incident.is_open())?;
    Some(format!("incident {} is {}: {}", open.id, open.status, open.text))
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};

    fn after(change: impl Fn(&mut Example)) -> Vec<&'static str> {
        let mut example = Example::new();
        example.round(&[]).event(Event::Healed).requests(4_000, true).reports(|_| ());
        change(&mut example);
        example.event(Event::RoundEnded { recovered: false }).violations(&CHECKER)
    }

    #[test]
    fn an_older_feature_level_is_healthy_only_between_versions() {
        let is_healthy = |more: &str, is_mixed| {
            let check = (1, format!("WARNING: TSK-1843: the registry is at level 16{more}"));
            complaint(&Report { check, ..Report::default() }, is_mixed).is_none()
        };
        assert!(is_healthy("", true) && is_healthy("; detect = 3s is too low; use 5s (TSK-1790)", true));
        assert!(!is_healthy("", false) && !is_healthy("; lala is down", true));
    }

    #[test]
    fn an_operator_is_needed_only_after_a_monitors_final_action() {
        let after_crashes = |count: usize, reason: &str| {
            let mut example = Example::new();
            example.round(&vec![Impact::Restarts("web".to_owned()); count]).reports(|report| {
                (report.groups[0].online, report.groups[0].reason) = (false, reason.to_owned());
            });
            example.event(Event::StartedByOperator("web".to_owned())).violations(&CHECKER)
        };
        assert_eq!(after_crashes(3, "resource app: monitor watch: exit code 1"), [""; 0]);
        assert_eq!(after_crashes(2, "resource app: monitor watch: exit code 1"), ["needed-operator"]);
        assert_eq!(after_crashes(3, "resource app: exit code 1"), ["needed-operator"]);
    }

    #[test]
    fn clients_parts_and_every_server_must_agree_that_all_is_well() {
        assert_eq!(after(|_| ()), [""; 0]);
        assert_eq!(after(|example| _ = example.requests(4_100, false)), ["not-served"]);
        assert_eq!(after(|example| _ = example.process_on(&["kiki", "momo"])), ["misplaced"]);
        assert_eq!(after(|example| _ = example.sample(&["kiki"], true)), ["misplaced"]);
        assert_eq!(after(|example| _ = example.requests(20_000, true)), ["not-healthy"]);
        assert_eq!(after(|example| _ = example.reports(|report| report.check.0 = 1)), ["not-healthy"]);
    }
}
