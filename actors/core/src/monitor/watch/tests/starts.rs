//! What a monitor does around the start of its target or service.

use super::*;

/// A monitor without retries or a start delay, whose target has just started with a grace period of 20 s.
fn just_started() -> Watch {
    let config =
        MonitorConfig { start_delay: Duration::ZERO, ..watch(script(), MonitorTiming::WhileActive, 0) };
    let mut watch = new(&config);
    start_at(&mut watch, 0);
    watch
}

fn start_at(watch: &mut Watch, second: u64) {
    watch.on(Event::TargetOnline(false), at(second));
    watch.on_start(at(second), Duration::from_secs(20));
    watch.on(Event::TargetOnline(true), at(second));
}

/// Whether a probe that fails at this second asks for recovery.
fn recovers_at(watch: &mut Watch, second: u64) -> bool {
    watch.on(Event::Tick, at(second));
    describe(&watch.on(bad(), at(second))).contains("found")
}

#[test]
fn the_grace_period_of_a_start_ends_with_the_first_pass() {
    run_scenario(
        &mut just_started(),
        &[
            (0, bad(), "", Some(1)),
            (1, Event::Tick, "look", None),
            (1, GOOD, "Normal, mended", Some(6)),
            (6, Event::Tick, "look", None),
            (6, bad(), "Error (exit code 1), found: exit code 1", Some(11)),
        ],
    );
}

#[test]
fn the_grace_period_of_a_start_ends_at_its_limit_and_a_slow_start_is_degraded() {
    let mut watch = just_started();
    assert!(!recovers_at(&mut watch, 19));
    assert_eq!(watch.state(), MonitorState::Caution);
    assert!(recovers_at(&mut watch, 20));
}

#[test]
fn a_restart_that_does_not_help_gets_twice_the_time_that_the_last_start_needed() {
    let mut watch = just_started();
    assert!(!recovers_at(&mut watch, 0));
    watch.on(Event::Tick, at(3));
    watch.on(GOOD, at(3));
    assert!(recovers_at(&mut watch, 100));
    start_at(&mut watch, 100);
    assert!(!recovers_at(&mut watch, 105) && recovers_at(&mut watch, 106));
}

#[test]
fn r48_frozen_time_counts_for_neither_the_start_delay_nor_the_grace_period() {
    let mut starting = just_started();
    starting.on_resumed(Duration::from_secs(60), at(61));
    assert!(!recovers_at(&mut starting, 79) && recovers_at(&mut starting, 80));

    let mut delayed = new(&watch(script(), MonitorTiming::WhileActive, 0));
    delayed.on(Event::TargetOnline(true), at(0));
    assert_eq!(describe(&delayed.on(Event::Tick, at(30))), "look");
    delayed.on_resumed(Duration::from_secs(60), at(61));
    run_scenario(&mut delayed, &[(61, bad(), "", Some(90))]);
}

#[test]
fn a_slow_start_after_a_failure_is_not_degraded_and_has_the_same_grace_period() {
    let mut watch = just_started();
    watch.set_in_outage(true);
    assert!(!recovers_at(&mut watch, 19));
    assert_eq!(watch.state(), MonitorState::Unknown);
    assert!(watch.detail.ends_with("exit code 1"));
    assert!(recovers_at(&mut watch, 20));
}

const FAILED: &str = "Error (exit code 1), found: exit code 1";

/// A monitor that always runs, and whose first probe has begun at 30 s.
fn probing_always(kind: MonitorKind) -> Watch {
    let mut watch = new(&watch(kind, MonitorTiming::Always, 0));
    run_scenario(&mut watch, &[(30, Event::Tick, "Unknown, look", None)]);
    watch
}

/// The service may need 20 s to answer. Returns whether it has just come online.
fn set_service(watch: &mut Watch, service: ServiceState, second: u64) -> bool {
    watch.set_service(service, at(second), || Duration::from_secs(20))
}

#[test]
fn what_a_monitor_finds_while_its_service_is_stopped_does_not_count_after_the_start() {
    let mut watch = probing_always(script());
    set_service(&mut watch, ServiceState::Stopped, 30);
    run_scenario(&mut watch, &[(31, bad(), FAILED, Some(36)), (36, Event::Tick, "look", None)]);
    assert!(set_service(&mut watch, ServiceState::Online, 37));
    run_scenario(&mut watch, &[(37, Event::Tick, "Unknown", None), (38, bad(), "", Some(43))]);
    assert!(!recovers_at(&mut watch, 43) && !recovers_at(&mut watch, 56), "it does not listen yet");
    assert!(recovers_at(&mut watch, 57));
}

#[test]
fn a_failure_asks_for_no_recovery_until_the_start_of_the_service_is_recorded() {
    let mut watch = probing_always(script());
    set_service(&mut watch, ServiceState::Changing, 30);
    run_scenario(&mut watch, &[(31, bad(), "Error (exit code 1)", Some(36))]);
    assert!(!recovers_at(&mut watch, 36));
    set_service(&mut watch, ServiceState::Online, 37);
    assert!(!recovers_at(&mut watch, 56) && recovers_at(&mut watch, 57));
}

