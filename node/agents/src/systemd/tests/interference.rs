//! What systemd, packages and administrators do to a unit behind the cluster's back.

use std::fs;

use futures::future::join_all;

use super::*;

const OTHER: &str = "tasuki-other.service";
const SOCKET: &str = "tasuki-mock.socket";
const TIMER: &str = "tasuki-mock.timer";
const START: &str = "StartUnit tasuki-mock.service";
const STOP: &str = "StopUnit tasuki-mock.service";
const STOP_SOCKET: &str = "StopUnit tasuki-mock.socket";

fn request_for(unit: &str) -> ResourceRequest {
    let resource = unit.trim_end_matches(".service").into();
    ResourceRequest { resource, ..make_request(&[("unit", Value::String(unit.into()))]) }
}

fn active() -> Unit {
    Unit { active: "active", ..Unit::default() }
}

/// Returns the warnings.
async fn start(services: &Services, unit: &str) -> Result<String, AgentError> {
    let mut remarks = Vec::new();
    services.start(&request_for(unit), &mut remarks).await?;
    Ok(remarks.join("\n"))
}

async fn stop(services: &Services, unit: &str) {
    services.stop(&request_for(unit), &mut Vec::new()).await.unwrap();
}

#[tokio::test]
async fn r10_no_other_drop_in_lets_systemd_restart_the_unit() {
    for setting in ["Restart=always\n", "RestartForceExitStatus=9\n"] {
        let Some(Bench { dir: _dir, systemd, services }) = bench(Unit::default()).await else { return };
        systemd.add_drop_in(UNIT, "override.conf", setting);
        start(&services, UNIT).await.unwrap();
        stop(&services, UNIT).await;
        assert_eq!(systemd.jobs(), [START, STOP]);

        systemd.add_drop_in(UNIT, "zzz.conf", setting);
        let refused = start(&services, UNIT).await.unwrap_err().to_string();
        assert!(refused.starts_with("TSK-1342: another drop-in overrides"), "{refused}");
        assert_eq!((systemd.jobs(), services.running().await.unwrap()), (Vec::new(), Vec::new()));
        assert_eq!(systemd.drop_ins(UNIT), ["override.conf", "zzz.conf"]);
    }
}

#[tokio::test]
async fn an_earlier_versions_drop_in_is_replaced_or_removed() {
    for adopts in [true, false] {
        let Some(Bench { dir: _dir, systemd, services }) = bench(Unit::default()).await else { return };
        start(&services, UNIT).await.unwrap();
        fs::remove_file(services.drop_ins.path(UNIT)).unwrap();
        systemd.add_drop_in(UNIT, "50-tasuki.conf", "Restart=no\n");
        if adopts {
            assert!(matches!(services.probe(&request_for(UNIT)).await, Ok(RunStatus::Running(_))));
            assert_eq!(systemd.drop_ins(UNIT), ["zz-tasuki.conf"]);
            assert!(systemd.in_effect(UNIT).contains("AssertPathExists="));
        }
        assert_eq!(systemd.jobs(), [START]);
        stop(&services, UNIT).await;
        assert_eq!((systemd.drop_ins(UNIT), systemd.in_effect(UNIT)), (Vec::new(), String::new()));
    }
}

#[tokio::test]
async fn an_umbrella_is_refused_only_when_it_is_new() {
    let consists_of = vec!["tasuki-mock@-.service"];
    let umbrella = Unit { kind: "oneshot", program: "/bin/true", consists_of, ..Unit::default() };
    let Some(Bench { dir: _dir, systemd, services }) = bench(umbrella.clone()).await else { return };
    let refused = services.unfit_if_new(&typed(&[])).await.unwrap();
    assert!(refused.ends_with("write `unit = \"tasuki-mock@-.service\"`"), "{refused}");
    assert_eq!(services.unfit(&typed(&[])).await, [""; 0]);
    assert_eq!(start(&services, UNIT).await, Ok(refused));
    systemd.set(UNIT, Unit { consists_of: Vec::new(), ..umbrella });
    assert!(services.unfit_if_new(&typed(&[])).await.is_some());
    systemd.set(UNIT, Unit::default());
    assert_eq!(services.unfit_if_new(&typed(&[])).await, None);
}

#[tokio::test]
async fn its_triggers_are_stopped_first_even_after_a_crash() {
    for crashes in [false, true] {
        let unit = Unit { triggered_by: vec![SOCKET], ..Unit::default() };
        let Some(Bench { dir: _dir, systemd, services }) = bench(unit).await else { return };
        systemd.set(SOCKET, active());
        start(&services, UNIT).await.unwrap();
        systemd.jobs();
        if crashes {
            systemd.end(UNIT).await;
        }
        stop(&services, UNIT).await;
        assert_eq!(systemd.jobs(), [STOP_SOCKET, STOP]);
    }
}

