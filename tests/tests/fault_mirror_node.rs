//! A mirrored disk outlives the node (R46): PostgreSQL commits through hangs, kills and an upgrade of the node
//! without an I/O error, a restart or a lost transaction.
//!
//! - `TASUKI_NODE_HANGS`: hangs of the primary's node, each until its lease has expired (2).
//! - `TASUKI_NODE_KILLS`: kills of the primary's node (3). After every third, the secondary's is killed too.
//! - `TASUKI_DETECT`: `detect` during the kills, in milliseconds (6000).
//!
//! `just mirror-node` runs 10 hangs and 30 kills.

use std::{env, fs, io, path::Path, process::Command, time::Duration};

use nix::sys::signal::Signal;
use serde_json::Value;
use tasuki_core::timing::Timing;
use tasuki_tests::{
    failure::LOST_WRITES,
    hosts::{
        ClusterOptions, GROUP, LIMIT, NAMES, await_some, await_true,
        mirrored::MirroredCluster,
        pgbench::{Bench, succeeded},
        postgres::{PostgresService, await_ready},
        programs,
        witness::Witness,
    },
    network::{Process, presence::Activity},
};

/// Its lease expires well before the guard kills a hung node, after 3 s.
const DETECT_DURING_HANGS: Duration = Duration::from_secs(2);
/// Enough commits to show that the database works.
const SOME: usize = 30;
/// Traces of a failing device in PostgreSQL's log.
const DISK_ERRORS: [&str; 4] =
    ["PANIC", "Input/output error", "Read-only file system", "terminated by signal"];

