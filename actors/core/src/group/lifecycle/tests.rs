//! Tests of the group lifecycle: events in, actions out.

#![allow(clippy::unwrap_used)]

use super::*;
use crate::config::{
    Automatic, ExecConfig, FinalAction, FloatingIpConfig, ResourceConfig, ResourceKind, StartFailurePolicy,
    Startup, StopFailurePolicy, TypedConfig,
};

fn resource(kind: ResourceKind, retries: u32) -> ResourceConfig {
    ResourceConfig {
        comment: String::new(),
        depends_on: None,
        on_start_failure: StartFailurePolicy { retries, failovers: 1, last: FinalAction::None },
        on_stop_failure: StopFailurePolicy { retries: 0, last: FinalAction::None },
        kind,
        ..ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(Vec::new())))
    }
}

fn exec() -> ResourceKind {
    ResourceKind::Exec(ExecConfig {
        start: vec!["/bin/true".into()],
        stop: None,
        wait: true,
        user: None,
        directory: None,
        environment: BTreeMap::new(),
        environment_file: None,
        start_timeout: Duration::from_secs(1),
        stop_timeout: Duration::from_secs(1),
        watch: true,
        check: None,
        read_only: false,
        only_configures: false,
        limits: Default::default(),
        recover: None,
    })
}

fn address() -> ResourceKind {
    let address = "10.0.0.1".parse().unwrap();
    ResourceKind::FloatingIp(FloatingIpConfig {
        address,
        prefix: 24,
        device: None,
        per_server: BTreeMap::new(),
        extras: Default::default(),
    })
}

/// Address `ip`, program `db` with one retry, and `watch`, which depends on `db`.
fn group() -> Lifecycle {
    let mut watch = resource(exec(), 0);
    watch.depends_on = Some(vec!["db".into()]);
    let config = GroupConfig {
        comment: String::new(),
        servers: vec!["kiki".into(), "lala".into()],
        startup: Startup::Always,
        failover: Automatic::Auto,
        failback: Automatic::Manual,
        resources: BTreeMap::from([
            ("ip".into(), resource(address(), 0)),
            ("db".into(), resource(exec(), 1)),
            ("watch".into(), watch),
        ]),
        ..GroupConfig::default()
    };
    Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0))
}

fn describe(actions: &[Action]) -> String {
    let parts = actions.iter().map(|action| match action {
        Action::Start(name) => format!("start {name}"),
        Action::Stop(name) => format!("stop {name}"),
        Action::Reload(name) => format!("reload {name}"),
        Action::CountRetry(name, _) => format!("count {name}"),
        Action::CountRestart { monitor, resource } => format!("count {monitor} {resource}"),
        Action::Steady { resource, monitors } => {
            let monitors: String = monitors.iter().map(|monitor| format!(" {monitor}")).collect();
            format!("steady {resource}{monitors}")
        }
        Action::Report => "report".into(),
        Action::ClimbAnew(name) => format!("climb anew {name}"),
        Action::Lacks(name, what) => format!("{name} lacks {}", what.as_deref().unwrap_or("nothing")),
        Action::Released => "released".into(),
    });
    parts.collect::<Vec<_>>().join(", ")
}

fn run_scenario(group: &mut Lifecycle, story: &[(Event, &str)]) {
    for (event, expected) in story {
        assert_eq!(describe(&group.on(event.clone(), Timestamp(1))), *expected, "after {event:?}");
    }
}

fn begin(running: &[&str]) -> Event {
    Event::Begin { running: running.iter().map(|n| (*n).into()).collect() }
}

fn started(name: &str) -> Event {
    Event::Started(name.into())
}

fn stopped(name: &str) -> Event {
    Event::Stopped(name.into())
}

#[test]
fn resources_start_in_order_and_stop_in_reverse() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&[]), "start ip, report"),
            (started("ip"), "start db, report"),
            (started("db"), "start watch, report"),
            (started("watch"), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Online);
    run_scenario(
        &mut group,
        &[
            (Event::Release, "stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "stop ip, report"),
            (stopped("ip"), "report, released"),
        ],
    );
    assert_eq!(group.state(), GroupState::Offline);
}