#[tokio::test]
async fn a_trigger_that_another_one_brings_back_is_stopped_again() {
    let unit = Unit { triggered_by: vec![SOCKET, TIMER], ..Unit::default() };
    let Some(Bench { dir: _dir, systemd, services }) = bench(unit).await else { return };
    systemd.set(SOCKET, active());
    systemd.set(TIMER, Unit { revives: vec![SOCKET], ..active() });
    start(&services, UNIT).await.unwrap();
    systemd.jobs();
    stop(&services, UNIT).await;
    assert_eq!(systemd.jobs(), [STOP_SOCKET, "StopUnit tasuki-mock.timer", STOP_SOCKET, STOP]);

    // Two that bring each other back do not hold up the stop.
    systemd.set(SOCKET, Unit { revives: vec![TIMER], ..active() });
    start(&services, UNIT).await.unwrap();
    let mut remarks = Vec::new();
    services.stop(&request_for(UNIT), &mut remarks).await.unwrap();
    assert_eq!(remarks, [format!("{TIMER} may start {UNIT} here again: something keeps starting it")]);
    assert_eq!(systemd.jobs().last().unwrap(), STOP);
}

#[tokio::test]
async fn r10_a_killed_unit_loses_its_triggers_before_another_start_is_permitted() {
    let unit = Unit { triggered_by: vec![SOCKET], ..Unit::default() };
    let Some(Bench { dir, systemd, services }) = bench(unit).await else { return };
    systemd.set(SOCKET, active());
    systemd.set(OTHER, Unit::default());
    start(&services, UNIT).await.unwrap();
    systemd.jobs();
    let permit = Layout::open(&dir.path().join("lib"), &dir.path().join("run")).unwrap().unit_permit();
    // An isolation that has spared the unit.
    fs::remove_file(&permit).unwrap();
    start(&services, OTHER).await.unwrap();
    assert_eq!(systemd.jobs(), ["StartUnit tasuki-other.service"]);

    fs::remove_file(&permit).unwrap();
    systemd.end(UNIT).await;
    start(&services, OTHER).await.unwrap();
    assert_eq!(systemd.jobs(), [STOP_SOCKET, "StartUnit tasuki-other.service"]);
}

#[tokio::test]
async fn a_unit_that_outlived_an_isolation_may_be_restarted_under_the_next_lease() {
    let Some(Bench { dir, systemd, services }) = bench(Unit::default()).await else { return };
    start(&services, UNIT).await.unwrap();
    let permit = Layout::open(&dir.path().join("lib"), &dir.path().join("run")).unwrap().unit_permit();
    fs::remove_file(&permit).unwrap();
    services.on_lease().await;
    assert!(permit.exists());
    assert_eq!(systemd.jobs(), [START]);
}

#[tokio::test]
async fn a_restart_is_no_failure_unless_its_start_fails() {
    let Some(Bench { dir: _dir, systemd, services }) = bench(Unit::default()).await else { return };
    let mut ended = services.start(&request_for(UNIT), &mut Vec::new()).await.unwrap().unwrap();
    for state in ["deactivating", "inactive", "activating"] {
        systemd.change(UNIT, state, 77).await;
        assert!(timeout(Duration::from_millis(200), &mut ended).await.is_err(), "{state}");
    }
    systemd.end(UNIT).await;
    assert!(ended.await.unwrap().contains("exit code 3"));
}

#[tokio::test]
async fn an_active_unit_without_a_record_is_stopped_before_it_is_started() {
    let Some(Bench { dir: _dir, systemd, services }) = bench(active()).await else { return };
    let warning = start(&services, UNIT).await.unwrap();
    assert!(warning.contains("outside the cluster's control"), "{warning}");
    assert_eq!(systemd.jobs(), [STOP, START]);
    assert_eq!(start(&services, UNIT).await.unwrap(), "");
    assert_eq!(systemd.jobs(), [START]);
}

#[tokio::test]
async fn a_unit_that_a_managed_one_has_pulled_in_is_adopted() {
    for (started_at, jobs) in [(u64::MAX - 1, &[START][..]), (1, &[STOP, START][..])] {
        let unit = Unit { wanted_by: vec![OTHER], started_at, ..active() };
        let Some(Bench { dir: _dir, systemd, services }) = bench(unit).await else { return };
        systemd.set(OTHER, Unit::default());
        start(&services, OTHER).await.unwrap();
        systemd.jobs();
        start(&services, UNIT).await.unwrap();
        assert_eq!(systemd.jobs(), jobs);
    }
}

