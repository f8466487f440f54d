//! Large clusters: 32 servers, or `TASUKI_SERVERS`. Prints the simulated duration of each step, and each
//! server's idle traffic.

use std::{collections::BTreeSet, env, time::Duration};

use tasuki_core::{
    config::{ClusterConfig, GroupConfig, ResourceConfig},
    ids::{GroupName, ServerName},
    registry::{State, state::GroupState},
};
use tasuki_sim::fake::{self, TestCluster, TrafficCounters};
use tokio::time::Instant;

/// How long idle traffic is measured.
const IDLE: Duration = Duration::from_secs(5);

fn size() -> usize {
    env::var("TASUKI_SERVERS").ok().and_then(|text| text.parse().ok()).unwrap_or(32)
}

/// Times the steps, for the printed table.
struct Steps(Instant, std::time::Instant);

impl Steps {
    fn begin() -> Self {
        Self(Instant::now(), std::time::Instant::now())
    }

    fn done(&mut self, what: &str) {
        let (virtually, really) = (self.0.elapsed(), self.1.elapsed());
        println!("{what}: {} ms, {:.1} s to compute", virtually.as_millis(), really.as_secs_f64());
        *self = Self::begin();
    }
}

fn numbers(servers: usize) -> Vec<ServerName> {
    (0..servers).map(fake::name).collect()
}

/// Idle traffic per second: of the leader, and of the busiest other server.
async fn idle(cluster: &TestCluster, servers: usize) -> [TrafficCounters; 2] {
    let leader = cluster.leader().unwrap();
    let sent =
        || numbers(servers).into_iter().map(|server| (cluster.sent(&server), server)).collect::<Vec<_>>();
    let before = sent();
    tokio::time::sleep(IDLE).await;
    let mut most = [TrafficCounters::default(); 2];
    for ((before, _), (after, server)) in before.into_iter().zip(sent()) {
        let most = &mut most[usize::from(server != leader)];
        let a_second = |before: u64, after: u64| (after - before) / IDLE.as_secs();
        most.datagrams = most.datagrams.max(a_second(before.datagrams, after.datagrams));
        most.of_raft = most.of_raft.max(a_second(before.of_raft, after.of_raft));
        most.calls = most.calls.max(a_second(before.calls, after.calls));
    }
    most
}

#[tokio::test(start_paused = true)]
async fn many_servers_join_are_lost_split_and_restarted_and_nothing_else_stops() {
    let servers = size();
    let (all, mut steps) = (numbers(servers), Steps::begin());
    println!("{servers} servers");
    let cluster = TestCluster::form(fake::config(servers, Duration::from_secs(1))).await;
    cluster.until_online("web", &all).await;
    cluster.until_whole().await;
    steps.done("all have joined");
    let home = cluster.online("web").unwrap();
    assert_eq!(cluster.machine(&home).log().len(), 1, "it goes on while others join");

    let [leader, other] = idle(&cluster, servers).await;
    println!("idle, a second: the leader sends {leader:?}, any other at most {other:?}");
    steps.done("idle");

    // Lose the group's owner, then the leader.
    for who in ["the owner", "the leader"] {
        let lost =
            if who == "the owner" { cluster.online("web").unwrap() } else { cluster.leader().unwrap() };
        steps = Steps::begin();
        cluster.kill_machine(&lost).await;
        cluster.until("it is known", |state| !state.presence(&lost).unwrap().up).await;
        cluster.until_online("web", &cluster.others(&lost)).await;
        steps.done(&format!("{who} is lost"));
        cluster.boot(&lost).await;
        cluster.until_whole().await;
        steps.done("it is back");
    }

    // Of the voters, three are on one side.
    let voters: BTreeSet<ServerName> = voters(&cluster);
    assert_eq!(voters.len(), 5, "{voters:?}");
    let few: Vec<ServerName> = voters.iter().take(2).cloned().collect();
    let without: Vec<ServerName> = all.iter().filter(|server| !voters.contains(*server)).cloned().collect();
    let side: Vec<ServerName> = few.into_iter().chain(without).take(servers / 2).collect();
    let rest: Vec<ServerName> = all.iter().filter(|server| !side.contains(server)).cloned().collect();
    if cluster.online("web").as_ref() != Some(&side[0]) {
        cluster.move_to("web", &side[0]).await;
    }
    steps = Steps::begin();
    cluster.isolate(&side);
    cluster.until_online("web", &rest).await;
    cluster
        .until("half of all are gone", |state| side.iter().all(|server| !state.presence(server).unwrap().up))
        .await;
    steps.done("split into halves");
    cluster.heal();
    for server in &side {
        cluster.kill_node(server).await; // as its guard does when the lease ends, and starts another
        cluster.boot(server).await;
    }
    cluster.until_whole().await;
    steps.done("healed");

    // A rolling restart of the nodes leaves resources running.
    let starts =
        |cluster: &TestCluster| all.iter().map(|server| cluster.machine(server).starts()).sum::<usize>();
    let before = starts(&cluster);
    for server in &all {
        let old = cluster.newest().presence(server).unwrap().incarnation;
        cluster.kill_node(server).await;
        cluster.boot(server).await;
        cluster
            .until("its node is back", |state| {
                let presence = state.presence(server).unwrap();
                presence.up && presence.incarnation > old
            })
            .await;
    }
    cluster.until_whole().await;
    steps.done("every node is started anew");
    assert_eq!(starts(&cluster), before, "no service is started anew with its node");
    cluster.assert_one_owner_at_a_time();
}

