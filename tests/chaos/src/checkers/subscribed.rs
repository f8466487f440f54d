//! A logical subscriber has every acknowledged row, unless Tasuki reports that its slot is lost. It never has a row that
//! the final primary lacks.

use std::collections::BTreeSet;

use super::{Checker, Exception, Finding};
use crate::history::{Entry, Event, History, alerts};

pub(super) const CHECKER: Checker = Checker { name: "subscribed", check, exceptions: &[REPORTED] };

const REPORTED: Exception = Exception {
    page: "errors/TSK-1972.md",
    sentence: "The slot's consumer cannot get the changes that it had not yet read.",
};

fn check(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, entry) in history.entries.iter().enumerate() {
        let Event::SubscriberRows { group, began, numbers } = &entry.event else { continue };
        let (before, after) = history.entries.split_at(index);
        let received: BTreeSet<u64> = numbers.iter().copied().collect();
        let finding = |kind, verb: &str, rows: BTreeSet<u64>, which: &str| {
            let (count, first, last) = (rows.len(), rows.first()?, rows.last()?);
            let text =
                format!("the subscriber of {group} {verb} {count} rows that {which}, {first} to {last}");
            Some(Finding::new(kind, entry.at, group, text))
        };

        let acknowledged = before.iter().filter(|it| it.at < *began).filter_map(|it| match &it.event {
            Event::Request { group: of, number, error: None, .. } if of == group => Some(*number),
            _ => None,
        });
        let missing = finding(
            "rows-missing",
            "lacks",
            &acknowledged.collect::<BTreeSet<_>>() - &received,
            "were acknowledged",
        );
        findings.extend(missing.map(|it| it.allow(REPORTED, is_slot_lost(before))));

        let on_primary = after.iter().rev().find_map(|it| match &it.event {
            Event::Rows { group: of, numbers, .. } if of == group => Some(numbers.iter().copied().collect()),
            _ => None,
        });
        let extra = on_primary.map(|stored: BTreeSet<u64>| &received - &stored).unwrap_or_default();
        findings.extend(finding("rows-extra", "has", extra, "the final primary lacks"));
    }
    findings
}

/// Whether the alert `slot-lost` is active after these entries.
pub(crate) fn is_slot_lost(entries: &[Entry]) -> bool {
    let latest = alerts(entries).filter(|alert| alert.kind == "slot-lost").max_by_key(|alert| alert.at);
    latest.is_some_and(|alert| !alert.over)
}

/// Says which of the two permitted outcomes a run had. `None` if it had neither, or no subscriber.
pub(crate) fn outcome(history: &History) -> Option<String> {
    let rows = history.rounds().last()?.entries.iter().rev().find_map(|entry| match &entry.event {
        Event::SubscriberRows { numbers, .. } => Some(numbers.len()),
        _ => None,
    })?;
    let round_of_loss = |it: &Finding| it.allowed_by.and(history.round_at(it.at)).map(|round| round.number);
    let losses: Vec<usize> = check(history).iter().map(round_of_loss).collect::<Option<_>>()?;
    Some(match losses[..] {
        [] => format!("the slot was never lost, and the subscriber has every acknowledged row ({rows} rows)"),
        _ => format!(
            "Tasuki reported the loss of the slot in the rounds {losses:?}, and the subscriber copied the table again"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};
    use crate::history::Alert;

    /// Rows 1 to 3 are acknowledged, and row 4 is not. `alerts` has the `over` of each alert `slot-lost`.
    fn run(subscriber: &[u64], primary: &[u64], alerts: &[bool]) -> Example {
        let (mut example, group) = (Example::new(), || "web".to_owned());
        example.requests(300, true).requests(400, false).round(&[]);
        for (at, &over) in (0..).zip(alerts) {
            example.event(Event::Alert(Alert { at, kind: "slot-lost".to_owned(), over, ..Alert::default() }));
        }
        example.event(Event::SubscriberRows { group: group(), began: 1_000, numbers: subscriber.into() });
        example.event(Event::Rows { group: group(), began: 1_000, numbers: primary.into() });
        example
    }

    #[test]
    fn rows_may_be_missing_only_while_the_loss_of_the_slot_is_reported() {
        let with = |subscriber, alerts| run(subscriber, &[1, 2, 3, 4], alerts).violations(&CHECKER);
        assert_eq!(with(&[1, 2, 3], &[]), [""; 0]);
        assert_eq!(with(&[1, 3, 4], &[]), ["rows-missing"]);
        assert_eq!(with(&[1], &[false]), [""; 0]);
        assert_eq!(with(&[1], &[false, true]), ["rows-missing"]);
    }

    #[test]
    fn a_lost_slot_excuses_no_row_that_the_primary_lacks() {
        for alerts in [&[][..], &[false]] {
            assert_eq!(run(&[1, 2, 3, 4], &[1, 2, 3], alerts).violations(&CHECKER), ["rows-extra"]);
        }
    }

    #[test]
    fn the_outcome_tells_a_complete_subscriber_from_a_reported_loss() {
        let of = |subscriber, alerts| outcome(&run(subscriber, &[1, 2, 3], alerts).finish());
        assert!(of(&[1, 2, 3], &[]).is_some_and(|it| it.contains("every acknowledged row (3 rows)")));
        assert!(of(&[1], &[false]).is_some_and(|it| it.contains("loss of the slot in the rounds [1]")));
        assert_eq!(of(&[1], &[]), None);
    }
}
