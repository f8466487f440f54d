//! Disturbances that are not failures: a server without a lease isolates its groups, and resumes them unless
//! another server has taken over (R43, R44, R45). Needs root.

#![allow(clippy::unwrap_used)]

use std::{
    fs, io,
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;
use tasuki_proto::v1 as wire;
use tasuki_tests::{
    client::{Client, Pace},
    failure::LOST_WRITES,
    hosts::{
        Cluster, ClusterOptions, GROUP, LIMIT, SERVERS, await_some, await_true,
        mirrored::MirroredCluster,
        pgbench::succeeded,
        session::{EchoService, Session},
        stores::StallableStores,
        witness::Witness,
    },
    ledger::{self, Writer},
    network::{
        Lab, Network,
        presence::{Activity, resource_cgroup},
    },
};

const DETECT: Duration = Duration::from_secs(2);
/// The length of an outage of all switches: longer than a lease.
const SWITCH_OUTAGE: Duration = DETECT;
/// The length of a stall: a renewal that waited for the store would let two leases expire.
const STORE_STALL: Duration = DETECT.saturating_mul(2);
/// How long a cut outlasts the lease, so that the peer breaks the tie meanwhile.
const CUT_PAST_LEASE: Duration = DETECT;
/// How long a test watches for a takeover that must not happen: longer than an election and a takeover together.
const PAST_TAKEOVER: Duration = Duration::from_secs(6);
/// A group key that keeps a slow host from causing a takeover.
const LONG_DELAY: &str = "failover_delay = \"10m\"\n";
const ALL: [usize; 3] = [0, 1, 2];

fn is_skipped(why: Option<String>) -> bool {
    let why = why.or_else(|| {
        let can_freeze = tasuki_system::confinement::machine_can_freeze();
        (!can_freeze).then(|| "this machine has no cgroup freezer".to_owned())
    });
    why.inspect(|why| println!("skipped, because {why}")).is_some()
}

/// `None` after reporting a skip.
fn echo_service() -> Option<EchoService> {
    (!is_skipped(Lab::impossible().or_else(EchoService::impossible))).then(|| EchoService::install().unwrap())
}

/// Unwraps, with the servers' last log lines in the message.
#[track_caller]
fn done<T>(cluster: &Cluster, outcome: io::Result<T>) -> T {
    match outcome {
        Ok(value) => value,
        Err(error) => panic!("{error}\n{}", cluster.last_words(40)),
    }
}

#[track_caller]
fn until(cluster: &Cluster, what: &str, mut condition: impl FnMut() -> bool) {
    done(cluster, await_true(what, || Ok(condition())));
}

/// Three servers at the level that isolates. `group` is added to the section of their group.
fn start(group: String) -> Cluster {
    let cluster = Cluster::start(ClusterOptions { group, ..ClusterOptions::with_detect(DETECT).unwrap() });
    let cluster = cluster.unwrap();
    done(&cluster, cluster.await_isolation_level());
    cluster
}

fn group_section(name: &str, servers: &[&str], rest: &str) -> String {
    format!("[[group]]\nname = \"{name}\"\nservers = {servers:?}\n{rest}\n")
}

fn group_status(cluster: &Cluster, group: &str) -> Option<wire::GroupStatus> {
    cluster.status().ok()?.groups.into_iter().find(|one| one.name == group)
}

/// The server on which a group is online.
fn owner(cluster: &Cluster, group: &str) -> Option<usize> {
    let online = group_status(cluster, group).filter(|group| group.state() == wire::RunState::Online);
    cluster.lab().number(&online?.server)
}

/// Moves a group unless it is there. Placement passes over a server that has only just joined.
fn place(cluster: &Cluster, group: &str, server: usize) {
    until(cluster, "group on the chosen server", || {
        let is_there = owner(cluster, group) == Some(server);
        if !is_there {
            let _retried = cluster.tasuki(server, &["group", "move", group, "--to", SERVERS[server]]);
        }
        is_there
    });
}

/// The host pid of a resource's process.
fn pid(cluster: &Cluster, server: usize, group: &str, resource: &str) -> Option<u32> {
    let cgroup = resource_cgroup(cluster.lab(), server, group, resource)?;
    fs::read_to_string(cgroup.join("cgroup.procs")).ok()?.lines().filter_map(|pid| pid.parse().ok()).min()
}

fn has_address(cluster: &Cluster, server: usize) -> bool {
    let shown = cluster.lab().run(server, &["ip", "-o", "addr", "show", "dev", "public"]).unwrap();
    String::from_utf8_lossy(&shown.stdout).contains(&format!("{}/", cluster.address()))
}

/// Waits until a ticking resource has run for a tenth of a second more.
#[track_caller]
fn await_ticks(cluster: &Cluster, service: &EchoService, resource: &str, server: usize) {
    let before = service.ticks(resource, SERVERS[server]);
    until(cluster, "progress of the process", || service.ticks(resource, SERVERS[server]) >= before + 10);
}

fn disconnect(cluster: &Cluster, servers: &[usize]) {
    servers.iter().for_each(|server| cluster.lab().black_hole(*server, &Network::ALL).unwrap());
}

fn reconnect(cluster: &Cluster, servers: &[usize]) {
    servers.iter().for_each(|server| cluster.lab().heal(*server, &Network::ALL).unwrap());
}

#[track_caller]
fn await_isolated(cluster: &Cluster, server: usize) {
    until(cluster, "frozen service without its address", || {
        cluster.service_activity(server) == Activity::Frozen && !has_address(cluster, server)
    });
}

#[test]
fn r43_a_group_is_isolated_while_all_switches_are_away_and_resumes_with_its_sessions() {
    let Some(service) = echo_service() else { return };
    let cluster = start(service.ticking_resource("echo", EchoService::PORT));
    place(&cluster, GROUP, 0);
    let target = SocketAddr::new(cluster.address(), EchoService::PORT);
    let session = done(&cluster, Session::echo(cluster.lab(), target));
    let snapshot = || {
        let status = done(&cluster, await_some("status", || Ok(group_status(&cluster, GROUP))));
        let pids = ["web", "echo"].map(|resource| pid(&cluster, 0, GROUP, resource).unwrap());
        (pids, cluster.node(0).unwrap().pid, status.epoch, status.failed_at_ms)
    };
    let before = snapshot();

    disconnect(&cluster, &ALL);
    let began = Instant::now();
    await_isolated(&cluster, 0);
    until(&cluster, "frozen echo service", || cluster.activity(0, GROUP, "echo") == Activity::Frozen);
    thread::sleep(SWITCH_OUTAGE.saturating_sub(began.elapsed()));
    assert_eq!(cluster.service_activity(0), Activity::Frozen);
    assert!(ALL.iter().all(|server| !has_address(&cluster, *server)));
    reconnect(&cluster, &ALL);

    assert!(session.is_alive(LIMIT), "{}", cluster.last_words(40));
    assert!(has_address(&cluster, 0));
    let of_owner = || {
        let all = cluster.ride_throughs(0).unwrap();
        all.iter().filter(|change| change.what.contains(SERVERS[0])).count()
    };
    until(&cluster, "ride-through in the history", || of_owner() > 0);
    done(&cluster, cluster.await_whole());
    assert_eq!(of_owner(), 1, "{:?}", cluster.ride_throughs(0));
    assert_eq!(snapshot(), before, "pids, node, epoch and counted failures");
}

#[test]
fn r43_a_renamed_group_rides_through_with_its_process_and_leaves_nothing_after_a_move() {
    if is_skipped(Lab::impossible()) {
        return;
    }
    let cluster = start(String::new());
    done(&cluster, cluster.await_newest_level());
    place(&cluster, GROUP, 0);
    let before = pid(&cluster, 0, GROUP, "web").unwrap();
    let renamed = done(&cluster, cluster.tasuki(0, &["group", "rename", GROUP, "shop"]));
    assert!(renamed.status.success(), "{renamed:?}");
    until(&cluster, "group under its new name", || owner(&cluster, "shop") == Some(0));
    assert!(has_address(&cluster, 0));

    disconnect(&cluster, &ALL);
    await_isolated(&cluster, 0);
    reconnect(&cluster, &ALL);
    until(&cluster, "resumed service with its address", || {
        cluster.service_activity(0) == Activity::Running && has_address(&cluster, 0)
    });
    assert_eq!(pid(&cluster, 0, GROUP, "web"), Some(before));

    place(&cluster, "shop", 1);
    assert_eq!(cluster.service_activity(0), Activity::Absent);
    assert!(!has_address(&cluster, 0) && has_address(&cluster, 1));
}

/// Cuts a server off. With `kills_node`, a new node meets the lease's expiry there.
fn cut(cluster: &Cluster, server: usize, kills_node: bool) {
    if kills_node {
        done(cluster, cluster.node(server).and_then(|node| node.signal(Signal::SIGKILL)));
    }
    disconnect(cluster, &[server]);
}

#[test]
fn r43_r45_a_revoked_group_is_killed_without_thawing_and_a_group_with_a_delay_resumes() {
    lose_one_of_two_groups(false);
}

#[test]
fn r43_a_new_node_resumes_only_the_groups_that_are_left() {
    lose_one_of_two_groups(true);
}

fn lose_one_of_two_groups(kills_node: bool) {
    let Some(service) = echo_service() else { return };
    let cluster = start(service.ticking_resource("echo", EchoService::PORT));
    let rest = format!("{LONG_DELAY}{}", service.ticking_resource("waits", EchoService::PORT + 1));
    done(&cluster, cluster.push(0, &(cluster.config() + &group_section("patient", &SERVERS, &rest))));
    for (group, resource) in [(GROUP, "echo"), ("patient", "waits")] {
        place(&cluster, group, 0);
        await_ticks(&cluster, &service, resource, 0);
    }
    let patient = pid(&cluster, 0, "patient", "waits").unwrap();

    cut(&cluster, 0, kills_node);
    until(&cluster, "failover", || owner(&cluster, GROUP).is_some_and(|server| server != 0));
    assert_ne!(cluster.activity(0, GROUP, "echo"), Activity::Running);
    assert!(!has_address(&cluster, 0));
    assert_eq!(cluster.activity(0, "patient", "waits"), Activity::Frozen, "{}", cluster.last_words(40));
    until(&cluster, "unknown state of the waiting group, in status and explain", || {
        let explained = cluster.tasuki(1, &["explain", "patient", "--json"]).unwrap();
        let explained: serde_json::Value = serde_json::from_slice(&explained.stdout).unwrap();
        let listed = group_status(&cluster, "patient");
        explained[0]["group"]["state"] == "unknown"
            && listed.is_some_and(|group| group.state() == wire::RunState::Unknown)
    });
    // Its timer has expired by now, so the shortest thaw would add a tick.
    let ticks = service.ticks("echo", SERVERS[0]);
    reconnect(&cluster, &[0]);

    await_ticks(&cluster, &service, "waits", 0);
    until(&cluster, "end of the revoked group", || {
        ["web", "echo"].iter().all(|resource| cluster.activity(0, GROUP, resource) == Activity::Absent)
    });
    done(&cluster, cluster.await_whole());
    assert_eq!(service.ticks("echo", SERVERS[0]), ticks, "the former owner ran after the takeover");
    assert!(!has_address(&cluster, 0));
    assert_eq!(pid(&cluster, 0, "patient", "waits"), Some(patient));
    assert_eq!(owner(&cluster, "patient"), Some(0));
    place(&cluster, GROUP, 0);
    assert!(has_address(&cluster, 0));
}

#[test]
fn a_group_that_asks_for_stop_is_killed_at_lease_expiry() {
    if is_skipped(Lab::impossible()) {
        return;
    }
    let cluster = start("on_quorum_loss = \"stop\"".to_owned());
    place(&cluster, GROUP, 0);
    disconnect(&cluster, &ALL);
    until(&cluster, "end of the service", || cluster.service(0).is_err() && !has_address(&cluster, 0));
    reconnect(&cluster, &ALL);
    until(&cluster, "new service", || ALL.iter().any(|server| cluster.service(*server).is_ok()));
    done(&cluster, cluster.await_whole());
}

#[test]
fn r44_a_group_with_one_server_keeps_running_while_that_server_is_declared_dead() {
    let Some(service) = echo_service() else { return };
    let cluster = start(String::new());
    let pinned =
        group_section("pinned", &SERVERS[2..], &service.ticking_resource("stays", EchoService::PORT));
    done(&cluster, cluster.push(0, &(cluster.config() + &pinned)));
    until(&cluster, "pinned group", || owner(&cluster, "pinned") == Some(2));
    await_ticks(&cluster, &service, "stays", 2);
    let before = pid(&cluster, 2, "pinned", "stays").unwrap();

    disconnect(&cluster, &[2]);
    done(&cluster, cluster.await_declared_dead(2));
    await_ticks(&cluster, &service, "stays", 2);
    reconnect(&cluster, &[2]);

    done(&cluster, cluster.await_servers());
    until(&cluster, "restored ownership", || owner(&cluster, "pinned") == Some(2));
    await_ticks(&cluster, &service, "stays", 2);
    assert_eq!(pid(&cluster, 2, "pinned", "stays"), Some(before), "{}", cluster.last_words(40));
}

#[test]
fn r45_an_announced_pause_holds_back_a_failover() {
    if is_skipped(Lab::impossible()) {
        return;
    }
    let cluster = start(String::new());
    place(&cluster, GROUP, 0);
    let before = cluster.service(0).unwrap().pid;
    let announced = cluster.tasuki(0, &["server", "pause", SERVERS[0], "--for", "5m"]).unwrap();
    done(&cluster, succeeded("server pause", &announced));

    disconnect(&cluster, &[0]);
    await_isolated(&cluster, 0);
    until(&cluster, "quorum of the other two", || cluster.status().is_ok());
    thread::sleep(PAST_TAKEOVER);
    assert!((1..3).all(|server| cluster.service(server).is_err()), "{}", cluster.last_words(40));
    reconnect(&cluster, &[0]);

    until(&cluster, "resumed service", || {
        cluster.service_activity(0) == Activity::Running && has_address(&cluster, 0)
    });
    assert_eq!(cluster.service(0).unwrap().pid, before);
}

/// Stalls the leader's store, or all of them, during a push through a follower.
fn stall_during_a_push(only_leader: bool) {
    if is_skipped(Lab::impossible()) {
        return;
    }
    let stores = match StallableStores::mount(SERVERS.len()) {
        Ok(stores) => stores,
        Err(why) => return println!("skipped, because {why}"),
    };
    let cluster = stores.start_cluster(ClusterOptions::with_detect(DETECT).unwrap()).unwrap();
    done(&cluster, cluster.await_isolation_level());
    let events = cluster.calls().events(ALL.map(|server| cluster.data(server)));
    let has_event = |kind: &str| events.so_far().iter().any(|event| event.kind == kind);
    let (_, leader) = done(&cluster, await_some("leader", || Ok(cluster.active_and_leader().ok())));
    let follower = (leader + 1) % SERVERS.len();
    place(&cluster, GROUP, leader);
    let pids = || (cluster.service(leader).unwrap().pid, ALL.map(|server| cluster.node(server).unwrap().pid));
    let before = pids();

    let stalled = if only_leader { vec![leader] } else { ALL.to_vec() };
    let pushed = thread::scope(|scope| {
        let stall = done(&cluster, stores.stall(&stalled));
        let push = scope.spawn(|| cluster.push(follower, &cluster.config_with_comment("after the stall")));
        thread::sleep(STORE_STALL);
        until(&cluster, "event about the stall", || has_event("store-stalled"));
        if only_leader {
            until(&cluster, "leader with a working store", || {
                let status = cluster.calls().status(&cluster.data(follower));
                status.is_ok_and(|status| status.confirmed && status.leader != SERVERS[leader])
            });
        }
        drop(stall);
        push.join().unwrap()
    });
    done(&cluster, pushed);

    let shows = |args: &[&str], text: &str| {
        String::from_utf8_lossy(&cluster.tasuki(leader, args).unwrap().stdout).contains(text)
    };
    until(&cluster, "pushed comment", || shows(&["config", "show"], "after the stall"));
    until(&cluster, "alert", || shows(&["alert", "list"], "TSK-1513"));
    until(&cluster, "event about the end of the stall", || has_event("store-back"));
    done(&cluster, cluster.await_whole());
    assert!(!has_event("isolated"), "{}", cluster.last_words(40));
    assert_eq!(cluster.ride_throughs(follower).unwrap(), []);
    assert_eq!(pids(), before);
    let client = Client::start(cluster.lab().client(), cluster.target(), Pace::default()).unwrap();
    assert!(client.wait_for(LIMIT, |answer| answer.server == SERVERS[leader]).is_some());
}

#[test]
fn a_stall_of_all_stores_delays_a_push_and_isolates_nothing() {
    stall_during_a_push(false);
}

#[test]
fn a_leader_with_a_stalled_store_is_replaced_and_keeps_its_group() {
    stall_during_a_push(true);
}

/// Both servers are needed for a commit, until the one with a working store has claimed the tie-break.
#[test]
fn the_leader_of_two_servers_commits_alone_when_the_other_store_stalls() {
    if is_skipped(Lab::impossible()) {
        return;
    }
    let stores = match StallableStores::mount(2) {
        Ok(stores) => stores,
        Err(why) => return println!("skipped, because {why}"),
    };
    let mut options = ClusterOptions::with_detect(DETECT).unwrap();
    (options.servers, options.cluster) = (2, Witness::section("register"));
    let cluster = stores.form_cluster(options).unwrap();
    let _witness = Witness::join(&cluster).unwrap();
    done(&cluster, cluster.await_whole());
    let (_, leader) = done(&cluster, await_some("leader", || Ok(cluster.active_and_leader().ok())));
    place(&cluster, GROUP, leader);
    let pid = cluster.service(leader).unwrap().pid;

    let stall = done(&cluster, stores.stall(&[1 - leader]));
    done(&cluster, cluster.push(leader, &cluster.config_with_comment("during the stall")));
    drop(stall);
    done(&cluster, cluster.await_whole());
    assert_eq!(cluster.service(leader).unwrap().pid, pid);
}

#[test]
fn r43_a_writer_on_a_mirrored_disk_rides_through_a_cut() {
    /// Enough lines to show that the service runs.
    const SOME: usize = 20;
    if is_skipped(MirroredCluster::impossible()) {
        return;
    }
    let program = ledger::program();
    let stage = MirroredCluster::form(DETECT, 64, |mount| {
        Ok(format!("{program} {}", mount.join("ledger").display()))
    });
    let stage = stage.unwrap();
    let cluster = &stage.cluster;
    let _witness = Witness::join(cluster).unwrap();
    done(cluster, stage.await_whole());
    done(cluster, cluster.await_isolation_level());
    let header = format!("[[group]]\nname = \"{GROUP}\"\n");
    done(cluster, cluster.push(0, &cluster.config().replace(&header, &format!("{header}{LONG_DELAY}"))));
    let writer = Writer::start(cluster.lab().clone(), cluster.target());
    done(cluster, stage.await_lines(&writer, SOME));
    let active = done(cluster, stage.active());
    let before = pid(cluster, active, GROUP, "web").unwrap();

    for kills_node in [false, true] {
        cut(cluster, active, kills_node);
        await_isolated(cluster, active);
        thread::sleep(CUT_PAST_LEASE);
        reconnect(cluster, &[active]);

        done(cluster, stage.await_lines(&writer, SOME));
        done(cluster, stage.await_whole());
        assert_eq!(pid(cluster, active, GROUP, "web"), Some(before), "{}", cluster.last_words(60));
    }
    // The peer's replica has the writes from before, during and after the cuts.
    let acknowledged = writer.count();
    place(cluster, GROUP, 1 - active);
    let missing = writer.missing(&done(cluster, stage.on_disk(1 - active, "cat ledger")), acknowledged);
    assert!(missing.is_empty(), "{LOST_WRITES}: {missing:?}");
}

#[test]
fn r45_a_server_that_is_down_returns_to_its_waiting_and_retained_groups_and_its_monitors() {
    let Some(service) = echo_service() else { return };
    let cluster = start(String::new());
    let rest = format!("failover = \"manual\"\n{}", service.ticking_resource("echo", EchoService::PORT));
    let manual = group_section("erp", &SERVERS, &rest);
    let local =
        group_section("local", &SERVERS[..1], &service.ticking_resource("stays", EchoService::PORT + 1));
    let monitor = "[[monitor]]\nname = \"well\"\ntype = \"exec\"\ncommand = \"/bin/true\"\nservers = [\"kiki\"]\ntiming = \"always\"\n\
        interval = \"1s\"\nrecovery = { target = \"echo\", restarts = 0, failovers = 0, final = \"none\" }\n";
    done(&cluster, cluster.push(0, &(cluster.config() + &manual + &local + monitor)));
    place(&cluster, "erp", 0);
    let is_checked = || {
        String::from_utf8_lossy(&cluster.tasuki(1, &["monitor", "status", "--json"]).unwrap().stdout)
            .contains("\"normal\"")
    };
    let is_well = || ["erp", "local"].iter().all(|group| owner(&cluster, group) == Some(0)) && is_checked();
    let pids = || [pid(&cluster, 0, "erp", "echo").unwrap(), pid(&cluster, 0, "local", "stays").unwrap()];
    let lose = || {
        cut(&cluster, 0, false);
        until(&cluster, "server that is down", || {
            cluster.status().is_ok_and(|status| status.servers[0].state() == wire::ServerState::Down)
                && !is_checked()
        });
    };
    until(&cluster, "start", is_well);
    let before = pids();
    lose();
    reconnect(&cluster, &[0]);
    until(&cluster, "return", is_well);
    assert_eq!(pids(), before);

    lose();
    done(&cluster, succeeded("group start", &cluster.tasuki(1, &["group", "start", "erp"]).unwrap()));
    until(&cluster, "manual failover", || owner(&cluster, "erp").is_some_and(|server| server != 0));
    assert_ne!(cluster.activity(0, "erp", "echo"), Activity::Running);
}
