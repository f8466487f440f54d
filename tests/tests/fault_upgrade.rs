//! A rolling upgrade of two servers and a voting witness while an external client polls the service, whose
//! only interruption is one switchover. New registry entries are refused until all members are upgraded, and
//! a server that is then downgraded reports why it cannot start.
//!
//! The older version is this binary held at the first feature level, or the binary in `TASUKI_OLDER_PROGRAM`
//! (`just upgrade` builds both). Times are printed, not asserted. `TASUKI_DETECT` sets `detect` in
//! milliseconds.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use tasuki_core::registry::level::KNOWN;
use tasuki_proto::v1 as wire;
use tasuki_tests::{
    client::{Client, Pace},
    hosts::{
        Cluster, ClusterOptions, GROUP, LIMIT, NAMES, Version, await_some, await_true,
        mirrored::MirroredCluster, program, witness::Witness,
    },
    ledger::{self, Writer},
    network::Lab,
};

/// An operator's reason, which only the newer version can store.
const REASON: &str = "the disks are replaced on Monday";

struct Versions {
    older: Version,
    newer: Version,
}

fn versions() -> Versions {
    let newer = Version { program: program().unwrap(), hold: None };
    let older = match env::var_os("TASUKI_OLDER_PROGRAM") {
        Some(program) => Version { program: PathBuf::from(program).canonicalize().unwrap(), hold: None },
        None => Version { hold: Some(1), ..newer.clone() },
    };
    Versions { older, newer }
}

/// The registry's feature level, as every server has applied it.
fn levels(cluster: &Cluster) -> BTreeSet<u32> {
    (0..cluster.size()).filter_map(|at| Some(cluster.calls().status(&cluster.data(at)).ok()?.level)).collect()
}

fn status_of(cluster: &Cluster, at: usize) -> wire::ClusterStatusResponse {
    cluster.calls().status(&cluster.data(at)).unwrap()
}

/// Stops a server cleanly.
fn stop(cluster: &Cluster, at: usize) {
    cluster.calls().shut_down(&cluster.data(at), NAMES[at]).unwrap();
    cluster.await_guard_end(at).unwrap();
}

/// Starts it with the newer version.
fn start(cluster: &Cluster, at: usize, version: &Version) {
    cluster.run_as(at, version.clone());
    cluster.start_guard(at).unwrap();
    cluster.await_whole().unwrap();
}

/// A reason is refused, with a code and the members that are not upgraded.
fn reason_is_refused(cluster: &Cluster, missing: &[&str]) {
    for (at, server) in NAMES.iter().enumerate().take(cluster.size()) {
        let output = cluster.tasuki(at, &["group", "stop", GROUP, "--because", REASON]).unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(4), "{server}: {text}");
        assert!(text.contains("TSK-1840"), "{server}: {text}");
        for name in missing {
            assert!(text.contains(name), "{name} is not named: {text}");
        }
    }
    assert!(!reason_in_any_history(cluster), "the words are in the registry");
}

fn reason_in_any_history(cluster: &Cluster) -> bool {
    let history = |at: usize| cluster.calls().history(&cluster.data(at), 2000).unwrap();
    let has_reason = |change: &wire::Change| change.reason.as_deref().is_some_and(|why| why.contains(REASON));
    (0..cluster.size()).any(|at| history(at).iter().any(has_reason))
}

