//! A round of only planned work pages nobody: it raises no warning or error, opens no incident, and sends no message
//! above info.
//!
//! Each of these counts at the time at which Tasuki says that it began. A message that arrives during planned work may
//! be about an earlier fault, and one about planned work may arrive during the next fault.

use std::{collections::BTreeSet, ops::Range};

use super::{Checker, Finding, recovers::JITTER, truthful::SAVED_TIME, undisturbed::STALLED};
use crate::{
    history::{Alert, Event, History, Millis, Round, WallTime, alerts, messages, reports},
    plan::Step,
    workloads::MIXED_VERSIONS,
};

pub const CHECKER: Checker = Checker { name: "quiet", check, exceptions: &[STALLED, JITTER, SAVED_TIME] };

/// Actions, each with some of its variants. An empty list stands for all of them.
type Actions = &'static [(&'static str, &'static [&'static str])];

/// What an operator orders from Tasuki or announces to it.
const PLANNED_WORK: Actions = &[
    ("group-move", &[]),
    ("group-rename", &[]),
    ("group-reset", &[]),
    ("group-restart", &[]),
    ("group-stop", &[]),
    ("instance", &[]),
    ("keys", &[]),
    ("maintenance", &[]),
    ("monitor", &["suspend"]),
    ("postgresql-maintenance", &[]),
    ("postgresql-restart", &["60", "100", "150"]),
    ("push", &[]),
    ("reboot", &[]),
    ("restart-by-hand", &["in-maintenance", "suspended"]),
    ("rolling-upgrade", &[]),
    ("shutdown", &[]),
    ("shutdown-everywhere", &[]),
    ("standby", &[]),
    ("upgrade", &["server"]),
];
/// Planned work that relies on a maintenance or a suspension, which another step could end early.
const WORK_BY_HAND: Actions = &[("postgresql-maintenance", &[]), ("restart-by-hand", &[])];
/// These leave a setting or a slot behind, because of which any later restart or move may fail.
const LASTING_DAMAGE: Actions =
    &[("postgresql-by-hand", &[]), ("postgresql-restart", &["hung-archive"]), ("postgresql-slot", &[])];
/// A round can recover before every check has seen its fault. Tasuki may report that fault for this long after its end.
const AFTERMATH: Millis = 20_000;
/// An outage counts from the last message of the lost server, which may have come this long before the fault.
const LAST_MESSAGE: Millis = 1_000;
/// The outage of a node that has restarted counts from its saved time, which may be this old.
const SAVED_TIME_AGE: Millis = 10_000;

fn check(history: &History) -> Vec<Finding> {
    // The older version pages.
    if history.plan.features.iter().any(|feature| feature == MIXED_VERSIONS) {
        return vec![];
    }
    let stretches = quiet_stretches(history);
    let mut findings = Vec::new();
    let backdated = backdated_incidents(history);
    let mut judge = |kind, since: WallTime, incident: Option<u64>, subject: &str, text: String| {
        let at = history.time_of(since);
        let Some((_, round)) = stretches.iter().find(|(span, _)| span.contains(&at)) else { return };
        let steps: Vec<String> = history.steps_of(*round).iter().map(Step::to_string).collect();
        // The subject stands in for the group, so that each one has its own finding.
        findings.push(
            Finding::new(kind, at, subject, format!("{text}, during {}", steps.join(" and ")))
                .allow(STALLED, round.host_stalled())
                .allow(SAVED_TIME, incident.is_some_and(|id| backdated.contains(&id)))
                .allow(JITTER, subject.starts_with("detect-too-tight ")),
        );
    };
    let subject = |alert: &Alert| format!("{} {}", alert.kind, alert.object);
    let is_alarm = |alert: &&Alert| alert.severity != "info" && !alert.over;
    for alert in alerts(&history.entries).filter(is_alarm) {
        let text = format!("{} {}: {}", alert.severity, alert.kind, alert.text);
        judge("alert-raised", alert.at, None, &subject(alert), text);
    }
    for incident in reports(&history.entries).flat_map(|(_, report)| &report.incidents) {
        let name = format!("incident {}", incident.id);
        judge(
            "incident-opened",
            incident.since,
            Some(incident.id),
            &name,
            format!("{name}: {}", incident.text),
        );
    }
    for (_, message) in messages(&history.entries).filter(|(_, message)| message.severity != "info") {
        let text = || format!("the receiver got the {} {}", message.severity, message.subject);
        if message.incident.is_some() {
            judge("paged", message.since, message.incident, &message.key, text());
        } else {
            for alert in message.alerts.iter().filter(is_alarm) {
                judge("paged", alert.at, None, &subject(alert), text());
            }
        }
    }
    findings
}