/// Unwraps, printing multi-line errors verbatim.
#[track_caller]
fn done<T>(outcome: io::Result<T>) -> T {
    match outcome {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

fn number(variable: &str, default: u64) -> u64 {
    env::var(variable).map_or(default, |text| text.parse().unwrap())
}

/// Replaces the binaries in `dir` with new files, as the manual's upgrade does.
fn install(dir: &Path) {
    let installed = Command::new("install").arg("-t").arg(dir).args(programs().unwrap()).output().unwrap();
    done(succeeded("install", &installed));
}

#[test]
fn r46_postgres_commits_through_hangs_kills_and_an_upgrade_of_the_node() {
    let can_freeze = tasuki_system::confinement::machine_can_freeze();
    let no_freezer = || (!can_freeze).then(|| "this machine has no cgroup freezer".to_owned());
    if let Some(why) = PostgresService::impossible().or_else(no_freezer) {
        println!("skipped, because {why}");
        return;
    }
    let binaries = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    install(binaries.path());
    let program = binaries.path().join("tasuki");
    let options = ClusterOptions { program, ..ClusterOptions::with_detect(DETECT_DURING_HANGS).unwrap() };
    let postgres = PostgresService::install().unwrap();
    let command = |mount: &Path| Ok(postgres.command(mount));
    let stage = done(MirroredCluster::form_from(options, 256, "", |_| Ok(()), command));
    let cluster = &stage.cluster;
    let _witness = Witness::join(cluster).unwrap();
    done(stage.await_whole());
    done(cluster.await_newest_level());
    done(cluster.push(0, &config(&stage, DETECT_DURING_HANGS)));
    let address = cluster.address().to_string();
    let start_bench = || Bench::start(cluster.lab().clone(), &address, postgres.directory(), 1);
    let mut bench = done(await_ready(&stage, start_bench));
    done(stage.told(bench.wait_for(SOME, LIMIT)));

    let primary = done(stage.active());
    let mirrors = [0, 1].map(|server| done(cluster.mirror_process(server)));
    let starts = postgres.logs().unwrap().len();
    let assert_undisturbed = |after: &str| {
        done(stage.told(bench.wait_for(SOME, LIMIT)));
        done(stage.await_whole());
        let logs = postgres.logs().unwrap();
        let log = &logs[starts - 1];
        let report = || format!("{after}:\n{log}\n{}", cluster.last_words(60));
        assert!(!mirrors[primary].has_ended(), "the mirror process ended; {}", report());
        assert_eq!(logs.len(), starts, "PostgreSQL was restarted; {}", report());
        assert!(!DISK_ERRORS.iter().any(|error| log.contains(error)), "{}", report());
        assert_eq!(done(stage.active()), primary, "{}", report());
        println!("{after}: PostgreSQL still commits");
    };

    for hang in 1..=number("TASUKI_NODE_HANGS", 2) {
        hang_until_isolated(&stage, primary);
        assert_undisturbed(&format!("hang {hang}"));
    }

    // A lease within which a new node starts even on a loaded host.
    let detect = Duration::from_millis(number("TASUKI_DETECT", 6000));
    done(cluster.push(0, &config(&stage, detect)));
    let opening = epoch_and_generation(&stage);
    let restart = |server: usize, what: &str| {
        let node = replace_node(&stage, server, detect);
        assert_undisturbed(&format!("{what} on {}", NAMES[server]));
        assert!(!mirrors[server].has_ended(), "{what}: {}", cluster.last_words(60));
        assert_eq!(epoch_and_generation(&stage), opening, "{what}: {}", cluster.last_words(60));
        node
    };
    for kill in 1..=number("TASUKI_NODE_KILLS", 3) {
        restart(primary, &format!("kill {kill}"));
        if kill.is_multiple_of(3) {
            restart(1 - primary, &format!("kill {kill}"));
        }
    }

    install(binaries.path());
    for server in [1 - primary, primary] {
        assert!(runs_a_replaced_file(&done(cluster.node(server))));
        assert!(!runs_a_replaced_file(&restart(server, "upgrade")));
    }

    // The secondary, which no resync has touched since the hangs, has every transaction too.
    done(bench.end());
    done(stage.told(cluster.move_to(1 - primary)));
    let found = done(await_ready(&stage, || bench.look()));
    assert!(
        found.missing.is_empty() && found.balanced,
        "{LOST_WRITES}: {:?}, balanced: {}",
        found.missing,
        found.balanced
    );
    println!("{} acknowledged transactions, none is missing", found.acknowledged);
}

/// The configuration with this `detect`, and a failover delay that keeps a slow host from causing a takeover.
fn config(stage: &MirroredCluster, detect: Duration) -> String {
    let key = |detect: Duration| format!("detect = \"{}ms\"", detect.as_millis());
    let header = format!("[[group]]\nname = \"{GROUP}\"\n");
    let config = stage.cluster.config().replace(&key(DETECT_DURING_HANGS), &key(detect));
    config.replace(&header, &format!("{header}failover_delay = \"10m\"\n"))
}

fn epoch_and_generation(stage: &MirroredCluster) -> (Value, Value) {
    let disk = done(stage.told(await_some("status of the disk", || Ok(stage.disk().ok()))));
    (disk["epoch"].clone(), disk["generation"].clone())
}

fn hang_until_isolated(stage: &MirroredCluster, server: usize) {
    let await_activity = |what: &str, wanted: Activity| {
        await_true(what, || match stage.cluster.service_activity(server) {
            Activity::Absent => Err(io::Error::other("the service was killed")),
            activity => Ok(activity == wanted),
        })
    };
    let node = done(stage.cluster.node(server));
    done(node.signal(Signal::SIGSTOP));
    done(stage.told(await_activity("isolation", Activity::Frozen)));
    done(node.signal(Signal::SIGCONT));
    done(stage.told(await_activity("end of the isolation", Activity::Running)));
}

/// Kills a node while both leases are fresh, and returns its successor. The other server has no quorum
/// meanwhile.
fn replace_node(stage: &MirroredCluster, server: usize, detect: Duration) -> Process {
    let cluster = &stage.cluster;
    let most_of_a_lease = Timing::from_detect(detect).lease * 3 / 4;
    let has_fresh_lease = |server: usize| {
        let Ok(status) = cluster.calls().status(&cluster.data(server)) else { return false };
        let own = status.servers.iter().find(|one| one.name == NAMES[server]);
        own.and_then(|own| own.lease_left_ms).is_some_and(|ms| Duration::from_millis(ms) > most_of_a_lease)
    };
    done(stage.told(await_true("fresh leases", || Ok((0..2).all(has_fresh_lease)))));
    let old = done(cluster.node(server));
    done(old.signal(Signal::SIGKILL));
    let successor = || Ok(cluster.node(server).ok().filter(|new| new.pid != old.pid));
    done(stage.told(await_some("new node", successor)))
}

fn runs_a_replaced_file(process: &Process) -> bool {
    fs::read_link(format!("/proc/{}/exe", process.pid)).unwrap().to_string_lossy().ends_with(" (deleted)")
}
