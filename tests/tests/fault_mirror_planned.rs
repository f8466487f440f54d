//! Planned work on a mirrored disk raises no error: its creation, changed settings, moves, and a
//! requested or paused resync.

use std::{fs, io, process::Command, time::Duration};

use nix::sys::signal::Signal;
use serde_json::Value;
use tasuki_proto::v1 as wire;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, await_true, mirrored::MirroredCluster, raw_disk::RawDisk},
    process::succeeded,
};

/// Long enough for a loaded host; timing is not under test.
const DETECT: Duration = Duration::from_secs(4);
const MONITORS: [&str; 2] = ["mdw1", "mdnw1"];
/// At this rate the first resync outlasts every wait.
const CRAWL: &str = "128 KiB";
/// At this rate a full resync lasts two seconds, so the monitors probe during it.
const BRISK: &str = "32 MiB";

/// Unwraps, printing multi-line errors verbatim.
#[track_caller]
fn done<T>(outcome: io::Result<T>) -> T {
    match outcome {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

fn keys(rate: &str) -> String {
    format!(
        "size = \"64 MiB\"\ninitial_mkfs = false\nresync = {{ floor = \"{CRAWL}\", ceiling = \"{rate}\" }}"
    )
}

#[test]
fn a_new_mirror_a_changed_resync_limit_moves_and_a_rebuild_raise_no_error() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let cluster = done(Cluster::start(ClusterOptions::with_detect(DETECT).unwrap()));
    done(cluster.await_newest_level());
    let disk = RawDisk::new(&cluster, "planned", cluster.lab().folder());
    // A resync skips holes and equal blocks.
    for (server, byte) in [(0, 1), (1, 2)] {
        fs::write(disk.data_area(server), vec![byte; 64 << 20]).unwrap();
    }

    done(disk.push(&keys(CRAWL)));
    let is_target = |copy: &Value| copy["link"] == "sync_target";
    let resyncing = done(disk.await_status("first resync", |status| {
        status["copies"].as_array().is_some_and(|copies| copies.iter().any(is_target))
    }));
    done(disk.push(&keys(BRISK)));
    let primary = done(disk.await_in_sync());
    assert_eq!(done(disk.status())["epoch"], resyncing["epoch"], "the new limit reopened the disk");

    for server in [1 - primary, primary] {
        done(disk.move_to(server));
        done(disk.await_in_sync());
    }
    done(disk.command("rebuild", &["--full"]));
    done(disk.await_in_sync());

    let are_normal = || {
        let monitors = cluster.status().map(|status| status.monitors).unwrap_or_default();
        let normal = monitors.iter().filter(|one| one.state() == wire::MonitorState::Normal);
        Ok(normal.filter(|one| MONITORS.contains(&one.name.as_str())).count() == MONITORS.len())
    };
    done(await_true("normal monitors", are_normal));
    assert_no_errors(&cluster, disk.name);
}

fn assert_no_errors(cluster: &Cluster, disk: &str) {
    let history = done(cluster.calls().history(&cluster.data(0), 2000));
    let history: Vec<String> = history.into_iter().map(|change| change.what).collect();
    for monitor in MONITORS {
        let was = |state: &str| history.iter().any(|what| what.contains(&format!("{monitor} is {state}")));
        assert!(was("Normal") && !was("Error"), "{monitor}:\n{}", history.join("\n"));
    }
    let listed = cluster.tasuki(0, &["--json", "alert", "list", "--level", "error"]).unwrap();
    let alerts = done(succeeded(&listed));
    assert!(!MONITORS.iter().chain([&disk]).any(|name| alerts.contains(name)), "{alerts}");
}

#[test]
fn a_pause_outlasts_the_node_and_can_be_ended_while_the_peer_is_away() {
    if let Some(why) = MirroredCluster::impossible() {
        return println!("skipped, because {why}");
    }
    let cluster = done(Cluster::start(ClusterOptions::with_detect(DETECT).unwrap()));
    done(cluster.await_newest_level());
    let disk = RawDisk::new(&cluster, "paused", cluster.lab().folder());
    for (server, byte) in [(0, 1), (1, 2)] {
        fs::write(disk.data_area(server), vec![byte; 64 << 20]).unwrap();
    }
    done(disk.push(&keys(CRAWL)));
    let link = |status: &Value| status["copies"][1]["link"].clone();
    let resyncing =
        || done(disk.await_status("resync", |status| status["copies"][1]["progress"].is_object()));
    resyncing();
    done(disk.command("pause", &[]));
    let before = done(disk.await_status("pause", |status| link(status) == "paused"));

    done(done(cluster.node(0)).signal(Signal::SIGKILL));
    done(disk.await_status("pause in the next epoch", |status| {
        status["copies"][1]["here"]["epoch"].as_u64() > before["epoch"].as_u64() && link(status) == "paused"
    }));

    done(cluster.power_off(1));
    done(disk.await_status("lost peer", |status| link(status) == "disconnected"));
    done(disk.command("resume", &[]));
    done(cluster.power_on(1));
    assert_eq!(link(&resyncing()), "sync_target");
}

#[test]
fn r33_acknowledge_flush_does_not_wait_for_the_secondary_and_is_changed_without_a_resync() {
    if let Some(why) = MirroredCluster::impossible() {
        return println!("skipped, because {why}");
    }
    let cluster = done(Cluster::start(ClusterOptions::with_detect(DETECT).unwrap()));
    done(cluster.await_newest_level());
    let disk = RawDisk::new(&cluster, "cached", cluster.lab().folder());
    let keys = "size = \"4 MiB\"\nknown_equal = true";
    done(disk.push(&format!("{keys}\nacknowledge = \"flush\"")));
    let primary = done(disk.await_in_sync());
    let (before, device) = (done(disk.status()), format!("of={}", done(disk.device(primary)).display()));
    let write = |option: &str| {
        let options = ["if=/dev/urandom", &device, "bs=4k", "count=1", "oflag=direct", option];
        done(succeeded(&Command::new("dd").args(options).output().unwrap()));
    };
    let are_equal = || fs::read(disk.data_area(0)).unwrap() == fs::read(disk.data_area(1)).unwrap();
    write("conv=fsync");

    let secondary = done(cluster.mirror_process(1 - primary));
    done(secondary.signal(Signal::SIGSTOP));
    write("seek=5");
    done(secondary.signal(Signal::SIGCONT));
    write("conv=fsync");
    assert!(are_equal());

    done(disk.push(keys));
    write("conv=fsync");
    done(disk.await_in_sync());
    // A write that had waited for the stopped secondary would have outdated it.
    let after = done(disk.status());
    assert_eq!([&after["epoch"], &after["generation"]], [&before["epoch"], &before["generation"]]);
}
