//! PostgreSQL on ext4 on a mirrored disk, under pgbench clients that record every acknowledged commit. The
//! active server repeatedly loses power at a random moment. Each time, the peer's file system needs only a
//! journal replay, the database starts cleanly, every recorded transaction is present, and the balances
//! agree. Finally the replicas are compared and every database page on each is checked.
//!
//! The servers are namespaces: a power loss kills their processes, but the host's page cache survives.
//! `vm_power.rs` and `node/volume/tests/path_walks.rs` cover the loss of unflushed data.
//!
//! `TASUKI_KILLS` is the number of power losses (1; 3 in `whole`, 30 in `just mirror-postgres`), `TASUKI_SEED` the random
//! seed, and `TASUKI_DETECT` sets `detect` in milliseconds. Times are printed, not asserted.

use std::{
    env, fs, io,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant, SystemTime},
};

use tasuki_tests::{
    failure::LOST_WRITES,
    hosts::{
        GROUP, NAMES, await_true,
        mirrored::{DISK, MirroredCluster},
        pgbench::{Bench, succeeded},
        postgres::{PostgresService, await_ready},
        witness::Witness,
    },
    numbers::{Dice, ci_or_whole},
};

/// Enough commits to show that the database works.
const SOME: usize = 30;
const LIMIT: Duration = Duration::from_secs(180);
/// The maximum delay from in-sync replicas to the power loss, in milliseconds.
const WITHIN: u64 = 3000;

/// Asserts that crash recovery completed without errors.
fn is_clean(start: &str) {
    let logged = |phrase: &str| start.contains(phrase);
    assert!(logged("automatic recovery in progress") && logged("is ready to accept connections"), "{start}");
    for line in start.lines() {
        // Messages about clients that connect too early or disconnect.
        let refuses = line.contains("FATAL:")
            && ["the database system is", "client"].iter().any(|it| line.contains(it));
        let bad = [
            "PANIC:",
            "FATAL:",
            "ERROR:",
            "corrupt",
            "invalid page",
            "verification failed",
            "could not read",
        ];
        assert!(refuses || !bad.iter().any(|word| line.contains(word)), "{line}\n{start}");
    }
}

/// The fsck output after offset `before` of a server's log. Only a journal replay and orphaned inodes are
/// acceptable.
fn file_system(stage: &MirroredCluster, server: usize, before: usize) -> String {
    let log = fs::read(stage.cluster.log(server)).unwrap();
    let log = String::from_utf8_lossy(&log[before.min(log.len())..]).into_owned();
    let line = log.lines().rev().find(|line| line.contains("fsck.ext4")).map(str::to_owned);
    let line = line.unwrap_or_else(|| panic!("no check of the file system:\n{log}"));
    let (_, report) = line.split_once("output=").unwrap_or_else(|| panic!("{line}"));
    let usual = ["recovering journal", "clean", "orphaned inode", "Setting free"];
    for part in report.trim_matches('"').split("; ") {
        assert!(usual.iter().any(|words| part.contains(words)), "{part:?} of {line}");
    }
    report.to_owned()
}

fn number(variable: &str, default: u64) -> u64 {
    env::var(variable).map_or(default, |text| text.parse().unwrap())
}