#[test]
fn members_are_replaced_one_by_one_and_the_service_moves_once() {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return;
    }
    // A long `detect`, so that the single move can be asserted on a busy host.
    let detect = env::var("TASUKI_DETECT").map_or(5000, |text| text.parse().unwrap());
    let Versions { older, newer } = versions();
    let mut make = ClusterOptions::with_detect(Duration::from_millis(detect)).unwrap();
    (make.program, make.hold, make.servers) = (older.program.clone(), older.hold, 2);
    make.cluster = Witness::section("voter");
    println!("older: {older:?}; newer: {newer:?}");
    let cluster = Cluster::prepare(make).unwrap().form().unwrap();
    let mut witness = Witness::join(&cluster).unwrap();
    cluster.await_whole().unwrap();
    assert_eq!(levels(&cluster), BTreeSet::from([1]));
    reason_is_refused(&cluster, &[]);

    let client = Client::start(cluster.lab().client(), cluster.target(), Pace::default()).unwrap();
    let (active, _) = await_some("an active server", || Ok(cluster.active_and_leader().ok())).unwrap();
    let standby = 1 - active;
    let first = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    assert_eq!(first.server, NAMES[active]);

    // Upgrade the passive server first.
    let began = Instant::now();
    stop(&cluster, standby);
    start(&cluster, standby, &newer);
    println!("{} runs the newer version, after {:.1} s", NAMES[standby], began.elapsed().as_secs_f64());
    assert_eq!(levels(&cluster), BTreeSet::from([1]));
    await_true("a warning of the level", || {
        let warned = |at| status_of(&cluster, at).warnings.iter().any(|text| text.contains("TSK-1843"));
        Ok((0..2).all(warned))
    })
    .unwrap();
    reason_is_refused(&cluster, &[NAMES[active]]);

    // Then the one that runs the service: its groups move, once.
    let began = Instant::now();
    stop(&cluster, active);
    // A server that returns before its groups are placed may get them again.
    let there = client.wait_for(LIMIT, |answer| answer.server == NAMES[standby]).unwrap();
    let moved = there.outcome.clone().unwrap();
    start(&cluster, active, &newer);
    println!("{} runs the newer version, after {:.1} s", NAMES[active], began.elapsed().as_secs_f64());
    assert_eq!(levels(&cluster), BTreeSet::from([1]), "the witness reads no more yet");
    reason_is_refused(&cluster, &[tasuki_tests::hosts::witness::WITNESS]);

    // Then the witness; nothing else has to be done.
    witness.kill().unwrap();
    witness.run_as(newer.clone());
    witness.start().unwrap();
    await_true("the newest level everywhere", || Ok(levels(&cluster) == BTreeSet::from([KNOWN.0]))).unwrap();
    cluster.await_whole().unwrap();
    assert!((0..2).all(|at| status_of(&cluster, at).warnings.iter().all(|text| !text.contains("TSK-1843"))));

    let history = client.finish();
    let instances: BTreeSet<_> = history
        .samples()
        .iter()
        .filter_map(|sample| {
            Some((sample.outcome.as_ref().ok()?.server.clone(), sample.outcome.as_ref().ok()?.pid))
        })
        .collect();
    let both = BTreeSet::from([(first.server.clone(), first.pid), (moved.server.clone(), moved.pid)]);
    assert_eq!(instances, both, "the service was moved once, and never restarted otherwise");
    assert_eq!(history.overlaps().len(), 0, "two answered at a time: {:?}", history.overlaps());
    // Requests were refused only during the move. Timeouts reflect the host's speed.
    let sent_away: Vec<_> = history.samples().iter().filter(|sample| sample.refused()).collect();
    let otherwise: Vec<_> =
        sent_away.iter().filter(|sample| sample.ended < began || sample.asked > there.ended).collect();
    assert!(otherwise.is_empty(), "refused while nothing moved: {otherwise:?}");
    let longest = history.outage(began, Instant::now()).map_or(Duration::ZERO, |gap| gap.length());
    println!(
        "one planned move: outage {:.1} ms; of {} questions {} were refused, all during the move, and {} given up",
        longest.as_secs_f64() * 1e3,
        history.samples().len(),
        sent_away.len(),
        history.failed() - sent_away.len()
    );

    // Now the reason is stored, and every member reads it.
    let output = cluster.tasuki(active, &["group", "move", GROUP, "--because", REASON]).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    await_true("the words on both servers", || Ok(reason_in_any_history(&cluster))).unwrap();
    cluster.await_whole().unwrap();

    downgrade_is_refused(&cluster, standby, &older, &newer);
}

/// Each version is the primary of the other in turn, and opens the areas that the older one wrote.
#[test]
#[ignore = "tells most with an earlier build as the older version: just upgrade"]
fn a_mirrored_disk_stays_replicated_between_the_versions() {
    /// Enough lines to show that the service runs.
    const SOME: usize = 20;
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let Versions { older, newer } = versions();
    let options = ClusterOptions::with_detect(Duration::from_secs(5)).unwrap();
    let options = ClusterOptions { program: older.program, hold: older.hold, ..options };
    let program = ledger::program();
    let service = |mount: &Path| Ok(format!("{program} {}", mount.join("ledger").display()));
    let stage = MirroredCluster::form_from(options, 32, "", |_| Ok(()), service).unwrap();
    let cluster = &stage.cluster;
    let _witness = Witness::join(cluster).unwrap();
    let writer = Writer::start(cluster.lab().clone(), cluster.target());
    let assert_replicated = || {
        let in_sync = stage.await_whole().and_then(|()| stage.await_lines(&writer, SOME));
        in_sync.and_then(|()| stage.check_ledger(&writer)).unwrap_or_else(|error| panic!("{error}"));
    };
    assert_replicated();
    let first = stage.active().unwrap();

    for server in [1 - first, first] {
        stop(cluster, server);
        start(cluster, server, &newer);
        assert_replicated();
        cluster.move_to(server).unwrap();
        assert_replicated();
    }
}

/// The older version refuses the newer one's data and reports why; the service keeps running.
fn downgrade_is_refused(cluster: &Cluster, at: usize, older: &Version, newer: &Version) {
    let client = Client::start(cluster.lab().client(), cluster.target(), Pace::default()).unwrap();
    let before = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    assert_ne!(before.server, NAMES[at], "the service has moved back");
    cluster.calls().shut_down(&cluster.data(at), NAMES[at]).unwrap();
    cluster.await_guard_end(at).unwrap();
    cluster.run_as(at, older.clone());
    cluster.start_guard(at).unwrap();
    await_true("the older version's refusal", || {
        Ok(fs::read_to_string(cluster.log(at)).unwrap_or_default().contains("TSK-1841"))
    })
    .unwrap();
    cluster.guard(at).unwrap().signal(nix::sys::signal::Signal::SIGTERM).unwrap();
    cluster.await_guard_end(at).unwrap();
    cluster.run_as(at, newer.clone());
    cluster.start_guard(at).unwrap();
    cluster.await_whole().unwrap();
    let after = client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap();
    assert_eq!(before, after, "the service noticed");
}
