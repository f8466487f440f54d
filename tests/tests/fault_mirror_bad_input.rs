//! A returning server has unusable areas or ports. Each is refused with its code and remedy, nothing is
//! modified, the service continues on the other replica, and the replica reopens automatically once fixed.
//! Also tests a full disk under a replica.

use std::{
    fs::{self, File},
    io,
    net::{SocketAddr, TcpListener},
    os::unix::fs::FileExt as _,
    path::Path,
    process::Command,
    time::Duration,
};

use nix::{
    fcntl::{Flock, FlockArg},
    sys::signal::Signal,
};
use serde_json::Value;
use tasuki_tests::{
    hosts::{
        NAMES, await_some, await_true,
        mirrored::{DISK, MirroredCluster},
        witness::Witness,
    },
    ledger::Writer,
    network::Network,
};

/// Long enough for a loaded host; timing is not under test.
const DETECT: Duration = Duration::from_secs(4);
const SOME: usize = 20;

/// Unwraps, printing multi-line errors verbatim.
fn done<T>(outcome: io::Result<T>) -> T {
    outcome.unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn an_unusable_area_is_named_and_left_alone_and_the_service_continues() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let ledger = tasuki_tests::ledger::program();
    let service = |mount: &Path| Ok(format!("{ledger} {}", mount.join("ledger").display()));
    let stage = done(MirroredCluster::form(DETECT, 32, service));
    let _witness = Witness::join(&stage.cluster).unwrap();
    done(stage.await_whole());
    let writer = Writer::start(stage.cluster.lab().clone(), stage.cluster.target());
    done(stage.await_lines(&writer, SOME));
    let (active, back) = (done(stage.active()), 1 - done(stage.active()));
    let (data, meta) = (stage.place(back, "data"), stage.place(back, "meta"));
    done(stage.cluster.power_off(back));
    done(stage.await_good(1));
    let good = fs::read(&meta).unwrap();
    let refused = |code: &str, remedy: &str| {
        let red = |disk: &Value| {
            let copy = &disk["copies"][back];
            let problem = copy["here"]["problem"].as_str().unwrap_or_default();
            problem.starts_with(code) && copy["colour"] == "red"
        };
        done(stage.await_disk(code, red));
        let (_, screen) = done(stage.said(active, &["mirror", "status"]));
        assert!(screen.contains(code) && screen.contains(remedy), "{code}: {screen}");
        println!("{screen}");
    };

    // The mirror port is taken before the node starts.
    stage.cluster.lab().power_on(back).unwrap();
    let address = SocketAddr::new(Network::Interconnect.address(back), 29051);
    let listen = |machine: &tasuki_tests::network::Machine| machine.on_network(|| TcpListener::bind(address));
    let listener = stage.cluster.lab().with_machine(back, listen).unwrap().unwrap().unwrap();
    done(stage.cluster.start_guard(back));
    refused("TSK-1861", "`port`");
    let before = fs::read(stage.place(active, "meta")).unwrap();
    fs::write(&meta, &before).unwrap();
    drop(listener);
    // Another server's area: as after a machine was cloned.
    refused("TSK-1822", "check the path");
    assert_eq!(fs::read(&meta).unwrap(), before, "it is left alone");
    // A file system. It is made elsewhere, because the node would take an area that is blank for a moment.
    let image = meta.with_extension("ext4");
    fs::write(&image, vec![0; good.len()]).unwrap();
    let made = Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image).status().unwrap();
    assert!(made.success());
    File::options().write(true).open(&meta).unwrap().write_all_at(&fs::read(&image).unwrap(), 0).unwrap();
    refused("TSK-1823", "zero its first 10 MB");
    // The area is partly overwritten.
    fs::write(&meta, &good).unwrap();
    File::options().write(true).open(&meta).unwrap().write_all_at(&[0xee; 4096], 0).unwrap();
    refused("TSK-1824", "zero the first 10 MB");
    // Another process has locked the data area, which is checked first.
    let held = Flock::lock(File::open(&data).unwrap(), FlockArg::LockExclusive).unwrap();
    refused("TSK-1821", "stop the processes that use it");
    fs::write(&meta, &good).unwrap();
    // Half as large as the other one.
    let file = File::options().read(true).write(true).open(&data).unwrap();
    let mut end = vec![0; 16 << 20];
    file.read_exact_at(&mut end, 16 << 20).unwrap();
    file.set_len(16 << 20).unwrap();
    drop(held);
    refused("TSK-1826", "enlarge the area");
    file.write_all_at(&end, 16 << 20).unwrap();

    // Once fixed, it is reopened and resynced automatically.
    done(stage.await_whole());
    done(stage.await_lines(&writer, SOME));
    done(stage.check_ledger(&writer));
    compare(&stage, active);
    counts(&stage, active);
    grows(&stage, active);
    done(stage.await_lines(&writer, SOME));
    done(stage.check_ledger(&writer));
}

