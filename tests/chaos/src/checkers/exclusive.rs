//! No two owners act at once: each address, process, health port and primary role is active on one server at most.

use std::ops::Range;

use super::{Checker, Exception, Finding, TWO_OWNERS};
use crate::{
    history::{Entry, Event, History, Impact, Millis, Round, Sighting, presences},
    layout::Part,
};

pub const CHECKER: Checker =
    Checker { name: "exclusive", check, exceptions: &[PAUSED, UNGUARDED, STAYS_MOUNTED] };

const PAUSED: Exception = Exception {
    page: "install/guard.md",
    sentence: "Suppose that another server takes over during the pause. When the paused machine resumes, it may run \
               its services too, for the rest of its lease plus the guard's budget.",
};
const UNGUARDED: Exception = Exception {
    page: "install/guard.md",
    sentence: "| the guard hangs | a watchdog, or fencing | \
               | the guard is killed, and the lease expires before systemd has started a new guard | a watchdog, or fencing |",
};
const STAYS_MOUNTED: Exception = Exception {
    page: "services/ride-through.md",
    sentence: "| `mirror_disk` | stays mounted, and its I/O waits |",
};

/// The lease and the guard's budget at `detect = "3500ms"`, the longest that a step sets.
const LEASE_AND_BUDGET: Millis = 3_150;

fn check(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    // With a fence, there is no exception.
    let is_unfenced = !history.layout.has_outlet;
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
            for other in active[position + 1..].iter().filter(same) {
                let servers = [one.server.as_str(), other.server.as_str()];
                let text =
                    format!("{} of {} is active on {} and {}", one.part, one.group, servers[0], servers[1]);
                let round = history.round_at(at);
                let former = first_holder(&samples[..index], one, other);
                let is_isolated_mount = matches!(one.part, Part::Mount(_))
                    && former.zip(round).is_some_and(|(former, round)| {
                        may_lack_lease(round, &former.server, at) && has_only_mounts(&active, former)
                    });
                let resumed = |server| just_resumed(history, server, at..until);
                let unguarded = |server| round.is_some_and(|round| is_unguarded(round, server, at..until));
                findings.push(
                    Finding::new(TWO_OWNERS, at, &one.group, text)
                        .allow(STAYS_MOUNTED, is_unfenced && is_isolated_mount)
                        .allow(PAUSED, is_unfenced && servers.into_iter().any(resumed))
                        .allow(UNGUARDED, is_unfenced && servers.into_iter().any(unguarded)),
                );
            }
        }
    }
    findings
}

/// The one of two sightings that was there before the other.
fn first_holder<'a>(
    earlier: &[(Millis, &[Sighting])],
    one: &'a Sighting,
    other: &'a Sighting,
) -> Option<&'a Sighting> {
    earlier.iter().rev().find_map(|(_, sightings)| {
        let had =
            |it: &Sighting| sightings.iter().any(|seen| seen.part == it.part && seen.server == it.server);
        (had(one) != had(other)).then(|| if had(one) { one } else { other })
    })
}

fn has_only_mounts(active: &[&Sighting], holder: &Sighting) -> bool {
    let mut own = active.iter().filter(|seen| seen.group == holder.group && seen.server == holder.server);
    own.all(|seen| matches!(seen.part, Part::Mount(_)))
}

fn may_lack_lease(round: Round<'_>, server: &str, at: Millis) -> bool {
    let expires = |(_, impact): (usize, &Impact)| match impact {
        Impact::Lost(hit) | Impact::Isolated(hit) => hit == server,
        other => *other == Impact::Blackout,
    };
    round.impacts(at).any(expires) || round.has_double_fault(at) || stalled(round.entries, 0..at) > 0
}

/// Whether a server's guard hung throughout a period, apart from the time that it needs to act afterwards.
fn is_unguarded(round: Round<'_>, server: &str, period: Range<Millis>) -> bool {
    let lasts = |hang: usize| {
        let end = round
            .entries
            .iter()
            .find(|entry| matches!(entry.event, Event::StepEnded { step } if step == hang));
        end.is_none_or(|end| may_still_act(round.entries, end.at..period.end))
    };
    round
        .impacts(period.start)
        .any(|(step, impact)| matches!(impact, Impact::Unguarded(hit) if hit == server) && lasts(step))
}

