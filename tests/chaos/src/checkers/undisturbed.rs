//! A service restarts or moves only when a step justifies it, and a switchover is short.

use super::{Checker, Exception, Finding, seconds};
use crate::{
    history::{History, Impact, Millis, Round, Sighting, presences},
    layout::{Part, Service},
};

pub const CHECKER: Checker = Checker { name: "undisturbed", check, exceptions: &[STALLED] };

pub(super) const STALLED: Exception = Exception {
    page: "install/timing.md",
    sentence: "If a server pauses for longer than its lease, it [isolates its services](../services/ride-through.md). \
               If the server has not returned by the end of a group's `failover_delay`, the server loses that group.",
};

/// Far above any workload's stop and start, and far below their timeouts.
const LONGEST_SWITCHOVER: Millis = 25_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// A process has ended, and its service has not moved.
    Restart,
    Move,
}

fn check(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    for round in history.rounds().skip(1) {
        for service in &history.layout.services {
            let stalled = |finding: Finding| finding.allow(STALLED, round.host_stalled());
            findings.extend(unjustified_changes(history, round, service).into_iter().map(stalled));
            findings.extend(slow_switchover(history, round, service).map(stalled));
        }
    }
    findings
}

/// Compares the round with its beginning, when the cluster was healthy.
fn unjustified_changes(history: &History, round: Round<'_>, service: &Service) -> Vec<Finding> {
    let before: Vec<&Sighting> =
        history.presence_at(round.span().start).iter().filter(|seen| seen.group == service.group).collect();
    let is_address = |seen: &&Sighting| seen.part == Part::Address(service.address);
    let Some(owner) = before.iter().copied().find(is_address).map(|seen| seen.server.as_str()) else {
        return vec![];
    };
    let moved = presences(round.entries).find_map(|(at, sightings)| {
        Some((at, sightings.iter().filter(is_address).find(|seen| seen.server != owner)?.server.as_str()))
    });
    let group = &service.group;
    let mut findings = Vec::new();
    if let Some((at, to)) =
        moved.filter(|(at, _)| !is_justified(history, round, service, &[owner], Change::Move, *at))
    {
        findings.push(Finding::new(
            "moved",
            at,
            group,
            format!("{group} moved from {owner} to {to} without a reason"),
        ));
    }
    for process in before.iter().filter(|seen| matches!(seen.part, Part::Process(_) | Part::Instance(_))) {
        let is_it = |seen: &Sighting| {
            (&seen.part, &seen.server, seen.started) == (&process.part, &process.server, process.started)
        };
        // A process has no command line while it executes itself again, so only its last absence is its end.
        let absences =
            presences(round.entries).rev().take_while(|(_, sightings)| !sightings.iter().any(is_it));
        let Some((at, _)) = absences.last() else { continue };
        // A move ends the owner's processes, and may restart the instances that follow a primary.
        let change = if moved.is_some() { Change::Move } else { Change::Restart };
        if !is_justified(history, round, service, &[owner, &process.server], change, at) {
            let text =
                format!("{} of {group} on {} was ended without a reason", process.part, process.server);
            findings.push(Finding::new("restarted", at, group, text));
        }
    }
    findings
}

/// Whether an impact up to that time justifies a change of a service that involves these servers.
fn is_justified(
    history: &History,
    round: Round<'_>,
    service: &Service,
    servers: &[&str],
    change: Change,
    at: Millis,
) -> bool {
    let concerns = |group: &String| *group == service.group || service.needs.as_ref() == Some(group);
    let needed = service.needs.as_ref().and_then(|group| history.layout.service(group));
    let rides_through = service.rides_through && needed.is_none_or(|needed| needed.rides_through);
    // No other server may take such a group, so an expired lease is no reason to end it.
    let is_pinned = service.manual_failover || service.servers.len() == 1;
    round.has_double_fault(at)
        || round.impacts(at).any(|(_, impact)| match impact {
            Impact::Lost(server) => servers.contains(&server.as_str()),
            Impact::Isolated(server) => servers.contains(&server.as_str()) && !(rides_through && is_pinned),
            Impact::Blackout => !rides_through,
            Impact::Restarts(group) | Impact::Hangs(group) => concerns(group),
            // A fault may interrupt a move after its stop.
            Impact::Moves(group) => {
                concerns(group) && (change == Change::Move || round.has_machine_impact(round.span().end))
            }
            Impact::Weakened(_)
            | Impact::Unguarded(_)
            | Impact::Unmanaged(_)
            | Impact::ReceiverUnreachable => false,
        })
}

/// In a round without a failure, an outage lasts as long as a stop and a start.
fn slow_switchover(history: &History, round: Round<'_>, service: &Service) -> Option<Finding> {
    let (span, group) = (round.span(), &service.group);
    let only_moves = round.impacts(span.end).all(|(_, impact)| matches!(impact, Impact::Moves(_)));
    let mut outages =
        history.outages(group).into_iter().filter(|outage| span.start < outage.end && outage.end <= span.end);
    let long =
        outages.find(|outage| outage.end - outage.start > LONGEST_SWITCHOVER).filter(|_| only_moves)?;
    let text = format!("{group} was down for {} although nothing had failed", seconds(long.end - long.start));
    Some(Finding::new("long-planned-outage", long.start.max(span.start), group, text))
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};

    fn named(impact: fn(String) -> Impact, name: &str) -> Impact {
        impact(name.to_owned())
    }

    fn after(impacts: &[Impact], change: Change) -> Vec<&'static str> {
        let mut example = Example::new();
        example.round(impacts).at(2_000).process_on(&[]).at(3_000);
        example.process_on(if change == Change::Move { &["lala"] } else { &["kiki"] }).violations(&CHECKER)
    }

    #[test]
    fn a_change_needs_an_impact_on_its_service_or_its_server() {
        assert_eq!(after(&[], Change::Restart), ["restarted"]);
        assert_eq!(after(&[named(Impact::Lost, "momo")], Change::Move), ["moved", "restarted"]);
        assert_eq!(after(&[named(Impact::Weakened, "kiki")], Change::Restart), ["restarted"]);
        assert_eq!(after(&[named(Impact::Lost, "kiki")], Change::Move), [""; 0]);
        assert_eq!(after(&[named(Impact::Hangs, "web")], Change::Restart), [""; 0]);
    }

    #[test]
    fn two_faults_may_cost_the_quorum() {
        assert_eq!(
            after(&[named(Impact::Lost, "lala"), named(Impact::Lost, "momo")], Change::Restart),
            [""; 0]
        );
    }

    #[test]
    fn a_move_must_move_and_a_blackout_is_ridden_through() {
        assert_eq!(after(&[named(Impact::Moves, "web")], Change::Move), [""; 0]);
        assert_eq!(after(&[named(Impact::Moves, "web")], Change::Restart), ["restarted"]);
        assert_eq!(after(&[Impact::Blackout], Change::Restart), ["restarted"]);
    }

    #[test]
    fn a_switchover_is_short() {
        let mut example = Example::new();
        example.round(&[named(Impact::Moves, "web")]).requests(2_000, true).requests(30_000, false);
        assert_eq!(example.violations(&CHECKER), ["long-planned-outage"]);
    }
}
