//! Tests of retry limits, back-off and thresholds.

use super::*;

#[test]
fn uptime_threshold_is_each_resources_own() {
    let now = |s: u64| Timestamp(s * 1_000_000_000);
    let mut group = with_db(|db| db.uptime_threshold = Duration::from_secs(600));
    group.on(begin(&["ip", "db", "watch"]), now(0));
    group.on(Event::Ended("db".into(), String::new()), now(1));
    group.on(started("db"), now(2));
    assert_eq!(group.on(Event::Tick, now(601)), []);
    assert_eq!(describe(&group.on(Event::Tick, now(602))), "steady db");
}

/// The number of failures, `apart` seconds apart, until the group gives up, and the failure kind.
fn failures_until_given_up(apart: u64) -> (u32, FailureKind) {
    let now = |s: u64| Timestamp(s * 1_000_000_000);
    let mut group = with_db(|db| {
        (db.failure_threshold, db.failure_interval) = (3, Duration::from_secs(60));
        db.on_start_failure.retries = 5;
    });
    group.on(begin(&["ip", "db", "watch"]), now(0));
    for failure in 1.. {
        let at = u64::from(failure) * apart;
        group.on(Event::Ended("db".into(), String::new()), now(at));
        if let Some(failed) = group.failed() {
            return (failure, failed.kind);
        }
        group.on(started("db"), now(at));
    }
    unreachable!("retries end")
}

#[test]
fn so_many_failures_within_the_interval_are_one_too_many() {
    assert_eq!(failures_until_given_up(0), (3, FailureKind::TooOften));
    assert_eq!(failures_until_given_up(29), (3, FailureKind::TooOften));
    // The first of three failures is a minute old at the third, so only the retry limit applies.
    assert_eq!(failures_until_given_up(30), (6, FailureKind::Ended));
}

#[test]
fn failures_of_before_this_ownership_count_when_they_were_here_and_lately() {
    use crate::registry::state::FailureRecord;
    let record =
        |at: u64, server: &str, kind| FailureRecord { at: WallTime(at), server: server.into(), kind };
    let history = |records: [FailureRecord; 2]| Failures {
        history: BTreeMap::from([("db".into(), records.into())]),
        ..Failures::default()
    };
    let now = Timestamp(1_000_000_000_000);
    for (records, kind) in [
        (
            [record(70_000, "kiki", FailureKind::Start), record(80_000, "kiki", FailureKind::Ended)],
            FailureKind::TooOften,
        ),
        (
            [record(40_000, "kiki", FailureKind::Start), record(80_000, "kiki", FailureKind::Ended)],
            FailureKind::Start,
        ),
        (
            [record(70_000, "lala", FailureKind::Start), record(80_000, "kiki", FailureKind::Ended)],
            FailureKind::Start,
        ),
        (
            [record(70_000, "kiki", FailureKind::Stop), record(80_000, "kiki", FailureKind::Ended)],
            FailureKind::Start,
        ),
    ] {
        let group = with_db(|db| {
            (db.failure_threshold, db.failure_interval) = (3, Duration::from_secs(60));
            db.on_start_failure.retries = 0;
        });
        let mut group = group.remembering(&history(records.clone()), &"kiki".into(), WallTime(100_000), now);
        group.on(begin(&["ip"]), now);
        group.on(Event::StartFailed("db".into(), String::new()), now);
        assert_eq!(group.failed().map(|f| f.kind), Some(kind), "{records:?}");
    }
}

#[test]
fn a_reset_gives_all_retries_and_restarts_back() {
    let ended = || Event::Ended("db".into(), String::new());
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (ended(), "count db, start db, report"),
            (started("db"), "report"),
            (found(&["watch"], 1), "count m watch, stop watch, report"),
            (stopped("watch"), "start watch, report"),
            (started("watch"), "report"),
            (Event::Reset, ""),
            (ended(), "count db, start db, report"),
            (started("db"), "report"),
            (found(&["watch"], 1), "count m watch, stop watch, report"),
        ],
    );
}