/// Asserts that the replicas are equal. Retries if an overloaded host causes a restart, which aborts the
/// verification.
fn compare(stage: &MirroredCluster, on: usize) {
    let compared = await_some("a check of the copies", || {
        let (_, text) = stage.said(on, &["mirror", "verify", DISK])?;
        Ok((text.contains("no difference") || text.contains(" differ, ")).then_some(text))
    });
    let text = done(stage.told(compared));
    assert!(text.contains("no difference"), "{text}");
}

/// The counters of `mirror detail` match the kernel's. Retries if the device was reopened in between.
fn counts(stage: &MirroredCluster, active: usize) {
    let device = done(stage.on_disk(active, "readlink -f /dev/tasuki/md"));
    let device = device.trim().trim_start_matches("/dev/").to_owned();
    let at_device = || {
        let all = fs::read_to_string("/proc/diskstats")?;
        let mut lines = all.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let line = lines.find(|fields| fields.get(2) == Some(&device.as_str()));
        let sectors = line.and_then(|fields| fields.get(9)?.parse::<u64>().ok());
        sectors.map(|sectors| sectors * 512).ok_or_else(|| io::Error::other("there is no such device"))
    };
    let reported = || {
        let disk = stage.disk()?;
        let bytes = disk["copies"][active]["here"]["counters"]["written_bytes"].as_u64();
        Ok::<_, io::Error>((disk["epoch"].clone(), bytes.unwrap_or_default()))
    };
    // The node shows the mirror process's last report. The second new one was taken after this call began.
    let counted = || {
        let next = |last| await_some("new counters", || Ok(Some(reported()?).filter(|now| *now != last)));
        next(next(reported()?)?)
    };
    let counts = await_some("counters of one opening", || {
        // The service keeps writing, so one reading must lie between two readings of the other counter.
        let (early, first, late) = (at_device()?, counted()?, at_device()?);
        stage.on_disk(active, "head -c 5000000 /dev/urandom >counted; sync -f .")?;
        let (before, second, after) = (at_device()?, counted()?, at_device()?);
        Ok((first.0 == second.0).then(|| (second.1 - first.1, before - late, after - early)))
    });
    let (written, least, most) = done(stage.told(counts));
    println!("{written} bytes by mirror detail, {least} to {most} by {device}");
    assert!(written >= 5_000_000 && (least..=most).contains(&written));
}

/// Grows the data areas, the volume and its file system while in use. A reopened replica keeps the new size,
/// whatever the configured initial size.
fn grows(stage: &MirroredCluster, active: usize) {
    let size = |server: usize| done(stage.disk())["copies"][server]["here"]["size"].as_u64();
    for server in 0..2 {
        let refused = done(stage.cluster.tasuki(active, &["mirror", "resize", DISK]));
        assert_eq!(refused.status.code(), Some(4), "{server} of 2 areas have grown: {refused:?}");
        File::options().write(true).open(stage.place(server, "data")).unwrap().set_len(64 << 20).unwrap();
    }
    let (ok, text) = done(stage.said(active, &["mirror", "resize", DISK]));
    assert!(ok && text.contains("64.0 MiB"), "{text}");
    done(stage.await_disk("copies of the new size", |_| (0..2).all(|server| size(server) == Some(64 << 20))));
    let device = done(stage.on_disk(active, "blockdev --getsize64 /dev/tasuki/md"));
    assert_eq!(device.trim(), (64 << 20).to_string(), "the kernel sees it");
    // Write more than the old size allowed.
    let fill = match stage.on_disk(active, "resize2fs /dev/tasuki/md") {
        Err(error) if error.to_string().contains("Permission denied to resize") => {
            println!("skipped in part, because resizing a mounted ext4 needs CAP_SYS_RESOURCE");
            5_000_000
        }
        grown => {
            done(stage.told(grown));
            40_000_000
        }
    };
    let fill = format!("head -c {fill} /dev/urandom >large; sync -f .; sha256sum large");
    let written = done(stage.told(stage.on_disk(active, &fill)));
    done(stage.restart_secondary_process(1 - active));
    done(stage.told(stage.cluster.move_to(1 - active)));
    assert_eq!(done(stage.on_disk(1 - active, "sha256sum large")), written);
    assert_eq!((size(0), size(1)), (Some(64 << 20), Some(64 << 20)));
}

