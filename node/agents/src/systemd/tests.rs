//! Tests against a fake systemd. `tests/tests/deploy_systemd.rs` uses a real one.
#![allow(clippy::unwrap_used)]

mod interference;

use tasuki_core::{
    config::{AtLeaseEnd, Value},
    ids::Epoch,
    types,
};

use super::{
    mock::{Jobs, Mock, Unit, socket},
    *,
};

const UNIT: &str = "tasuki-mock.service";

struct Bench {
    dir: tempfile::TempDir,
    systemd: Mock,
    services: Services,
}

async fn bench(unit: Unit) -> Option<Bench> {
    if UnitGroup::at("/").is_none() {
        eprintln!("skipped, because there are no control groups of version 2");
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    let systemd = Mock::start(dir.path()).await?;
    systemd.set(UNIT, unit);
    let services = services(dir.path());
    Some(Bench { dir, systemd, services })
}

fn services(dir: &std::path::Path) -> Services {
    let layout = Layout::open(&dir.join("lib"), &dir.join("run")).unwrap();
    let bus = Bus::new(socket(dir), Duration::from_millis(500));
    Services::with_bus(&layout, BootId::new("this"), dir.join("units"), bus)
}

fn typed(more: &[(&str, Value)]) -> TypedConfig {
    let rows = types::find("systemd").unwrap().attributes.iter();
    let mut values: BTreeMap<String, Value> =
        rows.filter_map(|row| Some((row.name.to_owned(), row.default.value()?))).collect();
    values.insert("unit".into(), Value::String(UNIT.into()));
    values.extend(more.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
    TypedConfig { name: "systemd".into(), values, per_server: BTreeMap::new() }
}

fn make_request(more: &[(&str, Value)]) -> ResourceRequest {
    ResourceRequest {
        group: "db".into(),
        resource: "mysqld".into(),
        epoch: Epoch(7),
        kind: ResourceKind::Typed(typed(more)),
        environment: BTreeMap::new(),
        at_lease_end: AtLeaseEnd::Stop,
        after_loss: false,
    }
}

#[tokio::test]
async fn r10_it_is_written_down_and_kept_from_starting_by_itself_before_it_starts() {
    let Some(bench) = bench(Unit::default()).await else { return };
    let (systemd, services) = (&bench.systemd, &bench.services);
    let (request, mut remarks) = (make_request(&[]), Vec::new());
    assert!(matches!(services.probe(&request).await.unwrap(), RunStatus::Stopped));
    let _ended = services.start(&request, &mut remarks).await.unwrap();
    let held = services.read_record(&request.group, &request.resource).unwrap().unwrap();
    assert!(held.group.path().ends_with("system.slice/tasuki-mock.service"), "{held:?}");
    let asked = systemd.asked();
    let [(verb, drop_in)] = &asked[..] else { panic!("{asked:?}") };
    assert_eq!(verb, "StartUnit tasuki-mock.service");
    assert!(drop_in.contains("Restart=no") && drop_in.contains("Before=tasuki.service"), "{drop_in}");
    services.stop(&request, &mut remarks).await.unwrap();
    let asked = systemd.asked();
    let [(verb, drop_in)] = &asked[..] else { panic!("{asked:?}") };
    assert_eq!(verb, "StopUnit tasuki-mock.service");
    assert!(drop_in.contains("Restart=no"), "{drop_in}");
    assert_eq!((systemd.drop_ins(UNIT), services.running().await.unwrap()), (Vec::new(), Vec::new()));
    assert_eq!(systemd.in_effect(UNIT), "");
    services.stop(&request, &mut remarks).await.unwrap();
    assert_eq!((systemd.asked(), remarks), (Vec::new(), Vec::new()));
}

#[tokio::test]
async fn r47_only_a_unit_that_outlives_its_processes_has_its_stop_commands_repeated() {
    for (program, is_repeated) in [("/usr/bin/docker", true), ("/usr/sbin/daemon", false)] {
        let Some(bench) = bench(Unit { program, ..Unit::default() }).await else { return };
        bench.services.start(&make_request(&[]), &mut Vec::new()).await.unwrap();
        let drop_in = bench.systemd.in_effect(UNIT);
        assert_eq!(drop_in.contains(&format!(r#" "{program}" "halt""#)), is_repeated, "{drop_in}");
    }
}

#[tokio::test]
async fn a_repeated_stop_command_that_has_failed_is_a_warning_at_a_start_and_at_a_stop() {
    let repeated = stop_command::SHELL_NAME;
    for (last_command, warnings) in [((repeated, 1), 2), ((repeated, 0), 0), (("the unit's own", 1), 0)] {
        let Some(bench) = bench(Unit { last_command, ..Unit::default() }).await else { return };
        let (request, mut remarks) = (make_request(&[]), Vec::new());
        bench.services.start(&request, &mut remarks).await.unwrap();
        bench.services.stop(&request, &mut remarks).await.unwrap();
        assert_eq!(remarks.len(), warnings, "{last_command:?}: {remarks:?}");
        assert!(remarks.iter().all(|remark| remark.contains("may still be active")), "{remarks:?}");
    }
}

#[tokio::test]
async fn its_job_may_end_early_late_untold_or_be_asked_for_twice() {
    for jobs in [Jobs::AtOnce, Jobs::Late, Jobs::Untold, Jobs::FirstUnanswered] {
        let Some(bench) = bench(Unit { jobs, ..Unit::default() }).await else { return };
        let services = &bench.services;
        let request = make_request(&[]);
        let started = services.start(&request, &mut Vec::new()).await;
        assert!(matches!(started, Ok(Some(_))), "{jobs:?}: {started:?}");
        services.stop(&request, &mut Vec::new()).await.unwrap();
        assert!(matches!(services.probe(&request).await.unwrap(), RunStatus::Stopped), "{jobs:?}");
    }
}

#[tokio::test]
async fn a_failed_start_is_reported_and_leaves_nothing() {
    let cases = [
        (Unit { jobs: Jobs::With("failed"), ..Unit::default() }, "TSK-1343", "it ended with exit code 3"),
        (Unit { jobs: Jobs::With("dependency"), ..Unit::default() }, "TSK-1343", "a unit that it needs"),
        (Unit { jobs: Jobs::With("timeout"), ..Unit::default() }, "TSK-1343", "its TimeoutStartSec"),
        (Unit { jobs: Jobs::Never, ..Unit::default() }, "TSK-1343", "ran longer than 400ms"),
        (Unit { loaded: "masked", ..Unit::default() }, "TSK-1342", "`systemctl unmask tasuki-mock.service`"),
        (Unit { loaded: "not-found", ..Unit::default() }, "TSK-1342", "there is no unit"),
        (Unit { kind: "oneshot", ..Unit::default() }, "TSK-1342", "RemainAfterExit=yes"),
    ];
    for (unit, code, why) in cases {
        // The other cases must not race with this timeout.
        let timeout = (unit.jobs == Jobs::Never).then_some(("start_timeout", Value::Duration(400)));
        let Some(bench) = bench(unit).await else { return };
        let (systemd, services) = (&bench.systemd, &bench.services);
        let request = make_request(timeout.as_slice());
        let refused = services.start(&request, &mut Vec::new()).await.unwrap_err().to_string();
        assert!(refused.starts_with(code) && refused.contains(why), "{refused}");
        assert_eq!(
            (services.running().await.unwrap(), systemd.drop_ins(UNIT)),
            (Vec::new(), Vec::new()),
            "{why}"
        );
    }
}

#[tokio::test]
async fn the_next_node_adopts_it_and_hears_of_its_end() {
    let Some(Bench { dir: folder, systemd, services }) = bench(Unit::default()).await else { return };
    let request = make_request(&[]);
    let _ended = services.start(&request, &mut Vec::new()).await.unwrap();
    systemd.asked();
    let next = services_again(services, folder.path());
    assert_eq!(next.running().await.unwrap(), [("db".into(), "mysqld".into())]);
    let RunStatus::Running(Some(ended)) = next.probe(&request).await.unwrap() else { panic!("it runs") };
    assert_eq!(systemd.asked(), [], "what runs is left as it is");
    systemd.end(UNIT).await;
    let how = ended.await.unwrap();
    assert!(how.starts_with("tasuki-mock.service: it ended with exit code 3"), "{how}");
    next.clean(&request.group, &request.resource).await.unwrap();
    assert_eq!((systemd.drop_ins(UNIT), next.running().await.unwrap()), (Vec::new(), Vec::new()));
}

fn services_again(before: Services, dir: &std::path::Path) -> Services {
    drop(before);
    services(dir)
}

#[tokio::test]
async fn a_check_reports_what_would_start_the_unit_outside_the_cluster() {
    let enabled = Unit { file: "enabled", wanted_by: vec!["multi-user.target"], ..Unit::default() };
    let Some(bench) = bench(enabled).await else { return };
    let (systemd, services) = (&bench.systemd, &bench.services);
    let unfit = async || services.unfit(&typed(&[])).await.join("");
    let problem = unfit().await;
    assert!(problem.ends_with("`systemctl disable --now tasuki-mock.service`"), "{problem}");
    // The remedy does not stop what the cluster runs.
    let _ended = services.start(&make_request(&[]), &mut Vec::new()).await.unwrap();
    let problem = unfit().await;
    assert!(problem.ends_with("`systemctl disable tasuki-mock.service`"), "{problem}");
    services.stop(&make_request(&[]), &mut Vec::new()).await.unwrap();
    let waits = Unit { wanted_by: vec!["sockets.target"], ..Unit::default() };
    systemd.set("tasuki-mock.socket", waits);
    systemd.set(UNIT, Unit { triggered_by: vec!["tasuki-mock.socket"], ..Unit::default() });
    let problem = unfit().await;
    assert!(problem.ends_with("`systemctl disable --now tasuki-mock.socket`"), "{problem}");
    systemd.set(UNIT, Unit::default());
    assert_eq!(unfit().await, "");
    let short = services.unfit(&typed(&[("start_timeout", Value::Duration(5000))])).await.join("");
    assert!(short.contains("`start_timeout = \"90s\"`"), "{short}");
}

#[tokio::test]
async fn a_rehearsal_fails_only_for_what_is_certain_to_do_harm() {
    use tasuki_core::internal::rehearsal::Outcome::{Failed, Unknown};

    let Some(bench) = bench(Unit::default()).await else { return };
    let outcomes = async |unit, typed| {
        bench.systemd.set(UNIT, unit);
        let found = bench.services.check_unit(&typed).await.unwrap();
        found.objections.iter().map(|objection| objection.outcome).collect::<Vec<_>>()
    };
    assert_eq!(outcomes(Unit::default(), typed(&[])).await, []);
    assert_eq!(outcomes(Unit { loaded: "not-found", ..Unit::default() }, typed(&[])).await, [Failed]);
    let hasty = typed(&[("start_timeout", Value::Duration(5000))]);
    assert_eq!(outcomes(Unit { file: "enabled", ..Unit::default() }, hasty).await, [Failed, Unknown]);

    let preparations = vec![(vec!["/opt/optional"], true), (vec!["/bin/sh", "-c", "exec /opt/check"], false)];
    bench.systemd.set(UNIT, Unit { preparations, ..Unit::default() });
    let seen = bench.services.bus.read_state(UNIT).await.unwrap();
    let programs: Vec<_> =
        seen.start_programs.iter().map(|it| (it.path.to_str().unwrap(), it.must_exist)).collect();
    assert_eq!(programs, [("/bin/sh", true), ("/opt/check", false), ("/usr/sbin/daemon", true)]);
    assert_eq!(seen.user, None);
}

#[tokio::test]
async fn without_systemd_it_is_refused_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let services = services(dir.path());
    let refused = services.start(&make_request(&[]), &mut Vec::new()).await.unwrap_err().to_string();
    assert!(refused.starts_with("TSK-1341: systemd does not run this server"), "{refused}");
    assert_eq!(services.unfit(&typed(&[])).await, [refused]);
    assert_eq!(services.is_running_unmanaged(&make_request(&[])).await, Ok(false));
}
