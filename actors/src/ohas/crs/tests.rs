//! Tests of monitor commands and resource reloads, with all actors of the resource services.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{
    config::{
        ClusterConfig, FinalAction, MonitorConfig, MonitorKind, MonitorTiming, RecoveryConfig,
        RecoveryTarget, ResourceKind, TypedConfig, Value,
    },
    ids::Incarnation,
    registry::{
        Command,
        level::{KNOWN, SupportedVersion},
        state::{FailureCount, MonitorState},
    },
    time::WallTime,
};
use tokio::time::sleep;

use super::*;
use crate::{
    mock::{self, Machine},
    ohas::mirrors::Mirrors,
    supervise::Supervisor,
};

const SECOND: Duration = Duration::from_secs(1);

/// The group `web`, and a monitor that probes every ten seconds and allows one restart.
fn watched() -> ClusterConfig {
    let mut config = mock::with_a_group();
    let watch = MonitorConfig {
        comment: String::new(),
        kind: MonitorKind::Exec { command: vec!["look".into()], user: None, directory: None },
        interval: SECOND * 10,
        timeout: SECOND,
        retries: 0,
        start_delay: Duration::ZERO,
        timing: MonitorTiming::Always,
        target: None,
        nice: 0,
        servers: Vec::new(),
        recovery: RecoveryConfig {
            target: RecoveryTarget::Group("web".into()),
            restarts: 1,
            failovers: 0,
            last: FinalAction::None,
        },
    };
    config.monitors.insert("watch".into(), watch);
    config
}

/// The server kiki, at the highest feature level.
async fn kiki(config: ClusterConfig, machine: &Arc<Machine>, servers: &[&str]) -> Arc<Context> {
    let context = mock::node(config, machine);
    mock::found(&context).await;
    for server in servers {
        mock::up(&context, server).await;
        let (server, incarnation) = ((*server).into(), Incarnation(1));
        let announce = Command::Announce { server, incarnation, speaks: SupportedVersion::here("1") };
        mock::tell(&context, announce).await.expect("it says what it reads");
    }
    mock::tell(&context, Command::RaiseLevel { level: KNOWN }).await.expect("everybody reads it");
    context
}

async fn serve(context: &Arc<Context>) {
    let mirrors = Arc::new(Mirrors::default());
    let parts = Parts::new(MirrorsHandle::new(context, &mirrors));
    mock::start(Supervisor, children(context, &parts)).await;
}

/// Kiki leads and runs `web` with its monitor.
async fn running(machine: &Arc<Machine>) -> Arc<Context> {
    let context = running_as(watched(), machine).await;
    assert_eq!(found(&context), Some(MonitorState::Normal));
    context
}

async fn running_as(config: ClusterConfig, machine: &Arc<Machine>) -> Arc<Context> {
    let context = kiki(config, machine, &["kiki"]).await;
    context.set_lease(Some(context.ports.clock.now() + SECOND * 3600));
    serve(&context).await;
    mock::lead(&context, &["kiki"]);
    sleep(SECOND * 15).await;
    assert_eq!(machine.done(), ["start service"]);
    context
}

fn found(context: &Context) -> Option<MonitorState> {
    let reports = context.state().monitors[&"watch".into()].reports.clone();
    reports.get(context.me()).map(|report| report.value.state)
}

#[tokio::test(start_paused = true)]
async fn a_suspended_monitor_does_not_probe_until_the_leader_resumes_it() {
    let machine = Machine::new();
    let context = running(&machine).await;
    let suspend = async |until| {
        let command = Command::MonitorSuspend { monitor: "watch".into(), until };
        mock::tell(&context, command).await.expect("it is suspended");
    };
    suspend(None).await;
    sleep(SECOND).await;
    machine.inner().exit_codes.extend([1, 0]);
    sleep(SECOND * 60).await;
    assert_eq!((found(&context), machine.inner().exit_codes.len()), (Some(MonitorState::Unused), 2));
    suspend(Some(WallTime(context.ports.clock.wall().0 + 20_000))).await;
    sleep(SECOND * 15).await;
    assert_eq!(machine.done(), [""; 0]);
    sleep(SECOND * 15).await;
    assert_eq!(machine.done(), ["stop service", "start service"]);
    assert_eq!(context.state().monitors[&"watch".into()].suspended, None);
}

#[tokio::test(start_paused = true)]
async fn an_injected_monitor_failure_escalates() {
    let machine = Machine::new();
    let context = running(&machine).await;
    let fail = || Command::MonitorFail { monitor: "watch".into(), server: "kiki".into() };
    mock::tell(&context, fail()).await.expect("it looks there");
    sleep(SECOND).await;
    assert_eq!(machine.done(), ["stop service", "start service"]);
    assert_eq!(found(&context), Some(MonitorState::Error));
    let used = context.state().groups[&"web".into()].failures.value.of_monitor(&"watch".into(), context.me());
    assert_eq!(used, FailureCount { retries: 1, failovers: 0 });
    // The injected failure counts once; the next probe succeeds.
    sleep(SECOND * 30).await;
    assert_eq!((machine.done(), found(&context)), (Vec::new(), Some(MonitorState::Normal)));
}

