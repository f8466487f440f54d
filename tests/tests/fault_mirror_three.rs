//! A mirrored disk with three replicas on real hosts.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    time::Duration,
};

use serde_json::Value;
use tasuki_tests::{
    hosts::{
        Cluster, ClusterOptions, NAMES, await_some, await_true, mirrored::MirroredCluster, raw_disk::RawDisk,
    },
    process::succeeded,
};

const SIZE: u64 = 16 << 20;

#[test]
fn r62_a_third_replica_is_added_survives_a_switchover_is_outvoted_and_is_removed() {
    if let Some(why) = MirroredCluster::impossible() {
        return println!("skipped, because {why}");
    }
    let areas = tempfile::tempdir().unwrap();
    let cluster = Cluster::prepare(ClusterOptions::with_detect(Duration::from_secs(4)).unwrap()).unwrap();
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap();
    cluster.await_newest_level().unwrap();
    let disk = RawDisk::new(&cluster, "raw", areas.path());
    (0..3).for_each(|server| File::create(disk.data_area(server)).unwrap().set_len(SIZE).unwrap());
    let request =
        |servers: &[usize]| cluster.push(0, &(cluster.config() + &disk.section_on(servers, ""))).unwrap();
    let await_in_sync = |primary: usize, replicas: usize| {
        let is_in_sync = |status: &Value| {
            let green = status["copies"].as_array().unwrap().iter().filter(|copy| copy["colour"] == "green");
            green.count() == replicas
                && status["good"].as_array().unwrap().len() == replicas
                && status["copies"][primary]["here"]["device"].is_string()
        };
        disk.await_status("replicas in sync", is_in_sync).unwrap()
    };
    let write = |primary: usize, text: &str| {
        let write = format!("printf {text} | timeout 30 dd of=/dev/tasuki/raw conv=fsync,notrunc");
        succeeded(&cluster.lab().run(primary, &["sh", "-ec", &write]).unwrap()).unwrap();
    };
    let all_begin_with = |text: &str| {
        (0..3).all(|server| fs::read(disk.data_area(server)).unwrap().starts_with(text.as_bytes()))
    };

    request(&[0, 1]);
    let generation = await_in_sync(0, 2)["generation"].clone();
    write(0, "pair");
    request(&[0, 1, 2]);
    await_in_sync(0, 3);
    assert!(all_begin_with("pair"));

    write(0, "three");
    disk.move_to(1).unwrap();
    assert_eq!(await_in_sync(1, 3)["generation"], generation, "planned work has outdated a replica");
    write(1, "moved");
    assert!(all_begin_with("moved"));
    assert!(!disk.command("differences", &[]).unwrap().contains(NAMES[2]));

    File::options().write(true).open(disk.data_area(2)).unwrap().write_all_at(b"rot", 5 << 20).unwrap();
    let found = disk.command("verify", &[]).unwrap_err().to_string();
    assert!(found.contains(&format!("The replica on {} differs from the majority", NAMES[2])), "{found}");
    assert!(found.contains(&format!("--repair --from {}", NAMES[0])), "{found}");
    // The two others agree, so a move between them needs no force, and the new primary knows the outvoted replica.
    disk.move_to(0).unwrap();
    let is_marked = |status: &Value| {
        status["owner"] == NAMES[0]
            && status["copies"][0]["here"]["device"].is_string()
            && status["copies"][2]["here"]["problem"] == "TSK-1809: it differs from the majority"
    };
    disk.await_status("the outvoted replica after a move", is_marked).unwrap();
    disk.move_to(1).unwrap();
    disk.command("verify", &["--repair", "--from", NAMES[0]]).unwrap();
    assert!(fs::read(disk.data_area(2)).unwrap() == fs::read(disk.data_area(1)).unwrap());
    await_in_sync(1, 3);

    // The primary leaves the set.
    let file = areas.path().join("without-primary.toml");
    fs::write(&file, cluster.config() + &disk.section_on(&[0, 2], "")).unwrap();
    let dry_run = cluster.tasuki(0, &["config", "push", "--dry-run", &file.to_string_lossy()]).unwrap();
    let effects = succeeded(&dry_run).unwrap();
    assert!(effects.contains("restarts") && !effects.contains("keeps running"), "{effects}");
    request(&[0, 2]);
    await_in_sync(0, 2);
    write(0, "again");
    assert!(fs::read(disk.data_area(2)).unwrap().starts_with(b"again"));
}

