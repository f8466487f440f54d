//! Two real servers and a witness lose power and links while an external client polls the service, which
//! recovers as with three servers. Losing the witness causes no outage.
//!
//! Times are printed, not asserted. `TASUKI_DETECT` sets `detect` in milliseconds.

use std::{
    env, fs, thread,
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;
use tasuki_proto::v1 as wire;
use tasuki_tests::{
    client::{Client, Pace},
    hosts::{
        Cluster, ClusterOptions, LIMIT, await_true,
        fault::Fault,
        witness::{WITNESS, Witness},
    },
    network::Lab,
    numbers::ci_or_whole,
};

const SUFFERED: [Fault; 3] =
    [Fault::PowerLost { leads: true }, Fault::PowerLost { leads: false }, Fault::CutOff { leads: true }];

fn detect() -> Duration {
    Duration::from_millis(env::var("TASUKI_DETECT").map_or(3000, |text| text.parse().unwrap()))
}

/// Two servers whose service runs on the first, and whose witness has not joined yet.
fn pair_for(kind: &str) -> Option<Cluster> {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return None;
    }
    let mut make = ClusterOptions::with_detect(detect()).unwrap();
    (make.servers, make.cluster) = (2, Witness::section(kind));
    Some(Cluster::prepare(make).unwrap().form().unwrap())
}

fn suffer_all(cluster: &Cluster, faults: &[Fault], what: &str) {
    for &fault in faults {
        if fault == (Fault::PowerLost { leads: false }) {
            // Move the group to a follower.
            let (_, leader) = cluster.active_and_leader().unwrap();
            cluster.move_to((leader + 1) % cluster.size()).unwrap();
            cluster.await_whole().unwrap();
        }
        let round = cluster.suffer(fault).unwrap();
        println!("{what}: {round}");
    }
}

/// The service survives the loss of the witness, and the servers report it.
fn lose_the_witness(cluster: &Cluster, witness: &mut Witness<'_>, what: &str) {
    let client = Client::start(cluster.lab().client(), cluster.target(), Pace::default()).unwrap();
    let before = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    let rides = cluster.ride_throughs(0).unwrap();
    let struck = Instant::now();
    witness.kill().unwrap();
    witness.await_state(wire::ServerState::NotHeard).unwrap();
    println!("{what}: the witness is missed {:.1} s after its end", struck.elapsed().as_secs_f64());
    thread::sleep(detect() * 3);
    witness.start().unwrap();
    cluster.await_whole().unwrap();
    let after = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    assert_eq!(before, after, "the service noticed");
    assert_eq!(cluster.ride_throughs(0).unwrap(), rides, "a lease expired");
    // On a busy host some requests time out, with or without the witness.
    let history = client.finish();
    let longest = history.outage(struck, Instant::now()).map_or(Duration::ZERO, |gap| gap.length());
    println!(
        "{what}: {} questions unanswered while the witness was away, longest {:.1} ms",
        history.failed(),
        longest.as_secs_f64() * 1e3
    );
}

fn two_servers_and_a_witness(kind: &str) {
    let Some(cluster) = pair_for(kind) else { return };
    let mut witness = Witness::join(&cluster).unwrap();
    cluster.await_whole().unwrap();
    let what = format!("two servers and a witness ({kind})");
    let (before, after) = ci_or_whole(SUFFERED.split_at(1), (&SUFFERED, &SUFFERED));
    suffer_all(&cluster, before, &what);
    lose_the_witness(&cluster, &mut witness, &what);
    suffer_all(&cluster, after, &what);
}

#[test]
fn two_servers_with_a_record_at_a_witness_survive_what_three_survive() {
    two_servers_and_a_witness("register");
}

#[test]
fn two_servers_with_a_voting_witness_survive_what_three_survive() {
    two_servers_and_a_witness("voter");
}

fn shut_down_idle_server(cluster: &Cluster) {
    cluster.guard(1).unwrap().signal(Signal::SIGTERM).unwrap();
    cluster.await_guard_end(1).unwrap();
}

/// Whether the first server has stopped its group by itself, as a guard without a lease would not.
fn has_stopped_cleanly(cluster: &Cluster) -> bool {
    let log = fs::read_to_string(cluster.log(0)).unwrap();
    log.contains("kiki released demo") && cluster.service(0).is_err()
}

