//! Throughput of the resource engine, end to end: real actors, openraft and its on-disk store, with three
//! nodes in one process. Resources start instantly.
//!
//! `cargo bench -p tasuki-sim --bench engine`. `TASUKI_GROUPS` (1000) sizes the first table, `TASUKI_LOST`
//! (300) the second; `TASUKI_ROUNDS` (5). For the decision time alone, see `cargo bench -p tasuki-core
//! --bench decision`.

#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeMap,
    env,
    sync::Arc,
    time::{Duration, Instant},
};

use tasuki_core::{
    config::{ClusterConfig, GroupConfig, ResourceConfig},
    ids::{GroupName, ServerName},
    registry::{
        Author, Command, State,
        state::{GroupState, Target},
    },
};
use tasuki_sim::fake::{self, TestCluster};
use tokio::{sync::Semaphore, task::JoinSet};

use self::numbers::Times;

#[path = "../../src/numbers.rs"]
#[allow(dead_code, unused_imports)]
mod numbers;

/// Concurrent operator requests.
const AT_ONCE: usize = 64;

fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let rounds = number("TASUKI_ROUNDS", 5);
    runtime.block_on(async {
        through_the_whole_path(number("TASUKI_GROUPS", 1000), rounds).await;
        a_server_is_lost(number("TASUKI_LOST", 300), rounds).await;
    });
}

fn number(name: &str, default: usize) -> usize {
    env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// `count` independent groups. Their home is the first server if `one_home`; otherwise homes are spread.
fn many(count: usize, one_home: bool) -> ClusterConfig {
    let mut config = fake::config(3, Duration::from_secs(1));
    let one: GroupConfig = config.groups.values().next().unwrap().clone();
    let resource: ResourceConfig = one.resources.values().next().unwrap().clone();
    config.groups.clear();
    for n in 0..count {
        let mut group = one.clone();
        if !one_home {
            group.servers.rotate_left(n % 3);
        }
        group.resources = BTreeMap::from([(format!("s{n}").as_str().into(), resource.clone())]);
        config.groups.insert(GroupName::new(format!("g{n}")), group);
    }
    config
}

fn all_online(state: &State) -> bool {
    state.groups.values().all(|entry| {
        let report = entry.report.as_ref().map(|report| &report.value);
        let current = |r: &tasuki_core::registry::state::GroupReport| {
            r.epoch == entry.ownership.value.epoch && r.state == GroupState::Online
        };
        entry.ownership.value.owner.is_some() && report.is_some_and(current)
    })
}

/// Stops and restarts every group. Each operation commits and applies a command, the leader's decisions, and
/// the owner's reports and release.
async fn through_the_whole_path(groups: usize, rounds: usize) {
    println!("\n### {groups} independent groups, three nodes: every group stopped, then started again\n");
    println!("| round | registry changes | seconds | changes a second | first start of all, ms |");
    println!("|---|---|---|---|---|");
    let dir = tempfile::tempdir().unwrap();
    let cluster = TestCluster::form_in(dir.path(), many(groups, false)).await;
    let began = Instant::now();
    cluster.until("all run", all_online).await;
    let formed = began.elapsed();
    for round in 1..=rounds {
        let before = revision(&cluster);
        let start = Instant::now();
        let stop = |group: &GroupName| Command::StopGroup { group: group.clone(), force: false };
        operate(&cluster, stop).await;
        cluster
            .until("all are stopped", |state| {
                state.groups.values().all(|entry| entry.ownership.value.owner.is_none())
            })
            .await;
        let start_again = |group: &GroupName| Command::StartGroup { group: group.clone(), on: None };
        operate(&cluster, start_again).await;
        cluster
            .until("all run again", |state| {
                all_online(state) && state.groups.values().all(|entry| entry.target.value == Target::Online)
            })
            .await;
        let took = start.elapsed().as_secs_f64();
        let changes = revision(&cluster) - before;
        #[allow(clippy::cast_precision_loss)]
        let rate = changes as f64 / took;
        println!("| {round} | {changes} | {took:.2} | {rate:.0} | {} |", formed.as_millis());
    }
}

fn revision(cluster: &TestCluster) -> u64 {
    cluster.node(&cluster.leader().unwrap()).unwrap().state().revision.0
}

async fn operate(cluster: &TestCluster, command: impl Fn(&GroupName) -> Command) {
    let leader = cluster.leader().unwrap();
    let node = cluster.node(&leader).unwrap();
    let commands: Vec<Command> = node.state().groups.keys().map(command).collect();
    let permits = Arc::new(Semaphore::new(AT_ONCE));
    let mut in_flight = JoinSet::new();
    for command in commands {
        let (node, permit) = (node.clone(), permits.clone().acquire_owned().await.unwrap());
        in_flight.spawn(async move {
            node.propose(Author::Operator("bench".into()), command, None, Vec::new()).await.unwrap();
            drop(permit);
        });
    }
    while let Some(done) = in_flight.join_next().await {
        done.unwrap();
    }
}

/// The server that runs every group loses its power.
async fn a_server_is_lost(groups: usize, rounds: usize) {
    println!("\n### {groups} groups on one server that loses its power\n");
    println!("| | min | median | max |\n|---|---|---|---|");
    let (mut whole, mut after) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let dir = tempfile::tempdir().unwrap();
        let cluster = TestCluster::form_in(dir.path(), many(groups, true)).await;
        cluster.until("all run", all_online).await;
        let home: ServerName = "kiki".into();
        let watched = cluster.node(&"lala".into()).unwrap();
        let mut changes = watched.watch();
        let declared_dead = tokio::spawn(async move {
            let up = |state: &Arc<State>| state.presence(&"kiki".into()).is_some_and(|p| p.up);
            while up(&changes.borrow_and_update()) {
                changes.changed().await.unwrap();
            }
            Instant::now()
        });
        let start = Instant::now();
        cluster.kill_machine(&home).await;
        cluster
            .until("all run elsewhere", |state| {
                all_online(state) && state.owned_by(&"kiki".into()).next().is_none()
            })
            .await;
        let end = Instant::now();
        whole.push(end - start);
        after.push(end - declared_dead.await.unwrap());
    }
    for (what, times) in [
        ("power lost to all running, ms (detection and lease included)", whole),
        ("verdict applied to all running, ms", after),
    ] {
        println!("| {what} | {} |", Times::new(times));
    }
}