/// `service` under an agent with a reloadable `size` parameter.
fn sized(size: i64) -> ClusterConfig {
    let mut config = mock::with_a_group();
    let web = config.groups.get_mut(&"web".into()).expect("a group");
    let values = BTreeMap::from([
        ("parameters.size".to_owned(), Value::Integer(size)),
        ("check_interval".to_owned(), Value::Duration(10_000)),
        ("check_timeout".to_owned(), Value::Duration(1000)),
    ]);
    let typed = TypedConfig { name: "ocf:test:sized".into(), values, per_server: BTreeMap::new() };
    web.resources.get_mut(&"service".into()).expect("a resource").kind = ResourceKind::Typed(typed);
    config
}

#[tokio::test(start_paused = true)]
async fn an_agent_is_reloaded_once_and_its_resource_stays_monitored() {
    let machine = Machine::new();
    let context = running_as(sized(1), &machine).await;
    mock::tell(&context, Command::SetConfig { config: sized(2) }).await.expect("a push");
    sleep(SECOND * 15).await;
    assert_eq!(machine.done(), ["reload service"]);
    machine.kill("web", "service");
    sleep(SECOND * 15).await;
    assert_eq!(machine.done(), ["start service"]);
}

#[tokio::test(start_paused = true)]
async fn a_monitor_counts_no_failure_while_its_group_applies_a_push() {
    let machine = Machine::new();
    let context = running(&machine).await;
    let mut changed = watched();
    let monitor = changed.monitors.get_mut(&"watch".into()).expect("a monitor");
    monitor.recovery.target = RecoveryTarget::Resource("service".into());
    let mut extended = changed.clone();
    let resources = &mut extended.groups.get_mut(&"web".into()).expect("a group").resources;
    let slow = resources[&"service".into()].clone();
    resources.insert("slow".into(), slow);

    machine.inner().starts_hang = true;
    machine.inner().exit_codes.extend([1; 100]);
    mock::tell(&context, Command::SetConfig { config: extended }).await.expect("a push");
    sleep(SECOND * 30).await;
    assert_eq!(machine.done(), ["start slow"]);
    assert_ne!(found(&context), Some(MonitorState::Error));

    // The failure outlasts the change, and counts.
    machine.inner().starts_hang = false;
    mock::tell(&context, Command::SetConfig { config: changed }).await.expect("a push");
    sleep(SECOND * 5).await;
    assert_eq!(machine.done(), ["stop slow", "stop service", "start service"]);
}

#[tokio::test(start_paused = true)]
async fn restarts_that_do_not_help_slow_down() {
    let (machine, mut config) = (Machine::new(), watched());
    let watch = config.monitors.get_mut(&"watch".into()).expect("a monitor");
    (watch.interval, watch.recovery.restarts) = (SECOND, 1000);
    let _context = running_as(config, &machine).await;
    machine.inner().exit_codes.extend([1; 1000]);
    let restarts = || machine.done().iter().filter(|step| *step == "start service").count();
    sleep(SECOND * 60).await;
    assert_eq!(restarts(), 4, "at once, and after 5, 10 and 20 s");
    machine.inner().exit_codes = [0, 1].into();
    sleep(SECOND * 4).await;
    assert_eq!(restarts(), 1, "a new failure is recovered at once");
}

#[tokio::test(start_paused = true)]
async fn a_change_that_maintenance_defers_silences_no_monitor() {
    let machine = Machine::new();
    let context = running(&machine).await;
    let mut config = watched();
    config.monitors.get_mut(&"watch".into()).expect("a monitor").recovery.target = RecoveryTarget::Cluster;
    let mut mail = config.groups[&"web".into()].clone();
    let service = mail.resources[&"service".into()].clone();
    mail.resources = BTreeMap::from([("post".into(), service.clone())]);
    config.groups.insert("mail".into(), mail.clone());
    mock::tell(&context, Command::SetConfig { config: config.clone() }).await.expect("a push");
    sleep(SECOND * 15).await;
    assert_eq!(machine.done(), ["start post"]);

    let begin = Command::BeginMaintenance { group: "mail".into(), until: None };
    mock::tell(&context, begin).await.expect("maintenance");
    mail.resources.insert("filter".into(), service);
    config.groups.insert("mail".into(), mail);
    mock::tell(&context, Command::SetConfig { config }).await.expect("a push");
    machine.inner().exit_codes.push_back(1);
    sleep(SECOND * 15).await;
    assert_eq!(machine.done(), ["stop service", "start service"]);
}

#[tokio::test(start_paused = true)]
async fn a_stop_that_no_watch_has_seen_is_found_when_a_timed_maintenance_ends() {
    let machine = Machine::new();
    let context = running_as(mock::with_a_group(), &machine).await;
    let until = Some(WallTime(context.ports.clock.wall().0 + 20_000));
    mock::tell(&context, Command::BeginMaintenance { group: "web".into(), until }).await.expect("it begins");
    machine.inner().running.clear();
    sleep(SECOND * 15).await;
    assert_eq!(machine.done(), [""; 0]);
    sleep(SECOND * 15).await;
    assert_eq!(machine.done(), ["start service"]);
    assert_eq!(context.state().groups[&"web".into()].failures.value, Default::default());
}
