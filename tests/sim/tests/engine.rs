//! The resource engine: dependencies, pools, monitors and health checks. Real actors and Raft, fake machines
//! and links.

use std::time::Duration;

use tasuki_core::{
    config::{
        CheckConfig, ClusterConfig, DependencyTarget, FinalAction, MonitorKind, MonitorTiming, PoolConfig,
        RecoveryTarget, ResourceKind, StartDependency, StartKind, StopDependency,
    },
    ids::ServerName,
    registry::{
        Command, State,
        state::{ClusterMode, FailureCount, MonitorState, ResourceState, Target},
    },
};
use tasuki_sim::fake::{
    Machine, MachineEvent, TestCluster, config, monitor, online_on, program, servers, singleton, until,
};

const GATEWAY: &str = "10.1.0.1";
const DETECT: Duration = Duration::from_secs(1);
const ALL: [&str; 3] = ["kiki", "lala", "mimi"];

/// Three servers and nothing to run.
fn empty() -> ClusterConfig {
    let mut config = config(3, DETECT);
    config.groups.clear();
    config
}

async fn form(config: ClusterConfig) -> TestCluster {
    let cluster = TestCluster::form(config).await;
    cluster.until_whole().await;
    cluster
}

async fn propose(cluster: &TestCluster, through: &str, command: Command) {
    cluster.command(&through.into(), command).await;
}

/// `app` needs `db` on its server, starts again when `db` does, and stops when `db` stops.
fn app_on_db() -> ClusterConfig {
    let mut config = empty();
    let on = || DependencyTarget::Resource("db".into());
    let kinds = [
        StartKind::Hard { intermediate: false, global: false },
        StartKind::Pullup { always: false, intermediate: false, global: false },
    ];
    let mut app = singleton(&ALL);
    app.start = kinds.into_iter().map(|kind| StartDependency { on: on(), kind }).collect();
    app.stop = vec![StopDependency { on: on(), intermediate: false, global: false, shutdown: false }];
    config.resources.insert("db".into(), singleton(&ALL));
    config.resources.insert("app".into(), app);
    config
}

/// The events of `db` and `app` on a machine, in order.
fn story(machine: &Machine) -> Vec<String> {
    let events = machine.log().into_iter().filter_map(|(_, what)| match what {
        MachineEvent::Started((_, resource)) => Some(format!("+{resource}")),
        MachineEvent::Stopped((_, resource)) => Some(format!("-{resource}")),
        _ => None,
    });
    events.collect()
}

async fn both_online(cluster: &TestCluster, on: &[&str]) -> ServerName {
    cluster
        .until(&format!("db and app are online together on one of {on:?}"), |state| {
            let (db, app) = (online_on(state, "db#1"), online_on(state, "app#1"));
            db.is_some() && db == app && on.contains(&db.unwrap().as_str())
        })
        .await;
    online_on(&cluster.node(&cluster.leader().unwrap()).unwrap().state(), "db#1").unwrap()
}

