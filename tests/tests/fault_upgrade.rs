//! A rolling upgrade of two servers and a voting witness while an external client polls the service, whose
//! only interruption is one switchover. New registry entries are refused until all members are upgraded, and
//! a server that is then downgraded reports why it cannot start.
//!
//! The older version is this binary held at the first feature level, or the binary in `TASUKI_OLDER_PROGRAM`:
//! the previous release under `.ci/run whole`, and a build of level 1 under `just upgrade`. Times are printed,
//! not asserted. `TASUKI_DETECT` sets `detect` in milliseconds.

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

/// The feature level that stores reasons.
const REASON_LEVEL: u32 = 2;

fn this_version() -> Version {
    Version { program: program().unwrap(), hold: None }
}

/// The binary in `TASUKI_OLDER_PROGRAM`, or `None` after reporting a skip.
fn older_build() -> Option<Version> {
    let Some(program) = env::var_os("TASUKI_OLDER_PROGRAM") else {
        println!("skipped, because TASUKI_OLDER_PROGRAM names no older build");
        return None;
    };
    Some(Version { program: PathBuf::from(program).canonicalize().unwrap(), hold: None })
}

/// Waits until the cluster has the feature level that all its members support, and returns it.
fn settled_level(cluster: &Cluster) -> u32 {
    let settled = || {
        let supported = status_of(cluster, 0).servers.iter().map(|member| member.level).min();
        Ok(supported.filter(|level| levels(cluster) == BTreeSet::from([*level])))
    };
    await_some("the members' feature level", settled).unwrap()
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

/// Starts it with this version.
fn start(cluster: &Cluster, at: usize, version: &Version) {
    cluster.run_as(at, version.clone());
    cluster.start_guard(at).unwrap();
    cluster.await_whole().unwrap();
    assert_runs(cluster, at, version);
}

/// Builds may report the same version and level, so only the node's executable tells them apart.
fn assert_runs(cluster: &Cluster, at: usize, version: &Version) {
    let executable = fs::read_link(format!("/proc/{}/exe", cluster.node(at).unwrap().pid)).unwrap();
    assert_eq!(executable, version.program.canonicalize().unwrap(), "on {}", NAMES[at]);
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
    upgrade_from(&Version { hold: Some(1), ..this_version() });
}

#[test]
fn members_of_an_older_build_are_replaced_one_by_one() {
    let Some(older) = older_build() else { return };
    upgrade_from(&older);
}

#[test]
fn a_hold_keeps_the_level_until_it_is_released() {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let level = KNOWN.0 - 1;
    let options = ClusterOptions::with_detect(Duration::from_secs(2)).unwrap();
    let cluster = Cluster::prepare(ClusterOptions { hold: Some(level), ..options }).unwrap().form().unwrap();
    assert_eq!(settled_level(&cluster), level);
    let run = |arguments: &[&str]| {
        let output = cluster.tasuki(0, arguments).unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    let restart = |server| {
        stop(&cluster, server);
        start(&cluster, server, &this_version());
    };

    run(&["registry", "hold-level"]);
    (0..cluster.size()).for_each(restart);
    assert_eq!(settled_level(&cluster), level);

    run(&["registry", "hold-level", "--release"]);
    restart(0);
    assert_eq!(settled_level(&cluster), KNOWN.0);
}

fn upgrade_from(older: &Version) {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return;
    }
    // A long `detect`, so that the single move can be asserted on a busy host.
    let detect = env::var("TASUKI_DETECT").map_or(5000, |text| text.parse().unwrap());
    let newer = this_version();
    let mut make = ClusterOptions::with_detect(Duration::from_millis(detect)).unwrap();
    (make.program, make.hold, make.servers) = (older.program.clone(), older.hold, 2);
    make.cluster = Witness::section("voter");
    println!("older: {older:?}; newer: {newer:?}");
    let cluster = Cluster::prepare(make).unwrap().form().unwrap();
    let mut witness = Witness::join(&cluster).unwrap();
    cluster.await_whole().unwrap();
    assert_runs(&cluster, 0, older);
    let level = settled_level(&cluster);
    assert!(older.hold.is_none_or(|held| held == level), "held at {:?}, but at level {level}", older.hold);
    let level_is_kept = |lagging: &[&str]| {
        assert_eq!(levels(&cluster), BTreeSet::from([level]), "lagging: {lagging:?}");
        if level < REASON_LEVEL {
            reason_is_refused(&cluster, lagging);
        }
    };
    level_is_kept(&[]);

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
    await_true("a warning exactly if the levels differ", || {
        let warned = |at| status_of(&cluster, at).warnings.iter().any(|text| text.contains("TSK-1843"));
        Ok((0..2).all(|at| warned(at) == (level < KNOWN.0)))
    })
    .unwrap();
    level_is_kept(&[NAMES[active]]);

    // Then the one that runs the service: its groups move, once.
    let began = Instant::now();
    stop(&cluster, active);
    // A server that returns before its groups are placed may get them again.
    let there = client.wait_for(LIMIT, |answer| answer.server == NAMES[standby]).unwrap();
    let moved = there.outcome.clone().unwrap();
    start(&cluster, active, &newer);
    println!("{} runs the newer version, after {:.1} s", NAMES[active], began.elapsed().as_secs_f64());
    level_is_kept(&[tasuki_tests::hosts::witness::WITNESS]);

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

    if level < KNOWN.0 && older.hold.is_none() {
        downgrade_is_refused(&cluster, standby, older, &newer);
    } else {
        // Either the level has not risen, or this version is only held: it must read all that was written.
        stop(&cluster, standby);
        start(&cluster, standby, older);
    }
}

/// Each version is the primary of the other in turn, takes over when the other loses power, and resyncs it.
/// The newer one opens the areas that the older one wrote.
#[test]
fn a_mirrored_disk_stays_replicated_between_the_versions() {
    /// Enough lines to show that the service runs.
    const SOME: usize = 20;
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let Some(older) = older_build() else { return };
    let newer = this_version();
    let options = ClusterOptions::with_detect(Duration::from_secs(5)).unwrap();
    let options = ClusterOptions { program: older.program, hold: older.hold, ..options };
    let program = ledger::program();
    let service = |mount: &Path| Ok(format!("{program} {}", mount.join("ledger").display()));
    let stage = MirroredCluster::form_from(options, 32, "", |_| Ok(()), service).unwrap();
    let cluster = &stage.cluster;
    let mut witness = Witness::join(cluster).unwrap();
    let writer = Writer::start(cluster.lab().clone(), cluster.target());
    let assert_replicated = || {
        let in_sync = stage.await_whole().and_then(|()| stage.await_lines(&writer, SOME));
        in_sync.and_then(|()| stage.check_ledger(&writer)).unwrap_or_else(|error| panic!("{error}"));
    };
    assert_replicated();
    let upgrade = |server| {
        stop(cluster, server);
        start(cluster, server, &newer);
        assert_replicated();
    };
    let lose_the_primary = || {
        let lost = stage.active().unwrap();
        cluster.power_off(lost).unwrap();
        let taken_over = stage.await_lines(&writer, SOME).and_then(|()| stage.check_ledger(&writer));
        taken_over.unwrap_or_else(|error| panic!("{error}"));
        cluster.power_on(lost).unwrap();
        assert_replicated();
        assert_ne!(stage.active().unwrap(), lost);
    };
    let first = stage.active().unwrap();

    upgrade(1 - first);
    lose_the_primary();
    lose_the_primary();
    cluster.move_to(1 - first).unwrap();
    assert_replicated();
    upgrade(first);
    witness.kill().unwrap();
    witness.run_as(newer.clone());
    witness.start().unwrap();
    assert_replicated();
    lose_the_primary();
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
