//! Tests of a group's recovery from monitor failures.

use super::*;

fn persistent_failure(resources: &[&str], restarts: u32) -> Event {
    let Event::Found { monitor, resources, why, .. } = found(resources, restarts) else { unreachable!() };
    Event::Found { monitor, resources, why, restarts, stands: true }
}

#[test]
fn a_finding_restarts_what_it_concerns_and_what_depends_on_it_and_nothing_else() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (found(&["db"], 1), "count m db, stop watch, report"),
            // A repeated failure during the restart causes no further action.
            (found(&["db"], 1), ""),
            // A resource that exits meanwhile is stopped in the normal order.
            (Event::Ended("db".into(), "killed".into()), "report"),
            (checked("db", CheckedState::Failed("gone".into()), ""), ""),
            (stopped("watch"), "stop db, report"),
            (found(&["db"], 1), ""),
            (stopped("db"), "start db, report"),
            (found(&["db"], 1), ""),
            (started("db"), "start watch, report"),
            (found(&["db"], 1), ""),
            (started("watch"), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Online);
    // Its only restart is used up, so it escalates. Everything keeps running until the leader decides.
    run_scenario(&mut group, &[(found(&["db"], 1), "report"), (found(&["db"], 1), "")]);
    assert_eq!(group.state(), GroupState::Error);
    let failed = group.failed().unwrap();
    assert_eq!((failed.kind, failed.monitor.as_ref()), (FailureKind::Found, Some(&"m".into())));
    assert_eq!(state_of(&group, "db"), (ResourceState::Online, "monitor m: bad".into()));
}

#[test]
fn a_link_lost_during_a_start_counts_after_the_start() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db"]), "start watch, report"),
            (persistent_failure(&["db"], 2), ""),
            (started("watch"), "count m db, stop watch, report"),
            // A failure repeated during the restart waits for the next probe, like any other.
            (persistent_failure(&["db"], 2), ""),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "start db, report"),
            (started("db"), "start watch, report"),
            (started("watch"), "report"),
            // A failure that clears before the start completes is forgotten.
            (mended(), ""),
            (Event::Ended("db".into(), "killed".into()), "count db, start db, report"),
            (persistent_failure(&["db"], 2), ""),
            (mended(), ""),
            (started("db"), "report"),
        ],
    );
}

#[test]
fn a_finding_about_the_whole_group_restarts_all_of_it() {
    run_scenario(
        &mut group(),
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (found(&["db", "ip", "watch"], 1), "count m db, stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "stop ip, report"),
            (stopped("ip"), "start ip, report"),
            (started("ip"), "start db, report"),
        ],
    );
}

#[test]
fn the_registry_remembers_restarts_for_a_node_that_starts_again() {
    let mut failures = Failures::default();
    failures.monitors.insert(
        "m".into(),
        BTreeMap::from([("kiki".into(), crate::registry::state::FailureCount { retries: 1, failovers: 0 })]),
    );
    let config = group().config().clone();
    for (server, expected) in [("kiki", "report"), ("lala", "count m db, stop watch, report")] {
        let mut group = Lifecycle::new(config.clone(), &server.into(), &failures, Timestamp(0));
        run_scenario(&mut group, &[(begin(&["ip", "db", "watch"]), "report"), (found(&["db"], 1), expected)]);
    }
}

#[test]
fn an_abandoned_resource_recovers_when_its_monitor_does() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (mended(), ""),
            (begin(&["ip", "db", "watch"]), "report"),
            (found(&["db"], 0), "report"),
            (Event::Mended { monitor: "other".into() }, ""),
            (mended(), "report"),
            (mended(), ""),
        ],
    );
    assert_eq!((group.state(), group.failed()), (GroupState::Online, None));
    assert_eq!(state_of(&group, "db"), (ResourceState::Online, String::new()));
}

#[test]
fn a_finding_keeps_nothing_else_from_being_restarted_and_yields_to_a_failure() {
    let ended = || Event::Ended("db".into(), "killed".into());
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (found(&["ip"], 0), "report"),
            (ended(), "count db, start db, report"),
            (started("db"), "report"),
        ],
    );
    assert_eq!(group.failed().map(|f| f.kind), Some(FailureKind::Found));
    run_scenario(&mut group, &[(ended(), "report")]);
    assert_eq!(group.failed().map(|f| f.kind), Some(FailureKind::Ended));
    // Later monitor results do not change that.
    run_scenario(&mut group, &[(mended(), ""), (found(&["ip"], 0), "")]);
    assert_eq!(group.failed().map(|f| f.kind), Some(FailureKind::Ended));
}

