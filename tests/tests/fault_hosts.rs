//! Real servers lose processes, links and power while an external client polls the service every 5 ms.
//! Asserts that the address never has two holders, that the service returns, and that the cluster recovers
//! unaided. Times are printed, not asserted.
//!
//! `TASUKI_ROUNDS` repeats each fault (default 1), `TASUKI_FAULTS` selects faults by name fragments, and
//! `TASUKI_DETECT` sets `detect` in milliseconds.

use std::{env, time::Duration};

use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, fault::Fault},
    network::Lab,
};

fn number(variable: &str, default: u64) -> u64 {
    env::var(variable).ok().map_or(default, |text| text.parse().unwrap())
}

/// One cluster takes all faults in turn, which also tests that it recovers fully each time.
#[test]
fn a_service_survives_every_fault() {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let rounds = number("TASUKI_ROUNDS", 1);
    let detect = Duration::from_millis(number("TASUKI_DETECT", 3000));
    let cluster = Cluster::start(ClusterOptions::with_detect(detect).unwrap()).unwrap();
    println!("three servers formed from nothing: {:?}", cluster.formation());
    let mut failed = Vec::new();
    for fault in Fault::wanted() {
        for _ in 0..rounds {
            match cluster.suffer(fault) {
                Ok(round) => println!("{round}"),
                Err(error) => {
                    println!("FAILED: {error}");
                    failed.push(fault);
                }
            }
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}
