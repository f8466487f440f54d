//! Tests of configuration changes to a running group.

use super::*;
use crate::config::{CheckConfig, Value};
use crate::group::changes::{ResourceChange, changes};

/// Starts the standard test group, then changes its configuration.
fn up_then(change: impl FnOnce(&mut GroupConfig)) -> (Lifecycle, Event) {
    let mut group = group();
    group.on(begin(&["ip", "db", "watch"]), Timestamp(0));
    assert_eq!(group.state(), GroupState::Online);
    let mut config = group.config().clone();
    change(&mut config);
    (group, Event::Configured(Box::new(config)))
}

fn program(start: &str) -> ResourceKind {
    let ResourceKind::Exec(exec) = exec() else { unreachable!() };
    ResourceKind::Exec(ExecConfig { start: vec![start.into()], ..exec })
}

fn other_address() -> ResourceKind {
    let ResourceKind::FloatingIp(ip) = address() else { unreachable!() };
    ResourceKind::FloatingIp(FloatingIpConfig { address: "10.0.0.2".parse().unwrap(), ..ip })
}

#[test]
fn a_push_starts_new_and_stops_removed_resources_and_nothing_else() {
    let (mut group, push) = up_then(|config| {
        config.resources.insert("second".into(), resource(other_address(), 0));
    });
    let before = group.config().clone();
    run_scenario(&mut group, &[(push, "start second, report"), (started("second"), "report")]);
    assert_eq!(group.state(), GroupState::Online);
    let back = Event::Configured(Box::new(before));
    run_scenario(
        &mut group,
        &[(back.clone(), "stop second, report"), (stopped("second"), "report"), (back, "")],
    );
    assert_eq!(group.state(), GroupState::Online);
    assert!(group.resources().all(|(name, ..)| name.as_str() != "second"), "nothing is left of it");
}

#[test]
fn an_address_changes_at_once_under_its_programs() {
    let (mut group, push) = up_then(|config| {
        config.resources.insert("ip".into(), resource(other_address(), 0));
    });
    run_scenario(&mut group, &[(push, "stop ip, report")]);
    assert_eq!(group.config().resources[&"ip".into()].kind, address(), "it is the old one that is taken off");
    run_scenario(&mut group, &[(stopped("ip"), "start ip, report")]);
    assert_eq!(group.config().resources[&"ip".into()].kind, other_address());
    run_scenario(&mut group, &[(started("ip"), "report")]);
}

#[test]
fn a_program_runs_on_and_is_the_new_one_from_its_next_start_on() {
    let (mut group, push) = up_then(|config| {
        config.resources.insert("db".into(), resource(program("/bin/new"), 1));
    });
    run_scenario(&mut group, &[(push, "report")]);
    assert_eq!(group.config().resources[&"db".into()].kind, exec());
    run_scenario(
        &mut group,
        &[(Event::Ended("db".into(), "exit code 1".into()), "count db, start db, report")],
    );
    assert_eq!(group.config().resources[&"db".into()].kind, program("/bin/new"));
}