#[tokio::test(start_paused = true)]
async fn dependents_of_a_moved_resource_stop_before_it_and_follow_it() {
    let cluster = form(app_on_db()).await;
    both_online(&cluster, &["kiki"]).await;
    assert_eq!(story(&cluster.machine(&"kiki".into())), ["+db", "+app"]);
    propose(
        &cluster,
        "mimi",
        Command::MoveGroup { group: "db#1".into(), to: Some("lala".into()), force: true },
    )
    .await;
    both_online(&cluster, &["lala"]).await;
    assert_eq!(story(&cluster.machine(&"kiki".into())), ["+db", "+app", "-app", "-db"]);
    assert_eq!(story(&cluster.machine(&"lala".into())), ["+db", "+app"]);
    assert!(cluster.machine(&"mimi".into()).log().is_empty(), "nothing ran on a third one in between");
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn dependents_stopped_with_a_resource_are_pulled_up_by_its_return() {
    let cluster = form(app_on_db()).await;
    both_online(&cluster, &["kiki"]).await;
    propose(&cluster, "lala", Command::StopGroup { group: "db#1".into(), force: true }).await;
    let unowned = |state: &State, group: &str| state.groups[&group.into()].ownership.value.owner.is_none();
    cluster.until("both have stopped", |state| unowned(state, "db#1") && unowned(state, "app#1")).await;
    assert_eq!(story(&cluster.machine(&"kiki".into())), ["+db", "+app", "-app", "-db"]);
    let state = cluster.node(&cluster.leader().unwrap()).unwrap().state();
    assert_eq!(state.groups[&"app#1".into()].target.value, Target::Online, "nobody stopped app on purpose");
    propose(&cluster, "lala", Command::StartGroup { group: "db#1".into(), on: Some("mimi".into()) }).await;
    both_online(&cluster, &["mimi"]).await;
    assert_eq!(story(&cluster.machine(&"mimi".into())), ["+db", "+app"]);
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn both_are_taken_over_in_order_when_their_server_is_lost() {
    let cluster = form(app_on_db()).await;
    both_online(&cluster, &["kiki"]).await;
    cluster.kill_machine(&"kiki".into()).await;
    let heir = both_online(&cluster, &["lala", "mimi"]).await;
    assert_eq!(story(&cluster.machine(&heir)), ["+db", "+app"]);
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_more_important_pool_takes_a_server_over_and_gives_one_back() {
    let mut config = empty();
    let pool = |min, importance| PoolConfig {
        comment: String::new(),
        min,
        max: Some(min),
        importance,
        servers: Vec::new(),
    };
    config.pools.insert("online".into(), pool(2, 10));
    config.pools.insert("batch".into(), pool(1, 5));
    let mut shop = singleton(&ALL);
    shop.cardinality = tasuki_core::config::Cardinality::Uniform;
    shop.server_pools = vec!["online".into()];
    let mut nightly = singleton(&ALL);
    nightly.server_pools = vec!["batch".into()];
    config.resources.insert("shop".into(), shop);
    config.resources.insert("nightly".into(), nightly);
    let cluster = form(config).await;

    // The servers that run shop, where instance numbers are server numbers; and where nightly runs.
    let shops = |state: &State| -> Vec<ServerName> {
        (1..=3).filter_map(|number| online_on(state, &format!("shop#{number}"))).collect()
    };
    let apart = |state: &State, shop_on: usize, nightly_on: usize| {
        let (shops, nightly) = (shops(state), online_on(state, "nightly#1"));
        shops.len() == shop_on
            && usize::from(nightly.is_some()) == nightly_on
            && nightly.is_none_or(|nightly| !shops.contains(&nightly))
    };
    cluster.until("two run shop and the third runs nightly", |state| apart(state, 2, 1)).await;
    let before = cluster.node(&cluster.leader().unwrap()).unwrap().state();
    let lost = shops(&before).pop().unwrap();
    cluster.kill_machine(&lost).await;
    cluster
        .until("the two that are left run shop", |state| apart(state, 2, 0) && !shops(state).contains(&lost))
        .await;
    cluster.boot(&lost).await;
    cluster
        .until("the one that came back runs nightly", |state| {
            apart(state, 2, 1) && online_on(state, "nightly#1").as_ref() == Some(&lost)
        })
        .await;
    cluster.assert_one_owner_at_a_time();
}

/// The state of a monitor on one server, as the registry has it.
fn finds(state: &State, monitor: &str, server: &str) -> Option<MonitorState> {
    let reports = &state.monitors.get(&monitor.into())?.reports;
    reports.get(&ServerName::from(server)).map(|report| report.value.state)
}

#[tokio::test(start_paused = true)]
async fn a_pid_monitor_has_its_target_restarted_once_and_then_failed_over() {
    let mut config = config(3, DETECT);
    let mut watch = monitor(MonitorKind::Pid, RecoveryTarget::Resource("service".into()));
    watch.target = Some("service".into());
    watch.timing = MonitorTiming::WhileActive;
    watch.interval = Duration::from_secs(3600); // the process's exit is reported without polling
    watch.recovery.restarts = 1;
    config.monitors.insert("watch".into(), watch);
    let cluster = form(config).await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    cluster
        .until("the monitor is used where its target runs", |state| {
            finds(state, "watch", "kiki") == Some(MonitorState::Normal)
                && finds(state, "watch", "lala") == Some(MonitorState::Unused)
        })
        .await;

    let counted = |state: &State| {
        state.groups[&"web".into()].failures.value.of_monitor(&"watch".into(), &"kiki".into())
    };
    let kiki = cluster.machine(&"kiki".into());
    kiki.kill_service("web", "service");
    cluster
        .until("the restart was counted for the monitor", |state| {
            counted(state) == FailureCount { retries: 1, failovers: 0 }
                && online_on(state, "web") == Some("kiki".into())
                && finds(state, "watch", "kiki") == Some(MonitorState::Normal)
        })
        .await;
    assert_eq!(kiki.starts(), 2);
    let state = cluster.node(&"kiki".into()).unwrap().state();
    let own = state.groups[&"web".into()].failures.value.of(&"service".into(), &"kiki".into());
    assert_eq!(own, FailureCount::default(), "the resource's own retries are not touched");

    kiki.kill_service("web", "service");
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    cluster.until("the failover was counted for the monitor", |state| counted(state).failovers == 1).await;
    assert_eq!(kiki.starts(), 2);
    cluster.assert_one_owner_at_a_time();
}

/// Web with a monitor of the gateway that asks for an immediate failover.
fn gateway() -> ClusterConfig {
    let mut config = config(3, DETECT);
    let kind = MonitorKind::Ip { addresses: vec![GATEWAY.parse().unwrap(), "10.1.0.2".parse().unwrap()] };
    config.monitors.insert("gateway".into(), monitor(kind, RecoveryTarget::Group("web".into())));
    config
}

async fn all_find(cluster: &TestCluster, states: [MonitorState; 3]) {
    cluster
        .until(&format!("the gateway is {states:?}"), |state| {
            ALL.iter().zip(states).all(|(server, wanted)| finds(state, "gateway", server) == Some(wanted))
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn an_ip_monitor_fails_over_at_once_and_a_standbys_finding_moves_nothing() {
    use MonitorState::{Error, Normal};
    let cluster = form(gateway()).await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    all_find(&cluster, [Normal, Normal, Normal]).await;

    cluster.machine(&"lala".into()).answers(GATEWAY.parse().unwrap(), false);
    all_find(&cluster, [Normal, Error, Normal]).await;
    // Lala's monitor keeps failing; web stays, and its failure counts do not change.
    let probes = cluster.machine(&"lala".into()).looked(GATEWAY);
    cluster
        .until("lala has found it bad some more times", |_| {
            cluster.machine(&"lala".into()).looked(GATEWAY) > probes + 5
        })
        .await;
    assert_eq!(cluster.machine(&"kiki".into()).log().len(), 1, "started, and nothing since");
    cluster.machine(&"lala".into()).answers(GATEWAY.parse().unwrap(), true);
    all_find(&cluster, [Normal, Normal, Normal]).await;

    cluster.machine(&"kiki".into()).answers(GATEWAY.parse().unwrap(), false);
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    assert_eq!(cluster.machine(&"kiki".into()).starts(), 1, "no restart before that");
    all_find(&cluster, [Error, Normal, Normal]).await;
    cluster
        .until("the failover was counted for the monitor", |state| {
            let failures = &state.groups[&"web".into()].failures.value;
            failures.of_monitor(&"gateway".into(), &"kiki".into())
                == FailureCount { retries: 0, failovers: 1 }
        })
        .await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn monitors_of_a_suspended_cluster_do_not_probe_and_changed_ones_restart() {
    use MonitorState::{Error, Normal, Unused};
    let config = gateway();
    let cluster = form(config.clone()).await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    propose(&cluster, "lala", Command::SetMode { mode: ClusterMode::Suspended }).await;
    all_find(&cluster, [Unused, Unused, Unused]).await;
    cluster.machine(&"kiki".into()).answers(GATEWAY.parse().unwrap(), false);
    propose(&cluster, "lala", Command::SetMode { mode: ClusterMode::Running }).await;
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    all_find(&cluster, [Error, Normal, Normal]).await;

    let mut changed = config.clone();
    let gateway = changed.monitors.get_mut(&"gateway".into()).unwrap();
    gateway.servers = servers(&["lala", "mimi"]);
    propose(&cluster, "lala", Command::SetConfig { config: changed }).await;
    all_find(&cluster, [Unused, Normal, Normal]).await;
    let mut without = config;
    without.monitors.clear();
    propose(&cluster, "lala", Command::SetConfig { config: without }).await;
    let monitor =
        |server: &str| cluster.node(&server.into()).unwrap().parts().crs.monitors.actor(&"gateway".into());
    until("the monitors' actors end", || ALL.iter().all(|server| monitor(server).is_none())).await;
}

#[tokio::test(start_paused = true)]
async fn a_push_starts_what_is_new_and_stops_what_is_gone_while_the_group_runs_on() {
    let before = config(3, DETECT);
    let mut after = before.clone();
    after.groups.get_mut(&"web".into()).unwrap().resources.insert("second".into(), program());
    let cluster = form(before.clone()).await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    let kiki = cluster.machine(&"kiki".into());
    let is_up = |state: &State, name: &str| {
        let report = state.groups[&"web".into()].report.as_ref().unwrap();
        report.value.resources.get(&name.into()).is_some_and(|r| r.state == ResourceState::Online)
    };
    propose(&cluster, "lala", Command::SetConfig { config: after }).await;
    cluster.until("the new one runs", |state| is_up(state, "second")).await;
    assert_eq!(kiki.starts(), 2);
    propose(&cluster, "lala", Command::SetConfig { config: before }).await;
    let reported = |state: &State| state.groups[&"web".into()].report.as_ref().unwrap().value.resources.len();
    cluster.until("nothing is left of it", |state| reported(state) == 1).await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    assert_eq!(kiki.starts(), 2, "the other one ran on");
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_check_reports_intermediate_and_unknown_and_its_failure_escalates() {
    let mut config = config(3, DETECT);
    let service = config.groups.get_mut(&"web".into()).unwrap().resources.get_mut(&"service".into()).unwrap();
    let ResourceKind::Exec(exec) = &mut service.kind else { panic!("web runs a program") };
    exec.check = Some(CheckConfig {
        command: vec!["check".into()],
        interval: Duration::from_millis(20),
        timeout: Duration::from_secs(1),
    });
    let cluster = form(config).await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    let kiki = cluster.machine(&"kiki".into());
    let service = |state: &State| {
        let report = state.groups[&"web".into()].report.as_ref();
        report.and_then(|report| report.value.resources.get(&"service".into()).cloned())
    };
    for (code, line, expected) in [
        (4, "half of it", ResourceState::Intermediate),
        (3, "no idea", ResourceState::Unknown),
        (0, "all of it", ResourceState::Online),
    ] {
        kiki.program("check", code, line);
        cluster
            .until(&format!("the service is {expected}, {line}"), |state| {
                service(state).is_some_and(|report| report.state == expected && report.detail == line)
            })
            .await;
    }
    assert_eq!(kiki.log().len(), 1, "none of that needed recovery: {:?}", kiki.log());

    kiki.program("check", 1, "gone");
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    assert_eq!(kiki.starts(), 2, "stopped and started anew where it was, and found ended again");
    cluster
        .until("its one retry was used first", |state| {
            let counts = state.groups[&"web".into()].failures.value.of(&"service".into(), &"kiki".into());
            counts == FailureCount { retries: 1, failovers: 1 }
        })
        .await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_final_action_resets_the_machine_and_others_take_over() {
    let mut config = gateway();
    let recovery = &mut config.monitors.get_mut(&"gateway".into()).unwrap().recovery;
    (recovery.failovers, recovery.last) = (0, FinalAction::Reset);
    let cluster = form(config).await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    let kiki = cluster.machine(&"kiki".into());
    kiki.answers(GATEWAY.parse().unwrap(), false);
    cluster
        .until("kiki's machine is reset", |_| {
            kiki.log().iter().any(|(_, what)| matches!(what, MachineEvent::Reset(_)))
        })
        .await;
    cluster.kill_node(&"kiki".into()).await; // as a reset does
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    kiki.answers(GATEWAY.parse().unwrap(), true);
    cluster.boot(&"kiki".into()).await;
    cluster.until_whole().await;
    cluster.assert_one_owner_at_a_time();
}
