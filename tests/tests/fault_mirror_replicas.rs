//! The life of a replica on real hosts: a large sparse mirror, a snapshot, a move to another server, and a
//! device that the kernel holds.

use std::{
    fs::{self, File},
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::Path,
    process::Command,
    time::Duration,
};

use nix::sys::signal::Signal;
use serde_json::Value;
use tasuki_tests::{
    hosts::{
        Cluster, ClusterOptions, GROUP, NAMES, mirrored::MirroredCluster, raw_disk::RawDisk, witness::Witness,
    },
    ledger::Writer,
    process::succeeded,
};

const SIZE: u64 = 2 << 40;

#[test]
fn r52_a_sparse_mirror_stays_thin_is_snapshotted_and_moves_without_losing_its_secondary() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let areas = tempfile::tempdir().unwrap();
    let cluster = Cluster::prepare(ClusterOptions::with_detect(Duration::from_secs(4)).unwrap()).unwrap();
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap();
    cluster.await_newest_level().unwrap();
    let disk = RawDisk::new(&cluster, "big", areas.path());
    for (server, size) in [SIZE, SIZE, SIZE / 2].into_iter().enumerate() {
        File::create(disk.data_area(server)).unwrap().set_len(size).unwrap();
    }
    File::options().write(true).open(disk.data_area(0)).unwrap().write_all_at(b"old!", SIZE / 2).unwrap();
    disk.push("initial_mkfs = false").unwrap();
    assert_eq!(disk.await_in_sync().unwrap(), 0);
    let tasuki = |line: &str| succeeded(&cluster.tasuki(2, &line.split(' ').collect::<Vec<_>>()).unwrap());
    let sh = |server: usize, line: &str| succeeded(&cluster.lab().run(server, &["sh", "-ec", line]).unwrap());
    let middle =
        |path: &str| format!("dd if={path} bs=4096 skip={} count=1 status=none | head -c4", SIZE / 8192);
    let detail = tasuki("mirror detail big").unwrap();
    assert!(detail.contains("  backend ") && detail.contains("  latency "), "{detail}");

    let taken = tasuki("mirror snapshot big-group --name night").unwrap();
    assert!(taken.contains(NAMES[1]), "{taken}");
    assert!(tasuki("mirror snapshot big-group --name night").unwrap_err().to_string().contains("TSK-1866"));
    sh(0, &format!("printf new! | dd of=/dev/tasuki/big bs=4096 seek={} conv=fsync,notrunc", SIZE / 8192))
        .unwrap();
    assert!(tasuki("mirror snapshot export big-group night").unwrap().contains("/dev/tasuki/big@night"));
    assert_eq!(sh(1, &middle("/dev/tasuki/big@night")).unwrap(), "old!");
    assert_eq!(sh(1, "blockdev --getro /dev/tasuki/big@night").unwrap().trim(), "1");
    tasuki("mirror snapshot delete big-group night").unwrap();
    assert!(tasuki("mirror snapshot list").unwrap().contains("no snapshots"));

    let generation = disk.status().unwrap()["generation"].as_u64().unwrap();
    let moved = disk.section("initial_mkfs = false").replace(NAMES[1], NAMES[2]);
    cluster.push(0, &(cluster.config() + &moved)).unwrap();
    disk.await_status("a newcomer that is too small", |status| status.to_string().contains("TSK-1826"))
        .unwrap();
    assert!(tasuki("mirror status").unwrap().contains("TSK-1868"));
    File::options().write(true).open(disk.data_area(2)).unwrap().set_len(SIZE + (1 << 30)).unwrap();
    let status = disk.await_status("the new secondary", |status| status["good"][1] == NAMES[2]).unwrap();
    // An outdated secondary would have cost another generation.
    assert_eq!(status["generation"], generation + 1, "{status}");
    assert_eq!(status["copies"].as_array().unwrap().len(), 2);
    assert_eq!(sh(2, &middle(&disk.data_area(2).display().to_string())).unwrap(), "new!");
    assert!((0..3).all(|server| disk.data_area(server).metadata().unwrap().blocks() < 8192));
}