/// Writes each block's number into it, from block `$1` on, and appends that number to the file `$2` once it is durable.
const WRITER: &str = r#"number=$1
while printf %08d $number | dd of=/dev/tasuki/raw bs=4096 seek=$number conv=sync,fsync,notrunc,nocreat status=none; do
    echo $number >>$2; number=$((number + 1))
done"#;

#[test]
fn r62_five_voters_keep_every_write_when_two_primaries_are_lost_in_turn() {
    if let Some(why) = MirroredCluster::impossible() {
        return println!("skipped, because {why}");
    }
    let areas = tempfile::tempdir().unwrap();
    let options =
        ClusterOptions { servers: 5, ..ClusterOptions::with_detect(Duration::from_secs(3)).unwrap() };
    let cluster = Cluster::prepare(options).unwrap().form().unwrap();
    cluster.await_whole().unwrap();
    cluster.await_newest_level().unwrap();
    let disk = RawDisk::new(&cluster, "raw", areas.path());
    (0..3).for_each(|server| File::create(disk.data_area(server)).unwrap().set_len(SIZE).unwrap());
    cluster.push(0, &(cluster.config() + &disk.section_on(&[0, 1, 2], ""))).unwrap();
    let ledger = areas.path().join("acknowledged");
    let acknowledged = || -> Vec<usize> {
        fs::read_to_string(&ledger).unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect()
    };

    let mut survivors = vec![0, 1, 2];
    loop {
        // The last server has no replica, and is never lost.
        let primary = await_some("a primary with the survivors in sync", || {
            let status = cluster.tasuki(4, &["mirror", "status", "raw", "--json"])?.stdout;
            let status = serde_json::from_slice::<Value>(&status).unwrap_or_default()[0].take();
            let are_good =
                status["good"] == serde_json::json!(Vec::from_iter(survivors.iter().map(|it| NAMES[*it])));
            let has_device = |server: &usize| status["copies"][*server]["here"]["device"].is_string();
            Ok(survivors.iter().copied().find(has_device).filter(|_| are_good))
        })
        .unwrap();
        let content = fs::read(disk.data_area(primary)).unwrap();
        assert!(survivors.iter().all(|server| fs::read(disk.data_area(*server)).unwrap() == content));
        for number in acknowledged() {
            assert!(
                content[number * 4096..].starts_with(format!("{number:08}").as_bytes()),
                "block {number} is lost"
            );
        }
        if survivors.len() == 1 {
            break;
        }

        let (first, written) = ((3 - survivors.len()) * 2000, acknowledged().len());
        let writer = ["setsid", "-f", "sh", "-c", &format!("exec >/dev/null 2>&1; {WRITER}"), "writer"];
        let arguments = [first.to_string(), ledger.display().to_string()];
        succeeded(
            &cluster.lab().run(primary, &[&writer[..], &[&arguments[0], &arguments[1]]].concat()).unwrap(),
        )
        .unwrap();
        await_true("acknowledged writes", || Ok(acknowledged().len() > written + 30)).unwrap();
        cluster.power_off(primary).unwrap();
        survivors.retain(|server| *server != primary);
    }
}