#[test]
fn a_push_that_fixes_an_abandoned_resource_retries_it_at_once() {
    let mut group = group();
    let failed = || Event::StartFailed("db".into(), "no such file".into());
    run_scenario(
        &mut group,
        &[
            (begin(&["ip"]), "start db, report"),
            (failed(), "count db, start db, report"),
            (failed(), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Error);
    let mut config = group.config().clone();
    config.comment = "nothing that db needs".into();
    run_scenario(&mut group, &[(Event::Configured(Box::new(config.clone())), "report")]);
    assert_eq!(group.state(), GroupState::Error);
    config.resources.insert("db".into(), resource(program("/bin/there"), 1));
    run_scenario(
        &mut group,
        &[(Event::Configured(Box::new(config)), "start db, report"), (started("db"), "start watch, report")],
    );
}

#[test]
fn resources_on_a_removed_disk_restart_without_it() {
    let disk = || {
        ResourceKind::Typed(TypedConfig {
            name: "disk".into(),
            values: BTreeMap::new(),
            per_server: BTreeMap::new(),
        })
    };
    let mut with_disk = group().config().clone();
    with_disk.resources.insert("disk".into(), resource(disk(), 0));
    let mut group = Lifecycle::new(with_disk.clone(), &"kiki".into(), &Failures::default(), Timestamp(0));
    group.on(begin(&["ip", "db", "watch", "disk"]), Timestamp(0));
    let mut without = with_disk.clone();
    without.resources.remove(&"disk".into());
    let expected = [
        ("db", ResourceChange::Restarts),
        ("disk", ResourceChange::Stops),
        ("watch", ResourceChange::Restarts),
    ];
    assert_eq!(
        changes(&with_disk, &without, &"kiki".into()),
        expected.map(|(name, change)| (name.into(), change)).into()
    );
    run_scenario(
        &mut group,
        &[
            (Event::Configured(Box::new(without)), "stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "stop disk, report"),
            (stopped("disk"), "start db, report"),
            (started("db"), "start watch, report"),
            (started("watch"), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Online);
}

#[test]
fn a_release_stops_also_what_was_leaving() {
    let (mut group, push) = up_then(|config| drop(config.resources.remove(&"watch".into())));
    run_scenario(
        &mut group,
        &[(push, "stop watch, report"), (Event::Release, "report"), (stopped("watch"), "stop db, report")],
    );
    run_scenario(&mut group, &[(stopped("db"), "stop ip, report"), (stopped("ip"), "report, released")]);
}

#[test]
fn a_program_under_another_name_starts_when_the_old_one_has_stopped() {
    let (mut group, push) = up_then(|config| {
        let watch = config.resources.remove(&"watch".into()).unwrap();
        config.resources.insert("look".into(), watch);
    });
    run_scenario(&mut group, &[(push, "stop watch, report"), (stopped("watch"), "start look, report")]);
}

#[test]
fn settings_for_another_server_change_nothing_here() {
    let (mut group, push) = up_then(|config| {
        let ip = config.resources.get_mut(&"ip".into()).unwrap();
        let ResourceKind::FloatingIp(ip) = &mut ip.kind else { unreachable!() };
        ip.per_server.insert("lala".into(), "10.0.0.9".parse().unwrap());
    });
    run_scenario(&mut group, &[(push, "report")]);
}

fn agent(size: i64, timeout: u64) -> ResourceKind {
    let values = [
        ("parameters.size".to_owned(), Value::Integer(size)),
        ("start_timeout".to_owned(), Value::Duration(timeout)),
    ];
    ResourceKind::Typed(TypedConfig {
        name: "ocf:test:thing".into(),
        values: values.into(),
        per_server: BTreeMap::new(),
    })
}

/// Parameters that the agent reloads take effect; the others wait for the next start.
#[test]
fn an_agent_is_asked_whether_it_takes_other_parameters_while_its_resource_runs() {
    let (mut group, push) =
        up_then(|config| drop(config.resources.insert("db".into(), resource(agent(1, 5), 1))));
    run_scenario(
        &mut group,
        &[(push, "report"), (Event::Ended("db".into(), "".into()), "count db, start db, report")],
    );
    run_scenario(&mut group, &[(started("db"), "report")]);
    let configured = |kind| {
        let mut config = up_then(|_| {}).0.config().clone();
        config.resources.insert("db".into(), resource(kind, 1));
        Event::Configured(Box::new(config))
    };
    let runs = |group: &Lifecycle| group.config().resources[&"db".into()].kind.clone();
    run_scenario(&mut group, &[(configured(agent(2, 5)), "reload db, report")]);
    assert_eq!(runs(&group), agent(1, 5), "nobody has said yet that it took that");
    run_scenario(&mut group, &[(configured(agent(3, 5)), "reload db, report")]);
    run_scenario(&mut group, &[(Event::Reloaded("db".into(), Box::new(agent(2, 5))), "")]);
    assert_eq!(runs(&group), agent(1, 5), "an answer about what is wanted no more");
    run_scenario(&mut group, &[(Event::Reloaded("db".into(), Box::new(agent(3, 5))), "")]);
    assert_eq!(runs(&group), agent(3, 5));
    run_scenario(&mut group, &[(configured(agent(3, 6)), "report"), (configured(agent(4, 6)), "report")]);
    assert_eq!(runs(&group), agent(3, 5));
}

/// A file-configured listener is notified of new endpoints; its other settings stay as started.
#[test]
fn a_listener_learns_of_other_end_points_while_it_runs_or_by_a_start() {
    let listens = |port: &str| {
        let attributes = [("PORT", port), ("END_POINTS_TEMPLATE", "/t"), ("END_POINTS_FILE", "/f")];
        let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        ResourceConfig { attributes, ..resource(exec(), 1) }
    };
    let (mut group, push) = up_then(|config| drop(config.resources.insert("db".into(), listens("1521"))));
    run_scenario(
        &mut group,
        &[
            (push, "report"),
            (Event::Ended("db".into(), "".into()), "count db, start db, report"),
            (started("db"), "report"),
        ],
    );
    let mut config = group.wanted().clone();
    config.resources.insert("db".into(), listens("1522"));
    let port = |group: &Lifecycle| group.config().resources[&"db".into()].attributes["PORT"].clone();
    run_scenario(&mut group, &[(Event::Configured(Box::new(config)), "reload db, report")]);
    assert_eq!(port(&group), "1521", "nobody has told it yet");
    run_scenario(&mut group, &[(Event::Reloaded("db".into(), Box::new(exec())), "")]);
    assert_eq!(port(&group), "1522");
    run_scenario(
        &mut group,
        &[
            (Event::OtherAddresses("db".into()), "reload db"),
            (Event::LearnsByAStart("db".into()), "stop watch, report"),
            (Event::OtherAddresses("db".into()), ""),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "start db, report"),
        ],
    );
}

/// The standard group, running, with an OCF resource as `db`. Also returns a push of a setting that cannot be reloaded.
fn with_agent(retries: u32) -> (Lifecycle, Event) {
    let mut config = group().config().clone();
    config.resources.insert("db".into(), resource(agent(1, 5), retries));
    let mut group = Lifecycle::new(config.clone(), &"kiki".into(), &Failures::default(), Timestamp(0));
    group.on(begin(&["ip", "db", "watch"]), Timestamp(0));
    config.resources.insert("db".into(), resource(agent(2, 6), retries));
    (group, Event::Configured(Box::new(config)))
}

fn db_fails() -> Event {
    Event::Ended("db".into(), "its monitor failed".into())
}

/// `db` has just been told to stop. Its dependent keeps running throughout.
fn assert_stops_as_started_and_starts_as_pushed(group: &mut Lifecycle) {
    assert_eq!(group.config().resources[&"db".into()].kind, agent(1, 5));
    run_scenario(group, &[(stopped("db"), "start db, report"), (started("db"), "report")]);
    assert_eq!(group.config().resources[&"db".into()].kind, agent(2, 6));
    assert_eq!(group.state(), GroupState::Online);
}

#[test]
fn r47_a_push_to_a_failed_resource_stops_it_with_its_old_settings_first() {
    let (mut group, push) = with_agent(0);
    run_scenario(&mut group, &[(db_fails(), "report"), (push, "stop db, report")]);
    assert_stops_as_started_and_starts_as_pushed(&mut group);
}

#[test]
fn r47_a_resource_that_fails_after_a_push_is_stopped_with_its_old_settings_first() {
    let (mut group, push) = with_agent(1);
    run_scenario(&mut group, &[(push, "report"), (db_fails(), "count db, stop db, report")]);
    assert_stops_as_started_and_starts_as_pushed(&mut group);
}

#[test]
fn r47_a_push_between_two_retries_stops_the_resource_with_its_old_settings_first() {
    let (mut group, push) = with_agent(5);
    let start_fails = Event::StartFailed("db".into(), "exit code 1".into());
    run_scenario(
        &mut group,
        &[(db_fails(), "count db, start db, report"), (start_fails, "count db, report"), (push, "report")],
    );
    let retry = group.due().unwrap();
    assert_eq!(describe(&group.on(Event::Tick, retry)), "stop db, report");
    assert_stops_as_started_and_starts_as_pushed(&mut group);
}

#[test]
fn r47_a_failed_resource_that_a_push_removes_is_stopped() {
    let (mut group, _) = with_agent(0);
    let mut config = group.config().clone();
    config.resources.remove(&"watch".into());
    run_scenario(
        &mut group,
        &[
            (Event::Ended("watch".into(), "exit code 1".into()), "report"),
            (Event::Configured(Box::new(config)), "stop watch, report"),
            (stopped("watch"), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Online);
}

/// The start finds a resource that has recovered by itself, so a stop could interrupt a healthy service.
#[test]
fn a_failed_resource_is_not_stopped_for_a_push_that_changes_another_one() {
    let (mut group, _) = with_agent(1);
    let mut config = group.config().clone();
    config.resources.get_mut(&"watch".into()).unwrap().kind = program("/bin/new");
    run_scenario(
        &mut group,
        &[
            (Event::Configured(Box::new(config)), "report"),
            (db_fails(), "count db, start db, report"),
            (started("db"), "report"),
            (db_fails(), "report"),
            (Event::Reset, "start db, report"),
        ],
    );
}

/// A stop with the wrong settings could fail too, and `on_stop_failure` would then stop healthy groups.
#[test]
fn a_resource_that_never_started_is_corrected_or_removed_without_a_stop() {
    for (removes, expected) in [(false, "start watch, report"), (true, "report")] {
        let mut config = group().config().clone();
        config.resources.get_mut(&"watch".into()).unwrap().kind = agent(1, 5);
        let mut group = Lifecycle::new(config.clone(), &"kiki".into(), &Failures::default(), Timestamp(0));
        config.resources.get_mut(&"watch".into()).unwrap().kind = agent(2, 5);
        config.resources.retain(|name, _| !removes || name.as_str() != "watch");
        run_scenario(
            &mut group,
            &[
                (begin(&["ip", "db"]), "start watch, report"),
                (Event::StartFailed("watch".into(), "no such file".into()), "report"),
                (Event::Configured(Box::new(config)), expected),
            ],
        );
    }
}

#[test]
fn a_wrong_push_is_corrected_without_a_second_stop() {
    let (mut group, wrong_push) = with_agent(0);
    let correction = Event::Configured(Box::new(group.config().clone()));
    run_scenario(
        &mut group,
        &[
            (db_fails(), "report"),
            (wrong_push, "stop db, report"),
            (stopped("db"), "start db, report"),
            (Event::StartFailed("db".into(), "no such file".into()), "report"),
            (correction, "start db, report"),
            (started("db"), "report"),
        ],
    );
}

/// `db` and its dependant `watch` have run and failed. `db` is starting again, and `watch` waits for it.
fn waiting_for_db(watch: ResourceKind) -> Lifecycle {
    let mut config = group().config().clone();
    config.resources.insert("db".into(), resource(exec(), 0));
    config.resources.get_mut(&"watch".into()).unwrap().kind = watch;
    let mut group = Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0));
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (db_fails(), "report"),
            (Event::Ended("watch".into(), "its monitor failed".into()), "report"),
            (Event::Reset, "start db, report"),
        ],
    );
    group
}

fn push_of(group: &Lifecycle, name: &str, kind: ResourceKind) -> Event {
    let mut config = group.wanted().clone();
    config.resources.get_mut(&name.into()).unwrap().kind = kind;
    Event::Configured(Box::new(config))
}

#[test]
fn r47_a_failed_resource_that_is_changed_while_it_waits_is_stopped_with_its_old_settings() {
    let mut group = waiting_for_db(agent(1, 5));
    let push = push_of(&group, "watch", agent(2, 5));
    run_scenario(&mut group, &[(push, "stop watch, report")]);
    assert_eq!(group.config().resources[&"watch".into()].kind, agent(1, 5));
    run_scenario(&mut group, &[(stopped("watch"), "report"), (started("db"), "start watch, report")]);
    assert_eq!(group.config().resources[&"watch".into()].kind, agent(2, 5));
}

#[test]
fn r47_a_failed_resource_that_is_renamed_while_it_waits_stops_before_its_replacement_starts() {
    for kind in [agent(1, 5), exec()] {
        let mut group = waiting_for_db(kind);
        let mut config = group.wanted().clone();
        let watch = config.resources.remove(&"watch".into()).unwrap();
        config.resources.insert("renamed".into(), watch);
        run_scenario(
            &mut group,
            &[
                (Event::Configured(Box::new(config)), "stop watch, report"),
                (started("db"), "report"),
                (stopped("watch"), "start renamed, report"),
            ],
        );
    }
}

#[test]
fn r47_a_release_stops_a_failed_resource_that_waits_for_its_dependency() {
    run_scenario(
        &mut waiting_for_db(agent(1, 5)),
        &[
            (Event::Release, "stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "stop ip, report"),
            (stopped("ip"), "report, released"),
        ],
    );
}

/// A later stop, without the disk, could fail and block the failover.
#[test]
fn r34_a_failed_resource_stops_before_its_failed_disk_and_not_again_at_the_release() {
    let disk = TypedConfig { name: "disk".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    let mut config = group().config().clone();
    config.resources =
        [("disk".into(), resource(ResourceKind::Typed(disk), 0)), ("db".into(), resource(agent(1, 5), 0))]
            .into();
    run_scenario(
        &mut Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0)),
        &[
            (begin(&["disk", "db"]), "report"),
            (db_fails(), "report"),
            (Event::Ended("disk".into(), "it is not mounted".into()), "report"),
            (Event::Reset, "stop db, report"),
            (stopped("db"), "stop disk, report"),
            (stopped("disk"), "start disk, report"),
            (Event::Release, "stop disk, report"),
            (stopped("disk"), "report, released"),
        ],
    );
}

#[test]
fn an_unchanged_failed_resource_starts_after_its_dependency_without_a_stop() {
    let mut group = waiting_for_db(agent(1, 5));
    let push = push_of(&group, "db", program("/bin/new"));
    run_scenario(
        &mut group,
        &[(push, "report"), (started("db"), "start watch, report"), (started("watch"), "report")],
    );
    assert_eq!(group.state(), GroupState::Online);
}

#[test]
fn a_resource_that_never_started_is_corrected_without_a_stop_while_it_waits() {
    let mut config = with_agent(0).0.config().clone();
    config.resources.get_mut(&"watch".into()).unwrap().kind = agent(1, 5);
    let mut group = Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0));
    let correction = push_of(&group, "watch", agent(2, 5));
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db"]), "start watch, report"),
            (Event::StartFailed("watch".into(), "no such file".into()), "report"),
            (db_fails(), "report"),
            (Event::Reset, "start db, report"),
            (correction, "report"),
            (started("db"), "start watch, report"),
        ],
    );
}