#[test]
fn a_finding_about_nothing_that_is_here_or_while_released_asks_for_nothing() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (found(&["db"], 1), ""),
            (begin(&["ip", "db", "watch"]), "report"),
            (found(&["other"], 1), ""),
            (found(&[], 1), ""),
            (Event::Release, "stop watch, report"),
            (found(&["db"], 1), ""),
        ],
    );
}

#[test]
fn a_release_overtakes_a_restart() {
    run_scenario(
        &mut group(),
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (found(&["db"], 1), "count m db, stop watch, report"),
            (Event::Release, "report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "stop ip, report"),
            (stopped("ip"), "report, released"),
        ],
    );
}

#[test]
fn r13_a_failed_stop_blocks_the_restart_and_is_retried_at_release() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (found(&["db"], 1), "count m db, stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (Event::StopFailed("db".into(), "exit code 1".into()), "report"),
        ],
    );
    assert_eq!(group.failed().map(|f| f.kind), Some(FailureKind::Stop));
    run_scenario(
        &mut group,
        &[
            (Event::Release, "stop db, report"),
            (stopped("db"), "stop ip, report"),
            (stopped("ip"), "report, released"),
        ],
    );
}

#[test]
fn after_a_failed_stop_nothing_more_is_stopped_for_a_restart() {
    let needs = |names: &[&str]| {
        let mut one = resource(exec(), 0);
        one.depends_on = Some(names.iter().map(|n| (*n).into()).collect());
        one
    };
    let resources =
        [("a", needs(&[])), ("a-user", needs(&["a"])), ("b", needs(&[])), ("b-user", needs(&["b"]))];
    let config = GroupConfig {
        resources: resources.into_iter().map(|(name, one)| (name.into(), one)).collect(),
        ..group().config().clone()
    };
    let mut group = Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0));
    run_scenario(
        &mut group,
        &[
            (begin(&["a", "a-user", "b", "b-user"]), "report"),
            (found(&["a", "b"], 1), "count m a, stop a-user, stop b-user, report"),
            (Event::StopFailed("a-user".into(), "exit code 1".into()), "report"),
            (stopped("b-user"), "report"),
        ],
    );
    assert!(!group.is_restarting(&"b".into()));
}

#[test]
fn a_pending_restart_is_not_steady() {
    let now = |s: u64| Timestamp(s * 1_000_000_000);
    let mut group = group();
    group.on(begin(&["ip", "db", "watch"]), now(0));
    group.on(Event::Ended("db".into(), String::new()), now(1));
    group.on(started("db"), now(2));
    group.on(found(&["db"], 1), now(70));
    assert_eq!(group.on(Event::Tick, now(71)), []);
}

#[test]
fn a_monitors_counters_start_again_once_it_is_well_and_its_target_has_been_up_long_enough() {
    let now = |s: u64| Timestamp(s * 1_000_000_000);
    let mut group = group();
    group.on(begin(&["ip", "db", "watch"]), now(0));
    group.on(found(&["watch"], 2), now(100));
    group.on(stopped("watch"), now(101));
    group.on(started("watch"), now(102));
    // The monitor has not reported recovery.
    assert_eq!(group.on(Event::Tick, now(200)), []);
    group.on(mended(), now(210));
    assert_eq!(group.on(Event::Tick, now(269)), []);
    assert_eq!(describe(&group.on(Event::Tick, now(270))), "steady watch m");
    assert_eq!(group.on(Event::Tick, now(271)), []);
    // The restart counters are reset.
    assert_eq!(describe(&group.on(found(&["watch"], 1), now(272))), "count m watch, stop watch, report");
}

#[test]
fn a_failed_member_is_not_retried_on_a_dependency_that_is_about_to_stop() {
    let mut config = group().config().clone();
    let reader = config.resources[&"watch".into()].clone();
    config.resources.insert("reader".into(), reader);
    let mut group = Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0));
    let (monitor, resources) = ("sql".into(), vec!["db".into()]);
    let found = Event::Found { monitor, resources, why: "bad".into(), restarts: 1, stands: false };
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "reader", "watch"]), "report"),
            (Event::Ended("watch".into(), "killed".into()), "report"),
            (found, "count sql db, stop reader, report"),
            (Event::Reset, "report"),
            (stopped("reader"), "stop db, report"),
            (stopped("db"), "start db, report"),
            (started("db"), "start reader, start watch, report"),
        ],
    );
}