fn voters(cluster: &TestCluster) -> BTreeSet<ServerName> {
    let leader = cluster.node(&cluster.leader().unwrap()).unwrap();
    leader.status().raft.voters.iter().cloned().collect()
}

/// Groups of ten programs each, on three neighbours each, spread over all servers.
fn many_groups(servers: usize, groups: usize) -> ClusterConfig {
    let mut config = fake::config(servers, Duration::from_secs(1));
    let one: GroupConfig = config.groups.values().next().unwrap().clone();
    let resource: ResourceConfig = one.resources.values().next().unwrap().clone();
    config.groups.clear();
    for n in 0..groups {
        let on = (n..n + 3).map(|server| fake::name(server % servers)).collect();
        let resources = (0..10).map(|r| (format!("s{n}-{r}").as_str().into(), resource.clone())).collect();
        let group = GroupConfig { servers: on, resources, ..one.clone() };
        config.groups.insert(GroupName::new(format!("g{n}")), group);
    }
    config
}

fn all_online(state: &State) -> bool {
    state.groups.values().all(|entry| {
        let owned = &entry.ownership.value;
        let report = entry.report.as_ref().map(|report| &report.value);
        owned.owner.is_some()
            && report.is_some_and(|report| report.epoch == owned.epoch && report.state == GroupState::Online)
    })
}

#[tokio::test(start_paused = true)]
async fn thousands_of_resources_are_placed_and_go_elsewhere_when_their_server_is_lost() {
    // Every server holds the whole registry, and all of them are in this process.
    let servers = env::var_os("TASUKI_SERVERS").map_or(3, |_| size());
    let mut steps = Steps::begin();
    let is_full_size = ["TASUKI_WHOLE", "TASUKI_SERVERS"].iter().any(|name| env::var_os(name).is_some());
    let count = if is_full_size { 1000 } else { 200 };
    println!("{servers} servers, {count} groups");
    let cluster = TestCluster::form(many_groups(servers, count)).await;
    cluster.until_whole().await;
    cluster.until("all groups run", all_online).await;
    steps.done("all have joined, and all run");
    let before = cluster.newest();
    let lost =
        numbers(servers).into_iter().rfind(|server| Some(server) != cluster.leader().as_ref()).unwrap();
    let groups = before.owned_by(&lost).count();
    assert!(groups > 0, "{lost} runs nothing");
    steps = Steps::begin();
    cluster.kill_machine(&lost).await;
    cluster
        .until("they run elsewhere", |state| state.owned_by(&lost).next().is_none() && all_online(state))
        .await;
    steps.done(&format!("a server with {groups} groups is lost"));
    let moved = |state: &State| state.groups.values().map(|entry| entry.ownership.value.epoch.0).sum::<u64>();
    assert_eq!(moved(&cluster.newest()) - moved(&before), groups as u64, "nothing else has moved");
    cluster.assert_one_owner_at_a_time();
}
