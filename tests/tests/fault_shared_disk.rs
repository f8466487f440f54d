//! Three real servers share a disk and a power switch for fencing. A lost server is off before another mounts
//! the disk, no acknowledged write is missing, and the disk is never mounted twice (R37). Each server has its own loop
//! device on one file, so a double mount would do real damage.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use tasuki_tests::{
    failure::{LOST_WRITES, TWO_OWNERS},
    hosts::{
        Cluster, ClusterOptions, SERVERS, await_some, await_true, mirrored::MirroredCluster,
        shared_disk::SharedDisk,
    },
    ledger::Writer,
    network::{Lab, Network},
};

/// The fencing script. It asks the test, which acts as an external power switch.
const OUTLET: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit 1
case $1 in
off) [ ! -e broken ] || exit 1; : > "$2.asked"; until [ -e "$2.off" ]; do sleep 0.02; done ;;
status) [ ! -e "$2.off" ] || exit 2 ;;
*) exit 1 ;;
esac
"#;
/// Enough lines to show that the service runs.
const SOME: usize = 20;
const LIMIT: Duration = Duration::from_secs(60);

/// Powers servers off on request, and continuously scans for mounts of the disk.
struct Outside {
    end: Arc<AtomicBool>,
    /// The server that alone had the disk mounted in the latest scan.
    holder: Arc<Mutex<Option<usize>>>,
    /// Returns the scans that found the disk mounted on several servers.
    thread: Option<JoinHandle<Vec<String>>>,
}

impl Outside {
    fn watch(lab: Arc<Lab>, dir: &Path, disks: &[SharedDisk]) -> Self {
        let end = Arc::new(AtomicBool::new(false));
        let (ended, dir) = (end.clone(), dir.to_owned());
        // The kernel lists a superblock here even if it has no mount.
        let superblocks: Vec<PathBuf> = disks
            .iter()
            .map(|disk| Path::new("/sys/fs/ext4").join(disk.path().file_name().unwrap()))
            .collect();
        let holder = Arc::new(Mutex::new(None));
        let latest = holder.clone();
        let thread = thread::spawn(move || {
            let mut twice = Vec::new();
            while !ended.load(Ordering::Relaxed) {
                for (server, superblock) in superblocks.iter().enumerate() {
                    let (asked, off) =
                        (format!("{}.asked", lab.name(server)), format!("{}.off", lab.name(server)));
                    if dir.join(&asked).exists() && !dir.join(&off).exists() {
                        lab.power_off(server).unwrap();
                        await_true("its kernel to end", || Ok(!superblock.exists())).unwrap();
                        fs::write(dir.join(&off), "").unwrap();
                    }
                }
                let has = |server: &usize| superblocks[*server].exists();
                let having: Vec<usize> = (0..lab.size()).filter(has).collect();
                // The servers are read in turn, so a whole move may fit between two of them.
                if having.len() > 1 && having.first().is_some_and(has) {
                    // At once, because a failed wait would end the test before `end`.
                    eprintln!("{TWO_OWNERS}: the servers {having:?} have mounted the disk");
                    twice.push(format!("{having:?}"));
                }
                *latest.lock().unwrap() = having.first().copied().filter(|_| having.len() == 1);
                thread::sleep(Duration::from_millis(5));
            }
            twice
        });
        Self { end, holder, thread: Some(thread) }
    }

    /// Proves that the scans can see a mount on this server.
    fn await_holder(&self, server: usize) {
        let seen = || Ok(self.holder.lock().unwrap().filter(|holder| *holder == server));
        await_some("the mount to be seen from outside", seen).unwrap();
    }

    fn end(mut self) -> Vec<String> {
        self.end.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap()
    }
}

