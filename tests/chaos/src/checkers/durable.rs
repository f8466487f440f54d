//! Every write that was acknowledged before a read began is in that read.

use std::{collections::BTreeSet, ops::Range};

use super::{Checker, Exception, Finding, LOST_WRITES};
use crate::{
    history::{Event, History, Millis, presences},
    layout::{Part, Protocol},
};

pub const CHECKER: Checker = Checker { name: "durable", check, exceptions: &[ASYNCHRONOUS] };

const ASYNCHRONOUS: Exception = Exception {
    page: "services/ocf.md",
    sentence: "Redis replicates asynchronously and saves only snapshots by default, so a failover, a switchover or a \
               restart of its primary can lose acknowledged writes.",
};

fn check(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    for service in &history.layout.services {
        // The acknowledged writes with their times, less those that are known to be lost.
        let mut acknowledged = Vec::new();
        let mut recovered = false;
        for entry in &history.entries {
            match &entry.event {
                Event::Request { group, number, began, error: None } if *group == service.group => {
                    acknowledged.push((*began..entry.at, *number));
                }
                Event::Rows { group, began, numbers } if *group == service.group => {
                    let (stored, total) = (numbers.iter().collect::<BTreeSet<_>>(), acknowledged.len());
                    let lost: Vec<_> = acknowledged
                        .extract_if(.., |(request, number)| request.end < *began && !stored.contains(number))
                        .collect();
                    if let (Some((_, first)), Some((request, last))) = (lost.first(), lost.last()) {
                        let text = format!(
                            "{group} lacks {} of {total} acknowledged rows, {first} to {last}",
                            lost.len()
                        );
                        let allowed = service.protocol == Protocol::Redis
                            && primary_changed(history, group, request.start..entry.at);
                        findings.push(
                            Finding::new(LOST_WRITES, entry.at, group, text).allow(ASYNCHRONOUS, allowed),
                        );
                    }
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

/// Whether more than one process was the group's primary, from the last one seen before a period until its end.
fn primary_changed(history: &History, group: &str, period: Range<Millis>) -> bool {
    let mut primaries = BTreeSet::new();
    for (at, sightings) in presences(history.until(period.end)).rev() {
        let own =
            sightings.iter().filter(|seen| seen.group == group && matches!(seen.part, Part::Primary { .. }));
        primaries.extend(own.clone().map(|seen| (&seen.server, seen.started)));
        if at <= period.start && own.count() > 0 {
            break;
        }
    }
    primaries.len() > 1
}

#[cfg(test)]
mod tests {
    use super::{
        super::example::{Example, sighting},
        *,
    };
    use crate::history::Sighting;

    #[test]
    fn redis_may_lose_only_writes_from_before_a_change_of_its_primary() {
        // Request 11 fails, and the next primary acknowledges those from 12 on.
        let loses = |protocol, next: (&str, u64), lost: u64| {
            let part = Part::Primary { process: String::new(), standby_file: String::new() };
            let primary = |(server, started)| {
                Event::Presence(vec![Sighting { started, ..sighting(server, part.clone()) }])
            };
            let mut example = Example::with_protocol(protocol);
            example.event(primary(("kiki", 1))).requests(1_000, true).requests(1_100, false);
            example.event(primary(next)).requests(2_000, true);
            let numbers = (1..=20).filter(|number| *number != lost).collect();
            example.event(Event::Rows { group: "web".to_owned(), began: 2_000, numbers }).violations(&CHECKER)
        };
        assert_eq!(loses(Protocol::Redis, ("lala", 1), 10), [""; 0]);
        assert_eq!(loses(Protocol::Redis, ("kiki", 2), 10), [""; 0]);
        assert_eq!(loses(Protocol::Redis, ("kiki", 1), 10), ["lost-writes"]);
        assert_eq!(loses(Protocol::Redis, ("lala", 1), 12), ["lost-writes"]);
        assert_eq!(loses(Protocol::Postgres, ("lala", 1), 10), ["lost-writes"]);
    }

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
