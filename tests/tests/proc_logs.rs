//! `tasuki log collect` in a real cluster fetches every server's logs over the network, and notes a lost
//! server in the archive.

use std::{fs, process::Command};

use tasuki_tests::process::{Trio, succeeded, web};

#[test]
fn one_command_brings_the_logs_of_all_servers() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("logs", &web(trio.subnet).unwrap());
    trio.found_all(&config).unwrap();
    trio.servers[2].lose_power();
    let archive = trio.folder().join("all.tar.gz");
    let archive_path = archive.display().to_string();
    let output =
        trio.servers[0].tasuki(&["log", "collect", "--since", "10m", "--output", &archive_path]).unwrap();
    println!("{}", String::from_utf8_lossy(&output.stderr));
    succeeded(&output).unwrap();

    let into = trio.folder().join("opened");
    fs::create_dir(&into).unwrap();
    succeeded(&Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(&into).output().unwrap()).unwrap();
    let read =
        |file: &str| fs::read_to_string(into.join(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
    for server in ["kiki", "lala"] {
        assert!(read(&format!("{server}/log/tasuki.log")).contains("the node starts"));
        assert!(read(&format!("{server}/config/cluster.toml")).contains("name = \"logs\""));
        assert!(read(&format!("{server}/machine/kernel.txt")).contains("Linux"));
        assert!(read(&format!("{server}/state/parts.txt")).contains("sync_monitor"));
        serde_json::from_str::<serde_json::Value>(&read(&format!("{server}/state/registry.json"))).unwrap();
    }
    assert!(read("mimi/missing.txt").contains("the data of mimi is missing"));
    // The saved state supports forecasts offline.
    let state = into.join("kiki/state/plan.json").display().to_string();
    succeeded(&trio.servers[0].tasuki(&["plan", "--state", &state, "--server-down", "lala"]).unwrap())
        .unwrap();
}