fn done<T>(outcome: io::Result<T>) -> T {
    outcome.unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn every_commit_that_was_seen_survives_the_loss_of_the_active_server() {
    if let Some(why) = PostgresService::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let clock = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let seed = number("TASUKI_SEED", clock());
    println!("TASUKI_SEED={seed}");
    let mut dice = Dice(seed);
    let detect = Duration::from_millis(number("TASUKI_DETECT", 3000));
    let postgres = PostgresService::install().unwrap();
    let command = |mount: &Path| Ok(postgres.command(mount));
    let stage = done(MirroredCluster::form(detect, 256, command));
    let _witness = Witness::join(&stage.cluster).unwrap();
    done(stage.await_whole());
    let lab = stage.cluster.lab();
    let address = stage.cluster.address().to_string();
    let mut bench =
        done(await_ready(&stage, || Bench::start(lab.clone(), &address, postgres.directory(), seed)));
    let (began, mut outages) = (Instant::now(), Vec::new());
    for kill in 1..=number("TASUKI_KILLS", ci_or_whole(1, 3)) {
        done(stage.told(bench.wait_for(SOME, LIMIT)));
        thread::sleep(Duration::from_millis(dice.below(WITHIN)));
        let lost = done(stage.active());
        let (other, known) = (1 - lost, postgres.logs().unwrap().len());
        let log = fs::metadata(stage.cluster.log(other)).unwrap().len();
        stage.cluster.power_off(lost).unwrap();
        let outage = done(stage.told(bench.wait_for(SOME, LIMIT)));
        outages.push(outage);
        // Ignore a start that was itself interrupted, as can happen on a loaded host.
        let since = postgres.logs().unwrap().split_off(known);
        is_clean(since.last().unwrap());
        let checked = file_system(&stage, other, usize::try_from(log).unwrap());
        let found = done(await_ready(&stage, || bench.look()));
        println!(
            "kill {kill}: {} lost its power, {:.0} ms without a commit, {} starts; {} acknowledged, {} missing; \
             {checked}",
            NAMES[lost],
            outage.as_secs_f64() * 1e3,
            since.len(),
            found.acknowledged,
            found.missing.len(),
        );
        assert!(
            found.missing.is_empty() && found.balanced,
            "{LOST_WRITES}: {:?}, balanced: {}",
            found.missing,
            found.balanced
        );
        stage.cluster.power_on(lost).unwrap();
        done(stage.await_whole());
    }
    let took = began.elapsed();
    done(bench.end());
    let all = bench.acknowledged().unwrap().len();
    outages.sort();
    println!(
        "{all} transactions in {:.0} s over {} kills, none lost; without a commit: median {:?}, longest {:?}",
        took.as_secs_f64(),
        outages.len(),
        outages[outages.len() / 2],
        outages[outages.len() - 1],
    );
    amcheck(&bench, &postgres);
    both_copies(&stage, &postgres.bin);
}

#[test]
fn every_commit_survives_the_loss_of_two_of_three_replicas() {
    if let Some(why) = PostgresService::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let postgres = PostgresService::install().unwrap();
    let command = |mount: &Path| Ok(postgres.command(mount));
    let stage = done(MirroredCluster::form_with_three_replicas(Duration::from_secs(3), 256, command));
    done(stage.cluster.await_whole());
    let (lab, address) = (stage.cluster.lab(), stage.cluster.address().to_string());
    let bench = done(await_ready(&stage, || Bench::start(lab.clone(), &address, postgres.directory(), 1)));
    for replicas in [3, 2] {
        // The last server has no replica, and is never lost.
        let are_up_to_date =
            || Ok(stage.disk_on(4).is_ok_and(|disk| disk["good"].as_array().map(Vec::len) == Some(replicas)));
        done(stage.told(await_true("the survivors up to date", are_up_to_date)));
        done(stage.told(bench.wait_for(SOME, LIMIT)));
        let lost = done(stage.active());
        stage.cluster.power_off(lost).unwrap();
        let outage = done(stage.told(bench.wait_for(SOME, LIMIT)));
        let found = done(await_ready(&stage, || bench.look()));
        println!(
            "{} was lost: {outage:?} without a commit, {} acknowledged",
            NAMES[lost], found.acknowledged
        );
        assert!(found.missing.is_empty() && found.balanced, "{LOST_WRITES}: {:?}", found.missing);
        is_clean(postgres.logs().unwrap().last().unwrap());
    }
}

/// Follows the backup and the restore of `docs/disks/mirror-snapshots.md`.
#[test]
fn r53_a_snapshot_under_pgbench_is_restored_with_every_earlier_commit_and_passes_amcheck() {
    if let Some(why) = PostgresService::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let postgres = PostgresService::install().unwrap();
    let stage = done(MirroredCluster::form(Duration::from_secs(4), 256, |mount| Ok(postgres.command(mount))));
    let _witness = Witness::join(&stage.cluster).unwrap();
    done(stage.await_whole());
    done(stage.cluster.await_newest_level());
    let (lab, address) = (stage.cluster.lab(), stage.cluster.address().to_string());
    let mut bench =
        done(await_ready(&stage, || Bench::start(lab.clone(), &address, postgres.directory(), 1)));
    let primary = done(stage.active());
    let tasuki = |line: &str| done(stage.must(primary, &line.split(' ').collect::<Vec<_>>()));
    let sh = |server: usize, line: &str| done(succeeded(line, &done(lab.run(server, &["sh", "-ec", line]))));

    done(bench.wait_for(SOME, LIMIT));
    let before = bench.acknowledged().unwrap();
    print!("{}", tasuki(&format!("mirror snapshot {GROUP} --name nightly")));
    done(bench.wait_for(10 * SOME, LIMIT));
    tasuki(&format!("mirror snapshot export {GROUP} nightly"));
    let image = stage.areas.path().join("backup.img").display().to_string();
    sh(1 - primary, &format!("cp --sparse=always /dev/tasuki/{DISK}@nightly {image}"));
    tasuki(&format!("mirror snapshot delete {GROUP} nightly"));
    done(bench.end());

    tasuki(&format!("group maintenance {GROUP}"));
    let (bin, mount) = (postgres.bin.display(), stage.mount.display());
    sh(primary, &format!("cd /; runuser -u postgres -- {bin}/pg_ctl -D {mount}/pg -m fast stop"));
    let restore = format!("mount -o loop {image} /mnt; rm -r {mount}/pg; cp -a /mnt/pg {mount}; umount /mnt");
    sh(primary, &restore);
    tasuki(&format!("group maintenance {GROUP} --end"));
    let found = done(await_ready(&stage, || bench.look()));
    is_clean(postgres.logs().unwrap().last().unwrap());
    assert!(found.balanced && found.missing.len() >= SOME, "later commits are not in the snapshot");
    assert!(before.iter().all(|number| !found.missing.contains(number)), "{:?}", found.missing);
    amcheck(&bench, &postgres);
}

fn amcheck(bench: &Bench, postgres: &PostgresService) {
    let mut check =
        bench.program(postgres.bin.join("pg_amcheck"), &["--install-missing", "--heapallindexed"]);
    done(succeeded("pg_amcheck", &check.output().unwrap()));
}

/// Asserts that the replicas are equal and, once the group has stopped, that each has a clean file system and
/// valid page checksums.
fn both_copies(stage: &MirroredCluster, bin: &Path) {
    let active = done(stage.active());
    let (ok, text) = done(stage.said(active, &["mirror", "verify", DISK]));
    assert!(ok && text.contains("no difference"), "{text}");
    let (ok, text) = done(stage.said(active, &["group", "stop", GROUP]));
    assert!(ok, "{text}");
    let closed =
        |disk: &serde_json::Value| (0..2).all(|at| disk["copies"][at]["here"]["role"] == "secondary");
    done(stage.await_disk("a disk that is not open", closed));
    for (server, name) in NAMES.iter().enumerate().take(2) {
        let image = stage.areas.path().join("image");
        fs::copy(stage.place(server, "data"), &image).unwrap();
        let checked = Command::new("e2fsck").arg("-fn").arg(&image).output().unwrap();
        done(succeeded("e2fsck", &checked));
        let pages = pages(&stage.areas.path().join("copy"), &image, bin);
        println!("{name}: {}", pages.replace('\n', "; "));
        assert!(pages.contains("Bad checksums:  0"), "{pages}");
    }
}

/// The output of `pg_checksums` for the database in an image.
fn pages(dir: &Path, image: &Path, bin: &Path) -> String {
    fs::create_dir_all(dir).unwrap();
    // Mount it in a private namespace, so that the mount ends with the command.
    let inside = r#"mount -o ro,loop "$0" "$1" && "$2" --check -D "$1/pg"; code=$?; umount "$1"; exit $code"#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", inside]);
    let output = command.args([image, dir, &bin.join("pg_checksums")]).output().unwrap();
    done(succeeded("pg_checksums", &output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
