//! A mirrored disk with three replicas on real hosts.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    time::Duration,
};

use serde_json::Value;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, NAMES, mirrored::MirroredCluster, raw_disk::RawDisk},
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
    println!("{}", disk.command("status", &[]).unwrap_or_else(|error| error.to_string()));
    disk.command("verify", &["--repair", "--from", NAMES[0]]).unwrap();
    assert!(fs::read(disk.data_area(2)).unwrap() == fs::read(disk.data_area(1)).unwrap());
    await_in_sync(1, 3);

    // The primary leaves the set.
    request(&[0, 2]);
    await_in_sync(0, 2);
    write(0, "again");
    assert!(fs::read(disk.data_area(2)).unwrap().starts_with(b"again"));
}
