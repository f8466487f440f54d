//! Condenses the history for people.
//!
//! When a switch fails, every server reports each of its heartbeat paths and each of its groups, and again when the
//! switch is back. Such a burst is shown as one entry. The entry reports only its own changes, so a long outage has one
//! entry for its start and one for its end.

use std::collections::{BTreeMap, BTreeSet};

use tasuki_app::{say, wording};
use tasuki_core::{
    events::{Event, EventLog, match_template},
    internal::verdict::is_web_manager,
    registry::Change,
};

use crate::stored_text;

/// A longer pause between two changes ends a burst.
const PAUSE_MS: u64 = 60_000;
/// The longest burst, so that a link that keeps flapping also has recent entries.
const LONGEST_BURST_MS: u64 = 10 * 60_000;
/// Fewer changes are shown as they are.
const SMALLEST_BURST: usize = 3;
const MAX_NAMED: usize = 3;
/// The sentences of the alert `path-lost` and of its resolution. A server's own alert is stored only as a sentence.
const PATH_SENTENCES: [(&str, bool); 2] = [("{} is not heard on {}", false), ("{} is heard on {}", true)];

/// What a server has lost or regained.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Link {
    Heartbeat { server: String, peer: String, network: String },
    Group { group: String, server: String },
}

/// A change to a link.
struct Report<'a> {
    change: &'a Change,
    link: Link,
    is_up: bool,
}

impl<'a> Report<'a> {
    fn of(change: &'a Change, event: &Event) -> Option<Self> {
        let server = event.field("server")?.to_owned();
        let (link, is_up) = match event.kind() {
            kind @ ("network_missing" | "network_present") => {
                (Link::Group { group: event.field("group")?.to_owned(), server }, kind == "network_present")
            }
            "alert_reported" => {
                let alert = event.field("alert")?;
                let (values, is_up) = PATH_SENTENCES
                    .iter()
                    .find_map(|(template, is_up)| Some((match_template(alert, template)?, *is_up)))?;
                let [peer, network] = values[..] else { return None };
                (Link::Heartbeat { server, peer: peer.to_owned(), network: network.to_owned() }, is_up)
            }
            _ => return None,
        };
        Some(Self { change, link, is_up })
    }
}

/// The changes in the current wording, oldest first, without transitional states. Each burst of changes to links becomes
/// one entry, in the place of its first change.
#[must_use]
pub fn condensed(changes: &[Change], events: &EventLog) -> Vec<Change> {
    let mut bursts: Vec<Vec<Report<'_>>> = Vec::new();
    for report in changes.iter().filter_map(|change| Report::of(change, &events.of_change(change).event)) {
        let is_within = |earlier: Option<&Report<'_>>, limit_ms| {
            earlier.is_some_and(|earlier| report.change.at.0.saturating_sub(earlier.change.at.0) <= limit_ms)
        };
        match bursts.last_mut() {
            Some(burst)
                if is_within(burst.last(), PAUSE_MS) && is_within(burst.first(), LONGEST_BURST_MS) =>
            {
                burst.push(report);
            }
            _ => bursts.push(vec![report]),
        }
    }
    bursts.retain(|burst| burst.len() >= SMALLEST_BURST);
    let summarised: BTreeSet<_> = bursts.iter().flatten().map(|report| report.change.revision).collect();
    let mut entries = without_transitions(changes, events);
    entries.retain(|change| !summarised.contains(&change.revision));
    entries.extend(bursts.iter().filter_map(|burst| summary(burst)));
    entries.sort_by_key(|change| change.revision);
    entries
}

/// The changes in the current wording, without transitional states.
#[must_use]
pub fn without_transitions(changes: &[Change], events: &EventLog) -> Vec<Change> {
    let mut changes = changes.to_vec();
    changes.retain(|change| !events.of_change(change).is_transitional());
    stored_text::changes_in(
        &|english, fields| wording::current().fill_event(english, fields),
        &changes,
        events,
    )
}