#[test]
fn a_failed_stop_is_retried_when_an_operator_resets_the_group() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (Event::Release, "stop watch, report"),
            (Event::StopFailed("watch".into(), "exit code 1".into()), "report"),
            (Event::Reset, "stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "stop ip, report"),
            (stopped("ip"), "report, released"),
        ],
    );
}

/// Address `ip`, disk `md` with one retry, and program `db` on it.
fn group_with_a_disk() -> Lifecycle {
    let disk = crate::config::MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into());
    let config = GroupConfig {
        resources: BTreeMap::from([
            ("ip".into(), resource(address(), 0)),
            ("md".into(), resource(ResourceKind::MirrorDisk(disk), 1)),
            ("db".into(), resource(exec(), 1)),
        ]),
        ..GroupConfig::default()
    };
    Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0))
}

#[test]
fn r34_users_of_a_disk_lost_with_the_node_stop_before_it_returns() {
    let mut group = group_with_a_disk();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db"]), "stop db, report"),
            (stopped("db"), "start md, report"),
            (started("md"), "start db, report"),
            (started("db"), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Online);
}

#[test]
fn a_lost_disk_is_reported_as_failed_only_if_no_retry_was_counted() {
    let reported =
        |group: &Lifecycle| group.reported_resources().find(|(name, ..)| name.as_str() == "md").unwrap().1;
    let lost = || Event::Ended("md".into(), "the device is gone".into());
    let mut group = group_with_a_disk();
    run_scenario(
        &mut group,
        &[(begin(&["ip", "md", "db"]), "report"), (lost(), "count md, stop db, report")],
    );
    assert_eq!(reported(&group), ResourceState::OnlinePending);
    let mut released = group.clone();
    released.on(Event::Release, Timestamp(1));
    assert_eq!(
        reported(&released),
        ResourceState::OnlinePending,
        "a failure now would count as a failed start"
    );
    for event in [stopped("db"), stopped("md"), started("md"), started("db"), lost()] {
        group.on(event, Timestamp(1));
    }
    assert_eq!(reported(&group), ResourceState::OnlineFailure);
}