#[test]
fn r63_with_a_minimum_of_two_a_pair_waits_for_its_secondary_and_never_writes_alone() {
    if let Some(why) = MirroredCluster::impossible() {
        return println!("skipped, because {why}");
    }
    let areas = tempfile::tempdir().unwrap();
    let cluster = Cluster::prepare(ClusterOptions::with_detect(Duration::from_secs(3)).unwrap()).unwrap();
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap();
    cluster.await_newest_level().unwrap();
    let disk = RawDisk::new(&cluster, "raw", areas.path());
    let create_area = |server| File::create(disk.data_area(server)).unwrap().set_len(SIZE).unwrap();
    let await_waiting_start = || {
        let waits = |status: &Value| {
            status["copies"][0]["here"]["problem"].as_str().is_some_and(|it| it.contains("the start waits"))
        };
        disk.await_status("a start that waits", waits).unwrap()["epoch"].clone()
    };
    let await_online = || {
        await_true("the group online", || {
            let status = succeeded(&cluster.tasuki(0, &["group", "status", "raw-group"])?)?;
            Ok(status.contains("Online") && !status.contains("Pending"))
        })
        .unwrap();
    };
    let write = |text: &str| {
        let write = format!("printf {text} | timeout 30 dd of=/dev/tasuki/raw conv=fsync,notrunc,nocreat");
        succeeded(&cluster.lab().run(0, &["sh", "-ec", &write]).unwrap())
    };

    // The secondary has no drive yet, for longer than `start_timeout`.
    create_area(0);
    let keys = "min_replicas = 2\npeer_timeout = \"2s\"\nstart_timeout = \"3s\"";
    disk.push(keys).unwrap();
    let epoch = await_waiting_start();
    std::thread::sleep(Duration::from_secs(4)); // in which `start_timeout` must not end the start
    assert_eq!(await_waiting_start(), epoch, "the start has failed, and was repeated");
    create_area(1);
    await_online();
    write("both").unwrap();

    let rebuild = disk.command("rebuild", &["--full"]).unwrap_err().to_string();
    assert!(rebuild.contains("TSK-1873"), "{rebuild}");
    let stop =
        succeeded(&cluster.tasuki(0, &["server", "shutdown", NAMES[1]]).unwrap()).unwrap_err().to_string();
    assert!(stop.contains("raw-group would have fewer replicas than min_replicas"), "{stop}");

    let (file, other_drive) =
        (areas.path().join("new.toml"), disk.section(keys).replace("raw-lala.", "new-lala."));
    fs::write(&file, cluster.config() + &other_drive).unwrap();
    let push =
        succeeded(&cluster.tasuki(0, &["config", "push", &file.to_string_lossy()]).unwrap()).unwrap_err();
    assert!(push.to_string().contains("fewer replicas than min_replicas"), "{push}");
    let plan = cluster.tasuki(0, &["plan", "--server-down", NAMES[1]]).unwrap().stdout;
    let plan = String::from_utf8_lossy(&plan);
    assert!(plan.contains("fewer replicas than min_replicas"), "{plan}");

    cluster.power_off(1).unwrap();
    let alone = write("alone").unwrap_err().to_string();
    assert!(alone.contains("Input/output error"), "{alone}");
    await_waiting_start();
    let says = |arguments: &[&str], text: &str| {
        let printed = || Ok(String::from_utf8_lossy(&cluster.tasuki(0, arguments)?.stdout).contains(text));
        await_true(text, printed).unwrap();
    };
    says(&["status"], "the start of raw-group waits until min_replicas");
    says(&["status"], "no mirror connection with lala");
    says(&["explain", "raw-group"], "its start and its writes may block until min_replicas");
    succeeded(&cluster.tasuki(0, &["group", "stop", "raw-group"]).unwrap()).unwrap();
    let start = cluster.tasuki(0, &["group", "start", "raw-group", "--timeout", "8s"]).unwrap();
    let late = succeeded(&start).unwrap_err().to_string();
    assert!(late.contains("after 8s: the start of raw-group waits until min_replicas"), "{late}");
    cluster.power_on(1).unwrap();
    await_online();
    write("again").unwrap();
    assert!((0..2).all(|server| fs::read(disk.data_area(server)).unwrap().starts_with(b"again")));

    // With a `peer_timeout` that outlasts the detection, an idle service keeps running.
    disk.push("min_replicas = 2").unwrap();
    await_online();
    cluster.power_off(1).unwrap();
    says(&["status"], "so its writes may block");
    let stop = succeeded(&cluster.tasuki(0, &["group", "stop", "raw-group"]).unwrap()).unwrap_err();
    assert!(stop.to_string().contains("would discard the writes that are only in its cache"), "{stop}");
}