/// A small, separate file system for a server's areas.
struct Small(std::path::PathBuf);

impl Small {
    fn under(dir: &Path, mebibytes: u32) -> io::Result<()> {
        fs::create_dir_all(dir)?;
        let size = format!("size={mebibytes}m,mode=755");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "none"]).arg(dir).status()?;
        if !mounted.success() {
            return Err(io::Error::other("a small file system cannot be mounted"));
        }
        // A sparse file, so that no space is reserved.
        File::create(dir.join("data"))?.set_len(u64::from(DISK_MEBIBYTES) << 20)
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        let _it_ends_with_its_users = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

const DISK_MEBIBYTES: u32 = 48;

#[test]
fn r27_a_full_replica_disk_fails_and_the_service_continues_through_the_peer() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let ledger = tasuki_tests::ledger::program();
    let service = |mount: &Path| Ok(format!("{ledger} {}", mount.join("ledger").display()));
    let small = std::cell::RefCell::new(None);
    let prepare = |areas: &Path| {
        let dir = areas.join(NAMES[0]);
        Small::under(&dir, 40)?;
        *small.borrow_mut() = Some(Small(dir));
        Ok(())
    };
    let stage = done(MirroredCluster::form_with(DETECT, DISK_MEBIBYTES, "", prepare, service));
    let _witness = Witness::join(&stage.cluster).unwrap();
    done(stage.await_whole());
    done(stage.told(stage.cluster.move_to(0)));
    let writer = Writer::start(stage.cluster.lab().clone(), stage.cluster.target());
    done(stage.await_lines(&writer, SOME));
    // Write more than fits, so that the backing disk fails midway.
    let fill = "head -c 30000000 /dev/urandom >fill; sync -f .; sha256sum fill";
    let written = done(stage.told(stage.on_disk(0, fill)));
    let failed = |disk: &Value| {
        disk["copies"][0]["here"]["disk"] == "failed"
            && disk["good"].as_array().is_some_and(|it| it.len() == 1)
    };
    done(stage.await_disk("a copy that failed", failed));
    assert_eq!(done(stage.active()), 0, "it goes on there, through the other server");
    done(stage.await_lines(&writer, SOME));
    done(stage.check_ledger(&writer));
    let (_, screen) = done(stage.said(0, &["mirror", "status"]));
    println!("{screen}");
    done(stage.told(stage.cluster.move_to(1)));
    assert_eq!(done(stage.on_disk(1, "sha256sum fill")), written, "all of it is on the other copy");
    done(stage.await_lines(&writer, SOME));
    done(stage.check_ledger(&writer));
    disk_failure_survives_restart(&stage);
    assert_eq!(done(stage.on_disk(0, "sha256sum fill")), written, "all of it is on the copy that had failed");
    done(stage.await_lines(&writer, SOME));
    done(stage.check_ledger(&writer));
    drop(small);
}