#[test]
fn r6_running_resources_are_adopted_without_stop_or_start() {
    let mut group = group();
    run_scenario(&mut group, &[(begin(&["ip", "db", "watch"]), "report")]);
    assert_eq!(group.state(), GroupState::Online);
}

#[test]
fn resources_missing_after_adoption_are_started() {
    run_scenario(&mut group(), &[(begin(&["ip", "watch"]), "start db, report")]);
}

#[test]
fn a_program_that_ends_is_restarted_and_then_given_up() {
    let mut group = group();
    let ended = || Event::Ended("db".into(), "killed".into());
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (ended(), "count db, start db, report"),
            (started("db"), "report"),
            (ended(), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Error);
    assert_eq!(group.failed().map(|f| f.kind), Some(FailureKind::Ended));
    run_scenario(
        &mut group,
        &[
            (Event::Release, "stop watch, report"),
            (stopped("watch"), "stop db, report"),
            (stopped("db"), "stop ip, report"),
            (stopped("ip"), "report, released"),
        ],
    );
}

#[test]
fn a_failed_start_is_retried_and_then_nothing_later_starts() {
    let mut group = group();
    let failed = || Event::StartFailed("db".into(), "exit code 1".into());
    run_scenario(
        &mut group,
        &[
            (begin(&["ip"]), "start db, report"),
            (failed(), "count db, start db, report"),
            (failed(), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Error);
    let db = group.resources().find(|(name, ..)| name.as_str() == "db").unwrap();
    assert_eq!((db.1, db.2), (ResourceState::OnlineFailure, "exit code 1"));
}

/// A local retry of `db` would fail as well, so the group fails over at once.
#[test]
fn a_resource_that_cannot_run_here_is_not_retried_here() {
    let mut group = group();
    let unfit = Event::Unfit("db".into(), "not installed".into());
    run_scenario(&mut group, &[(begin(&["ip"]), "start db, report"), (unfit, "report")]);
    assert_eq!(group.state(), GroupState::Error);
    assert_eq!(group.failed().map(|failed| failed.kind), Some(FailureKind::Start));
}

/// It is not retried on any server until its configuration changes.
#[test]
fn a_resource_that_can_run_nowhere_waits_for_a_new_configuration() {
    let mut group = group();
    let refused = Event::Misconfigured("db".into(), "no such address".into());
    run_scenario(&mut group, &[(begin(&["ip"]), "start db, report"), (refused, "report")]);
    let kind = group.failed().map(|failed| failed.kind);
    assert_eq!((kind, group.next_try()), (Some(FailureKind::Misconfigured), None));
    assert_eq!(group.on(Event::Tick, Timestamp(u64::MAX / 2)), []);
    let mut config = group.config().clone();
    config.resources.insert("db".into(), resource(address(), 1));
    run_scenario(&mut group, &[(Event::Configured(Box::new(config)), "start db, report")]);
}

#[test]
fn a_stop_overtakes_a_start_and_the_late_answer_counts_for_nothing() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[(begin(&["ip"]), "start db, report"), (Event::Release, "stop db, report"), (started("db"), "")],
    );
    run_scenario(&mut group, &[(stopped("db"), "stop ip, report"), (stopped("ip"), "report, released")]);
    assert_eq!(group.on(started("db"), Timestamp(2)), []);
}

#[test]
fn r13_a_resource_that_fails_to_stop_is_never_released() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (Event::Release, "stop watch, report"),
            (Event::StopFailed("watch".into(), "exit code 1".into()), "report"),
        ],
    );
    assert_eq!(group.state(), GroupState::Error);
    assert_eq!(group.failed().map(|f| f.kind), Some(FailureKind::Stop));
}