#[test]
fn a_disk_that_is_lost_takes_its_programs_along_and_brings_them_back() {
    let mut group = group_with_a_disk();
    run_scenario(
        &mut group,
        &[
            (begin(&[]), "start ip, report"),
            (started("ip"), "start md, report"),
            (started("md"), "start db, report"),
            (started("db"), "report"),
            (Event::Ended("md".into(), "the device is gone".into()), "count md, stop db, report"),
            (stopped("db"), "stop md, report"),
            (stopped("md"), "start md, report"),
            (started("md"), "start db, report"),
            (started("db"), "report"),
            // Its retries are used up: the group fails over.
            (Event::Ended("md".into(), "the device is gone".into()), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Error);
}

#[test]
fn the_first_more_try_is_at_once_and_the_others_a_second_apart() {
    let mut group = with_db(|db| db.on_start_failure.retries = 3);
    let failed = || Event::StartFailed("db".into(), "exit code 1".into());
    group.on(begin(&["ip"]), at(0));
    assert_eq!(describe(&group.on(failed(), at(0))), "count db, start db, report");
    for now in [0, 1] {
        assert_eq!(
            (describe(&group.on(failed(), at(now))), group.due()),
            ("count db, report".into(), Some(at(now + 1)))
        );
        assert_eq!(state_of(&group, "db"), (ResourceState::OnlinePending, "exit code 1".into()));
        assert_eq!(group.on(Event::Tick, at(now)), []);
        assert_eq!(describe(&group.on(Event::Tick, at(now + 1))), "start db, report");
    }
    assert_eq!(describe(&group.on(failed(), at(2))), "report");
    assert_eq!((group.state(), group.due()), (GroupState::Error, None));
}

#[test]
fn the_other_servers_get_no_turn_while_a_program_is_being_restarted() {
    let mut group = with_db(|db| db.on_start_failure.retries = 0);
    group.on(begin(&["ip", "db", "watch"]), at(0));
    let found = Event::Found {
        monitor: "watcher".into(),
        resources: vec!["watch".into()],
        why: "no answer".into(),
        restarts: 1,
        stands: false,
    };
    assert_eq!(describe(&group.on(found, at(0))), "count watcher watch, stop watch, report");
    group.on(Event::Ended("db".into(), "exit code 1".into()), at(0));
    assert_eq!(group.state(), GroupState::Error);
    let next = describe(&group.on(Event::Tick, at(5)));
    assert!(!next.contains("climb anew"), "{next}");
}

#[test]
fn abandoned_resources_are_retried_with_backoff_on_every_server() {
    let mut group = with_db(|db| db.on_start_failure.retries = 0);
    group.on(begin(&["ip"]), at(0));
    let mut now = 0;
    for pause in [5, 10, 20, 40, 80, 160, 300, 300] {
        assert_eq!(describe(&group.on(Event::StartFailed("db".into(), "no".into()), at(now))), "report");
        assert_eq!(group.next_try(), Some(at(now + pause)));
        assert_eq!(group.on(Event::Tick, at(now + pause - 1)), []);
        now += pause;
        assert_eq!(describe(&group.on(Event::Tick, at(now))), "climb anew db, start db, report");
        assert_eq!((group.state(), group.next_try()), (GroupState::OnlinePending, None));
    }
    // After a healthy minute, the back-off is reset.
    group.on(started("db"), at(now));
    assert_eq!(describe(&group.on(Event::Tick, at(now + 60))), "steady db");
    group.on(Event::Ended("db".into(), "killed".into()), at(now + 61));
    assert_eq!(group.next_try(), Some(at(now + 66)));
}

#[test]
fn a_program_that_runs_is_not_moved_around_for_another_one_that_does_not_start() {
    let mut group = group();
    group.on(begin(&["ip", "db"]), at(0));
    group.on(Event::StartFailed("watch".into(), "no".into()), at(0));
    assert_eq!(group.state(), GroupState::Error);
    assert_eq!(describe(&group.on(Event::Tick, at(5))), "start watch, report");
    assert_eq!(state_of(&group, "db").0, ResourceState::Online);
}

#[test]
fn the_registry_remembers_how_long_it_was_waited_last() {
    let failures = Failures { rounds: BTreeMap::from([("db".into(), 3)]), ..Failures::default() };
    let mut group = Lifecycle::new(group().config().clone(), &"kiki".into(), &failures, at(0));
    group.on(begin(&["ip", "watch", "db"]), at(0));
    assert_eq!(describe(&group.on(Event::Tick, at(60))), "steady db");
}

#[test]
fn a_failed_stop_is_retried_automatically() {
    let mut group = group();
    group.on(begin(&["ip", "db", "watch"]), at(0));
    group.on(Event::Release, at(0));
    group.on(Event::StopFailed("watch".into(), "busy".into()), at(1));
    assert_eq!((group.state(), group.next_try()), (GroupState::Error, Some(at(6))));
    assert_eq!(describe(&group.on(Event::Tick, at(6))), "stop watch, report");
    assert_eq!(describe(&group.on(stopped("watch"), at(7))), "stop db, report");
}

#[test]
fn failure_threshold_ends_all_tries_for_good() {
    let mut group = with_db(|db| (db.failure_threshold, db.failure_interval) = (1, Duration::from_secs(60)));
    group.on(begin(&["ip"]), at(0));
    group.on(Event::StartFailed("db".into(), "no".into()), at(0));
    assert_eq!((group.failed().map(|f| f.kind), group.next_try()), (Some(FailureKind::TooOften), None));
    assert_eq!(group.on(Event::Tick, at(1_000_000)), []);
    assert_eq!(describe(&group.on(Event::Reset, at(1_000_001))), "start db, report");
}