/// A disk failure survives a restart of the node and the mirror process, until an operator re-enables the disk.
fn disk_failure_survives_restart(stage: &MirroredCluster) {
    let failed = |disk: &Value| {
        let here = &disk["copies"][0]["here"];
        let problem = here["problem"].as_str().unwrap_or_default();
        here["disk"] == "failed" && problem.starts_with("TSK-1807")
    };
    let (killed, mirror) = (done(stage.cluster.node(0)), done(stage.cluster.mirror_process(0)));
    done(killed.signal(Signal::SIGKILL));
    done(mirror.signal(Signal::SIGKILL));
    let restarted = || Ok(stage.cluster.node(0).is_ok_and(|node| node.pid != killed.pid));
    done(stage.told(await_true("a node that started anew", restarted)));
    done(
        stage.told(await_true("what the new node says", || Ok(stage.disk_on(0).is_ok_and(|it| failed(&it))))),
    );
    let (_, screen) = done(stage.said(1, &["mirror", "status"]));
    let remedy = format!("rebuild {DISK} --server {}`", NAMES[0]);
    assert!(screen.contains("TSK-1807") && screen.contains(&remedy), "{screen}");
    println!("{screen}");
    // The disk is as full as before, and fails again.
    let (ok, text) = done(stage.said(1, &["mirror", "rebuild", DISK, "--server", NAMES[0]]));
    assert!(!ok, "there is no space yet: {text}");
    done(stage.await_disk("a copy that failed again", failed));
    let small = stage.areas.path().join(NAMES[0]);
    let larger = Command::new("mount").args(["-o", "remount,size=80m"]).arg(small).status().unwrap();
    assert!(larger.success());
    let (ok, text) = done(stage.said(1, &["mirror", "rebuild", DISK, "--server", NAMES[0]]));
    assert!(ok, "{text}");
    done(stage.await_whole());
    done(stage.told(stage.cluster.move_to(0)));
}

/// A file-backed file system whose writes can be frozen.
struct Held {
    dir: std::path::PathBuf,
    image: std::path::PathBuf,
}

impl Held {
    fn under(dir: &Path, image: std::path::PathBuf) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        File::create(&image)?.set_len(128 << 20)?;
        let run = |command: &mut Command| match command.status()?.success() {
            true => Ok(()),
            false => Err(io::Error::other(format!("{command:?} failed"))),
        };
        run(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(dir))?;
        Ok(Self { dir: dir.to_owned(), image })
    }

    fn hold(&self, hold: bool) {
        let flag = if hold { "-f" } else { "-u" };
        assert!(Command::new("fsfreeze").arg(flag).arg(&self.dir).status().unwrap().success());
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        // Processes blocked on it could not be killed otherwise.
        let _it_may_go_on_already = Command::new("fsfreeze").arg("-u").arg(&self.dir).output();
        let _it_ends_with_its_users = Command::new("umount").arg("-l").arg(&self.dir).status();
        let _it_is_gone_with_its_folder = fs::remove_file(&self.image);
    }
}

#[test]
fn a_replica_with_a_hung_disk_is_evicted_with_a_message_and_rejoins() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let ledger = tasuki_tests::ledger::program();
    let service = |mount: &Path| Ok(format!("{ledger} {}", mount.join("ledger").display()));
    let held = std::cell::RefCell::new(None);
    let prepare = |areas: &Path| {
        *held.borrow_mut() = Some(Held::under(&areas.join(NAMES[0]), areas.join("disk"))?);
        Ok(())
    };
    let stage = done(MirroredCluster::form_with(DETECT, 32, "peer_timeout = \"1s\"", prepare, service));
    let held = held.into_inner().unwrap();
    let _witness = Witness::join(&stage.cluster).unwrap();
    done(stage.await_whole());
    done(stage.told(stage.cluster.move_to(1)));
    let writer = Writer::start(stage.cluster.lab().clone(), stage.cluster.target());
    done(stage.await_lines(&writer, SOME));
    held.hold(true);
    let good = |disk: Value| disk["good"].as_array().map(Vec::len);
    let out = || Ok(stage.disk_on(1).ok().and_then(good) == Some(1));
    done(stage.told(await_true("a copy that was put out", out)));
    done(stage.await_lines(&writer, SOME));
    let log = fs::read_to_string(stage.cluster.log(1)).unwrap();
    assert!(log.contains("continuing without the replica on kiki"), "the event was not logged");
    held.hold(false);
    done(stage.await_whole());
    done(stage.check_ledger(&writer));
    compare(&stage, 1);
    drop(held);
}
