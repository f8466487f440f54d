//! Partitions lab clusters in every pattern: with and without the leader, one-way and non-transitive. Asserts
//! that no group has two owners, that the side with a quorum is undisturbed, that a side without one stops,
//! that one faulty server is excluded without affecting the rest, and that the cluster recovers unaided.
//! Times are printed, not asserted. A survivor may ride through, or a second leader follow, only if the host was
//! measured to stall just before.
//!
//! Runs a subset by default, all patterns with `--ignored` (`just partitions`), or the comma-separated diagrams
//! in `TASUKI_PARTITIONS`. `TASUKI_DETECT` sets `detect` in milliseconds.

use std::{
    fs,
    time::{Duration, Instant},
};

use tasuki_proto::v1 as wire;
use tasuki_tests::{
    hosts::{
        Cluster, ClusterOptions, Groups, await_true, partition_patterns::PartitionPattern,
        partition_run::PartitionResult, shared_disk::SharedDisk, witness::Witness,
    },
    network::{Lab, presence::control_group},
    numbers::ci_or_whole,
};

fn possible() -> bool {
    let why = Lab::impossible_to_part();
    if let Some(why) = &why {
        println!("skipped, because {why}");
    }
    why.is_none()
}

fn make(servers: usize) -> ClusterOptions {
    let detect = std::env::var("TASUKI_DETECT").map_or(3000, |text| text.parse().unwrap());
    let make = ClusterOptions::with_detect(Duration::from_millis(detect)).unwrap();
    ClusterOptions { servers, groups: Groups::OnEveryServer, ..make }
}

/// One cluster takes all patterns in turn, which also tests that it recovers fully each time.
fn suffer(make: ClusterOptions, patterns: Vec<PartitionPattern>) {
    let cluster = Cluster::start(make).unwrap();
    println!("{} servers formed in {:?}", cluster.size(), cluster.formation().all);
    suffer_on(&cluster, patterns);
}

fn suffer_on(cluster: &Cluster, patterns: Vec<PartitionPattern>) {
    let began = Instant::now();
    println!("{}", PartitionResult::head());
    for pattern in patterns {
        println!("{}", cluster.fall_apart(&pattern).unwrap_or_else(|error| panic!("{error}")));
    }
    println!("{:.0} s", began.elapsed().as_secs_f64());
}

/// Selects the most informative patterns.
fn some(all: Vec<PartitionPattern>, drawings: &[&str]) -> Vec<PartitionPattern> {
    let some: Vec<PartitionPattern> =
        all.into_iter().filter(|it| drawings.contains(&it.name.as_str())).collect();
    assert_eq!(some.len(), drawings.len());
    some
}

/// The patterns of two servers. In CI, each tie-break takes the full cut and one direction of the one-way cut.
fn of_two(one_way: &str) -> Vec<PartitionPattern> {
    let all = PartitionPattern::of_two();
    let is_selected = std::env::var_os("TASUKI_PARTITIONS").is_some();
    if ci_or_whole(is_selected, true) {
        PartitionPattern::wanted(all)
    } else {
        some(all, &["L | B", one_way])
    }
}

/// Two servers with a witness on a third machine, which both reach all the time.
fn two_with_a_witness(kind: &str, one_way: &str) {
    if !possible() {
        return;
    }
    let make = ClusterOptions { cluster: Witness::section(kind), ..make(2) };
    let cluster = Cluster::prepare(make).unwrap().form().unwrap();
    let _witness = Witness::join(&cluster).unwrap();
    cluster.await_whole().unwrap();
    println!("two servers and a witness ({kind})");
    suffer_on(&cluster, of_two(one_way));
}

#[test]
fn two_servers_with_a_record_at_a_witness_fall_apart() {
    two_with_a_witness("register", "L -/-> B");
}

#[test]
fn two_servers_with_a_voting_witness_fall_apart() {
    two_with_a_witness("voter", "L -/-> B");
}

