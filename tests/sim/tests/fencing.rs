//! Fencing. Real actors and Raft; the devices power off fake machines. Rules R5, R12, R13 and R36.

mod allowance;
mod delegation;
mod reboot;
mod shared_disk;
mod withdrawal;

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{
    config::{ClusterConfig, FenceConfig, FenceKind},
    ids::ServerName,
    membership::reset::with_watchdog,
    registry::{
        Command, State,
        fencing::{Fencing, FencingState},
        state::AfterStop,
    },
    timing::Timing,
};
use tasuki_sim::fake::{MachineEvent, TestCluster, config, online_on, servers, until};
use tokio::time::Instant;

const DETECT: Duration = Duration::from_secs(1);

/// Three servers, each with these fencing levels. Slow watchdogs make a takeover by timeout take long.
fn with_fences(levels: &[&[&str]]) -> ClusterConfig {
    let mut config = config(3, DETECT);
    config.settings.timing.watchdog = DETECT * 4;
    for device in levels.iter().copied().flatten() {
        let device_config = FenceConfig {
            comment: String::new(),
            kind: FenceKind::Script { program: "/bin/true".into() },
            ports: BTreeMap::new(),
            timeout: Duration::from_secs(2),
            retries: 0,
            delay: Duration::ZERO,
        };
        config.settings.fences.insert((*device).into(), device_config);
    }
    for server in config.servers.values_mut() {
        server.fencing = levels.iter().map(|level| level.iter().map(|d| (*d).into()).collect()).collect();
    }
    config
}

async fn three(levels: &[&[&str]]) -> TestCluster {
    formed(with_fences(levels)).await
}

/// The same, where `dog` is each server's own watchdog.
async fn three_with_dogs(levels: &[&[&str]]) -> TestCluster {
    let mut config = with_fences(levels);
    config.settings.timing.watchdog = Duration::ZERO;
    config.settings.fences.get_mut(&"dog".into()).unwrap().kind = FenceKind::Watchdog;
    formed(config).await
}

async fn formed(config: ClusterConfig) -> TestCluster {
    let cluster = TestCluster::form(config).await;
    cluster.until_whole().await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    cluster
}

fn kiki() -> ServerName {
    "kiki".into()
}

fn fencing(state: &State) -> Option<&Fencing> {
    state.servers[&kiki()].fencing.as_ref().map(|item| &item.value)
}

fn is(state: &State, wanted: &FencingState) -> bool {
    fencing(state).is_some_and(|fencing| fencing.state == *wanted)
}

fn by(devices: &[&str]) -> FencingState {
    FencingState::Confirmed { by: devices.iter().map(|device| (*device).into()).collect() }
}

async fn propose(cluster: &TestCluster, command: Command) {
    cluster.command(&"lala".into(), command).await;
}

/// The newest term that any running node knows.
fn term(cluster: &TestCluster) -> u64 {
    let alive = cluster.others(&kiki()).into_iter().filter_map(|server| cluster.node(&server));
    alive.map(|node| node.status().raft.term.0).max().unwrap_or(0)
}

/// The takeover wait, which fencing avoids.
fn long_wait() -> Duration {
    with_fences(&[]).settings.timing.takeover_wait()
}