/// A failed stop cancels the queued ones, and a removed resource that stayed would block every start.
#[test]
fn a_removed_failed_program_is_still_stopped_after_another_stop_has_failed() {
    let mut group = waiting_for_db(exec());
    let mut config = group.wanted().clone();
    config.resources.retain(|name, _| name.as_str() == "ip");
    run_scenario(
        &mut group,
        &[
            (started("db"), "start watch, report"),
            (started("watch"), "report"),
            (db_fails(), "report"),
            (Event::Configured(Box::new(config)), "stop watch, report"),
            (Event::StopFailed("watch".into(), "timeout".into()), "report"),
            (Event::Reset, "stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Online);
}

fn program_with_stop(change: impl FnOnce(&mut ExecConfig)) -> ResourceKind {
    let ResourceKind::Exec(mut exec) = exec() else { unreachable!() };
    exec.stop = Some(vec!["/bin/stop".into()]);
    change(&mut exec);
    ResourceKind::Exec(exec)
}

/// The standard group, running, with this kind of `db` and no retries.
fn running_db(kind: ResourceKind) -> Lifecycle {
    let mut config = group().config().clone();
    config.resources.insert("db".into(), resource(kind, 0));
    let mut group = Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0));
    group.on(begin(&["ip", "db", "watch"]), Timestamp(0));
    group
}

/// The start adopts a service that has recovered by itself.
#[test]
fn a_failed_resource_is_not_stopped_for_a_new_timeout_or_check() {
    let agent_with = |key: &str, value| {
        let ResourceKind::Typed(mut typed) = agent(1, 5) else { unreachable!() };
        typed.values.insert(key.to_owned(), value);
        (agent(1, 5), ResourceKind::Typed(typed))
    };
    let program_with = |change: fn(&mut ExecConfig)| (program_with_stop(|_| {}), program_with_stop(change));
    for (old, new) in [
        agent_with("start_timeout", Value::Duration(9000)),
        agent_with("stop_timeout", Value::Duration(9000)),
        agent_with("check_interval", Value::Duration(9000)),
        agent_with("check_timeout", Value::Duration(9000)),
        agent_with("check_level", Value::Integer(10)),
        program_with(|exec| exec.start_timeout *= 2),
        program_with(|exec| exec.stop_timeout *= 2),
        program_with(|exec| {
            let (interval, timeout) = (Duration::from_secs(9), Duration::from_secs(9));
            exec.check = Some(CheckConfig { command: vec!["/bin/check".into()], interval, timeout });
        }),
    ] {
        let mut group = running_db(old);
        let push = push_of(&group, "db", new.clone());
        run_scenario(&mut group, &[(db_fails(), "report"), (push, "start db, report")]);
        assert_eq!(group.config().resources[&"db".into()].kind, new);
    }
}

#[test]
fn r47_a_failed_resource_is_stopped_for_another_instance_or_another_stop() {
    let program_with = |change: fn(&mut ExecConfig)| (program_with_stop(|_| {}), program_with_stop(change));
    for (old, new) in [
        (agent(1, 5), agent(2, 5)),
        (agent(1, 5), exec()),
        program_with(|exec| exec.start = vec!["/bin/new".into()]),
        program_with(|exec| exec.stop = Some(vec!["/bin/new".into()])),
        program_with(|exec| exec.stop = None),
        program_with(|exec| exec.user = Some("other".into())),
        program_with(|exec| exec.environment = [("PORT".into(), "81".into())].into()),
    ] {
        let mut group = running_db(old);
        let push = push_of(&group, "db", new);
        run_scenario(&mut group, &[(db_fails(), "report"), (push, "stop db, report")]);
    }
    let mut group = running_db(agent(1, 5));
    let mut config = group.wanted().clone();
    config.resources.get_mut(&"db".into()).unwrap().attributes.insert("PORT".into(), "81".into());
    run_scenario(
        &mut group,
        &[(db_fails(), "report"), (Event::Configured(Box::new(config)), "stop db, report")],
    );
}

fn db_fails_to_start() -> Event {
    Event::StartFailed("db".into(), "no such file".into())
}

#[test]
fn a_stop_command_that_came_with_a_wrong_push_is_not_run() {
    let mut group = running_db(exec());
    let wrong_push = push_of(&group, "db", program_with_stop(|exec| exec.user = Some("unknown".into())));
    let correction = push_of(&group, "db", program_with_stop(|_| {}));
    run_scenario(
        &mut group,
        &[
            (db_fails(), "report"),
            (wrong_push, "start db, report"),
            (db_fails_to_start(), "report"),
            (correction, "start db, report"),
        ],
    );
}

#[test]
fn wrong_settings_that_first_apply_after_an_isolation_are_corrected_without_a_stop() {
    let resumed = |name: &str| Event::Resumed { stopped: [name.into()].into(), isolated_for: Duration::ZERO };
    let mut group = running_db(agent(1, 5));
    let (wrong_push, correction) = (push_of(&group, "db", agent(2, 6)), push_of(&group, "db", agent(3, 6)));
    run_scenario(
        &mut group.clone(),
        &[
            (wrong_push.clone(), "report"),
            (resumed("db"), "start db, report"),
            (db_fails_to_start(), "report"),
            (correction.clone(), "start db, report"),
        ],
    );
    // The push arrives while `db` waits for its address.
    run_scenario(
        &mut group,
        &[
            (Event::Ended("ip".into(), "it is gone".into()), "report"),
            (resumed("db"), "report"),
            (wrong_push, "report"),
            (Event::Reset, "start ip, report"),
            (started("ip"), "start db, report"),
            (db_fails_to_start(), "report"),
            (correction, "start db, report"),
        ],
    );
}

#[test]
fn r47_a_failed_start_with_a_new_timeout_does_not_cancel_the_stop_of_the_old_instance() {
    let mut group = running_db(agent(1, 5));
    let (new_timeout, new_instance) =
        (push_of(&group, "db", agent(1, 6)), push_of(&group, "db", agent(2, 6)));
    run_scenario(
        &mut group,
        &[
            (db_fails(), "report"),
            (new_timeout, "start db, report"),
            (db_fails_to_start(), "report"),
            (new_instance, "stop db, report"),
        ],
    );
}
