//! No planted secret appears in anything that Tasuki shows or sends.

use super::{Checker, Finding};
use crate::history::{Event, History};

pub const CHECKER: Checker = Checker { name: "discreet", check, exceptions: &[] };

fn check(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    for entry in &history.entries {
        let (kind, texts): (_, Vec<&str>) = match &entry.event {
            Event::Output { text, .. } => ("secret-shown", vec![text]),
            Event::Message(message) => ("secret-sent", vec![&message.body]),
            Event::Report(report) => {
                let reasons = report.groups.iter().map(|group| group.reason.as_str());
                let incidents = report.incidents.iter().map(|incident| incident.text.as_str());
                ("secret-shown", reasons.chain(incidents).chain([report.check.1.as_str()]).collect())
            }
            _ => continue,
        };
        for secret in &history.layout.secrets {
            let line = texts.iter().flat_map(|text| text.lines()).find(|line| line.contains(secret));
            // The secret stands in for the group, so that each one has its own finding.
            let found = line
                .map(|line| Finding::new(kind, entry.at, secret, line.trim().chars().take(300).collect()));
            if let Some(finding) = found.filter(|new| {
                !findings.iter().any(|old: &Finding| (old.kind, &old.group) == (new.kind, &new.group))
            }) {
                findings.push(finding);
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};
    use crate::history::Message;

    #[test]
    fn a_secret_is_found_in_a_status_and_in_a_message() {
        let mut example = Example::new();
        assert_eq!(example.reports(|_| ()).violations(&CHECKER), [""; 0]);
        example.reports(|report| report.groups[0].reason = "exit code 1: app:hunter2@db".to_owned());
        example.event(Event::Message(Message {
            body: "{\"text\": \"hunter2\"}".to_owned(),
            ..Message::default()
        }));
        assert_eq!(example.violations(&CHECKER), ["secret-shown", "secret-sent"]);
    }
}