#[test]
fn a_local_start_that_the_registry_does_not_show_has_one_grace_period() {
    let http = TypedConfig { name: "http".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    for shown in [ServiceState::Online, ServiceState::Failed] {
        let mut watch = probing_always(MonitorKind::Look(http.clone()));
        set_service(&mut watch, shown, 30);
        let mut recovers = |second| {
            watch.on_member_start(at(31), || Duration::from_secs(20));
            recovers_at(&mut watch, second)
        };
        assert_eq!([32, 50, 51].map(&mut recovers), [false, false, true], "{shown:?}");
    }
}

#[test]
fn a_retry_keeps_its_grace_period_when_the_earlier_failure_is_shown_late() {
    let http = TypedConfig { name: "http".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    let mut watch = probing_always(MonitorKind::Look(http));
    watch.on_member_start(at(31), || Duration::from_secs(20));
    set_service(&mut watch, ServiceState::Failed, 32);
    watch.on_member_start(at(31), || Duration::from_secs(20));
    assert!(!recovers_at(&mut watch, 33) && recovers_at(&mut watch, 51));
}

#[test]
fn a_local_start_excuses_neither_a_check_of_the_server_nor_a_failure_after_a_pass() {
    let mut watch = probing_always(script());
    watch.on_member_start(at(31), || Duration::from_secs(20));
    assert!(recovers_at(&mut watch, 32));

    let http = TypedConfig { name: "http".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    let mut watch = probing_always(MonitorKind::Look(http));
    watch.on_member_start(at(31), || Duration::from_secs(20));
    run_scenario(&mut watch, &[(32, Event::Answer(Ok(())), "Normal, mended", Some(37))]);
    watch.on_member_start(at(31), || Duration::from_secs(20));
    assert!(recovers_at(&mut watch, 37));
}

#[test]
fn a_failure_asks_for_recovery_while_another_member_of_the_group_has_failed() {
    let mut watch = probing_always(script());
    set_service(&mut watch, ServiceState::Changing, 30);
    assert!(!recovers_at(&mut watch, 31));
    set_service(&mut watch, ServiceState::Failed, 32);
    assert!(recovers_at(&mut watch, 36));
}

#[test]
fn only_a_check_of_a_protocol_has_a_grace_period_without_having_missed_its_service() {
    let http = TypedConfig { name: "http".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    for (kind, has_grace) in [(MonitorKind::Look(http), true), (script(), false)] {
        let mut watch = probing_always(kind);
        watch.on(GOOD, at(30));
        for (service, second) in [(ServiceState::Changing, 31), (ServiceState::Online, 32)] {
            set_service(&mut watch, service, second);
        }
        assert_eq!(recovers_at(&mut watch, 35), !has_grace);
        watch.on(Event::Tick, at(40));
        watch.on(GOOD, at(40));
        assert!(recovers_at(&mut watch, 45), "the first pass ends the grace period");
    }
}

#[test]
fn a_monitor_that_has_passed_without_the_service_keeps_its_failure_at_the_start() {
    let mut watch = probing_always(script());
    set_service(&mut watch, ServiceState::Stopped, 30);
    watch.on(GOOD, at(31));
    assert!(recovers_at(&mut watch, 36));
    for (service, second) in [(ServiceState::Changing, 37), (ServiceState::Online, 38)] {
        set_service(&mut watch, service, second);
    }
    run_scenario(&mut watch, &[(38, Event::Tick, "", Some(41))]);
    assert!(watch.state() == MonitorState::Error && recovers_at(&mut watch, 41));
}

#[test]
fn a_start_keeps_an_earlier_failure_and_a_pass() {
    let mut watch = probing_always(script());
    run_scenario(&mut watch, &[(31, bad(), FAILED, Some(36))]);
    set_service(&mut watch, ServiceState::Changing, 32);
    run_scenario(&mut watch, &[(36, Event::Tick, "look", None), (37, bad(), "found: exit code 1", Some(42))]);
    run_scenario(&mut watch, &[(42, Event::Tick, "look", None)]);
    set_service(&mut watch, ServiceState::Online, 43);
    run_scenario(&mut watch, &[(43, Event::Tick, "", None), (44, GOOD, "Normal, mended", Some(49))]);
}

#[test]
fn a_failure_stands_during_the_grace_period_of_the_restart_that_it_has_caused() {
    let http = TypedConfig { name: "http".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    let mut watch = probing_always(MonitorKind::Look(http));
    run_scenario(&mut watch, &[(31, bad(), FAILED, Some(36))]);
    for (service, second) in [(ServiceState::Changing, 32), (ServiceState::Online, 38)] {
        set_service(&mut watch, service, second);
        assert!(!recovers_at(&mut watch, second + 4));
    }
    assert!(!recovers_at(&mut watch, 57));
    assert!(watch.state() == MonitorState::Error && recovers_at(&mut watch, 58));
}