#[test]
fn counters_start_again_after_a_steady_minute() {
    let mut group = group();
    let now = |s: u64| Timestamp(s * 1_000_000_000);
    group.on(begin(&["ip", "db", "watch"]), now(0));
    group.on(Event::Ended("db".into(), String::new()), now(1));
    group.on(started("db"), now(2));
    assert_eq!(group.on(Event::Tick, now(61)), []);
    assert_eq!(describe(&group.on(Event::Tick, now(62))), "steady db");
    assert_eq!(group.on(Event::Tick, now(63)), []);
    assert_eq!(
        describe(&group.on(Event::Ended("db".into(), String::new()), now(64))),
        "count db, start db, report"
    );
}

#[test]
fn a_group_released_before_it_began_stops_everything_first() {
    let mut group = group();
    run_scenario(&mut group, &[(Event::Release, "stop watch, report")]);
}

fn found(resources: &[&str], restarts: u32) -> Event {
    let resources = resources.iter().map(|n| (*n).into()).collect();
    Event::Found { monitor: "m".into(), resources, why: "bad".into(), restarts, stands: false }
}

fn mended() -> Event {
    Event::Mended { monitor: "m".into() }
}

/// The group with other rules for `db`.
fn with_db(change: impl FnOnce(&mut ResourceConfig)) -> Lifecycle {
    let mut config = group().config().clone();
    change(config.resources.get_mut(&ResourceName::from("db")).unwrap());
    Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0))
}

fn at(seconds: u64) -> Timestamp {
    Timestamp(seconds * 1_000_000_000)
}

// --- checks -------------------------------------------------------------------------------------

fn checked(name: &str, state: CheckedState, detail: &str) -> Event {
    Event::Checked(name.into(), state, detail.into())
}

fn state_of(group: &Lifecycle, name: &str) -> (ResourceState, String) {
    let (_, state, detail) = group.resources().find(|(n, ..)| n.as_str() == name).unwrap();
    (state, detail.to_owned())
}

#[test]
fn an_address_away_from_its_home_is_up_and_intermediate() {
    let of = |home: &str| {
        let mut kind = address();
        let ResourceKind::FloatingIp(floating) = &mut kind else { unreachable!() };
        floating.extras.home = Some(home.into());
        let resources = BTreeMap::from([("ip".into(), resource(kind, 0))]);
        let config = GroupConfig { resources, ..group().config().clone() };
        Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0))
    };
    let away = (ResourceState::Intermediate, "away from its home lala".to_owned());
    let mut vip = of("lala");
    run_scenario(&mut vip, &[(begin(&[]), "start ip, report"), (started("ip"), "report")]);
    assert_eq!((state_of(&vip, "ip"), vip.state()), (away.clone(), GroupState::Online));
    let mut adopted = of("lala");
    run_scenario(&mut adopted, &[(begin(&["ip"]), "report")]);
    assert_eq!(state_of(&adopted, "ip"), away);
    let mut at_home = of("kiki");
    run_scenario(&mut at_home, &[(begin(&["ip"]), "report")]);
    assert_eq!(state_of(&at_home, "ip").0, ResourceState::Online);
}

#[test]
fn intermediate_and_unknown_are_shown_and_need_no_recovery() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (checked("db", CheckedState::Online, "Open"), "report"),
            // An unchanged result is not reported again.
            (checked("db", CheckedState::Online, "Open"), ""),
            (checked("db", CheckedState::Intermediate, "Mounted"), "report"),
        ],
    );
    assert_eq!(state_of(&group, "db"), (ResourceState::Intermediate, "Mounted".into()));
    assert_eq!(group.state(), GroupState::Online);
    run_scenario(&mut group, &[(checked("db", CheckedState::Unknown, "no answer"), "report")]);
    assert_eq!(state_of(&group, "db").0, ResourceState::Unknown);
    assert_eq!((group.state(), group.failed()), (GroupState::Online, None));
}

