//! An incident fires in Alertmanager for as long as the webhook knows it as open, and no longer.

use std::{collections::BTreeSet, ops::Range};

use super::{
    Checker, Finding,
    paging::{DUE, MARGIN, RETRIED, SUBSTITUTE, has_pulled_cable, may_be_delayed},
    seconds,
};
use crate::history::{ALERTMANAGER, Event, History, Millis, messages};

pub const CHECKER: Checker = Checker { name: "truthful", check, exceptions: &[RETRIED, SUBSTITUTE] };

fn check(history: &History) -> Vec<Finding> {
    let samples = samples(history);
    let all: Vec<_> = messages(&history.entries).filter(|(_, message)| message.incident.is_some()).collect();
    let mut findings = Vec::new();
    for (at, message) in &all {
        let next = all.iter().find(|(later, other)| later > at && other.key == message.key);
        let known: Range<Millis> = *at..next.map_or(history.end(), |(later, _)| *later);
        // Alertmanager may get the next message before the webhook does.
        let due = known.start + DUE;
        let sample =
            samples.iter().rfind(|(sampled, _)| *sampled <= due).filter(|_| due + MARGIN < known.end);
        let Some((_, firing)) = sample else { continue };
        let (kind, claim) = match (message.status == "resolved", firing.contains(&message.key)) {
            (true, true) => ("still-firing", "still fires"),
            (false, false) => ("not-firing", "does not fire"),
            _ => continue,
        };
        let text = format!("{} {claim} {} after the message: {}", message.key, seconds(DUE), message.subject);
        findings.push(
            Finding::new(kind, *at, "", text)
                .allow(RETRIED, may_be_delayed(history, *at))
                .allow(SUBSTITUTE, has_pulled_cable(history, *at)),
        );
    }
    findings
}

/// The keys that fire, from each time on.
fn samples(history: &History) -> Vec<(Millis, BTreeSet<String>)> {
    let keys = |text: &str| {
        let alerts: Vec<serde_json::Value> = serde_json::from_str(text).unwrap_or_default();
        alerts.iter().filter_map(|alert| Some(alert["labels"]["key"].as_str()?.to_owned())).collect()
    };
    let samples = history.entries.iter().filter_map(|entry| match &entry.event {
        Event::Output { machine, text, .. } if machine == ALERTMANAGER => Some((entry.at, keys(text))),
        _ => None,
    });
    samples.collect()
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};
    use crate::history::Message;

    /// The webhook gets a page at 10 s, and its resolution at 50 s.
    fn firing_during(span: &Range<Millis>) -> Vec<&'static str> {
        let mut example = Example::new();
        example.round(&[]);
        for now in (2_000..=90_000).step_by(1_000) {
            example.at(now);
            if let Some((_, status)) = [(10_000, "open"), (50_000, "resolved")].iter().find(|it| it.0 == now)
            {
                let (key, status) = ("web/1".to_owned(), (*status).to_owned());
                example.event(Event::Message(Message {
                    key,
                    status,
                    incident: Some(1),
                    ..Message::default()
                }));
            }
            let text =
                if span.contains(&now) { r#"[{"labels": {"key": "web/1"}}]"# } else { "[]" }.to_owned();
            let (machine, source) = (ALERTMANAGER.to_owned(), String::new());
            example.event(Event::Output { machine, source, succeeded: true, text });
        }
        example.violations(&CHECKER)
    }

    #[test]
    fn an_incident_fires_from_its_page_to_its_resolution() {
        assert_eq!(firing_during(&(12_000..52_000)), [""; 0]);
        assert_eq!(firing_during(&(0..0)), ["not-firing"]);
        assert_eq!(firing_during(&(12_000..90_000)), ["still-firing"]);
    }
}