/// The incidents that no server showed before a round with a fault, and that are dated just before that round.
fn backdated_incidents(history: &History) -> BTreeSet<u64> {
    let faults = history.rounds().skip(1).filter(|round| !is_planned(history.steps_of(*round), *round));
    let faults: Vec<Millis> = faults.map(|round| round.span().start).collect();
    let (mut seen, mut backdated) = (BTreeSet::new(), BTreeSet::new());
    for (shown, report) in reports(&history.entries) {
        for incident in report.incidents.iter().filter(|incident| seen.insert(incident.id)) {
            let since = history.time_of(incident.since);
            let is_of = |fault: &Millis| (since..shown.min(since + SAVED_TIME_AGE)).contains(fault);
            backdated.extend(faults.iter().any(is_of).then_some(incident.id));
        }
    }
    backdated
}

/// The times in which only planned work can have had an effect, each with its round.
fn quiet_stretches(history: &History) -> Vec<(Range<Millis>, Round<'_>)> {
    let (mut stretches, mut calm_from) = (Vec::<(Range<Millis>, _)>::new(), 0);
    for round in history.rounds().skip(1) {
        let (steps, span) = (history.steps_of(round), round.span());
        if steps.iter().any(|step| is_among(step, LASTING_DAMAGE)) {
            break;
        }
        if is_planned(steps, round) {
            stretches.push((span.start.max(calm_from)..span.end, round));
        } else {
            if let Some((previous, _)) = stretches.last_mut() {
                previous.end = previous.end.min(span.start.saturating_sub(LAST_MESSAGE));
            }
            let healed = round.entries.iter().find(|entry| matches!(entry.event, Event::Healed));
            calm_from = healed.map_or(span.end, |entry| entry.at) + AFTERMATH;
        }
    }
    stretches
}

/// A round begins with a healthy cluster, so a single step has no reason to fail. Overlapping steps have: together they
/// may take the quorum or a group's last server, or make each other's commands fail.
fn is_planned(steps: &[Step], round: Round<'_>) -> bool {
    let may_conflict = || {
        round.has_double_fault(Millis::MAX)
            || steps.iter().any(|step| is_among(step, WORK_BY_HAND))
            || has_failed_command(round)
    };
    !steps.is_empty()
        && steps.iter().all(|step| is_among(step, PLANNED_WORK))
        && (steps.len() == 1 || !may_conflict())
}

fn has_failed_command(round: Round<'_>) -> bool {
    let mut during_steps = round.entries.iter().take_while(|entry| !matches!(entry.event, Event::Healed));
    during_steps.any(|entry| matches!(entry.event, Event::Output { succeeded: false, .. }))
}