#[test]
fn r50_an_incomplete_copy_is_never_the_source_and_a_half_copied_replica_returns_to_its_snapshot() {
    if let Some(why) = MirroredCluster::impossible() {
        return println!("skipped, because {why}");
    }
    let areas = tempfile::tempdir().unwrap();
    let cluster = Cluster::prepare(ClusterOptions::with_detect(Duration::from_secs(4)).unwrap()).unwrap();
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap();
    let disk = RawDisk::new(&cluster, "copied", areas.path());
    let tasuki = |line: &str| succeeded(&cluster.tasuki(2, &line.split(' ').collect::<Vec<_>>()).unwrap());
    let mut content = vec![7; 16 << 20];
    (0..2).for_each(|server| fs::write(disk.data_area(server), &content).unwrap());
    let keys = "initial_mkfs = false\nsnapshot_before_resync = true";
    disk.push(keys).unwrap();
    assert_eq!(disk.await_in_sync().unwrap(), 0);

    // The first server's copy lacks blocks that no sample covers.
    tasuki("group stop copied-group").unwrap();
    content[5 << 20..7 << 20].fill(0);
    let copy = disk.data_area(0).with_extension("new");
    fs::write(&copy, &content).unwrap();
    let set_resync_rate = |rate: &str| {
        let section = disk.section(&format!("{keys}\nresync = {{ floor = \"1MiB\", ceiling = \"{rate}\" }}"));
        let section = section.replace(&disk.data_area(0).display().to_string(), &copy.display().to_string());
        cluster.push(0, &(cluster.config() + &section)).unwrap();
    };
    let await_copied_block =
        || disk.await_status("a copied block", |_| fs::read(&copy).unwrap()[5 << 20] == 7).unwrap();
    let force = || disk.command("force", &["--server", NAMES[0], "--confirm", "may lose data"]);
    set_resync_rate("1MiB");
    disk.await_status("a changed device", |status| status.to_string().contains("another device now"))
        .unwrap();
    assert!(force().unwrap_err().to_string().contains("may be incomplete"));
    tasuki("group start copied-group --no-wait").unwrap();
    assert_eq!(await_copied_block()["owner"], NAMES[1]);
    assert!(
        tasuki("mirror snapshot list").unwrap().contains("no snapshots"),
        "that copy is nothing to go back to"
    );
    set_resync_rate("1GiB");
    assert_eq!(disk.await_in_sync().unwrap(), 1);
    assert!(fs::read(&copy).unwrap() == vec![7; 16 << 20]);

    set_resync_rate("1MiB");
    File::options()
        .write(true)
        .open(&copy)
        .unwrap()
        .write_all_at(&content[5 << 20..7 << 20], 5 << 20)
        .unwrap();
    disk.command("rebuild", &["--full", "--no-wait"]).unwrap();
    await_copied_block();
    // On a slow host, the resync would finish before the group has stopped.
    disk.command("pause", &[]).unwrap();
    tasuki("group stop copied-group").unwrap();
    let refusal = force().unwrap_err().to_string();
    assert!(
        refusal.contains("inconsistent") && refusal.contains("snapshot revert copied-group"),
        "{refusal}"
    );
    assert!(tasuki("mirror snapshot revert copied-group").unwrap().contains("consistent again"));
    assert!(fs::read(&copy).unwrap() == content);
    force().unwrap();
    disk.command("force", &["--server", NAMES[0], "--confirm", "may be corrupt"]).unwrap();
}

