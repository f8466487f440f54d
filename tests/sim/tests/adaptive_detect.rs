//! `detect = "auto"`: the adaptive detection timeout, over the real actors and Raft.

use std::time::Duration;

use tasuki_core::{
    config::ClusterConfig,
    membership::adaptive_detect,
    registry::{Command, State},
    timing::Timing,
};
use tasuki_sim::fake::{TestCluster, config, servers};
use tokio::time::{Instant, sleep, sleep_until};

const LEAST: Duration = Duration::from_millis(500);
const SHORTEST: Duration = Duration::from_millis(200);

fn detect(state: &State) -> Duration {
    state.timing().map_or(Duration::ZERO, |timing| timing.detect)
}

fn automatic(least: Option<Duration>) -> ClusterConfig {
    let mut config = config(3, Duration::from_secs(1));
    (config.settings.timing.automatic, config.settings.least_detect) = (true, least);
    config
}

async fn calm_cluster() -> TestCluster {
    calm_down_to(None).await
}

async fn calm_down_to(least: Option<Duration>) -> TestCluster {
    let cluster = TestCluster::form(automatic(least)).await;
    cluster.until_whole().await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    sleep(Duration::from_secs(if least.is_some() { 120 } else { 60 })).await;
    let is_least = |state: &State| detect(state) == least.unwrap_or(LEAST);
    cluster.until("nobody is late, so `detect` is as small as it gets", is_least).await;
    sleep(LEAST * 4).await; // the old timing still applies for a while
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_calm_cluster_takes_over_within_its_minimum_time_under_any_leader() {
    takes_over(None).await;
}

#[tokio::test(start_paused = true)]
async fn so_does_one_that_may_go_down_to_200_ms() {
    takes_over(Some(SHORTEST)).await;
}

#[tokio::test(start_paused = true)]
async fn nodes_that_run_get_more_time_at_once_and_not_less_than_they_were_started_for() {
    let cluster = calm_cluster().await;
    let kiki = "kiki".into();
    cluster.command(&kiki, Command::SetConfig { config: automatic(Some(SHORTEST)) }).await;
    sleep(Duration::from_secs(35)).await;
    assert_eq!(detect(&cluster.newest()), LEAST);
    let more = Duration::from_secs(3);
    cluster.command(&kiki, Command::SetConfig { config: automatic(Some(more)) }).await;
    sleep(LEAST).await;
    assert_eq!((detect(&cluster.newest()), cluster.machine(&kiki).starts()), (more, 1));
}

#[tokio::test(start_paused = true)]
async fn r11_while_the_log_stands_still_raft_is_hardly_woken_and_an_entry_waits_for_nothing() {
    let cluster = calm_cluster().await;
    let leader = cluster.leader().unwrap();
    let before = cluster.sent(&leader).of_raft;
    sleep(Duration::from_secs(10)).await;
    let signs = cluster.sent(&leader).of_raft - before;
    assert!((2..=10).contains(&signs), "{signs} for a hundred rounds to two voters");
    for moment in 0..20 {
        sleep(Duration::from_millis(1000 + moment * 55)).await;
        let (began, mut config) = (Instant::now(), automatic(None));
        config.settings.comment = moment.to_string();
        cluster.command(&leader, Command::SetConfig { config }).await;
        assert!(began.elapsed() < Duration::from_millis(10), "{:?}", began.elapsed());
    }
}

async fn takes_over(least: Option<Duration>) {
    let cluster = calm_down_to(least).await;
    let timing = Timing::automatic(least.unwrap_or(LEAST), Duration::ZERO);
    for led in [false, true] {
        let leader = cluster.leader().unwrap();
        let lost = if led { leader } else { cluster.others(&leader).remove(0) };
        if cluster.online("web").as_ref() != Some(&lost) {
            cluster.move_to("web", &lost).await;
        }
        let began = Instant::now();
        cluster.kill_machine(&lost).await;
        cluster.until_online("web", &cluster.others(&lost)).await;
        let took = began.elapsed();
        let set = cluster.newest().knob.as_ref().map(|knob| knob.value.to_string());
        println!("led: {led}, online elsewhere after {took:?}; {}", set.unwrap_or_default());
        assert!(took < timing.takeover_wait() + timing.beat * 2, "{took:?}");
        cluster.assert_one_owner_at_a_time();
        cluster.boot(&lost).await;
        cluster.until_whole().await;
        sleep(LEAST * 6).await; // it began with a second, and may lead next
    }
    assert_eq!(
        detect(&cluster.newest()),
        timing.detect,
        "a server that was lost says nothing about the others"
    );
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_late_again_and_again_gets_more_time_and_keeps_what_it_runs() {
    let cluster = calm_cluster().await;
    let starts = cluster.machine(&"kiki".into()).starts();
    let slow = cluster.online("web").unwrap();
    let mut tries = 0;
    while detect(&cluster.newest()) == LEAST {
        tries += 1;
        assert!(tries < 100, "nobody noticed");
        cluster.isolate(std::slice::from_ref(&slow));
        sleep(Duration::from_millis(200)).await;
        cluster.heal();
        sleep(Duration::from_millis(510)).await; // so that the cuts meet every phase of the leader's rounds
    }
    println!("after {tries} short cuts: {:?}", detect(&cluster.newest()));
    assert_eq!((cluster.online("web"), cluster.machine(&slow).starts()), (Some(slow), starts));
    cluster.assert_one_owner_at_a_time();
}

/// The kind and object of every event that nodes emit during `happens` and shortly after.
async fn events_during(cluster: &TestCluster, happens: impl FnOnce()) -> Vec<String> {
    let all = servers(&["kiki", "lala", "mimi"]);
    let mut heard: Vec<_> = all.iter().map(|server| cluster.node(server).unwrap().events()).collect();
    happens();
    sleep(LEAST * 10).await;
    let events = heard.iter_mut().flat_map(|events| std::iter::from_fn(|| events.try_recv().ok()));
    events
        .filter(|event| event.revision.is_none())
        .map(|event| format!("{} {}", event.kind, event.object))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_calm_server_asks_once_a_round_over_one_network_and_loses_nothing_with_it() {
    let cluster = calm_cluster().await;
    let follower = cluster.others(&cluster.leader().unwrap()).remove(0);
    let before = cluster.sent(&follower);
    assert_eq!(events_during(&cluster, || {}).await, [""; 0]);
    let after = cluster.sent(&follower);
    // Ten requests, ten replies to rounds, slow heartbeats on three paths, and gossip.
    let a_second = (after.datagrams - before.datagrams) / 5;
    assert!(a_second <= 35 && after.calls == before.calls, "{before:?} {after:?}");

    for network in cluster.newest().config().unwrap().settings.heartbeats.iter().map(|path| path.name()) {
        let cut = events_during(&cluster, || cluster.cut_network(network.as_str())).await;
        assert!(
            cut.iter().all(|what| what.starts_with("path-l") && what.ends_with(network.as_str())),
            "{network}: {cut:?}"
        );
        assert_eq!(cut.iter().filter(|what| what.starts_with("path-lost")).count(), 6, "{cut:?}");
        let healed = events_during(&cluster, || cluster.heal()).await;
        assert!(healed.len() == 6 && healed.iter().all(|what| what.starts_with("path-normal")), "{healed:?}");
    }
    assert_eq!(detect(&cluster.newest()), LEAST);
}

/// Whenever the leader is cut off after the change, it may just have granted a lease of the old length.
#[tokio::test(start_paused = true)]
async fn r9_a_new_leader_waits_for_leases_from_before_detect_was_lowered() {
    for (after, restarts) in [(20, false), (20, true), (500, false), (3150, false)] {
        let cluster = TestCluster::form(config(3, Duration::from_millis(1550))).await;
        cluster.until_whole().await;
        let leader = cluster.leader().unwrap();
        cluster.until_online("web", std::slice::from_ref(&leader)).await;
        cluster.command(&leader, Command::SetConfig { config: config(3, Duration::from_secs(1)) }).await;
        sleep(Duration::from_millis(after)).await;
        cluster.isolate(std::slice::from_ref(&leader));
        for server in cluster.others(&leader).iter().filter(|_| restarts) {
            cluster.kill_node(server).await;
            cluster.boot(server).await;
        }
        cluster.until_online("web", &cluster.others(&leader)).await;
        sleep(Duration::from_secs(2)).await;
        cluster.assert_one_owner_at_a_time();
    }
}

/// At the minimum `detect`, loses the leader or another server at every point of a round. Groups on other
/// servers must keep running.
pub async fn nothing_else_stops(mut config: ClusterConfig) {
    config.settings.timing =
        adaptive_detect::timing(adaptive_detect::allowed(&config.settings), &config.settings);
    let (kiki, lala) = ("kiki".into(), "lala".into());
    for (lost, stays) in [(&kiki, &lala), (&lala, &kiki)] {
        for moment in [1, 4, 30, 55, 99] {
            let cluster = TestCluster::form(config.clone()).await;
            let round = Instant::now() + Duration::from_secs(4);
            cluster.until_online("web", &servers(&["kiki"])).await;
            sleep(LEAST * 4).await;
            if *stays != kiki {
                cluster.move_to("web", stays).await;
            }
            sleep_until(round + Duration::from_millis(moment)).await;
            let before = cluster.machine(stays).log();
            cluster.kill_machine(lost).await;
            sleep(LEAST * 4).await;
            assert_eq!(cluster.machine(stays).log(), before, "{lost} is lost at {moment} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn r9_with_the_least_detect_a_loss_stops_nothing_on_the_others() {
    nothing_else_stops(automatic(None)).await;
    nothing_else_stops(automatic(Some(SHORTEST))).await;
}

#[tokio::test(start_paused = true)]
async fn after_detect_was_raised_no_command_waits_for_the_next_round() {
    let cluster = TestCluster::form(config(3, Duration::from_secs(1))).await;
    cluster.until_whole().await;
    let (leader, config) = (cluster.leader().unwrap(), config(3, Duration::from_secs(10)));
    for _ in 0..20 {
        let began = Instant::now();
        cluster.command(&leader, Command::SetConfig { config: config.clone() }).await;
        assert!(began.elapsed() < Duration::from_millis(10), "{:?}", began.elapsed());
        sleep(Duration::from_millis(370)).await;
    }
}