fn is_among(step: &Step, actions: Actions) -> bool {
    actions.iter().any(|(action, variants)| {
        *action == step.action && (variants.is_empty() || variants.contains(&step.how.as_str()))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::{
        super::example::{Example, incident},
        *,
    };
    use crate::{
        actions,
        history::{Impact, Incident, Message},
    };

    const MOVE: (&str, &str) = ("group-move", "");
    const REBOOT: (&str, &str) = ("reboot", "plain");
    const FAULT: (&str, &str) = ("power-loss", "");
    const QUIET: [&str; 0] = [];

    fn alert(severity: &str, at: WallTime) -> Alert {
        Alert { at, severity: severity.to_owned(), ..Alert::default() }
    }

    fn warning(at: WallTime) -> Event {
        Event::Alert(alert("warning", at))
    }

    /// Round 1 has `first`, and is healed at 5 s. Round 2 has `second`, from 10 s to 60 s, and records the events at its end.
    fn verdict(first: (&str, &str), second: &[(&str, &str)], events: &[Event]) -> Vec<&'static str> {
        let mut example = Example::new();
        example.at(1_000).round_of(&[first]).at(5_000).event(Event::Healed);
        example.at(9_999).event(Event::RoundEnded { recovered: true }).at(10_000).round_of(second).at(60_000);
        for event in events {
            example.event(event.clone());
        }
        example.violations(&CHECKER)
    }

    #[test]
    fn planned_work_raises_nothing_above_info() {
        let after = |alert| verdict(MOVE, &[REBOOT], &[Event::Alert(alert)]);
        assert_eq!(after(alert("warning", 11_000)), ["alert-raised"]);
        assert_eq!(after(alert("error", 11_000)), ["alert-raised"]);
        assert_eq!(after(alert("info", 11_000)), QUIET);
        assert_eq!(after(Alert { over: true, ..alert("error", 11_000) }), QUIET);
        assert_eq!(after(Alert { kind: "detect-too-tight".to_owned(), ..alert("warning", 11_000) }), QUIET);
    }

    #[test]
    fn planned_work_opens_no_incident() {
        let with_incident = |since| {
            let mut example = Example::new();
            example.at(1_000).round_of(&[MOVE]).at(9_000);
            example.reports(|report| report.incidents = vec![Incident { since, ..incident("resolved", 0) }]);
            example.violations(&CHECKER)
        };
        assert_eq!(with_incident(2_000), ["incident-opened"]);
        assert_eq!(with_incident(500), QUIET);
    }

    #[test]
    fn a_message_counts_when_its_matter_began() {
        let message = |severity: &str, incident, since| {
            let (alerts, severity) = (vec![alert(severity, since)], severity.to_owned());
            [Event::Message(Message { incident, severity, since, alerts, ..Message::default() })]
        };
        for incident in [None, Some(1)] {
            assert_eq!(verdict(MOVE, &[FAULT], &message("error", incident, 2_000)), ["paged"]);
            assert_eq!(verdict(MOVE, &[FAULT], &message("info", incident, 2_000)), QUIET);
            assert_eq!(verdict(FAULT, &[MOVE], &message("error", incident, 2_000)), QUIET);
        }
    }

    #[test]
    fn an_outage_may_be_dated_just_before_the_round_of_its_fault() {
        let page = |since| {
            let (incident, severity) = (Some(1), "error".to_owned());
            [Event::Message(Message { incident, severity, since, ..Message::default() })]
        };
        assert_eq!(verdict(MOVE, &[FAULT], &page(9_900)), QUIET);
        assert_eq!(verdict(MOVE, &[FAULT], &page(8_900)), ["paged"]);
        assert_eq!(verdict(MOVE, &[MOVE], &page(9_900)), ["paged"]);
    }

    #[test]
    fn an_incident_belongs_to_the_next_fault_only_if_it_was_first_shown_after_it() {
        let with_report_at = |shown| {
            let (mut example, opened) =
                (Example::new(), Incident { since: 2_000, ..incident("resolved", 0) });
            example.at(1_000).round_of(&[MOVE]).at(8_000);
            example.reports(|report| {
                report.incidents = Vec::from_iter((shown == 8_000).then(|| opened.clone()))
            });
            example
                .at(9_999)
                .event(Event::RoundEnded { recovered: true })
                .at(10_000)
                .round_of(&[FAULT])
                .at(15_000);
            example.reports(|report| report.incidents = vec![opened.clone()]);
            example.violations(&CHECKER)
        };
        assert_eq!(with_report_at(8_000), ["incident-opened"]);
        assert_eq!(with_report_at(15_000), QUIET);
    }

    #[test]
    fn a_fault_excuses_its_round_and_its_aftermath() {
        assert_eq!(verdict(MOVE, &[MOVE, FAULT], &[warning(40_000)]), QUIET);
        assert_eq!(verdict(MOVE, &[("restart-by-hand", "unannounced")], &[warning(40_000)]), QUIET);
        assert_eq!(verdict(MOVE, &[MOVE], &[Event::HostStalled(5_000), warning(40_000)]), QUIET);
        assert_eq!(verdict(FAULT, &[MOVE], &[warning(24_000)]), QUIET);
        assert_eq!(verdict(FAULT, &[MOVE], &[warning(26_000)]), ["alert-raised"]);
        assert_eq!(verdict(("postgresql-restart", "hung-archive"), &[MOVE], &[warning(40_000)]), QUIET);
    }

    #[test]
    fn overlapping_steps_are_judged_unless_they_conflict() {
        let lost = |step, machine: &str| Event::Impact { step, impact: Impact::Lost(machine.to_owned()) };
        let refused = || Event::Output {
            machine: "kiki".to_owned(),
            source: "tasuki group move web".to_owned(),
            succeeded: false,
            text: String::new(),
        };
        let raised = || warning(11_000);
        assert_eq!(verdict(MOVE, &[REBOOT, MOVE], &[lost(0, "kiki"), raised()]), ["alert-raised"]);
        assert_eq!(verdict(MOVE, &[REBOOT, REBOOT], &[lost(0, "kiki"), lost(1, "lala"), raised()]), QUIET);
        assert_eq!(verdict(MOVE, &[("restart-by-hand", "suspended"), MOVE], &[raised()]), QUIET);
        assert_eq!(verdict(MOVE, &[REBOOT, MOVE], &[refused(), raised()]), QUIET);
        assert_eq!(verdict(MOVE, &[MOVE], &[refused(), raised()]), ["alert-raised"]);
    }

    #[test]
    fn the_listed_actions_and_variants_exist() {
        for (name, variants) in [PLANNED_WORK, WORK_BY_HAND, LASTING_DAMAGE].concat() {
            let action = actions::find(name).unwrap();
            assert!(variants.iter().all(|how| action.variants.contains(how)), "{name}");
        }
    }
}