#[test]
fn r58_a_new_mirror_overwrites_no_file_system_on_its_second_server() {
    if let Some(why) = MirroredCluster::impossible() {
        return println!("skipped, because {why}");
    }
    let areas = tempfile::tempdir().unwrap();
    let cluster = Cluster::prepare(ClusterOptions::with_detect(Duration::from_secs(4)).unwrap()).unwrap();
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap();
    let run = |command: &mut Command| succeeded(&command.output().unwrap()).unwrap();
    let files = areas.path().join("files");
    fs::create_dir(&files).and_then(|()| fs::write(files.join("needed"), "do not overwrite")).unwrap();
    let with_data_on_second_server = |name: &'static str| {
        let disk = RawDisk::new(&cluster, name, areas.path());
        (0..2).for_each(|server| File::create(disk.data_area(server)).unwrap().set_len(16 << 20).unwrap());
        run(Command::new("mkfs.ext4")
            .args(["-q", "-F", "-b", "4096", "-d"])
            .arg(&files)
            .arg(disk.data_area(1)));
        disk
    };
    let needed = |area: &Path| run(Command::new("debugfs").args(["-R", "cat /needed"]).arg(area));
    let mount = |name: &str| format!("mount = \"{}\"", areas.path().join(name).display());

    let new = with_data_on_second_server("new");
    new.push(&mount("mount-of-new")).unwrap();
    let is_refused = |status: &Value| status["owner"] == NAMES[0] && status.to_string().contains("TSK-1811");
    new.await_status("a refused secondary", is_refused).unwrap();
    assert_eq!(needed(&new.data_area(1)), "do not overwrite");
    run(Command::new("wipefs").arg("--all").arg(new.data_area(1)));
    assert_eq!(new.await_in_sync().unwrap(), 0);

    let kept = with_data_on_second_server("kept");
    let sections = new.section(&mount("mount-of-new"))
        + &kept.section(&(mount("mount-of-kept") + "\ninitial_mkfs = false"));
    cluster.push(0, &(cluster.config() + &sections)).unwrap();
    assert_eq!(kept.await_in_sync().unwrap(), 1);
    assert_eq!(needed(&kept.data_area(0)), "do not overwrite");

    // The first server's path names a drive that cannot be a copy of the data.
    let mistyped = with_data_on_second_server("mistyped");
    run(Command::new("mkswap").arg(mistyped.data_area(0)));
    let swap = fs::read(mistyped.data_area(0)).unwrap();
    let section = mistyped.section(&(mount("mount-of-mistyped") + "\ninitial_mkfs = false"));
    cluster.push(0, &(cluster.config() + &sections + &section)).unwrap();
    let is_refused = |status: &Value| status["owner"] == NAMES[1] && status.to_string().contains("TSK-1811");
    mistyped.await_status("a refused replica", is_refused).unwrap();
    assert!(fs::read(mistyped.data_area(0)).unwrap() == swap);
}

#[test]
fn r52_raw_data_on_a_newcomer_is_kept_until_a_rebuild_names_its_server() {
    if let Some(why) = MirroredCluster::impossible() {
        return println!("skipped, because {why}");
    }
    let areas = tempfile::tempdir().unwrap();
    let cluster = Cluster::prepare(ClusterOptions::with_detect(Duration::from_secs(4)).unwrap()).unwrap();
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap();
    cluster.await_newest_level().unwrap();
    let disk = RawDisk::new(&cluster, "raw", areas.path());
    for (server, byte) in [0, 0, 7].into_iter().enumerate() {
        fs::write(disk.data_area(server), vec![byte; 16 << 20]).unwrap();
    }
    let newcomer_has = |byte: u8| fs::read(disk.data_area(2)).unwrap() == vec![byte; 16 << 20];
    disk.push("initial_mkfs = false").unwrap();
    disk.await_in_sync().unwrap();
    let moved = disk.section("initial_mkfs = false").replace(NAMES[1], NAMES[2]);
    cluster.push(0, &(cluster.config() + &moved)).unwrap();
    disk.await_status("a protected newcomer", |status| status.to_string().contains("TSK-1832")).unwrap();

    for flags in [&[][..], &["--full"]] {
        let refusal = disk.command("rebuild", flags).unwrap_err().to_string();
        assert!(refusal.contains("TSK-1832"), "{refusal}");
    }
    assert_eq!(disk.status().unwrap()["good"][1], NAMES[1]);
    assert!(newcomer_has(7));

    disk.command("rebuild", &["--server", NAMES[2]]).unwrap();
    disk.await_status("the new secondary", |status| status["good"][1] == NAMES[2]).unwrap();
    assert!(newcomer_has(0));
}