#[test]
fn r37_a_shared_disk_follows_its_group_and_is_never_mounted_twice() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let disk = match SharedDisk::new(64 << 20) {
        Ok(disk) => disk,
        Err(why) => {
            println!("skipped, because there is no loop device: {why}");
            return;
        }
    };
    let made = Command::new("mkfs.ext4").args(["-q", "-F"]).arg(disk.path()).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let dir = tempfile::Builder::new().prefix("tasuki-outlet-").tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let (outlet, mount) = (dir.path().join("outlet"), dir.path().join("mnt"));
    fs::write(&outlet, OUTLET).unwrap();
    fs::set_permissions(&outlet, fs::Permissions::from_mode(0o755)).unwrap();

    let mut make = ClusterOptions::new().unwrap();
    make.cluster = format!(
        "fence = \"outlet\"\n\n[[fence]]\nname = \"outlet\"\nkind = \"script\"\nprogram = \"{}\"\ntimeout = \"10s\"\n",
        outlet.display()
    );
    let disks = [disk.attach_again().unwrap(), disk.attach_again().unwrap(), disk];
    let own_device =
        |(server, disk): (&&str, &SharedDisk)| format!("{server} = {{ device = {:?} }}", disk.path());
    let per_server = SERVERS.iter().zip(&disks).map(own_device).collect::<Vec<_>>().join(", ");
    let (device, mounted) = (disks[0].path().display(), mount.display().to_string());
    make.group = format!(
        r#"
[[group.resource]]
name = "disk"
type = "disk"
device = "{device}"
per_server = {{ {per_server} }}
mount = "{mounted}"
stop_timeout = "6s"
"#
    );
    make.service = Some(format!("{} {mounted}/ledger", tasuki_tests::ledger::program()));
    let cluster = Cluster::start(make).unwrap_or_else(|error| panic!("{error}"));
    let outside = Outside::watch(cluster.lab().clone(), dir.path(), &disks);
    let writer = Writer::start(cluster.lab().clone(), cluster.target());
    let active = || await_some("an active server", || Ok(cluster.active_and_leader().ok())).unwrap().0;
    let assert_recovered = |what: &str, since: Instant| {
        writer
            .wait_for(SOME, LIMIT)
            .unwrap_or_else(|error| panic!("{what}: {error}\n{}", cluster.last_words(60)));
        let server = active();
        outside.await_holder(server);
        let acknowledged = writer.count();
        let read = cluster.lab().run(server, &["cat", &format!("{mounted}/ledger")]).unwrap();
        let missing = writer.missing(&String::from_utf8(read.stdout).unwrap(), acknowledged);
        assert!(missing.is_empty(), "{LOST_WRITES}: {what}: {missing:?} are missing of {acknowledged} lines");
        let gap = writer.longest_gap(since).as_millis();
        println!("{what}: {gap} ms without an acknowledgement, {acknowledged} lines, none is missing");
        server
    };
    let returns = |server: usize| {
        for end in ["asked", "off"] {
            let _is_there = fs::remove_file(dir.path().join(format!("{}.{end}", cluster.lab().name(server))));
        }
        cluster.power_on(server).unwrap();
        cluster.await_whole().unwrap_or_else(|error| panic!("{error}"));
    };

    writer.wait_for(SOME, LIMIT).unwrap();
    let first = active();
    outside.await_holder(first);

    // A mount by hand, on another server and on the next owner. Tasuki waits, and leaves it alone.
    let group = |verb: &str, more: &[&str]| {
        let done = cluster
            .tasuki(first, &[&["group", verb, tasuki_tests::hosts::GROUP][..], more].concat())
            .unwrap();
        assert!(done.status.success(), "{done:?}");
    };
    group("stop", &[]);
    await_true("the unmount", || Ok(outside.holder.lock().unwrap().is_none())).unwrap();
    let (by_hand, began) = ((first + 2) % 3, Instant::now());
    let script = format!("mkdir -p {mounted}; mount {} {mounted}", disks[by_hand].path().display());
    assert!(cluster.lab().run(by_hand, &["sh", "-ec", &script]).unwrap().status.success());
    for (verb, option, owner, code) in
        [("start", "--on", first, "TSK-1520"), ("move", "--to", by_hand, "TSK-1522")]
    {
        group(verb, &[option, SERVERS[owner], "--no-wait", "--force"]);
        let named = await_true("the check to name the mount", || {
            let check = cluster.tasuki(first, &["check"])?;
            let finding = format!("{code}: disk runs on {}", SERVERS[by_hand]);
            Ok(check.status.code() == Some(2) && String::from_utf8_lossy(&check.stdout).contains(&finding))
        });
        named.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(60)));
    }
    assert!(cluster.lab().run(by_hand, &["umount", &mounted]).unwrap().status.success());
    assert_eq!(assert_recovered("unmounted by hand", began), by_hand);

    let began = Instant::now();
    cluster.move_to((first + 1) % 3).unwrap();
    assert_eq!(assert_recovered("moved", began), (first + 1) % 3);

    let lost = active();
    let began = Instant::now();
    cluster.power_off(lost).unwrap();
    assert_ne!(assert_recovered("power lost", began), lost);
    returns(lost);

    // It keeps running, but is isolated.
    let lost = active();
    let began = Instant::now();
    cluster.lab().cut(lost, &Network::ALL).unwrap();
    assert_ne!(assert_recovered("cables pulled", began), lost);
    assert!(!cluster.lab().is_on(lost), "the outlet was asked before the disk was taken");
    returns(lost);

    // An overlay keeps the file system alive after a successful unmount, and the fence does not work.
    let (holder, broken) = (active(), dir.path().join("broken"));
    fs::write(&broken, "").unwrap();
    let overlay = format!(
        "mkdir {mounted}/a {mounted}/b {mounted}.merged; mount -t overlay -o lowerdir={mounted}/a:{mounted}/b none {mounted}.merged"
    );
    assert!(cluster.lab().run(holder, &["sh", "-ec", &overlay]).unwrap().status.success());
    let (other, began) = ((holder + 1) % 3, Instant::now());
    cluster.tasuki(other, &["group", "move", tasuki_tests::hosts::GROUP, "--no-wait"]).unwrap();
    let named = await_true("the restarted server to name the holder", || {
        let check = cluster.tasuki(other, &["check"])?;
        let text = String::from_utf8_lossy(&check.stdout);
        Ok(check.status.code() == Some(2)
            && text.split_once("TSK-1506").is_some_and(|it| it.1.contains("the overlay at")))
    });
    named.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(60)));
    outside.await_holder(holder);
    assert!(cluster.lab().run(holder, &["umount", &format!("{mounted}.merged")]).unwrap().status.success());
    assert_recovered("released by hand", began);

    let twice = outside.end();
    assert!(twice.is_empty(), "mounted on several servers at once: {twice:?}");
}
