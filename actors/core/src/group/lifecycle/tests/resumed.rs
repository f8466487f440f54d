//! Tests of the end of an isolation (R43).

use super::*;

fn resumed(stopped: &[&str]) -> Event {
    let stopped = stopped.iter().map(|name| (*name).into()).collect();
    Event::Resumed { stopped, isolated_for: Duration::from_secs(30) }
}

fn online() -> Lifecycle {
    let mut group = group();
    group.on(begin(&["ip", "db", "watch"]), at(0));
    group
}

#[test]
fn r43_only_the_stopped_resources_start_again() {
    let mut group = online();
    run_scenario(
        &mut group,
        &[(resumed(&[]), "report"), (resumed(&["db"]), "start db, report"), (started("db"), "report")],
    );
    assert_eq!(group.state(), GroupState::Online);
}

#[test]
fn r43_stopped_resources_start_in_order_and_use_no_retry() {
    let mut group = online();
    // `db` has one retry, and `watch` has none.
    for _ in 0..3 {
        run_scenario(
            &mut group,
            &[
                (resumed(&["db", "watch"]), "start db, report"),
                (started("db"), "start watch, report"),
                (started("watch"), "report"),
            ],
        );
    }
    assert_eq!(group.state(), GroupState::Online);
}

#[test]
fn r43_a_stopped_disk_restarts_its_dependants() {
    let disk = TypedConfig { name: "disk".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    let mut config = group().config().clone();
    config.resources.insert("disk".into(), resource(ResourceKind::Typed(disk), 0));
    let mut group = Lifecycle::new(config, &"kiki".into(), &Failures::default(), at(0));
    group.on(begin(&["ip", "db", "watch", "disk"]), at(0));
    run_scenario(
        &mut group,
        &[
            (resumed(&["disk"]), "stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "start disk, report"),
            (started("disk"), "start db, report"),
            (started("db"), "start watch, report"),
        ],
    );
}

/// `db` has until 11 s for its first successful check.
fn settling() -> Lifecycle {
    let mut group = slow();
    group.on(begin(&["ip"]), at(0));
    group.on(started("db"), at(1));
    group
}

#[test]
fn r43_a_frozen_start_gets_the_lost_time_back_for_its_first_check() {
    let mut group = settling();
    group.on(resumed(&[]), at(35));
    assert_eq!(group.on(Event::Tick, at(40)), []);
    group.on(Event::Tick, at(41));
    assert_eq!(group.failed().map(|failed| failed.kind), Some(FailureKind::Start));
}

#[test]
fn r43_a_resource_that_was_stopped_before_its_first_check_starts_again() {
    run_scenario(&mut settling(), &[(resumed(&["db"]), "start db, report")]);
}

#[test]
fn r43_a_group_that_is_being_released_starts_nothing() {
    run_scenario(
        &mut online(),
        &[
            (Event::Release, "stop watch, report"),
            (resumed(&["db"]), ""),
            (stopped("watch"), "stop db, report"),
        ],
    );
}
