//! Registry backup and restore: on a running cluster, and on a new server after all were lost.

use std::{fs, net::TcpStream, os::unix::fs::PermissionsExt as _, path::Path};

use serde_json::Value;
use tasuki_tests::{
    hosts::{GROUP, await_true},
    process::{Server, Trio, succeeded, web},
};

/// One more group.
const SPARE: &str = r#"
[[group]]
name = "spare"
servers = ["kiki", "lala"]

[[group.resource]]
name = "idle"
type = "exec"
start = "/bin/sleep 1000"
wait = false
"#;

#[track_caller]
fn must(server: &Server, args: &[&str]) -> String {
    let stdout = succeeded(&server.tasuki(args).unwrap());
    let stdout = stdout.unwrap_or_else(|error| panic!("tasuki {}: {error}", args.join(" ")));
    println!("$ tasuki {}\n{stdout}", args.join(" "));
    stdout
}

#[track_caller]
fn refused(server: &Server, args: &[&str], parts: &[&str]) {
    let output = server.tasuki(args).unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    println!("$ tasuki {}\n{stderr}", args.join(" "));
    assert!(!output.status.success(), "it did not refuse: {}", String::from_utf8_lossy(&output.stdout));
    for part in parts {
        assert!(stderr.contains(part), "{part:?} is not in:\n{stderr}");
    }
}

fn json(server: &Server, args: &[&str]) -> Value {
    serde_json::from_str(&must(server, &[&["--json"], args].concat())).unwrap()
}

fn epoch(server: &Server) -> u64 {
    let key = format!("groups/{GROUP}/ownership");
    json(server, &["registry", "get", &key])["value"]["epoch"].as_u64().unwrap()
}

#[test]
fn desired_state_is_restored_on_a_running_cluster_and_after_total_loss() {
    let mut trio = Trio::new().unwrap();
    let secret = "environment = { APP_PASSWORD = \"hunter2\" }\n";
    let config = trio.subnet.config("kept", &format!("{}{secret}{SPARE}", web(trio.subnet).unwrap()));
    trio.found_all(&config).unwrap();
    let serves = std::net::SocketAddr::new(trio.subnet.floating(), 8080);
    let is_served = || TcpStream::connect(serves).is_ok();
    await_true("the service", || Ok(is_served())).unwrap();

    // Each server has made an automatic backup.
    for server in &trio.servers {
        await_true("a backup that nobody asked for", || {
            Ok(json(server, &["registry", "backups"]).as_array().is_some_and(|all| !all.is_empty()))
        })
        .unwrap();
    }
    let kiki = &trio.servers[0];
    must(kiki, &["group", "stop", "spare"]);
    let file = trio.folder().join("kept.registry");
    let file = file.to_str().unwrap();
    assert!(must(kiki, &["registry", "backup", file]).contains("is whole: cluster kept"));
    assert_eq!(fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(fs::read_to_string(file).unwrap().contains("hunter2"));
    let shown = must(kiki, &["registry", "dump", file]);
    assert!(shown.contains("APP_PASSWORD") && !shown.contains("hunter2"), "{shown}");
    must(kiki, &["registry", "backup"]);
    assert_eq!(json(kiki, &["registry", "backups"])[0]["kind"], "manual");

    // Push a file without the service, and start the stopped group.
    let without = trio.subnet.config("kept", SPARE);
    let without = trio.file("without.toml", &without).unwrap();
    must(kiki, &["config", "push", &without]);
    must(kiki, &["group", "start", "spare"]);
    await_true("the end of the service", || Ok(!is_served())).unwrap();
    let before = epoch(kiki);
    let planned = must(kiki, &["registry", "restore", file, "--dry-run"]);
    assert!(planned.contains("+type = \"exec\"") && planned.contains("spare"), "{planned}");
    refused(kiki, &["registry", "restore", file], &["TSK-1788", "--yes"]);
    assert!(!is_served());
    must(kiki, &["registry", "restore", file, "--yes"]);
    await_true("the service again, and the other group stopped", || {
        let spare = json(kiki, &["registry", "get", "groups/spare/ownership"]);
        Ok(is_served() && spare["value"]["owner"].is_null())
    })
    .unwrap();
    assert!(epoch(kiki) >= before);
    let before = epoch(kiki);

    // All machines are lost; a new one has the backup.
    let mut new = Server::new("kiki", trio.folder().join("new"));
    let from = ["cluster", "recover", "--from", file, "--server", "kiki", "--lost-are-off", "lala,mimi"];
    refused(&new, &from, &["TSK-1209", "kiki at", "lala at"]);
    for server in &mut trio.servers {
        server.lose_power();
        server.stop().unwrap();
    }
    // A killed node keeps listening until its last thread has exited, which can be after its guard.
    let listens = |server| TcpStream::connect((trio.subnet.address(server), 29001)).is_ok();
    await_true("the end of the nodes", || Ok(!(0..3).any(listens))).unwrap();
    // Otherwise the old service would answer in place of the new one.
    await_true("the end of the lost service", || Ok(!is_served())).unwrap();
    refused(&new, &from[..4], &["--server", "kiki, lala, mimi"]);
    refused(&new, &from[..6], &["TSK-1210", "lala,mimi"]);
    assert!(!new.data().join("identity").exists());
    assert!(must(&new, &from).contains("kiki as its only member"));
    new.start().unwrap();
    await_true("the service on the new machine", || {
        let output = new.tasuki(&["--json", "registry", "get", &format!("groups/{GROUP}/report")])?;
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        Ok(report["value"]["state"] == "online" && is_served())
    })
    .unwrap();
    assert!(epoch(&new) > before, "none comes again");
    let spare = json(&new, &["registry", "get", "groups/spare/target"]);
    assert_eq!(spare["value"], "offline");

    // An old server returns. The new cluster ignores it, and it runs nothing alone.
    let lala = &mut trio.servers[1];
    lala.start().unwrap();
    let alone = |status: &Value| status["confirmed"] == false;
    await_true("an old server that is up", || {
        let output = lala.tasuki(&["--json", "cluster", "status"])?;
        Ok(serde_json::from_slice(&output.stdout).is_ok_and(|status| alone(&status)))
    })
    .unwrap();
    let members = json(&new, &["server", "list"]);
    let up: Vec<&str> = members
        .as_array()
        .unwrap()
        .iter()
        .filter(|server| server["state"] == "up")
        .map(|server| server["name"].as_str().unwrap())
        .collect();
    assert_eq!(up, ["kiki"]);
    assert!(is_served() && Path::new(file).exists());
}
