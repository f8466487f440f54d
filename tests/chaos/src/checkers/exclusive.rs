//! No two owners act at once: each address, process, health port and primary role is active on one server at most.

use super::{Checker, Exception, Finding};
use crate::{
    history::{Entry, Event, History, Impact, Millis, Sighting, presences},
    layout::Part,
};

pub const CHECKER: Checker =
    Checker { name: "exclusive", check, exceptions: &[PAUSED, UNGUARDED, STAYS_MOUNTED] };

const PAUSED: Exception = Exception {
    page: "guard.md",
    sentence: "A resumed machine may run for the rest of its lease plus the guard's budget, although another server has \
               taken over.",
};
const UNGUARDED: Exception = Exception {
    page: "guard.md",
    sentence: "| the guard is killed, and systemd has not started a new one by lease expiry | a watchdog, or fencing |",
};
const STAYS_MOUNTED: Exception =
    Exception { page: "ride-through.md", sentence: "| `mirror_disk` | stays mounted, and its I/O waits |" };

/// The lease and the guard's budget at `detect = "3500ms"`, the longest that a step sets.
const LEASE_AND_BUDGET: Millis = 3_150;

fn check(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    let samples: Vec<_> = presences(&history.entries).collect();
    for (index, pair) in samples.windows(2).enumerate() {
        // A sample visits one server after the other. Only two in a row prove that both acted at the same time.
        let ((_, first), (at, second)) = (pair[0], pair[1]);
        let until = samples.get(index + 2).map_or(history.end(), |(next, _)| *next);
        let is_active = |seen: &&Sighting| {
            !seen.frozen && !matches!(seen.part, Part::Instance(_)) && first.contains(seen)
        };
        let active: Vec<&Sighting> = second.iter().filter(is_active).collect();
        for (position, one) in active.iter().enumerate() {
            let same = |other: &&&Sighting| (&other.group, &other.part) == (&one.group, &one.part);
            let Some(other) = active[position + 1..].iter().find(same) else { continue };
            let servers = [&one.server, &other.server];
            let text =
                format!("{} of {} is active on {} and {}", one.part, one.group, servers[0], servers[1]);
            let unguarded = |server: &&String| {
                history.round_at(at).is_some_and(|round| round.has(&Impact::Unguarded((*server).clone())))
            };
            findings.push(
                Finding::new("two-owners", at, &one.group, text)
                    .allow(STAYS_MOUNTED, matches!(one.part, Part::Mount(_)))
                    .allow(
                        PAUSED,
                        servers.iter().any(|server| just_resumed(history.until(at), server, until)),
                    )
                    .allow(UNGUARDED, servers.iter().any(unguarded)),
            );
        }
    }
    findings
}

fn just_resumed(entries: &[Entry], server: &str, now: Millis) -> bool {
    let mut recent = entries.iter().rev().take_while(|entry| entry.at + LEASE_AND_BUDGET >= now);
    recent.any(|entry| matches!(&entry.event, Event::Resumed { machine } if machine == server))
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};

    #[test]
    fn two_samples_in_a_row_prove_two_owners_and_one_does_not() {
        let mut example = Example::new();
        example.at(1_000).sample(&["kiki", "lala"], false).at(1_150).process_on(&["lala"]);
        assert_eq!(example.violations(&CHECKER), [""; 0]);
        example.at(2_000).process_on(&["kiki", "lala"]);
        assert_eq!(example.violations(&CHECKER), ["two-owners"]);
    }

    #[test]
    fn frozen_processes_do_not_act() {
        let mut example = Example::new();
        example.at(1_000).sample(&["kiki", "lala"], true).sample(&["kiki", "lala"], true);
        assert_eq!(example.violations(&CHECKER), [""; 0]);
    }

    #[test]
    fn a_resumed_machine_may_act_only_for_its_lease() {
        let overlap_until = |end: Millis| {
            let mut example = Example::new();
            example
                .at(1_000)
                .event(Event::Resumed { machine: "kiki".to_owned() })
                .process_on(&["kiki", "lala"]);
            example.at(end).process_on(&["lala"]).violations(&CHECKER)
        };
        assert_eq!(overlap_until(3_000), [""; 0]);
        assert_eq!(overlap_until(5_000), ["two-owners"]);
    }
}