#[tokio::test]
async fn only_an_active_unit_without_a_record_is_unmanaged() {
    let unit = Unit { triggered_by: vec![SOCKET], ..active() };
    let Some(Bench { dir: _dir, systemd, services }) = bench(unit).await else { return };
    systemd.set(SOCKET, active());
    let request = request_for(UNIT);
    assert_eq!(services.is_running_unmanaged(&request_for("missing.service")).await, Ok(false));
    assert_eq!(services.is_running_unmanaged(&request).await, Ok(true));
    services.stop_unmanaged(&request).await.unwrap();
    assert_eq!(systemd.jobs(), [STOP_SOCKET, STOP]);
    assert_eq!((systemd.drop_ins(UNIT), systemd.reloads()), (Vec::new(), 0));
    assert_eq!(services.is_running_unmanaged(&request).await, Ok(false));

    start(&services, UNIT).await.unwrap();
    systemd.jobs();
    // Also under another resource's name.
    for request in [request, make_request(&[])] {
        assert_eq!(services.is_running_unmanaged(&request).await, Ok(false));
        services.stop_unmanaged(&request).await.unwrap();
    }
    assert_eq!(systemd.jobs(), [""; 0]);
}

#[tokio::test]
async fn an_ordering_cycle_is_avoided_with_a_warning() {
    let late = Unit { after: vec!["basic.target", "graphical.target"], ..Unit::default() };
    let Some(Bench { dir: _dir, systemd, services }) = bench(late).await else { return };
    systemd.set(OWN_UNIT, Unit { before: vec!["multi-user.target"], ..active() });
    systemd.set("multi-user.target", Unit { before: vec!["graphical.target"], ..active() });
    let warning = start(&services, UNIT).await.unwrap();
    assert!(warning.contains("`After=graphical.target`"), "{warning}");
    let drop_in = systemd.in_effect(UNIT);
    assert!(drop_in.contains("Restart=no") && !drop_in.contains("Before="), "{drop_in}");
}

#[tokio::test]
async fn a_stop_does_not_wait_for_tasukis_own() {
    let Some(Bench { dir: _dir, systemd, services }) = bench(Unit::default()).await else { return };
    start(&services, UNIT).await.unwrap();
    systemd.set(OWN_UNIT, Unit { active: "deactivating", job: 77, ..Unit::default() });
    timeout(Duration::from_secs(10), stop(&services, UNIT)).await.unwrap();
}

#[tokio::test]
async fn concurrent_reloads_are_shared() {
    let Some(Bench { dir: _dir, systemd, services }) = bench(Unit::default()).await else { return };
    for _ in 0..2 {
        let reloaded = join_all([(); 4].map(|()| services.bus.reload())).await;
        assert!(reloaded.iter().all(Result::is_ok), "{reloaded:?}");
        assert_eq!(systemd.reloads(), 1);
    }
}

#[tokio::test]
async fn a_groups_units_get_their_drop_ins_and_unloaded_ones_need_no_reload() {
    let units = ["mock-a.service", "mock-b.service", "mock-c.service", "mock-d.service"];
    for is_collected in [false, true] {
        let Some(Bench { dir: _dir, systemd, services }) = bench(Unit::default()).await else { return };
        for unit in units {
            systemd.set(unit, Unit { is_collected, ..Unit::default() });
        }
        let started = join_all(units.map(|unit| start(&services, unit))).await;
        assert!(started.iter().all(Result::is_ok), "{started:?}");
        assert!(systemd.asked().iter().all(|(_, drop_in)| drop_in.contains("Restart=no")));
        let for_starts = systemd.reloads();
        join_all(units.map(|unit| stop(&services, unit))).await;
        assert!(units.iter().all(|unit| systemd.in_effect(unit).is_empty()));
        let for_stops = systemd.reloads();
        assert_eq!([for_starts == 0, for_stops == 0], [is_collected; 2]);
    }
}

#[tokio::test]
async fn a_stop_lets_a_start_finish_unless_it_takes_long_or_is_only_queued() {
    let Some(Bench { dir: _dir, systemd, services }) = bench(Unit::default()).await else { return };
    let stops_within = async |seconds: u64, stop_timeout: u64| {
        let kind = ResourceKind::Typed(typed(&[("stop_timeout", Value::Duration(stop_timeout * 1000))]));
        let (request, mut remarks) = (ResourceRequest { kind, ..request_for(UNIT) }, Vec::new());
        let stopped = timeout(Duration::from_secs(seconds), services.stop(&request, &mut remarks)).await;
        stopped.map(Result::unwrap).is_ok()
    };
    let begin = async |state| {
        start(&services, UNIT).await.unwrap();
        systemd.change(UNIT, state, 99).await;
        systemd.jobs();
    };

    begin("activating").await;
    assert!(!stops_within(12, 60).await, "a database may need this long for its crash recovery");
    assert_eq!(systemd.jobs(), [""; 0]);
    systemd.change(UNIT, "active", 0).await;
    assert!(stops_within(8, 60).await);
    assert_eq!(systemd.jobs(), [STOP]);

    for (state, stop_timeout) in [("activating", 4), ("inactive", 60)] {
        begin(state).await;
        assert!(stops_within(8, stop_timeout).await, "{state}");
        assert_eq!(systemd.jobs(), [STOP], "{state}");
    }
}
