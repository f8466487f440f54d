//! Maintenance and restarts of groups. Real actors and Raft, fake machines.

use std::time::Duration;

use tasuki_core::{
    config::{CheckConfig, ClusterConfig, MonitorKind, RecoveryTarget, ResourceConfig, ResourceKind},
    registry::{
        Command, Level,
        state::{Failures, MonitorState},
    },
};
use tasuki_sim::fake::{MachineEvent, TestCluster, config, monitor, program, servers, until};
use tokio::time::sleep;

const DETECT: Duration = Duration::from_secs(1);
/// Longer than any recovery or failover takes.
const LONG: Duration = Duration::from_secs(5);

/// `web` has `service`, which is checked and monitored, `front`, which depends on it, and `other`. `mail` has `post`.
fn two_groups() -> ClusterConfig {
    let mut config = config(3, DETECT);
    let web = config.groups.get_mut(&"web".into()).unwrap();
    let mut mail = web.clone();
    mail.resources = [("post".into(), program())].into();
    let service = web.resources.get_mut(&"service".into()).unwrap();
    let ResourceKind::Exec(exec) = &mut service.kind else { unreachable!() };
    exec.check = Some(CheckConfig { command: vec!["check".into()], interval: DETECT, timeout: DETECT });
    let front = ResourceConfig { depends_on: Some(vec!["service".into()]), ..program() };
    web.resources.extend([("front".into(), front), ("other".into(), program())]);
    config.groups.insert("mail".into(), mail);
    let kind = MonitorKind::Exec { command: vec!["probe".into()], user: None, directory: None };
    let mut watch = monitor(kind, RecoveryTarget::Resource("service".into()));
    watch.interval = DETECT;
    config.monitors.insert("watch".into(), watch);
    config
}

/// Both groups are online on kiki.
async fn running() -> TestCluster {
    let cluster = TestCluster::form(two_groups()).await;
    cluster.until_whole().await;
    cluster.until("the level is raised", |state| state.level() >= Level::MAINTENANCE).await;
    for group in ["web", "mail"] {
        cluster.until_online(group, &servers(&["kiki"])).await;
    }
    cluster
}

async fn propose(cluster: &TestCluster, command: Command) {
    cluster.command(&"lala".into(), command).await;
}

async fn begin_maintenance(cluster: &TestCluster) {
    propose(cluster, Command::BeginMaintenance { group: "web".into(), until: None }).await;
    sleep(DETECT).await;
}

async fn end_maintenance(cluster: &TestCluster) {
    propose(cluster, Command::EndMaintenance { group: "web".into() }).await;
}

/// The starts and stops on kiki after the first four starts.
fn story(cluster: &TestCluster) -> Vec<String> {
    let events = cluster.machine(&"kiki".into()).log().into_iter().filter_map(|(_, what)| match what {
        MachineEvent::Started((_, resource)) => Some(format!("+{resource}")),
        MachineEvent::Stopped((_, resource)) => Some(format!("-{resource}")),
        _ => None,
    });
    events.skip(4).collect()
}

fn assert_no_failure(cluster: &TestCluster) {
    assert_eq!(cluster.newest().groups[&"web".into()].failures.value, Failures::default());
}

#[tokio::test(start_paused = true)]
async fn a_group_in_maintenance_is_left_alone_while_others_are_recovered() {
    let cluster = running().await;
    let kiki = cluster.machine(&"kiki".into());
    begin_maintenance(&cluster).await;
    let probes = || (kiki.looked("check"), kiki.looked("probe"));
    let before = probes();
    kiki.kill_service("web", "service");
    kiki.kill_service("mail", "post");
    sleep(LONG).await;
    assert_eq!(story(&cluster), ["-service", "-post", "+post"]);
    assert_eq!(probes(), before);

    end_maintenance(&cluster).await;
    sleep(LONG).await;
    assert_eq!(story(&cluster), ["-service", "-post", "+post", "+service"]);
    assert_no_failure(&cluster);
    assert!(probes().0 > before.0);
    let state = cluster.newest();
    assert_eq!(state.monitors[&"watch".into()].reports[&"kiki".into()].value.state, MonitorState::Normal);
    // Its exits are watched again.
    kiki.kill_service("web", "other");
    until("other is restarted", || story(&cluster).last().is_some_and(|last| last == "+other")).await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_starts_nothing_until_the_maintenance_has_ended() {
    let cluster = running().await;
    let kiki = cluster.machine(&"kiki".into());
    begin_maintenance(&cluster).await;
    kiki.kill_service("web", "front");
    cluster.kill_node(&"kiki".into()).await;
    cluster.boot(&"kiki".into()).await;
    sleep(LONG).await;
    kiki.kill_service("web", "other");
    assert_eq!(story(&cluster), ["-front", "-other"]);
    end_maintenance(&cluster).await;
    sleep(LONG).await;
    let mut started = story(&cluster).split_off(2);
    started.sort();
    assert_eq!(started, ["+front", "+other"]);
    assert_no_failure(&cluster);
}

#[tokio::test(start_paused = true)]
async fn r45_a_group_in_maintenance_stays_on_its_silent_server_and_fails_over_at_the_end() {
    let cluster = running().await;
    begin_maintenance(&cluster).await;
    cluster.isolate(&servers(&["kiki"]));
    let others = servers(&["lala", "mimi"]);
    cluster.until_online("mail", &others).await;
    sleep(LONG).await;
    assert_eq!(cluster.newest().groups[&"web".into()].ownership.value.owner, Some("kiki".into()));
    end_maintenance(&cluster).await;
    cluster.until_online("web", &others).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_member_and_then_its_group_restart_in_place() {
    let cluster = running().await;
    let restart = |member: Option<&str>| Command::Restart {
        group: "web".into(),
        member: member.map(Into::into),
        force: false,
    };
    for round in 1..=2 {
        propose(&cluster, restart(Some("service"))).await;
        cluster.until("the restart has ended", |state| state.restarts.is_empty()).await;
        sleep(LONG).await;
        assert_eq!(story(&cluster), ["-front", "-service", "+service", "+front"].repeat(round));
    }
    propose(&cluster, restart(None)).await;
    sleep(LONG).await;
    let mut whole = story(&cluster).split_off(8);
    assert_eq!(whole.len(), 6, "{whole:?}");
    whole.retain(|event| !event.ends_with("other"));
    assert_eq!(whole, ["-front", "-service", "+service", "+front"]);
    assert_eq!(cluster.online("web"), Some("kiki".into()));
    assert_no_failure(&cluster);
}

#[tokio::test(start_paused = true)]
async fn a_renamed_group_keeps_running_and_is_still_recovered_and_failed_over() {
    let cluster = running().await;
    let mut config = cluster.newest().config().unwrap();
    let web = config.groups.remove(&"web".into()).unwrap();
    config.groups.insert("app".into(), web);
    let (group, name) = ("web".into(), "app".into());
    propose(&cluster, Command::RenameGroup { group, name, config, text: String::new() }).await;
    sleep(LONG).await;
    assert_eq!(story(&cluster), [""; 0]);
    cluster.kill_node(&"kiki".into()).await;
    cluster.boot(&"kiki".into()).await;
    sleep(LONG).await;
    assert_eq!(story(&cluster), [""; 0]);

    cluster.machine(&"kiki".into()).kill_service("web", "other");
    sleep(LONG).await;
    assert_eq!(story(&cluster), ["-other", "+other"]);
    cluster.isolate(&servers(&["kiki"]));
    cluster.until_online("app", &servers(&["lala", "mimi"])).await;
    cluster.assert_one_owner_at_a_time();
}
