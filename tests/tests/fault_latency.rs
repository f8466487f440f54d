//! Servers on slow or high-latency links.

use std::time::Duration;

use tasuki_proto::v1 as wire;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, await_true},
    network::{Lab, presence::Activity},
};

/// Long enough that host load cannot delay a heartbeat by a lease.
const DETECT: Duration = Duration::from_secs(3);

fn three() -> Option<Cluster> {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return None;
    }
    Some(Cluster::start(ClusterOptions::with_detect(DETECT).unwrap()).unwrap())
}

#[test]
fn a_server_behind_a_slow_line_comes_back_after_thousands_of_changes() {
    let Some(cluster) = three() else { return };
    cluster.power_off(2).unwrap();
    // More entries than the log retains, so it needs a snapshot.
    for _ in 0..3000 {
        cluster.calls().token(&cluster.data(0), "").unwrap();
    }
    cluster.lab().power_on(2).unwrap();
    if let Err(why) = cluster.lab().narrow(2, 2_000_000) {
        println!("skipped, because {why}");
        return;
    }
    cluster.start_guard(2).unwrap();
    let whole = cluster.await_servers();
    assert!(whole.is_ok(), "{whole:?}\n{}", cluster.last_words(20));
}

#[test]
fn a_voter_in_another_town_makes_a_quorum() {
    let Some(cluster) = three() else { return };
    // The latency uses up most of the vote timeout.
    let _far = match cluster.lab().move_away(2, DETECT * 7 / 200) {
        Ok(far) => far,
        Err(why) => {
            println!("skipped, because {why}");
            return;
        }
    };
    // Wait until the latency is measured; by then the connections have adapted too.
    let is_far = |status: wire::ClusterStatusResponse| {
        status.warnings.iter().any(|text| text.contains("TSK-1792: an answer from mimi"))
    };
    await_true("a warning", || Ok(cluster.status().is_ok_and(is_far))).unwrap();
    assert_eq!(cluster.active_and_leader().unwrap(), (0, 0), "nothing was elected anew until here");
    cluster.power_off(1).unwrap();
    let before = cluster.service(0).unwrap().pid;
    std::thread::sleep(DETECT * 8); // several leases long, so renewals must succeed
    assert_eq!(cluster.service(0).unwrap().pid, before, "{}", cluster.last_words(20));
    assert_ne!(cluster.service_activity(0), Activity::Frozen, "{}", cluster.last_words(20));
    assert_eq!(cluster.ride_throughs(0).unwrap(), [], "{}", cluster.last_words(20));
}
