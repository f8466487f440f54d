//! Tests of an operator's restart of one member.

use super::*;

fn online() -> Lifecycle {
    let mut group = group();
    group.on(begin(&["ip", "db", "watch"]), at(0));
    group
}

#[test]
fn a_member_restarts_with_its_dependants_in_order_and_counts_nothing() {
    let mut group = online();
    run_scenario(
        &mut group,
        &[
            (Event::Restart("unknown".into()), ""),
            (Event::Restart("db".into()), "stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "start db, report"),
            (started("db"), "start watch, report"),
            (started("watch"), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Online);
}

#[test]
fn the_restart_of_a_member_is_not_blocked_by_an_earlier_failure() {
    let mut group = online();
    group.on(Event::Ended("watch".into(), "killed".into()), at(0));
    assert_eq!(group.state(), GroupState::Error);
    run_scenario(
        &mut group,
        &[
            (Event::Restart("db".into()), "stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "start db, report"),
            (started("db"), "start watch, report"),
            (started("watch"), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Online);
}