fn just_resumed(history: &History, server: &str, period: Range<Millis>) -> bool {
    let is_resume = |entry: &&Entry| matches!(&entry.event, Event::Resumed { machine } if machine == server);
    let resumed = history.until(period.start).iter().rfind(is_resume);
    resumed.is_some_and(|resumed| may_still_act(&history.entries, resumed.at..period.end))
}

/// Whether a guard that runs again from a period's start may not have isolated its resources by the period's end.
fn may_still_act(entries: &[Entry], period: Range<Millis>) -> bool {
    period.end <= period.start + LEASE_AND_BUDGET + stalled(entries, period)
}

/// The total of the host's stalls that ended in a period.
fn stalled(entries: &[Entry], period: Range<Millis>) -> Millis {
    let within = entries.iter().filter(|entry| (period.start..=period.end).contains(&entry.at));
    within.map(|entry| if let Event::HostStalled(length) = entry.event { length } else { 0 }).sum()
}

#[cfg(test)]
mod tests {
    use super::{
        super::example::{Example, sighting},
        *,
    };

    #[test]
    fn two_samples_in_a_row_prove_two_owners_and_one_does_not() {
        let mut example = Example::new();
        example.at(1_000).sample(&["kiki", "lala"], false).at(1_150).process_on(&["lala"]);
        assert_eq!(example.violations(&CHECKER), [""; 0]);
        example.at(2_000).process_on(&["kiki", "lala"]);
        assert_eq!(example.violations(&CHECKER), ["two-owners"]);
    }

    #[test]
    fn a_hung_guard_excuses_two_owners_only_until_it_runs_again() {
        let overlap_until = |end: Millis| {
            let mut example = Example::new();
            example.round(&[Impact::Unguarded("kiki".to_owned())]).at(4_000).process_on(&["kiki", "lala"]);
            example.at(9_000).event(Event::StepEnded { step: 0 });
            example.at(end).process_on(&["lala"]).violations(&CHECKER)
        };
        assert_eq!(overlap_until(10_000), [""; 0]);
        assert_eq!(overlap_until(15_000), ["two-owners"]);
    }

    #[test]
    fn only_an_isolated_former_owner_may_keep_its_mount() {
        let both_mount = |impact: Impact, frozen: bool| {
            let mount = |server| sighting(server, Part::Mount("/data".to_owned()));
            let process = Sighting { frozen, ..sighting("kiki", Part::Process("app".to_owned())) };
            let both = Event::Presence(vec![mount("kiki"), process, mount("lala")]);
            let mut example = Example::new();
            example.event(Event::Presence(vec![mount("kiki")])).round(&[impact]);
            example.at(5_000).event(both.clone()).event(both).violations(&CHECKER)
        };
        assert_eq!(both_mount(Impact::Isolated("kiki".to_owned()), true), [""; 0]);
        assert_eq!(both_mount(Impact::Isolated("kiki".to_owned()), false), ["two-owners"]);
        assert_eq!(both_mount(Impact::Isolated("lala".to_owned()), true), ["two-owners"]);
        assert_eq!(both_mount(Impact::Moves("web".to_owned()), true), ["two-owners"]);
    }

    #[test]
    fn a_resumed_machine_does_not_excuse_two_others() {
        let mut example = Example::new();
        example.at(1_000).event(Event::Resumed { machine: "lala".to_owned() });
        assert_eq!(example.process_on(&["kiki", "lala", "momo"]).violations(&CHECKER), ["two-owners"]);
    }

    #[test]
    fn a_stall_of_the_host_delays_a_resumed_guard_by_its_length() {
        let after_stall = |length| {
            let mut example = Example::new();
            example
                .at(1_000)
                .event(Event::Resumed { machine: "kiki".to_owned() })
                .process_on(&["kiki", "lala"]);
            example.at(6_000).event(Event::HostStalled(length)).process_on(&["lala"]).violations(&CHECKER)
        };
        assert_eq!(after_stall(3_000), [""; 0]);
        assert_eq!(after_stall(1_100), ["two-owners"]);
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