#[test]
fn r52_a_former_primary_serves_again_after_its_peer_was_replaced() {
    if let Some(why) = MirroredCluster::impossible() {
        return println!("skipped, because {why}");
    }
    let areas = tempfile::tempdir().unwrap();
    let cluster = Cluster::prepare(ClusterOptions::with_detect(Duration::from_secs(4)).unwrap()).unwrap();
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap();
    cluster.await_newest_level().unwrap();
    let disk = RawDisk::new(&cluster, "raw", areas.path());
    for server in 0..3 {
        File::create(disk.data_area(server)).unwrap().set_len(16 << 20).unwrap();
    }
    disk.push("initial_mkfs = false").unwrap();
    assert_eq!(disk.await_in_sync().unwrap(), 0);
    disk.move_to(1).unwrap();
    assert_eq!(disk.await_in_sync().unwrap(), 1);

    let moved = disk.section("initial_mkfs = false").replace(NAMES[1], NAMES[2]);
    cluster.push(0, &(cluster.config() + &moved)).unwrap();
    disk.await_status("the first server as primary again", |status| {
        status["owner"] == NAMES[0] && status["good"] == serde_json::json!([NAMES[0], NAMES[2]])
    })
    .unwrap();
    disk.device(0).unwrap();
    let write = "printf new! | timeout 30 dd of=/dev/tasuki/raw conv=fsync,notrunc";
    succeeded(&cluster.lab().run(0, &["sh", "-ec", write]).unwrap()).unwrap();
    assert!(fs::read(disk.data_area(2)).unwrap().starts_with(b"new!"));
}

#[test]
fn a_disk_that_the_kernel_holds_is_cut_off_and_moves_with_its_data() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let stage =
        MirroredCluster::form(Duration::from_secs(4), 64, |_| Ok("sh -c 'exec sleep 1000000'".to_owned()))
            .unwrap();
    let _witness = Witness::join(&stage.cluster).unwrap();
    stage.await_whole().unwrap();
    let old = stage.active().unwrap();
    let holder =
        stage.on_disk(old, "truncate -s 1M image && losetup -f --show image && echo kept >file").unwrap();
    let moved = stage.must(old, &["group", "move", GROUP, "--to", NAMES[1 - old]]);
    Command::new("losetup").args(["-d", holder.trim()]).status().unwrap();
    stage.told(moved).unwrap();
    assert_eq!(stage.on_disk(1 - old, "cat file").unwrap().trim(), "kept");
    stage.await_whole().unwrap();
    stage.must(old, &["group", "move", GROUP, "--to", NAMES[old]]).unwrap();
}

/// Freezes the disk under a writer, causes a fault on its server, and checks that the service comes back.
fn recovers_from_freeze_and(fault: impl FnOnce(&MirroredCluster, usize)) {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let ledger = tasuki_tests::ledger::program();
    let service = |mount: &Path| Ok(format!("{ledger} {}", mount.join("ledger").display()));
    let stage = MirroredCluster::form(Duration::from_secs(4), 64, service).unwrap();
    let _witness = Witness::join(&stage.cluster).unwrap();
    stage.await_whole().unwrap();
    let writer = Writer::start(stage.cluster.lab().clone(), stage.cluster.target());
    stage.await_lines(&writer, 10).unwrap();
    let active = stage.active().unwrap();
    // The writer blocks during the pause.
    stage.on_disk(active, "fsfreeze --freeze . && sleep 1").unwrap();
    fault(&stage, active);
    stage.await_lines(&writer, 10).unwrap();
    stage.check_ledger(&writer).unwrap();
}

/// Its writer cannot even be killed, and no path leads to the file system.
#[test]
fn a_frozen_disk_that_is_unmounted_lazily_is_thawed_and_mounted_again() {
    recovers_from_freeze_and(|stage, active| {
        stage.on_disk(active, &format!("umount --lazy {}", stage.mount.display())).unwrap();
    });
}

/// The next node detaches the mount of the dead device, after which no path would lead to the file system.
#[test]
fn a_frozen_disk_whose_device_has_died_is_thawed_before_it_is_detached() {
    recovers_from_freeze_and(|stage, active| {
        for process in [stage.cluster.node(active), stage.cluster.mirror_process(active)] {
            process.unwrap().signal(Signal::SIGKILL).unwrap();
        }
    });
}
