//! One outage sends one page and one resolution, in time, and no resolution while its clients still fail. No page is
//! left open at the end.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checker, Exception, Finding, seconds, truthful::PLANNED};
use crate::history::{Alert, Event, History, Impact, Incident, Message, Millis, Round, messages, reports};

pub(super) const CHECKER: Checker =
    Checker { name: "truthful", check, exceptions: &[RETRIED, SUBSTITUTE, REPEATED, FLAPS, PLANNED] };

pub(super) const RETRIED: Exception = Exception {
    page: "observe/notifications.md",
    sentence: "**A failed delivery is retried** at least every five minutes",
};
pub(super) const SUBSTITUTE: Exception = Exception {
    page: "observe/notifications.md",
    sentence: "**If the leader cannot deliver a message, another server sends it.** That server first waits 45 s, \
               plus 5 s for each server that comes before it in alphabetical order.",
};
const REPEATED: Exception = Exception {
    page: "observe/notifications.md",
    sentence: "If the leader changes, the new leader continues after the last message that was recorded as sent. So \
               a message that was sent but not yet recorded may arrive twice, with the same `id`",
};
const FLAPS: Exception = Exception {
    page: "observe/notifications.md",
    sentence: "once the incident has stayed resolved for 10 s. If the fault keeps recurring, that wait grows to at \
               most 5 minutes.",
};

/// A message is due after 10 s. The rest is for an election, and a retry.
pub(super) const DUE: Millis = 25_000;
/// What that sentence adds for the last of three servers.
const SUBSTITUTE_DELAY: Millis = 55_000;
/// A server that has paged without quorum resolves its page 30 s after it has a lease again.
const LAST_RESOLUTION: Millis = 30_000 + DUE;
/// Clients must have failed for this long on both sides of a resolution.
pub(super) const MARGIN: Millis = 4_000;

/// An incident as last reported, with the times at which it was first seen at all and in that state.
struct Tracked<'a> {
    opened: Millis,
    changed: Millis,
    incident: &'a Incident,
}

fn check(history: &History) -> Vec<Finding> {
    let incidents = track(history);
    let all: Vec<(Millis, &Message)> = messages(&history.entries).collect();
    let mut findings = late_messages(history, &incidents, &all);
    let mut paged: BTreeMap<&str, &Message> = BTreeMap::new();
    for (at, message) in &all {
        let Some(tracked) = message.incident.and_then(|id| incidents.get(&id)) else { continue };
        if message.status == "resolved" {
            paged.remove(message.key.as_str());
            findings.extend(early_resolution(history, *at, message, tracked.incident));
        } else if let Some(earlier) = message.first.then(|| paged.insert(&message.key, message)).flatten() {
            let text = format!("a second page for {}: {}", message.key, message.subject);
            findings
                .push(Finding::new("paged-twice", *at, "", text).allow(REPEATED, earlier.id == message.id));
        }
    }
    findings.extend(split_outages(history, &incidents));
    findings
        .extend(open_pages(history).into_iter().filter(|page| page.at + LAST_RESOLUTION <= history.end()));
    findings
}

/// Whether the run must go on, because a page is open and still has time for its resolution.
pub(crate) fn awaits_resolution(history: &History) -> bool {
    open_pages(history)
        .iter()
        .any(|page| page.allowed_by.is_none() && history.end() < page.at + LAST_RESOLUTION)
}

/// The pages without a resolution, each with the time at which the last round recovered.
fn open_pages(history: &History) -> Vec<Finding> {
    let Some(recovered) = history.rounds().last().and_then(Round::recovered_at) else { return vec![] };
    let mut open: BTreeMap<&str, &Message> = BTreeMap::new();
    for (_, message) in messages(&history.entries) {
        open.retain(|_, page| !resolves(message, page));
        if message.status == "open" {
            open.insert(&message.key, message);
        }
    }
    let incidents = track(history);
    let finding = |page: &Message| {
        // The page of a server without quorum has the number 0, and is resolved with the leader's incident.
        let mut own = incidents.iter().filter(|(id, _)| [Some(0), Some(**id)].contains(&page.incident));
        let text = format!("the cluster has recovered, but {} is still open: {}", page.key, page.subject);
        Finding::new("left-open", recovered, &page.key, text)
            .allow(RETRIED, may_be_delayed(history, recovered))
            .allow(FLAPS, own.any(|(_, tracked)| tracked.incident.reopened > 0))
    };
    open.into_values().map(finding).collect()
}

/// The resolution of a single alert has another key if it shares a message with further alerts.
fn resolves(message: &Message, page: &Message) -> bool {
    let is_over = |raised: &Alert| {
        message.alerts.iter().any(|it| it.over && (&it.kind, &it.object) == (&raised.kind, &raised.object))
    };
    message.status == "resolved" && message.key == page.key
        || page.incident.is_none() && page.alerts.iter().any(is_over)
}

