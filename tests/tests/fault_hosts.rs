//! Real servers lose processes, links and power while an external client polls the service every 5 ms.
//! Asserts that the address never has two holders, that the service returns, and that the cluster recovers
//! unaided. Times are printed, not asserted.
//!
//! `TASUKI_ROUNDS` repeats each fault (default 1), `TASUKI_FAULTS` selects faults by name fragments, and
//! `TASUKI_DETECT` sets `detect` in milliseconds.

use std::{env, time::Duration};

use tasuki_tests::{
    failure::TWO_OWNERS,
    hosts::{Cluster, ClusterOptions, await_true, fault::Fault},
    network::Lab,
};

fn number(variable: &str, default: u64) -> u64 {
    env::var(variable).ok().map_or(default, |text| text.parse().unwrap())
}

/// Faults after which a process must start again before the lease expires. These servers have neither watchdog nor fence.
const RESTARTS: [Fault; 2] = [Fault::NodeKilled, Fault::GuardKilled];

#[test]
fn a_service_survives_every_fault() {
    suffer(|fault| !RESTARTS.contains(fault));
}

/// In the stage `timing`: beside other clusters, a starting node and this test, which plays init, can wait longer than
/// the lease for a processor.
#[test]
fn a_killed_node_or_guard_is_replaced_within_its_lease() {
    suffer(|fault| RESTARTS.contains(fault));
}

/// One cluster takes the faults in turn, which also tests that it recovers fully each time.
fn suffer(is_chosen: fn(&Fault) -> bool) {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let rounds = number("TASUKI_ROUNDS", 1);
    let detect = Duration::from_millis(number("TASUKI_DETECT", 3000));
    let cluster = Cluster::start(ClusterOptions::with_detect(detect).unwrap()).unwrap();
    println!("three servers formed from nothing: {:?}", cluster.formation());
    for fault in Fault::wanted().into_iter().filter(is_chosen) {
        for _ in 0..rounds {
            println!("{}", cluster.suffer(fault).unwrap_or_else(|error| panic!("{error}")));
        }
    }
}

#[test]
fn a_planted_second_owner_is_reported_before_a_failed_wait() {
    if let Some(why) = Lab::impossible() {
        return println!("skipped, because {why}");
    }
    let cluster = Cluster::start(ClusterOptions::new().unwrap()).unwrap();
    let report = |commands: &str| {
        let observed = cluster.observe::<()>(|client| {
            cluster.lab().with_machine(2, |machine| machine.ip(commands))??;
            await_true("200 requests", || Ok(client.so_far().samples().len() > 200))?;
            panic!("a wait timed out")
        });
        observed.unwrap_err().to_string()
    };
    assert_eq!(report(""), "the probes saw no safety violation, but: panic: a wait timed out");
    let planted = report(&format!("address add {}/32 dev lo\n", cluster.address()));
    assert!(planted.starts_with(TWO_OWNERS) && planted.ends_with("a wait timed out"), "{planted}");
}
