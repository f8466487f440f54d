//! When machines are shut down, every shutdown ends, and every service has had its `stop` before the power goes.

use super::{Checker, Finding, undisturbed::STALLED};
use crate::{
    history::{Entry, Event, History, Impact, Millis, Round},
    layout::Service,
};

pub const CHECKER: Checker = Checker { name: "graceful", check, exceptions: &[STALLED] };

fn check(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (previous, round) in history.rounds().zip(history.rounds().skip(1)) {
        let mut last_shutdown = None;
        for entry in round.entries {
            let Event::Shutdown { machine, ended } = &entry.event else { continue };
            last_shutdown = Some(entry.at);
            if !ended {
                let text = format!("the shutdown of {machine} did not end");
                findings.push(Finding::new("shutdown-hangs", entry.at, "", text));
            }
        }
        let Some(at) = last_shutdown else { continue };
        let services = history.layout.services.iter().filter(|service| !may_have_failed(round, service));
        findings.extend(services.filter_map(|service| missing_stop(previous, round, &service.group, at)));
    }
    findings
}

/// Whether another step can have taken the quorum or the service, so that no clean stop was possible.
fn may_have_failed(round: Round<'_>, service: &Service) -> bool {
    let is_hit = |group: &String| {
        round.has(&Impact::Restarts(group.clone())) || round.has(&Impact::Hangs(group.clone()))
    };
    round.has_double_fault(Millis::MAX) || [&service.group].into_iter().chain(&service.needs).any(is_hit)
}

/// As many processes run after each round, so any further start without a stop is a process that was killed.
fn missing_stop(previous: Round<'_>, round: Round<'_>, group: &str, at: Millis) -> Option<Finding> {
    let (before, after) = (starts_without_stop(previous, group), starts_without_stop(round, group));
    if before == 0 {
        let text = format!("the log of {group} does not show that it ran, so it cannot show its stop");
        return Some(Finding::new("no-evidence", at, group, text));
    }
    let killed = after.saturating_sub(before);
    let text = format!("{group} ended without a clean stop, in {killed} of its runs");
    (killed > 0).then(|| Finding::new("not-stopped", at, group, text).allow(STALLED, round.host_stalled()))
}

/// The sum over all servers, because the group may start on another one.
fn starts_without_stop(round: Round<'_>, of: &str) -> usize {
    let count = |entry: &Entry| match &entry.event {
        Event::StartsWithoutStop { group, count, .. } if group == of => *count,
        _ => 0,
    };
    round.entries.iter().map(count).sum()
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};

    /// A shutdown beside steps with these impacts, and the counts of kiki and lala before and after it.
    fn shut_down(others: &[Impact], ended: bool, before: [usize; 2], after: [usize; 2]) -> Vec<&'static str> {
        let read_logs = |example: &mut Example, counts: [usize; 2]| {
            for (server, count) in ["kiki", "lala"].map(str::to_owned).into_iter().zip(counts) {
                example.event(Event::StartsWithoutStop { group: "web".to_owned(), server, count });
            }
        };
        let mut example = Example::new();
        read_logs(&mut example, before);
        example.round(&[&[Impact::Lost("kiki".to_owned())], others].concat());
        example.at(2_000).event(Event::Shutdown { machine: "kiki".to_owned(), ended });
        read_logs(&mut example, after);
        example.violations(&CHECKER)
    }

    #[test]
    fn every_run_of_a_service_ends_with_a_stop() {
        assert_eq!(shut_down(&[], true, [1, 0], [1, 0]), [""; 0]);
        assert_eq!(shut_down(&[], true, [1, 0], [0, 1]), [""; 0]);
        assert_eq!(shut_down(&[], true, [1, 0], [2, 0]), ["not-stopped"]);
        assert_eq!(shut_down(&[], true, [1, 0], [1, 1]), ["not-stopped"]);
    }

    #[test]
    fn a_crash_in_an_earlier_round_does_not_count() {
        assert_eq!(shut_down(&[], true, [2, 1], [2, 1]), [""; 0]);
    }

    #[test]
    fn only_a_step_that_can_take_the_quorum_or_the_service_excuses_a_kill() {
        let killed_beside = |impact: Impact| shut_down(&[impact], true, [1, 0], [2, 0]);
        assert_eq!(killed_beside(Impact::Blackout), [""; 0]);
        assert_eq!(killed_beside(Impact::Hangs("web".to_owned())), [""; 0]);
        assert_eq!(killed_beside(Impact::Hangs("mail".to_owned())), ["not-stopped"]);
        assert_eq!(killed_beside(Impact::Unmanaged("web".to_owned())), ["not-stopped"]);
    }

    #[test]
    fn a_shutdown_ends_even_after_a_failure() {
        assert_eq!(shut_down(&[Impact::Blackout], false, [1, 0], [1, 0]), ["shutdown-hangs"]);
    }

    #[test]
    fn an_empty_log_proves_nothing() {
        assert_eq!(shut_down(&[], true, [0, 0], [0, 0]), ["no-evidence"]);
    }
}