#[test]
fn r56_a_voting_witness_that_ends_the_quorum_has_the_service_stopped_unless_it_only_restarts() {
    let Some(cluster) = pair_for("voter") else { return };
    let mut witness = Witness::join(&cluster).unwrap();
    cluster.await_whole().unwrap();
    let serves = || await_true("the service", || Ok(cluster.service(0).is_ok())).unwrap();
    shut_down_idle_server(&cluster);
    witness.end_by(Signal::SIGINT).unwrap();
    assert!(!has_stopped_cleanly(&cluster), "for a restart");
    witness.start().unwrap();
    await_true("a quorum", || Ok(cluster.tasuki(0, &["registry", "get", "cluster/level"])?.status.success()))
        .unwrap();
    serves();

    witness.end_by(Signal::SIGTERM).unwrap();
    assert!(has_stopped_cleanly(&cluster), "{}", cluster.last_words(30));
    witness.start().unwrap();
    serves();
}

#[test]
fn r56_a_server_that_cannot_hand_over_its_vote_has_the_service_stopped() {
    let Some(cluster) = pair_for("register") else { return };
    let mut witness = Witness::join(&cluster).unwrap();
    cluster.await_whole().unwrap();
    witness.end_by(Signal::SIGTERM).unwrap();
    assert!(!has_stopped_cleanly(&cluster), "two servers are a quorum");
    shut_down_idle_server(&cluster);
    assert!(has_stopped_cleanly(&cluster), "{}", cluster.last_words(30));
    cluster.start_guard(1).unwrap();
    await_true("the service", || Ok(cluster.service(0).is_ok())).unwrap();
}

/// The procedure of docs/install/two-nodes.md, at the same address and then at another.
fn replace_the_witness(kind: &str) {
    let Some(cluster) = pair_for(kind) else { return };
    let mut witness = Witness::join(&cluster).unwrap();
    cluster.await_whole().unwrap();
    let client = Client::start(cluster.lab().client(), cluster.target(), Pace::default()).unwrap();
    let answer = || client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    let before = answer();
    let status = || cluster.calls().status(&cluster.data(0));
    let record =
        cluster.lab().folder().join(WITNESS).join(status().unwrap().cluster).join("tie_break.record");
    let await_repair = || {
        await_true("new record", || Ok(kind == "voter" || record.exists())).unwrap();
        cluster.await_check(0).unwrap();
        cluster.await_whole().unwrap();
    };
    if kind == "register" {
        witness.kill().unwrap();
        fs::remove_file(&record).unwrap();
        witness.start().unwrap();
        let check =
            || Ok(String::from_utf8_lossy(&cluster.tasuki(1, &["check"])?.stdout).contains("TSK-1781"));
        await_true("warning of the missing record", check).unwrap();
    }
    witness.rejoin().unwrap();
    await_repair();

    cluster.lab().client().ip("address add 10.77.0.2/32 dev lo").unwrap();
    let section = Witness::section(kind);
    let file = cluster.lab().folder().join("renumbered.toml");
    let asks_for_join = |config: String| {
        fs::write(&file, config).unwrap();
        let pushed = cluster.tasuki(0, &["config", "push", "--yes", &file.to_string_lossy()]).unwrap();
        assert!(pushed.status.success(), "{pushed:?}");
        String::from_utf8_lossy(&[pushed.stdout, pushed.stderr].concat()).contains("must join again")
    };
    assert!(!asks_for_join(cluster.config()));
    assert!(asks_for_join(cluster.config().replace(&section, &section.replace("10.77.0.1", "10.77.0.2"))));
    witness.rejoin().unwrap();
    await_repair();
    assert_eq!(before, answer(), "the service noticed");
    assert!(cluster.ride_throughs(0).unwrap().is_empty(), "a lease expired");
    drop(client.finish());
    suffer_all(&cluster, &SUFFERED[..1], kind);
}

#[test]
fn r17_a_witness_with_a_record_is_reinstalled_and_renumbered_without_a_stop() {
    replace_the_witness("register");
}

#[test]
fn r23_a_voting_witness_is_reinstalled_and_renumbered_without_a_stop() {
    replace_the_witness("voter");
}