#[test]
fn a_failed_check_escalates_like_an_exit() {
    let failed = || checked("db", CheckedState::Failed("exit code 5".into()), "Closed");
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db", "watch"]), "report"),
            (failed(), "count db, start db, report"),
            // A check of a starting resource is ignored.
            (failed(), ""),
            (checked("db", CheckedState::Intermediate, ""), ""),
            (started("db"), "report"),
            (failed(), "report"),
        ],
    );
    assert_eq!(group.failed().map(|f| f.kind), Some(FailureKind::Ended));
    assert_eq!(state_of(&group, "db"), (ResourceState::OnlineFailure, "exit code 5".into()));
}

#[test]
fn an_intermediate_resource_exits_and_stops_like_an_online_one() {
    let mut one = group();
    let steps = [
        (begin(&["ip", "db", "watch"]), "report"),
        (checked("watch", CheckedState::Intermediate, ""), "report"),
    ];
    run_scenario(&mut one, &steps);
    run_scenario(&mut one, &[(Event::Release, "stop watch, report")]);
    let mut other = group();
    run_scenario(&mut other, &steps[..1]);
    run_scenario(&mut other, &[(checked("db", CheckedState::Intermediate, ""), "report")]);
    run_scenario(&mut other, &[(Event::Ended("db".into(), "killed".into()), "count db, start db, report")]);
}

#[test]
fn dependents_wait_until_the_resource_is_online() {
    run_scenario(
        &mut group(),
        &[
            (begin(&["ip", "db"]), "start watch, report"),
            (checked("db", CheckedState::Intermediate, ""), "report"),
            (Event::StartFailed("watch".into(), String::new()), "report"),
        ],
    );
    let mut config = group().config().clone();
    config.resources.get_mut(&ResourceName::from("watch")).unwrap().depends_on =
        Some(vec!["db".into(), "ip".into()]);
    let mut group = Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0));
    run_scenario(
        &mut group,
        &[
            (begin(&["db"]), "start ip, report"),
            (checked("db", CheckedState::Intermediate, ""), "report"),
            (started("ip"), "report"),
            (checked("db", CheckedState::Online, ""), "start watch, report"),
        ],
    );
}

#[test]
fn a_change_between_online_and_intermediate_is_no_new_beginning() {
    let mut group = group();
    let now = |s: u64| Timestamp(s * 1_000_000_000);
    group.on(begin(&["ip", "db", "watch"]), now(0));
    group.on(Event::Ended("db".into(), String::new()), now(1));
    group.on(started("db"), now(2));
    group.on(checked("db", CheckedState::Intermediate, ""), now(40));
    assert_eq!(describe(&group.on(Event::Tick, now(62))), "steady db");
}

// --- missing prerequisites ----------------------------------------------------------------------

fn missing(what: Option<&str>) -> Event {
    Event::Missing("ip".into(), what.map(Into::into))
}

#[test]
fn a_link_down_is_reported_but_stops_and_counts_nothing() {
    let mut group = group();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip", "db"]), "start watch, report"),
            (missing(Some("no carrier")), "report, ip lacks no carrier"),
            (missing(Some("no carrier")), ""),
            // Its dependants still start, because the address exists.
            (started("watch"), "report"),
        ],
    );
    assert_eq!(state_of(&group, "ip"), (ResourceState::Online, "no carrier".into()));
    assert_eq!((group.state(), group.failed()), (GroupState::Online, None));
    assert_eq!(group.on(Event::Tick, at(1000)), []);
    run_scenario(&mut group, &[(missing(None), "report, ip lacks nothing")]);
    assert_eq!(state_of(&group, "ip"), (ResourceState::Online, String::new()));
}

#[test]
fn a_start_waits_for_its_link_and_a_release_does_not() {
    let mut one = group();
    run_scenario(
        &mut one,
        &[
            (begin(&[]), "start ip, report"),
            (missing(Some("no carrier")), "report, ip lacks no carrier"),
            (missing(None), "report, ip lacks nothing"),
            (started("ip"), "start db, report"),
        ],
    );
    let mut other = group();
    run_scenario(
        &mut other,
        &[
            (begin(&[]), "start ip, report"),
            (missing(Some("no carrier")), "report, ip lacks no carrier"),
            (Event::Release, "stop ip, report"),
            (missing(None), ""),
            (stopped("ip"), "report, released"),
        ],
    );
}

