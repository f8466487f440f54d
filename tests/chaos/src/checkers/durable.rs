//! Every write that was acknowledged before a read began is in that read.

use std::collections::BTreeSet;

use super::{Checker, Exception, Finding};
use crate::{
    history::{Event, History},
    layout::Protocol,
};

pub const CHECKER: Checker = Checker { name: "durable", check, exceptions: &[ASYNCHRONOUS] };

const ASYNCHRONOUS: Exception = Exception {
    page: "ocf.md",
    sentence: "Redis replicates asynchronously and saves only snapshots by default, so a failover or a restart of its \
               primary can lose acknowledged writes.",
};

fn check(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    for service in &history.layout.services {
        // The acknowledged writes with their times, less those that are known to be lost.
        let mut acknowledged = Vec::new();
        let (mut last_read, mut recovered) = (0, false);
        for entry in &history.entries {
            match &entry.event {
                Event::Request { group, number, error: None, .. } if *group == service.group => {
                    acknowledged.push((entry.at, *number));
                }
                Event::Rows { group, began, numbers } if *group == service.group => {
                    let (stored, total) = (numbers.iter().collect::<BTreeSet<_>>(), acknowledged.len());
                    let lost: Vec<_> = acknowledged
                        .extract_if(.., |(at, number)| *at < *began && !stored.contains(number))
                        .collect();
                    if let (Some((_, first)), Some((_, last))) = (lost.first(), lost.last()) {
                        let text = format!(
                            "{group} lacks {} of {total} acknowledged rows, {first} to {last}",
                            lost.len()
                        );
                        let interrupted = history.outages(group).iter().any(|outage| outage.end > last_read);
                        let allowed = service.protocol == Protocol::Redis && interrupted;
                        findings.push(
                            Finding::new("lost-writes", entry.at, group, text).allow(ASYNCHRONOUS, allowed),
                        );
                    }
                    last_read = *began;
                }
                // The checker `recovers` reports a service that is down.
                Event::Unreadable { group, error } if *group == service.group && recovered => {
                    findings.push(Finding::new(
                        "unreadable",
                        entry.at,
                        group,
                        format!("{group} cannot be read: {error}"),
                    ));
                }
                Event::RoundEnded { recovered: now } => recovered = *now,
                _ => (),
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};

    #[test]
    fn only_writes_that_were_acknowledged_before_the_read_must_be_there() {
        let read = |numbers: Vec<u64>| {
            let mut example = Example::new();
            example.requests(1_200, true).requests(1_300, false).requests(1_500, true);
            example.event(Event::Rows { group: "web".to_owned(), began: 1_350, numbers }).violations(&CHECKER)
        };
        assert_eq!(read((1..=12).collect()), [""; 0]);
        assert_eq!(read((1..=11).collect()), ["lost-writes"]);
    }
}
