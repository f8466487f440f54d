//! DRBD's backing devices become a mirror without a full copy, and DRBD can have them back, as in
//! docs/migrate/from-drbd.md. `drbdmeta` writes DRBD's real metadata; its kernel module is not needed.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::Path,
    process::Command,
    time::Duration,
};

use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, await_true, mirrored::MirroredCluster, raw_disk::RawDisk},
    process::succeeded,
};

/// Long enough for a loaded host; timing is not under test.
const DETECT: Duration = Duration::from_secs(4);
const AREA_BYTES: u64 = 64 << 20;
/// The area without DRBD's internal metadata, in KiB.
const USABLE_KIB: u64 = (AREA_BYTES >> 10) - 40;
const PAYLOAD_BYTES: u64 = 32 << 20;
/// The start of the payload, by which it is found in an area.
const MARK: &[u8] = b"written under DRBD";

/// Unwraps, printing multi-line errors verbatim.
#[track_caller]
fn done<T>(outcome: io::Result<T>) -> T {
    match outcome {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

#[track_caller]
fn sh(dir: &Path, script: &str) -> String {
    done(succeeded(&Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap()))
}

/// Runs what `drbdadm ACTION` does on a backing device.
#[track_caller]
fn drbdmeta(area: &Path, action: &str) {
    sh(Path::new("/"), &format!("drbdmeta --force - v09 {} internal {action}", area.display()));
}

/// The bytes that a server has sent on all its networks.
fn sent_bytes(cluster: &Cluster, server: usize) -> u64 {
    let table = fs::read_to_string(format!("/proc/{}/net/dev", cluster.node(server).unwrap().pid)).unwrap();
    // Eight receive columns come first.
    let sent = |line: &str| line.split_once(':')?.1.split_whitespace().nth(8)?.parse::<u64>().ok();
    table.lines().filter_map(sent).sum()
}

/// Two replicas with internal metadata, and a file system that needs sectors of less than 4096 bytes. They differ
/// in one block of a file, which DRBD would not notice.
fn create_replicas(dir: &Path, areas: [&Path; 2]) {
    let mut payload = MARK.to_vec();
    File::open("/dev/urandom").unwrap().take(PAYLOAD_BYTES).read_to_end(&mut payload).unwrap();
    fs::create_dir(dir.join("files")).unwrap();
    fs::write(dir.join("files/payload"), payload).unwrap();
    File::create(areas[0]).unwrap().set_len(AREA_BYTES).unwrap();
    sh(dir, &format!("mkfs.ext4 -q -F -b 1024 -d files {} {USABLE_KIB}", areas[0].display()));
    fs::copy(areas[0], areas[1]).unwrap();
    for area in areas {
        drbdmeta(area, "create-md 1");
    }
    let block = fs::read(areas[1]).unwrap().chunks(1024).position(|block| block.starts_with(MARK)).unwrap();
    File::options().write(true).open(areas[1]).unwrap().write_all_at(b"rotten", block as u64 * 1024).unwrap();
}

#[test]
fn drbd_replicas_become_a_mirror_without_a_full_copy_and_can_go_back() {
    let no_drbdmeta = || Command::new("drbdmeta").output().err().map(|_| "drbdmeta is missing".to_owned());
    if let Some(why) = MirroredCluster::impossible().or_else(no_drbdmeta) {
        println!("skipped, because {why}");
        return;
    }
    let cluster = done(Cluster::start(ClusterOptions::with_detect(DETECT).unwrap()));
    done(cluster.await_newest_level());
    let dir = cluster.lab().folder();
    let disk = RawDisk::new(&cluster, "r0", dir);
    let (first, second) = (disk.data_area(0), disk.data_area(1));
    let areas = [first.as_path(), second.as_path()];
    create_replicas(dir, areas);

    for area in areas {
        drbdmeta(area, "wipe-md");
    }
    let sent = || sent_bytes(&cluster, 0) + sent_bytes(&cluster, 1);
    let before = sent();
    let mount = dir.join("r0");
    done(disk.push(&format!("mount = \"{}\"\ninitial_mkfs = false\nsector_size = 512", mount.display())));
    let source = done(disk.await_in_sync());
    let sent = sent() - before;
    assert!(sent < PAYLOAD_BYTES / 4, "{sent} bytes were sent");

    let on_disk = |server: usize, script: &str| {
        let run = |script: &str| {
            let script = format!("cd {} && {script}", mount.display());
            succeeded(&cluster.lab().run(server, &["sh", "-ec", &script])?)
        };
        done(await_true("mounted disk", || Ok(run("test -f payload").is_ok())));
        done(run(script))
    };
    // The block that differed is the source's on both replicas, and all others are as they were.
    let first_block = on_disk(source, "head -c 1024 payload | cksum");
    let target = 1 - source;
    done(disk.move_to(target));
    assert_eq!(on_disk(target, "head -c 1024 payload | cksum"), first_block);
    on_disk(target, &format!("cmp -i 1024 payload {}/files/payload", dir.display()));
    // Writes of one sector arrive on both replicas.
    on_disk(
        target,
        "for n in 1 2 3; do echo line $n | dd of=new bs=512 seek=$n conv=sync oflag=direct; done",
    );
    done(disk.await_in_sync());
    let verdict = done(disk.command("verify", &[]));
    assert!(verdict.contains("no difference"), "{verdict}");

    // The way back.
    done(succeeded(&done(cluster.tasuki(1, &["group", "stop", "r0-group"]))));
    done(cluster.push(0, &cluster.config()));
    for area in areas {
        done(await_true("release of the area", || Ok(File::open(area)?.try_lock().is_ok())));
        drbdmeta(area, "create-md 1");
        sh(dir, &format!("e2fsck -fn {0}; debugfs -R 'cat new' {0} | grep -a 'line 3'", area.display()));
    }
    sh(dir, &format!("cmp -n {} {} {}", USABLE_KIB << 10, first.display(), second.display()));
}