#[tokio::test(start_paused = true)]
async fn r36_a_silent_server_is_fenced_and_then_taken_over_at_once() {
    let cluster = three(&[&["ipmi"]]).await;
    let began = Instant::now();
    cluster.isolate(&[kiki()]);
    cluster.until_online("web", &cluster.others(&kiki())).await;
    let took = began.elapsed();
    println!("fenced and online elsewhere after {took:?}; by time it would be {:?}", long_wait());
    assert!(took < long_wait(), "no wait by time alone: {took:?}");
    let tries = cluster.power().tries();
    assert_eq!(tries, [("ipmi".into(), kiki(), true)]);
    cluster
        .until("it is confirmed, and the try is kept", |state| {
            is(state, &by(&["ipmi"])) && fencing(state).is_some_and(|fencing| fencing.tries.len() == 1)
        })
        .await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r36_no_takeover_happens_until_the_failing_fence_works() {
    let cluster = three(&[&["ipmi"]]).await;
    cluster.power().break_device("ipmi");
    cluster.isolate(&[kiki()]);
    cluster.until("the fencing has failed", |state| is(state, &FencingState::Failed)).await;
    // Outlast the takeover wait, to expose a takeover that does not wait for fencing.
    tokio::time::sleep(long_wait() * 3 / 2).await;
    let state = cluster.node(&"lala".into()).unwrap().state();
    assert_eq!(state.groups[&"web".into()].ownership.value.owner, Some(kiki()));
    let stood = |(_, what): &(Duration, MachineEvent)| matches!(what, MachineEvent::StoodDown(_));
    assert!(cluster.machine(&kiki()).log().iter().any(stood), "it has stopped by itself long ago");
    cluster.power().mend_device("ipmi");
    cluster.until_online("web", &cluster.others(&kiki())).await;
    cluster.assert_one_owner_at_a_time();
    let kikis = cluster.power().tries().iter().all(|(_, target, _)| *target == kiki());
    assert!(kikis, "nobody else is fenced");
}

async fn request_fencing(cluster: &TestCluster, server: &str) {
    let server = ServerName::from(server);
    let incarnation = cluster.node(&server).unwrap().state().presence(&server).unwrap().incarnation;
    propose(cluster, Command::RequestFence { server, incarnation, because: "an operator".into() }).await;
}

#[tokio::test(start_paused = true)]
async fn r36_a_leader_that_is_to_be_fenced_hands_over_and_is_fenced_by_its_successor() {
    let cluster = three(&[&["ipmi"]]).await;
    assert_eq!(cluster.node(&kiki()).unwrap().status().raft.leader, Some(kiki()));
    request_fencing(&cluster, "kiki").await;
    cluster.until_online("web", &cluster.others(&kiki())).await;
    assert_eq!(cluster.power().tries(), [("ipmi".into(), kiki(), true)]);
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_leader_stays_unless_it_is_to_be_fenced_and_has_a_successor_that_is_not() {
    let cluster = three(&[&["ipmi"]]).await;
    cluster.power().break_device("ipmi");
    let before = term(&cluster);
    for server in ["lala", "mimi", "kiki"] {
        request_fencing(&cluster, server).await;
        tokio::time::sleep(DETECT * 3).await;
        assert_eq!(term(&cluster), before, "after the request for {server}");
    }
}

#[tokio::test(start_paused = true)]
async fn r13_an_operators_word_ends_the_wait_for_a_fence_that_fails() {
    let cluster = three(&[&["ipmi"]]).await;
    cluster.power().break_device("ipmi");
    cluster.kill_machine(&kiki()).await;
    cluster.until("the fencing has failed", |state| is(state, &FencingState::Failed)).await;
    let incarnation = cluster.node(&"lala".into()).unwrap().state().presence(&kiki()).unwrap().incarnation;
    propose(&cluster, Command::ServerFenced { server: kiki(), incarnation, by: Vec::new() }).await;
    cluster.until_online("web", &cluster.others(&kiki())).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn the_second_level_is_tried_when_the_first_fails() {
    let cluster = three(&[&["ipmi"], &["pdu-a", "pdu-b"]]).await;
    cluster.power().break_device("ipmi");
    cluster.isolate(&[kiki()]);
    cluster.until("both outlets are off", |state| is(state, &by(&["pdu-a", "pdu-b"]))).await;
    cluster.until_online("web", &cluster.others(&kiki())).await;
    let tried: Vec<(String, bool)> =
        cluster.power().tries().into_iter().map(|(device, _, ok)| (device.to_string(), ok)).collect();
    let expected = [("ipmi", false), ("pdu-a", true), ("pdu-b", true)];
    let expected = expected.map(|(device, ok)| (device.to_owned(), ok));
    assert_eq!(tried, expected, "one after the other");
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r12_a_fenced_server_comes_back_is_let_in_and_may_run_groups_again() {
    let cluster = three(&[&["ipmi"]]).await;
    cluster.isolate(&[kiki()]);
    cluster.until_online("web", &cluster.others(&kiki())).await;
    cluster.heal();
    cluster.kill_node(&kiki()).await;
    cluster.boot(&kiki()).await;
    cluster.until("kiki is let in again", |state| is(state, &FencingState::Lifted)).await;
    cluster.until_whole().await;
    let to = Some(kiki());
    until("kiki is granted a lease again", || {
        let leads = |name: &ServerName| cluster.node(name).unwrap().context().leading.borrow().clone();
        let mut all = cluster.others(&kiki()).into_iter().chain([kiki()]);
        all.any(|name| leads(&name).is_some_and(|leading| leading.fit.contains(&kiki())))
    })
    .await;
    propose(&cluster, Command::MoveGroup { group: "web".into(), to, force: false }).await;
    cluster.until_online("web", &[kiki()]).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn at_most_one_fencing_a_target_also_when_the_leader_changes() {
    let cluster = three(&[&["ipmi"]]).await;
    cluster.power().takes(DETECT);
    cluster.kill_machine(&kiki()).await;
    cluster.until("it is asked for", |state| fencing(state).is_some()).await;
    let before = term(&cluster);
    propose(&cluster, Command::StopGroup { group: "web".into(), force: false }).await; // any other change
    cluster.until("it is confirmed", |state| is(state, &by(&["ipmi"]))).await;
    assert_eq!(cluster.power().most_at_once(), 1);
    // If a leader is deposed before it reports its attempt, the next leader tries again.
    let (tries, leaders) = (cluster.power().tries(), 1 + term(&cluster).saturating_sub(before));
    assert!((1..=leaders).contains(&(tries.len() as u64)), "{leaders} leaders: {tries:?}");
}

#[tokio::test(start_paused = true)]
async fn r6_a_node_that_restarts_within_its_lease_is_not_fenced() {
    let cluster = three(&[&["ipmi"]]).await;
    cluster.kill_node(&kiki()).await;
    cluster.boot(&kiki()).await;
    cluster
        .until("kiki is a new incarnation and web online", |state| {
            state.presence(&kiki()).is_some_and(|p| p.incarnation.0 == 2 && p.up)
                && online_on(state, "web") == Some(kiki())
        })
        .await;
    tokio::time::sleep(DETECT * 2).await; // longer than a lease: a fence would have come by now
    assert!(cluster.power().tries().is_empty(), "nobody is fenced");
    assert_eq!(cluster.machine(&kiki()).log().len(), 1, "started once, and nothing else ever happened");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_stops_in_order_is_not_fenced() {
    let cluster = three(&[&["ipmi"]]).await;
    propose(&cluster, Command::ServerLeave { server: kiki(), after: AfterStop::Nothing }).await;
    cluster.until_online("web", &cluster.others(&kiki())).await;
    cluster.until("kiki has stopped", |state| state.presence(&kiki()).is_some_and(|p| !p.up)).await;
    cluster.kill_node(&kiki()).await;
    tokio::time::sleep(long_wait()).await; // a fence would have come by now
    assert!(cluster.power().tries().is_empty(), "nobody is fenced");
    cluster.assert_one_owner_at_a_time();
}

/// R9, R10: no device is triggered. The leader waits for the armed watchdog's actual timeout, whatever was
/// configured.
#[tokio::test(start_paused = true)]
async fn r10_an_armed_watchdog_confirms_once_its_time_has_passed() {
    let cluster = three_with_dogs(&[&["dog"]]).await;
    let timeout = DETECT * 3;
    cluster.machine(&kiki()).arm_watchdog(timeout);
    cluster
        .until("the others know of it", |state| {
            state.presence(&kiki()).is_some_and(|p| p.watchdog == Some(timeout))
        })
        .await;
    let timing = with_watchdog(&Timing::from_detect(DETECT), timeout);
    let began = Instant::now();
    cluster.isolate(&[kiki()]);
    cluster.until_online("web", &cluster.others(&kiki())).await;
    let took = began.elapsed();
    println!("taken over after {took:?}; its watchdog may take {:?}", timing.takeover_wait());
    // Its last lease was granted at most one lease before the cut.
    assert!(took + timing.lease >= timing.takeover_wait(), "{took:?}");
    cluster.until("the watchdog has confirmed it", |state| is(state, &by(&["dog"]))).await;
    assert_eq!(cluster.power().tries(), [], "no device was ordered to do anything");
    cluster.assert_one_owner_at_a_time();
    cluster.heal();
    cluster.kill_node(&kiki()).await;
    cluster.boot(&kiki()).await;
    cluster.until("kiki is let in again", |state| is(state, &FencingState::Lifted)).await;
}

#[tokio::test(start_paused = true)]
async fn r10_an_unreported_watchdog_confirms_nothing() {
    let cluster = three_with_dogs(&[&["dog"], &["ipmi"]]).await;
    cluster.power().break_device("ipmi");
    cluster.machine(&"lala".into()).arm_watchdog(DETECT);
    cluster.isolate(&[kiki()]);
    cluster.until("the fencing has failed", |state| is(state, &FencingState::Failed)).await;
    // Use the newest state: lala may not know of the second attempt yet.
    let state = cluster.newest();
    let tried: Vec<&str> = fencing(&state).unwrap().tries.iter().map(|t| t.device.as_str()).collect();
    assert!(tried.starts_with(&["dog", "ipmi"]), "{tried:?}"); // perhaps tried once more already
    let why = fencing(&state).unwrap().tries[0].error.clone().unwrap();
    assert!(why.contains("reported no watchdog"), "{why}");
    // Outlast the takeover wait, to expose a takeover that does not wait for fencing.
    tokio::time::sleep(Timing::from_detect(DETECT).takeover_wait() * 3 / 2).await;
    let state = cluster.node(&"lala".into()).unwrap().state();
    assert_eq!(state.groups[&"web".into()].ownership.value.owner, Some(kiki()));
    cluster.power().mend_device("ipmi");
    cluster.until("the other level has", |state| is(state, &by(&["ipmi"]))).await;
    cluster.until_online("web", &cluster.others(&kiki())).await;
}