fn summary(burst: &[Report<'_>]) -> Option<Change> {
    let (first, last) = (burst.first()?.change, burst.last()?.change);
    // Whether each link was lost at some time, and whether it is up in the end.
    let mut links: BTreeMap<&Link, (bool, bool)> = BTreeMap::new();
    for report in burst {
        let (was_lost, is_up) = links.entry(&report.link).or_default();
        (*was_lost, *is_up) = (*was_lost || !report.is_up, report.is_up);
    }
    let (mut networks, mut lost_paths, mut regained_paths) = (BTreeSet::new(), 0, 0);
    let (mut lost_groups, mut servers, mut regained_groups) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (link, (was_lost, is_up)) in links {
        match link {
            Link::Heartbeat { network, .. } => {
                networks.insert(network.as_str());
                lost_paths += usize::from(was_lost);
                regained_paths += usize::from(is_up);
            }
            Link::Group { group, server } => {
                lost_groups.extend(was_lost.then_some(group.as_str()));
                servers.extend(was_lost.then_some(server.as_str()));
                regained_groups.extend(is_up.then_some(group.as_str()));
            }
        }
    }
    let clauses = [
        (!networks.is_empty()).then(|| {
            say!(
                "heartbeat paths on {networks}: {lost} lost, {back} back",
                networks = some_of(&networks),
                lost = lost_paths,
                back = regained_paths
            )
        }),
        (!lost_groups.is_empty()).then(|| {
            say!(
                "no network for {groups} on {servers}",
                groups = some_of(&lost_groups),
                servers = some_of(&servers)
            )
        }),
        (!regained_groups.is_empty())
            .then(|| say!("network back for {groups}", groups = some_of(&regained_groups))),
    ];
    Some(Change {
        what: clauses.into_iter().flatten().collect::<Vec<_>>().join("; "),
        reason: Some(say!(
            "summary of {count} changes, until {time}",
            count = burst.len(),
            time = super::time_zone::time_text(last.at)
        )),
        ..first.clone()
    })
}

fn some_of(names: &BTreeSet<&str>) -> String {
    let mut names = Vec::from_iter(names.iter().copied());
    names.sort_by_key(|name| is_web_manager(name));
    let count = names.len().saturating_sub(MAX_NAMED);
    names.truncate(MAX_NAMED);
    let first = names.join(", ");
    if count == 0 { first } else { say!("{first} and {count} more", first, count) }
}

#[cfg(test)]
mod tests {
    use tasuki_core::{ids::Revision, registry::Author, time::WallTime};

    use super::*;

    const SERVERS: [&str; 3] = ["kiki", "lala", "mimi"];

    /// What each server reports about each other one.
    fn switch(second: u64, state: &str) -> Vec<(u64, String)> {
        let pairs = SERVERS.into_iter().flat_map(|server| SERVERS.map(|peer| (server, peer)));
        let pairs = pairs.filter(|(server, peer)| server != peer);
        pairs
            .map(|(server, peer)| (second, format!("alert of {server}: {peer} is {state} on public")))
            .collect()
    }

    fn line(second: u64, what: &str) -> Vec<(u64, String)> {
        vec![(second, what.to_owned())]
    }

    fn shown(stored: &[Vec<(u64, String)>]) -> Vec<String> {
        let change = |(revision, (second, what)): (u64, &(u64, String))| Change {
            revision: Revision(revision),
            author: Author::Server("kiki".into()),
            at: WallTime(second * 1000),
            what: what.clone(),
            reason: None,
            keys: Vec::new(),
        };
        let changes: Vec<Change> = (1..).zip(stored.iter().flatten()).map(change).collect();
        condensed(&changes, &EventLog::default()).into_iter().map(|change| change.what).collect()
    }

    #[test]
    fn a_switch_outage_is_one_entry_and_hides_nothing_else() {
        let outage = [
            line(0, "WebManager lacks something on kiki: no carrier"),
            line(0, "db lacks something on kiki: no carrier"),
            switch(2, "not heard"),
            line(3, "stop mail"),
            line(4, "alert of kiki: the backup has failed"),
            line(8, "db lacks nothing on kiki"),
            switch(8, "heard"),
        ];
        let summary = "heartbeat paths on public: 6 lost, 6 back; no network for db, WebManager on kiki; network back for db";
        assert_eq!(shown(&outage), [summary, "stop mail", "alert from kiki: the backup has failed"]);
    }

    #[test]
    fn a_long_outage_has_an_entry_for_its_start_and_one_for_its_end() {
        assert_eq!(
            shown(&[switch(0, "not heard"), switch(3600, "heard")]),
            ["heartbeat paths on public: 6 lost, 0 back", "heartbeat paths on public: 0 lost, 6 back"]
        );
    }

    #[test]
    fn a_path_that_is_lost_again_does_not_count_as_back() {
        let again = line(9, "alert of kiki: lala is not heard on public");
        assert_eq!(
            shown(&[switch(0, "not heard"), switch(8, "heard"), again]),
            ["heartbeat paths on public: 6 lost, 5 back"]
        );
    }

    #[test]
    fn a_link_that_keeps_flapping_gets_new_entries() {
        let flaps: Vec<_> = (0..30)
            .map(|flap| switch(flap * 30, ["not heard", "heard"][usize::from(flap % 2 == 1)]))
            .collect();
        assert_eq!(shown(&flaps).len(), 2);
    }

    #[test]
    fn a_single_path_is_shown_as_it_is() {
        let lost = line(0, "alert of kiki: lala is not heard on public");
        assert_eq!(shown(&[lost]), ["alert from kiki: lala is not heard on public"]);
    }
}