// --- readiness checks after a start -------------------------------------------------------------

/// `db` is long-running, with a health check and ten seconds to become ready.
fn slow() -> Lifecycle {
    with_db(|db| {
        let ResourceKind::Exec(exec) = &mut db.kind else { unreachable!("it is a program") };
        (exec.wait, exec.start_timeout) = (false, Duration::from_secs(10));
        exec.check = Some(crate::config::CheckConfig {
            command: vec!["/bin/true".into()],
            interval: Duration::from_secs(1),
            timeout: Duration::from_secs(1),
        });
        db.on_start_failure.retries = 0;
    })
}

#[test]
fn a_check_counts_after_its_first_success_and_what_depends_on_it_waits() {
    let failed = || checked("db", CheckedState::Failed("exit code 1".into()), "");
    let mut group = slow();
    run_scenario(
        &mut group,
        &[
            (begin(&["ip"]), "start db, report"),
            (started("db"), "report"),
            (failed(), "report"),
            (failed(), ""),
        ],
    );
    let waits = "its check has not succeeded yet: exit code 1".to_owned();
    assert_eq!(state_of(&group, "db"), (ResourceState::OnlinePending, waits));
    run_scenario(
        &mut group,
        &[(checked("db", CheckedState::Online, "Open"), "start watch, report"), (failed(), "report")],
    );
    assert_eq!(group.failed().map(|f| f.kind), Some(FailureKind::Ended));
}

#[test]
fn exit_or_timeout_before_the_first_success_is_a_failed_start() {
    for event in [Event::Ended("db".into(), "exit code 3".into()), Event::Tick] {
        let mut group = slow();
        group.on(begin(&["ip"]), at(0));
        group.on(started("db"), at(1));
        assert_eq!(group.on(Event::Tick, at(10)), []);
        assert_eq!(describe(&group.on(event, at(11))), "report");
        assert_eq!(group.failed().map(|f| f.kind), Some(FailureKind::Start));
    }
}

mod configured;
mod health_ports;
mod monitor_failures;
mod non_critical;
mod restart;
mod resumed;
mod thresholds;

#[test]
fn a_configuration_that_precedes_the_beginning_applies_to_what_was_adopted() {
    let mut group = group();
    let mut pushed = group.config().clone();
    pushed.resources.retain(|name, _| name.as_str() == "ip");
    assert_eq!(group.on(Event::Configured(Box::new(pushed)), Timestamp(0)), []);
    // `db` still runs and must stop. `watch` does not run, and must not start.
    let actions = group.on(Event::Begin { running: ["ip".into(), "db".into()].into() }, Timestamp(0));
    assert_eq!(actions, [Action::Stop("db".into()), Action::Report]);
}

/// The guard has stopped `db`, and keeps `watch` frozen for that reason.
fn resumed_without_db() -> Lifecycle {
    let mut group = group();
    let resumed =
        Event::Resumed { stopped: ["db".into(), "watch".into()].into(), isolated_for: Duration::ZERO };
    run_scenario(&mut group, &[(begin(&["ip", "db", "watch"]), "report"), (resumed, "start db, report")]);
    group
}

#[test]
fn r48_a_frozen_resource_resumes_after_its_dependency_and_is_not_checked_before() {
    let failed = Event::Checked("watch".into(), CheckedState::Failed("no db".into()), String::new());
    run_scenario(&mut resumed_without_db(), &[(failed, ""), (started("db"), "start watch, report")]);
}

#[test]
fn r48_a_resource_that_is_still_frozen_is_stopped_in_its_turn() {
    run_scenario(&mut resumed_without_db(), &[(Event::Release, "stop watch, report")]);
    run_scenario(&mut resumed_without_db(), &[(Event::Restart("watch".into()), "stop watch, report")]);
}