fn track(history: &History) -> BTreeMap<u64, Tracked<'_>> {
    let mut all: BTreeMap<u64, Tracked<'_>> = BTreeMap::new();
    for (at, report) in reports(&history.entries).filter(|(_, report)| report.confirmed) {
        for incident in report.incidents.iter().filter(|incident| incident.id != 0) {
            let tracked = all.entry(incident.id).or_insert(Tracked { opened: at, changed: at, incident });
            if (&tracked.incident.status, tracked.incident.reopened) != (&incident.status, incident.reopened)
            {
                tracked.changed = at;
            }
            tracked.incident = incident;
        }
    }
    all
}

fn late_messages(
    history: &History,
    incidents: &BTreeMap<u64, Tracked<'_>>,
    all: &[(Millis, &Message)],
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (id, Tracked { opened, changed, incident }) in incidents {
        let about = || all.iter().filter(|(_, message)| message.incident == Some(*id));
        let (kind, since) = if !about().any(|(at, _)| *at <= opened + DUE) {
            ("not-paged", *opened)
        } else if !incident.is_open()
            && about().next_back().is_some_and(|(_, last)| last.status != "resolved")
        {
            ("not-resolved", *changed)
        } else {
            continue;
        };
        if since + DUE > history.end() {
            continue;
        }
        let is_sent_by = |limit| limit > history.end() || about().any(|(at, _)| (since..=limit).contains(at));
        let text = format!("no message for {} about incident {id}: {}", seconds(DUE), incident.text);
        findings.push(
            Finding::new(kind, since, "", text)
                .allow(RETRIED, may_be_delayed(history, since))
                .allow(
                    SUBSTITUTE,
                    has_pulled_cable(history, since) && is_sent_by(since + DUE + SUBSTITUTE_DELAY),
                )
                .allow(FLAPS, incident.reopened > 0),
        );
    }
    findings
}

/// Whether a fault can have held up a message that became necessary at `since`.
pub(super) fn may_be_delayed(history: &History, since: Millis) -> bool {
    history.rounds().take_while(|round| round.span().start < since + DUE).any(|round| {
        let mut servers = history.layout.servers.iter();
        let has_no_sender =
            since < round.span().end && servers.all(|it| round.has(&Impact::Lost(it.clone())));
        // A delivery that failed earlier is retried with back-off, and holds up this one.
        has_no_sender
            || round.has(&Impact::ReceiverUnreachable)
            || round.has_double_fault(Millis::MAX)
            || round.host_stalled()
    })
}

/// Whether a server, which may lead, can have lacked the receiver's network when a message became due.
pub(super) fn has_pulled_cable(history: &History, since: Millis) -> bool {
    let rounds =
        history.rounds().filter(|round| round.span().start < since + DUE && since < round.span().end);
    let mut steps = rounds.flat_map(|round| history.steps_of(round));
    steps.any(|step| step.action == "pull-cable" && step.how == "public")
}

/// The resolution of an incident whose outage, which began before it was opened, still lasts.
fn early_resolution(
    history: &History,
    at: Millis,
    message: &Message,
    incident: &Incident,
) -> Option<Finding> {
    let opened = reports(history.until(at))
        .find(|(_, report)| report.incidents.iter().any(|it| it.id == incident.id))?
        .0;
    let mut services =
        history.layout.services.iter().filter(|service| incident.groups.contains(&service.group));
    let still_down = services.find(|service| {
        history.outages(&service.group).iter().any(|outage| outage.start < opened && at + MARGIN < outage.end)
    })?;
    let text =
        format!("clients of {} still fail, but the receiver gets: {}", still_down.group, message.subject);
    let planned = history.round_at(at)?.has(&Impact::Unmanaged(still_down.group.clone()));
    Some(Finding::new("resolved-while-down", at, &still_down.group, text).allow(PLANNED, planned))
}

