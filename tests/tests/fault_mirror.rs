//! Two real servers and a witness mirror a disk. A service writes to it synchronously, and an external client
//! records the acknowledgements. After losing power, the mirror process or the replication link, no
//! acknowledged write is missing and the replicas resync automatically.
//!
//! Times are printed, not asserted. `TASUKI_DETECT` sets `detect` in milliseconds, and `TASUKI_ROUNDS` the
//! number of power losses (default 1).

use std::{
    env,
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;
use tasuki_tests::{
    hosts::{mirrored::MirroredCluster, witness::Witness},
    ledger::Writer,
    network::Network,
};

/// Enough lines to show that the service runs.
const SOME: usize = 20;

fn number(variable: &str, default: u64) -> u64 {
    env::var(variable).map_or(default, |text| text.parse().unwrap())
}

#[test]
fn nothing_that_was_acknowledged_is_lost() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let detect = Duration::from_millis(number("TASUKI_DETECT", 2000));
    let ledger = tasuki_tests::ledger::program();
    let stage =
        MirroredCluster::form(detect, 64, |mount| Ok(format!("{ledger} {}", mount.join("ledger").display())));
    let stage = stage.unwrap_or_else(|error| panic!("{error}"));
    let _witness = Witness::join(&stage.cluster).unwrap();
    done(stage.await_whole());
    let writer = Writer::start(stage.cluster.lab().clone(), stage.cluster.target());
    done(stage.await_lines(&writer, SOME));
    for _ in 0..number("TASUKI_ROUNDS", 1) {
        lose_power(&stage, &writer);
    }
    lose_the_mirror_process(&stage, &writer);
    cut_the_mirror(&stage, &writer);
    lose_power(&stage, &writer);
}

/// Unwraps, printing multi-line errors verbatim.
fn done<T>(outcome: std::io::Result<T>) -> T {
    outcome.unwrap_or_else(|error| panic!("{error}"))
}

fn print_longest_gap(what: &str, writer: &Writer, since: Instant) {
    println!("{what}: {:.0} ms without an acknowledgement", writer.longest_gap(since).as_secs_f64() * 1e3);
}

/// Asserts that every acknowledged write is on the mounted disk.
fn check(stage: &MirroredCluster, writer: &Writer, after: &str) {
    let file = stage.mount.join("ledger").display().to_string();
    let acknowledged = writer.count();
    let read = stage.cluster.lab().run(done(stage.active()), &["cat", &file]).unwrap();
    let missing = writer.missing(&String::from_utf8(read.stdout).unwrap(), acknowledged);
    assert!(missing.is_empty(), "{after}: {} acknowledged lines are missing: {missing:?}", missing.len());
    println!("{after}: {acknowledged} acknowledged lines, none is missing");
}

/// The active server loses power; the other takes over, and the first resyncs on its return.
fn lose_power(stage: &MirroredCluster, writer: &Writer) {
    let lost = done(stage.active());
    let struck = Instant::now();
    stage.cluster.power_off(lost).unwrap();
    done(stage.await_lines(writer, SOME));
    print_longest_gap("power lost", writer, struck);
    assert_ne!(done(stage.active()), lost);
    check(stage, writer, "power lost");
    let dirty = stage.disk().unwrap()["copies"][lost]["dirty"].clone();
    let back = Instant::now();
    stage.cluster.power_on(lost).unwrap();
    done(stage.await_good(2));
    let took = back.elapsed().as_secs_f64();
    println!("power back: {took:.1} s until both copies were good; {dirty} bytes were known to be lacking");
    done(stage.await_whole());
    check(stage, writer, "power back");
}

/// The active server's mirror process is killed, which removes its device, and the group is restarted.
fn lose_the_mirror_process(stage: &MirroredCluster, writer: &Writer) {
    let struck = Instant::now();
    done(stage.cluster.mirror_process(done(stage.active()))).signal(Signal::SIGKILL).unwrap();
    done(stage.await_lines(writer, SOME));
    print_longest_gap("mirror process killed", writer, struck);
    check(stage, writer, "mirror process killed");
    done(stage.await_whole());
}

/// Cuts only the replication link: the group stays, and the peer is outdated until the link returns.
fn cut_the_mirror(stage: &MirroredCluster, writer: &Writer) {
    let active = done(stage.active());
    let struck = Instant::now();
    stage.cluster.lab().cut(active, &[Network::Interconnect]).unwrap();
    done(stage.await_good(1));
    done(stage.await_lines(writer, SOME));
    print_longest_gap("mirror cut", writer, struck);
    assert_eq!(done(stage.active()), active, "the group had no reason to move");
    let back = Instant::now();
    stage.cluster.lab().heal(active, &[Network::Interconnect]).unwrap();
    done(stage.await_good(2));
    println!("mirror whole: {:.1} s until both copies were good", back.elapsed().as_secs_f64());
    check(stage, writer, "mirror cut");
    done(stage.await_whole());
}