/// Two servers with a voting file on a loop device that both have.
#[test]
fn two_servers_with_a_voting_file_fall_apart() {
    if !possible() {
        return;
    }
    let shared = match SharedDisk::new(4 << 20) {
        Ok(shared) => shared,
        Err(error) => {
            println!("skipped, because there is no loop device: {error}");
            return;
        }
    };
    let cluster = format!("\nvoting_file = \"{}\"\n", shared.path().display());
    let cluster = Cluster::start(ClusterOptions { cluster, ..make(2) }).unwrap();
    println!("two servers and a voting file");
    suffer_on(&cluster, of_two("B -/-> L"));
}

#[test]
fn three_servers_fall_apart() {
    if possible() {
        suffer(
            make(3),
            some(PartitionPattern::of_three(), &["L | B C", "L -/- B", "L deaf", "B lets no heartbeats in"]),
        );
    }
}

#[test]
fn five_servers_fall_apart() {
    if possible() {
        suffer(make(5), some(PartitionPattern::of_five(), &["L B | C D E", "L | B C | D E"]));
    }
}

/// The service's pid on a server, and whether it is frozen.
fn service(cluster: &Cluster, server: usize) -> Option<(i32, bool)> {
    let found = cluster.lab().processes(server, &["tasuki", "__demo-http"]).ok()?.pop()?;
    let group = format!("{}.web-{}", Cluster::group_of(server), cluster.lab().name(server));
    let events = control_group(cluster.lab(), server)?.join(group).join("cgroup.events");
    let still = fs::read_to_string(events).ok()?.lines().any(|line| line == "frozen 1");
    Some((found.pid, still))
}

/// `on_quorum_loss = "freeze"`: without any quorum, all processes freeze and later resume. If only one of
/// three is cut off, its frozen processes are killed, because another server has owned the group meanwhile.
#[test]
fn frozen_groups_resume_unless_another_server_owned_them() {
    if !possible() {
        return;
    }
    let make = ClusterOptions { group: "on_quorum_loss = \"freeze\"".to_owned(), ..make(3) };
    let cluster = Cluster::start(make).unwrap();
    let all = |still: bool| -> Vec<Option<i32>> {
        let one = |server| service(&cluster, server).filter(|it| it.1 == still).map(|it| it.0);
        (0..cluster.size()).map(one).collect()
    };
    let before = all(false);
    assert!(before.iter().all(Option::is_some), "{before:?}");
    cluster.lab().part(&PartitionPattern::split("L | B | C").placed(&[0, 1, 2])).unwrap();
    await_true("that everything stands still", || Ok(all(true) == before)).unwrap();
    cluster.lab().part(&[]).unwrap();
    // The registry shows them as online throughout, because it got no other report.
    await_true("that the same processes go on", || Ok(all(false) == before)).unwrap();
    cluster.await_whole().unwrap();

    cluster.lab().part(&PartitionPattern::split("L B | C").placed(&[0, 1, 2])).unwrap();
    await_true("that the third one's service stands still", || Ok(all(true)[2] == before[2])).unwrap();
    await_true("its group on another server", || {
        let status = cluster.status().ok();
        let groups = status.map(|status| status.groups).unwrap_or_default();
        let online = i32::from(wire::RunState::Online);
        let elsewhere = |it: &wire::GroupStatus| it.home != it.server && it.state == online;
        Ok(groups.iter().any(|it| it.home == cluster.lab().name(2) && elsewhere(it)))
    })
    .unwrap();
    cluster.lab().part(&[]).unwrap();
    let restarted = |after: &[Option<i32>]| after[2].is_some() && after[2] != before[2];
    await_true("that it was started anew at home", || Ok(restarted(&all(false)))).unwrap();
    assert_eq!(all(false)[..2], before[..2], "nobody else noticed");
}

#[test]
#[ignore = "minutes: just partitions"]
fn three_servers_fall_apart_in_every_way() {
    if possible() {
        suffer(make(3), PartitionPattern::wanted(PartitionPattern::of_three()));
    }
}

#[test]
#[ignore = "minutes: just partitions"]
fn five_servers_fall_apart_in_every_way() {
    if possible() {
        suffer(make(5), PartitionPattern::wanted(PartitionPattern::of_five()));
    }
}