/// One step opens one incident for a service. The power cut with which a step repairs a failed disk is a second fault.
fn split_outages(history: &History, incidents: &BTreeMap<u64, Tracked<'_>>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for round in history.rounds().filter(|round| round.steps() == 1 && !round.host_stalled()) {
        let span = round.span().start..round.recovered_at().unwrap_or(0);
        for service in &history.layout.services {
            let concerns = |tracked: &&Tracked<'_>| {
                span.contains(&tracked.opened)
                    && tracked.incident.groups.iter().any(|name| service.includes(name))
            };
            let opened: Vec<&Tracked<'_>> = incidents.values().filter(concerns).collect();
            let ids: BTreeSet<u64> = opened.iter().map(|tracked| tracked.incident.id).collect();
            let mut cuts =
                round.entries.iter().filter(|it| matches!(it.event, Event::Power { on: false, .. }));
            let has_second_fault = cuts.any(|cut| {
                opened.iter().any(|it| it.opened < cut.at) && opened.iter().any(|it| it.opened > cut.at)
            });
            if ids.len() > 1 + usize::from(has_second_fault) {
                let text = format!("one fault opened the incidents {ids:?} for {}", service.group);
                findings.push(Finding::new("several-incidents", span.end, &service.group, text));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::{
        super::example::{Example, incident},
        *,
    };

    /// The clients fail from 2 s on. An incident opens at 8 s, and is resolved at 30 s.
    fn with_messages(served_again: Millis, sent: &[(Millis, &str, u64)]) -> Vec<&'static str> {
        let mut example = Example::new();
        example.round(&[Impact::Lost("kiki".to_owned())]).requests(2_000, true);
        for now in (3_000..=70_000).step_by(1_000) {
            example.requests(now, now > served_again);
            if now >= 8_000 {
                example.reports(|report| {
                    report.incidents = vec![incident(if now < 30_000 { "down" } else { "resolved" }, 0)]
                });
            }
            for (_, status, id) in sent.iter().filter(|(at, ..)| *at == now) {
                let (status, first, id) = ((*status).to_owned(), *status == "open", (*id).into());
                example.event(Event::Message(Message {
                    id,
                    status,
                    first,
                    incident: Some(1),
                    ..Message::default()
                }));
            }
        }
        example.violations(&CHECKER)
    }

    #[test]
    fn an_outage_has_one_page_and_one_resolution() {
        let (page, resolution) = ((18_000, "open", 1), (40_000, "resolved", 3));
        assert_eq!(with_messages(30_000, &[page, resolution]), [""; 0]);
        assert_eq!(with_messages(30_000, &[resolution]), ["not-paged"]);
        assert_eq!(with_messages(30_000, &[page]), ["not-resolved"]);
        assert_eq!(with_messages(30_000, &[page, (20_000, "open", 1), resolution]), [""; 0]);
        assert_eq!(with_messages(30_000, &[page, (20_000, "open", 2), resolution]), ["paged-twice"]);
        assert_eq!(with_messages(60_000, &[page, resolution]), ["resolved-while-down"]);
    }

    #[test]
    fn every_page_is_resolved_by_the_end() {
        let message = |status: &str, key: &str, object: &str| {
            let alert = Alert { object: object.to_owned(), over: status != "open", ..Alert::default() };
            let (status, key) = (status.to_owned(), key.to_owned());
            Event::Message(Message { status, key, alerts: vec![alert], ..Message::default() })
        };
        // The verdict, and whether the run must go on.
        let after = |recovered, last: Event, end| {
            let mut example = Example::new();
            example.round(&[]).event(message("open", "space", "monitor/space"));
            example.event(Event::RoundEnded { recovered }).event(last).requests(end, true);
            (example.violations(&CHECKER), awaits_resolution(&example.finish()))
        };
        let other = || message("resolved", "ping", "monitor/ping");
        assert_eq!(after(true, other(), 60_000), (vec!["left-open"], false));
        assert_eq!(after(true, other(), 20_000), (vec![], true));
        assert_eq!(after(false, other(), 60_000), (vec![], false));
        assert_eq!(after(true, message("resolved", "space", ""), 60_000), (vec![], false));
        assert_eq!(after(true, message("event", "several", "monitor/space"), 60_000), (vec![], false));
    }

    #[test]
    fn one_fault_is_one_incident() {
        let mut example = Example::new();
        example.round(&[Impact::Hangs("web".to_owned())]).at(5_000);
        example.reports(|report| {
            report.incidents = vec![incident("resolved", 0), Incident { id: 2, ..incident("resolved", 0) }]
        });
        assert_eq!(
            example.at(6_000).event(Event::RoundEnded { recovered: true }).violations(&CHECKER),
            ["several-incidents"]
        );
    }

    #[test]
    fn a_power_cut_after_the_first_incident_may_open_one_more() {
        let with_cut = |cut_at, later: &[u64]| {
            let mut example = Example::new();
            example.round(&[Impact::Hangs("web".to_owned())]);
            for (at, ids) in [(3_000, &[1][..]), (5_000, later)] {
                if cut_at == at - 1_000 {
                    example.at(cut_at).event(Event::Power { machine: "kiki".to_owned(), on: false });
                }
                example.at(at).reports(|report| {
                    report.incidents =
                        ids.iter().map(|id| Incident { id: *id, ..incident("resolved", 0) }).collect();
                });
            }
            example.at(6_000).event(Event::RoundEnded { recovered: true }).violations(&CHECKER)
        };
        assert_eq!(with_cut(4_000, &[1, 2]), [""; 0]);
        assert_eq!(with_cut(2_000, &[1, 2]), ["several-incidents"]);
        assert_eq!(with_cut(4_000, &[1, 2, 3]), ["several-incidents"]);
    }
}
