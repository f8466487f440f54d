//! Failover in a simulated cluster: the actors and Raft are real, and the machines and links are fakes. Covers rules R1
//! to R8 and R13.

use std::time::Duration;

use tasuki_actors::ports::Clock;
use tasuki_core::{
    ids::ServerName,
    registry::{
        Author, Command,
        level::KNOWN,
        state::{AfterStop, ClusterMode},
    },
    time::WallTime,
};
use tasuki_sim::fake::{MachineEvent, TestCluster, config, online_on, servers, until};
use tokio::time::Instant;

const DETECT: Duration = Duration::from_secs(2);
/// Longer than a lease plus its grace period, so an unrenewed lease expires.
const A_LEASE: Duration = DETECT.saturating_mul(2);

async fn three() -> TestCluster {
    let cluster = TestCluster::form(config(3, DETECT)).await;
    cluster.until_whole().await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    cluster
}

async fn propose(cluster: &TestCluster, through: &str, command: Command) {
    cluster.command(&through.into(), command).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_server_is_taken_over_and_comes_back() {
    let cluster = three().await;
    let kiki = ServerName::from("kiki");
    for round in 0..2 {
        cluster.until_online("web", &servers(&["kiki", "lala", "mimi"])).await;
        let lost = cluster.online("web").unwrap();
        let began = Instant::now();
        cluster.kill_machine(&lost).await;
        cluster.until_online("web", &cluster.others(&lost)).await;
        println!("round {round}: {lost} lost, online elsewhere after {:?}", began.elapsed());
        cluster.assert_one_owner_at_a_time();
        cluster.boot(&lost).await;
        cluster.until_whole().await;
    }
    assert!(cluster.machine(&kiki).starts() >= 1);
    cluster.assert_one_owner_at_a_time();
}

/// R2a: the voters know when the lost leader's last lease expires, so the new leader need not wait for a full lease
/// from its election.
#[tokio::test(start_paused = true)]
async fn the_loss_of_the_leader_takes_no_longer_than_any_other() {
    let cluster = three().await;
    let timing = &config(3, DETECT).settings.timing;
    for _ in 0..3 {
        let leader = cluster.leader().unwrap();
        if cluster.online("web").as_ref() != Some(&leader) {
            cluster.move_to("web", &leader).await;
        }
        let began = Instant::now();
        cluster.kill_machine(&leader).await;
        cluster.until_online("web", &cluster.others(&leader)).await;
        let took = began.elapsed();
        println!("{leader} led: online elsewhere after {took:?}");
        assert!(took < timing.takeover_wait() + timing.election_min, "{took:?}");
        cluster.assert_one_owner_at_a_time();
        cluster.boot(&leader).await;
        cluster.until_whole().await;
    }
}

#[tokio::test(start_paused = true)]
async fn r1_a_cut_off_server_stops_before_another_starts() {
    let cluster = three().await;
    let kiki = servers(&["kiki"]);
    cluster.isolate(&kiki);
    cluster.until_online("web", &cluster.others(&kiki[0])).await;
    cluster.assert_one_owner_at_a_time();
    let stood = |(_, what): &(Duration, MachineEvent)| matches!(what, MachineEvent::StoodDown(_));
    assert!(cluster.machine(&kiki[0]).log().iter().any(stood), "kiki has stood down by itself");
    cluster.heal();
    cluster.kill_node(&kiki[0]).await; // as its guard does
    cluster.boot(&kiki[0]).await;
    cluster.until_whole().await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r6_a_restarted_node_adopts_what_runs() {
    let cluster = three().await;
    let kiki = ServerName::from("kiki");
    cluster.kill_node(&kiki).await;
    cluster.boot(&kiki).await;
    cluster
        .until("kiki is a new incarnation and web online", |state| {
            state.presence(&"kiki".into()).is_some_and(|p| p.incarnation.0 == 2 && p.up)
                && online_on(state, "web") == Some("kiki".into())
        })
        .await;
    tokio::time::sleep(A_LEASE).await;
    let log = cluster.machine(&kiki).log();
    assert_eq!(log.len(), 1, "started once, and nothing else ever happened: {log:?}");
}

#[tokio::test(start_paused = true)]
async fn one_of_two_networks_cut_changes_nothing() {
    let cluster = three().await;
    cluster.cut_network("inter");
    tokio::time::sleep(A_LEASE).await;
    cluster.heal();
    for server in ["kiki", "lala", "mimi"] {
        let log = cluster.machine(&server.into()).log();
        assert!(log.len() <= 1, "nothing happens: {server}: {log:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_of_three_lost_stops_the_third_and_it_heals() {
    let cluster = three().await;
    cluster.kill_machine(&"lala".into()).await;
    cluster.kill_machine(&"mimi".into()).await;
    let stood = |(_, what): &(Duration, MachineEvent)| matches!(what, MachineEvent::StoodDown(_));
    until("kiki stands down at its lease's end", || cluster.machine(&"kiki".into()).log().iter().any(stood))
        .await;
    cluster.kill_node(&"kiki".into()).await;
    for server in servers(&["kiki", "lala", "mimi"]) {
        cluster.boot(&server).await;
    }
    cluster.until_whole().await;
    cluster.until_online("web", &servers(&["kiki", "lala", "mimi"])).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r13_a_move_stops_here_before_it_starts_there() {
    let cluster = three().await;
    for to in ["lala", "mimi", "kiki"] {
        let began = Instant::now();
        cluster.move_to("web", &to.into()).await;
        println!("moved to {to} in {:?}", began.elapsed());
        cluster.assert_one_owner_at_a_time();
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_that_dies_is_restarted_where_it_is() {
    let cluster = three().await;
    cluster.machine(&"kiki".into()).kill_service("web", "service");
    cluster
        .until("web was retried", |state| {
            state.groups[&"web".into()].failures.value.of(&"service".into(), &"kiki".into()).retries == 1
        })
        .await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    assert_eq!(cluster.machine(&"kiki".into()).starts(), 2);
    cluster.machine(&"kiki".into()).kill_service("web", "service");
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r7_a_server_that_leaves_hands_over_without_waiting() {
    let cluster = three().await;
    let began = Instant::now();
    propose(&cluster, "mimi", Command::ServerLeave { server: "kiki".into(), after: AfterStop::Nothing })
        .await;
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    println!("handed over in {:?}", began.elapsed());
    cluster.until("kiki has stopped", |state| state.presence(&"kiki".into()).is_some_and(|p| !p.up)).await;
    let kiki = ServerName::from("kiki");
    cluster.kill_node(&kiki).await;
    assert_eq!(cluster.machine(&kiki).log().last().map(|(_, what)| what.clone()), Some(MachineEvent::Left));
    cluster.assert_one_owner_at_a_time();
    cluster.boot(&kiki).await;
    cluster.until_whole().await;
}

#[tokio::test(start_paused = true)]
async fn a_server_on_standby_is_emptied_keeps_its_vote_and_takes_groups_again_when_the_time_is_over() {
    let cluster = three().await;
    cluster.until("everybody reads it", |state| state.level() == KNOWN).await;
    let kiki = ServerName::from("kiki");
    let standby = |until| Command::ServerStandby { server: kiki.clone(), until, force: false };
    propose(&cluster, "mimi", standby(None)).await;
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    cluster.assert_one_owner_at_a_time();
    // With another server dead, the quorum needs the vote of the server on standby.
    let third = if cluster.online("web").unwrap().as_str() == "lala" { "mimi" } else { "lala" };
    cluster.kill_machine(&third.into()).await;
    let soon = WallTime(cluster.machine(&kiki).wall().0 + 500);
    propose(&cluster, "kiki", standby(Some(soon))).await;
    cluster.until("its time is over", |state| state.standby(&kiki).is_none()).await;
    cluster.move_to("web", &kiki).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_is_shut_down_starts_again_at_home() {
    let cluster = three().await;
    propose(&cluster, "lala", Command::SetMode { mode: ClusterMode::Stopping(AfterStop::Nothing) }).await;
    let all = servers(&["kiki", "lala", "mimi"]);
    let left = |server| cluster.machine(server).log().iter().any(|(_, what)| *what == MachineEvent::Left);
    until("all servers leave", || all.iter().all(left)).await;
    for server in &all {
        cluster.kill_node(server).await;
    }
    for server in &all {
        cluster.boot(server).await;
    }
    cluster.until_whole().await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r11_a_cut_off_leader_reads_and_commits_nothing() {
    let cluster = three().await;
    let leader = cluster.leader().unwrap();
    cluster.isolate(std::slice::from_ref(&leader));
    let node = cluster.node(&leader).unwrap();
    // The node's own Raft metrics may still show it as the leader. Neither reads nor writes may rely on that.
    assert!(node.read().await.is_err(), "a read needs a quorum");
    let command = Command::StopGroup { group: "web".into(), force: false };
    let written = node.propose(Author::Operator("test".into()), command, None, Vec::new()).await;
    assert!(written.is_err(), "{written:?}");
    cluster.until_online("web", &servers(&["kiki", "lala", "mimi"])).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_dies_without_groups_stops_nothing() {
    let cluster = three().await;
    cluster.move_to("web", &"lala".into()).await;
    let leader = cluster.leader().unwrap();
    if leader.as_str() == "lala" {
        return; // elected in between; other runs see the other case
    }
    let before = cluster.machine(&"lala".into()).log();
    cluster.kill_machine(&leader).await;
    cluster
        .until("the dead leader is known as gone", |state| state.presence(&leader).is_some_and(|p| !p.up))
        .await;
    let after = cluster.machine(&"lala".into()).log();
    assert_eq!(after, before, "nothing was started or stopped: {after:?}");
}

#[tokio::test(start_paused = true)]
async fn a_start_that_fails_everywhere_goes_there_back_once_and_gives_up() {
    let cluster = three().await;
    for server in ["kiki", "lala", "mimi"] {
        cluster.machine(&server.into()).fail_starts(100);
    }
    cluster.machine(&"kiki".into()).kill_service("web", "service");
    cluster
        .until("web has failed for good", |state| {
            let group = &state.groups[&"web".into()];
            let failed = group.report.as_ref().is_some_and(|r| r.value.failed.is_some());
            let handed_on =
                |server: &str| group.failures.value.of(&"service".into(), &server.into()).failovers;
            failed
                && group.ownership.value.release.is_none()
                && ["kiki", "lala", "mimi"].iter().all(|s| handed_on(s) == 1)
        })
        .await;
    for server in ["kiki", "lala", "mimi"] {
        cluster.machine(&server.into()).fail_starts(0);
    }
    propose(&cluster, "lala", Command::StartGroup { group: "web".into(), on: None }).await;
    cluster.until_online("web", &servers(&["kiki", "lala", "mimi"])).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn actors_that_die_disturb_no_service() {
    let cluster = three().await;
    let node = cluster.node(&"kiki".into()).unwrap();
    let parts = node.parts();
    let epoch = node.state().groups[&"web".into()].ownership.value.epoch;
    let group = parts.crs.groups.actor(&"web".into(), epoch).unwrap();
    let resource = parts.crs.agents.actor(&("web".into(), "service".into())).unwrap();
    let lease = parts.sync.lease.get().unwrap();
    for cell in [group.get_cell(), resource.get_cell(), lease.get_cell()] {
        cell.kill();
    }
    tokio::time::sleep(A_LEASE).await;
    let log = cluster.machine(&"kiki".into()).log();
    assert_eq!(log.len(), 1, "started once, and nothing since: {log:?}");
    // The restarted actor works again: it detects the service's exit, and the group moves.
    cluster.machine(&"kiki".into()).kill_service("web", "service");
    cluster
        .until("the restart was counted", |state| {
            state.groups[&"web".into()].failures.value.of(&"service".into(), &"kiki".into()).retries == 1
        })
        .await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    cluster.move_to("web", &"mimi".into()).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_read_outlasts_a_short_loss_of_the_quorum_but_not_a_long_one() {
    for (seconds, succeeds) in [(2, true), (20, false)] {
        let cluster = TestCluster::form(config(3, Duration::from_secs(1))).await;
        cluster.until_whole().await;
        let leader = cluster.leader().unwrap();
        cluster.isolate(std::slice::from_ref(&leader));
        let (node, began) = (cluster.node(&leader).unwrap(), Instant::now());
        let heal = async {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            cluster.heal();
        };
        let ((read, took), ()) = tokio::join!(async { (node.read().await.map(drop), began.elapsed()) }, heal);
        assert_eq!(read.is_ok(), succeeds, "{read:?}");
        assert!(took < Duration::from_secs(6), "{took:?}");
    }
}
