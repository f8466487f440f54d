//! Writes through the NBD export of a disk that is not mounted reach both replicas, and a reader that holds the
//! device open. `fault_mirror_commands.rs` tests the read-only export of a mounted disk.

use std::{fs::File, io, os::unix::fs::FileExt as _, process::Command, time::Duration};

use tasuki_tests::hosts::{
    Cluster, ClusterOptions,
    export::{EXPORT_PORT, certificate, qemu},
    mirrored::MirroredCluster,
    pgbench::succeeded,
    raw_disk::RawDisk,
};

/// Long enough for a loaded host; timing is not under test.
const DETECT: Duration = Duration::from_secs(4);
const OFFSET: u64 = 3 << 20;
const LENGTH: usize = 64 << 10;

/// Unwraps, printing multi-line errors verbatim.
#[track_caller]
fn done<T>(outcome: io::Result<T>) -> T {
    match outcome {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

/// Reads through the page cache.
fn holds(file: &File, pattern: u8) -> bool {
    let mut bytes = vec![!pattern; LENGTH];
    file.read_exact_at(&mut bytes, OFFSET).unwrap();
    bytes.iter().all(|byte| *byte == pattern)
}

#[test]
fn a_reader_that_holds_the_device_open_sees_a_flushed_write_of_the_export() {
    let has_qemu = Command::new("qemu-io").arg("--version").output().is_ok();
    let no_qemu = || (!has_qemu).then(|| "qemu-io is missing".to_owned());
    if let Some(why) = MirroredCluster::impossible().or_else(no_qemu) {
        println!("skipped, because {why}");
        return;
    }
    let cluster = done(Cluster::start(ClusterOptions::with_detect(DETECT).unwrap()));
    let disk = RawDisk::new(&cluster, "exported", cluster.lab().folder());
    done(disk.push(&format!("size = \"16 MiB\"\nknown_equal = true\nexport_port = {EXPORT_PORT}")));
    let primary = done(disk.await_in_sync());
    let keys = done(certificate(&cluster, primary, "admin"));
    let reader = File::open(done(disk.device(primary))).unwrap();
    assert!(holds(&reader, 0));

    for (option, pattern) in [("-P 0x5a", 0x5a), ("-f -P 0xc3", 0xc3), ("-z", 0)] {
        let write = format!("write {option} {OFFSET} {LENGTH}");
        let read = format!("read -P {pattern} {OFFSET} {LENGTH}");
        let argv = ["qemu-io", "-c", &write, "-c", "flush", "-c", &read];
        done(succeeded(&write, &done(qemu(&cluster, primary, disk.name, &keys, &argv))));
        assert!(holds(&reader, pattern), "{write}: the reader has stale data");
        for server in 0..2 {
            let area = File::open(disk.data_area(server)).unwrap();
            assert!(holds(&area, pattern), "{write}: it is not on replica {server}");
        }
    }
}
