//! The status says that the cluster can lose a server only if that is true.

use super::{Checker, Finding, seconds};
use crate::history::{Event, History, Millis, Round, reports};

pub(super) const CHECKER: Checker = Checker { name: "ready", check, exceptions: &[] };

/// The time in which Tasuki must notice a sabotage.
pub(crate) const NOTICE_LIMIT: Millis = 120_000;
/// A failover takes less, unless the group has a long failover delay.
const FAILOVER_LIMIT: Millis = 30_000;

fn check(history: &History) -> Vec<Finding> {
    let unnoticed = history.entries.iter().filter_map(|entry| {
        let is_missed = matches!(entry.event, Event::Sabotaged { .. }) && !is_noticed(history, entry.at);
        let text =
            format!("the status did not say within {} that a failover would fail", seconds(NOTICE_LIMIT));
        is_missed.then(|| Finding::new("sabotage-unnoticed", entry.at, "", text))
    });
    unnoticed.chain(history.rounds().flat_map(|round| broken_promises(history, round))).collect()
}

/// Whether a server has said in time that no server can be lost, and has named a failed rehearsal.
pub(crate) fn is_noticed(history: &History, sabotaged_at: Millis) -> bool {
    let mut later =
        reports(history.until(sabotaged_at + NOTICE_LIMIT)).filter(|(_, it)| it.began >= sabotaged_at);
    later
        .any(|(_, report)| report.confirmed && !report.can_lose_server && report.check.1.contains("TSK-1990"))
}

/// The services that stay down while one machine is off, although the last status before that said yes.
fn broken_promises(history: &History, round: Round<'_>) -> Vec<Finding> {
    let mut off = round.entries.iter().filter_map(|entry| match entry.event {
        Event::Power { on, .. } => Some((on, entry.at)),
        _ => None,
    });
    let (Some((false, lost)), Some((true, back))) = (off.next(), off.next()) else { return Vec::new() };
    let was_promised =
        reports(history.until(lost)).next_back().is_some_and(|(_, report)| report.can_lose_server);
    let is_delayed = history.plan.features.iter().any(|feature| feature == "failover-delay");
    let deadline = lost + FAILOVER_LIMIT;
    if round.steps() != 1 || !was_promised || is_delayed || back < deadline {
        return Vec::new();
    }
    let stays_down = |group: &&String| history.outages(group).iter().any(|outage| outage.contains(&deadline));
    let down = history.layout.services.iter().map(|service| &service.group).filter(stays_down);
    down.map(|group| {
        let text =
            format!("{group} did not survive the loss of one machine, although the status had said yes");
        Finding::new("not-survived", deadline, group, text)
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};
    use crate::history::Impact;

    #[test]
    fn a_sabotage_must_turn_the_status_to_no_within_two_minutes() {
        let reported = |at, can_lose_server, line: &str| {
            let mut example = Example::new();
            example.round(&[]).event(Event::Sabotaged { step: 0 }).at(at).reports(|report| {
                (report.can_lose_server, report.check) = (can_lose_server, (1, line.to_owned()));
            });
            example.violations(&CHECKER)
        };
        assert_eq!(reported(70_000, false, "WARNING: TSK-1990"), [""; 0]);
        assert_eq!(reported(130_000, false, "WARNING: TSK-1990"), ["sabotage-unnoticed"]);
        assert_eq!(reported(70_000, true, "WARNING: TSK-1990"), ["sabotage-unnoticed"]);
        assert_eq!(reported(70_000, false, "WARNING: lala is down"), ["sabotage-unnoticed"]);
    }

    #[test]
    fn a_yes_promises_that_a_power_loss_is_survived() {
        let after = |can_lose_server, down_until| {
            let power = |on| Event::Power { machine: "kiki".to_owned(), on };
            let mut example = Example::new();
            example.requests(900, true).reports(|report| report.can_lose_server = can_lose_server);
            example.round(&[Impact::Lost("kiki".to_owned())]).event(power(false)).requests(down_until, false);
            example.requests(40_000, true).event(power(true)).violations(&CHECKER)
        };
        assert_eq!(after(true, 9_000), [""; 0]);
        assert_eq!(after(true, 39_000), ["not-survived"]);
        assert_eq!(after(false, 39_000), [""; 0]);
    }
}
