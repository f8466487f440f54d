//! Membership changes under a running service: a fourth server is added and takes a dead voter's vote, the
//! dead one is removed, and a server that lost its disk is replaced. A server returns after timing, address
//! and port changes, and a damaged local registry prevents a start.

use std::{
    fs,
    net::{IpAddr, TcpStream},
    process::Output,
};

use nix::unistd::Pid;
use serde_json::Value;
use tasuki_proto::v1::ServerState;
use tasuki_tests::{
    hosts::await_true,
    process::{Server, Trio, children, succeeded, web},
};

#[track_caller]
fn refused(output: &Output, parts: &[&str]) {
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    println!("{stderr}");
    assert!(!output.status.success(), "it did not refuse: {}", String::from_utf8_lossy(&output.stdout));
    for part in parts {
        assert!(stderr.contains(part), "{part:?} is not in:\n{stderr}");
    }
}

#[track_caller]
fn must(server: &Server, args: &[&str]) -> String {
    let stdout = succeeded(&server.tasuki(args).unwrap());
    let stdout = stdout.unwrap_or_else(|error| panic!("tasuki {}: {error}", args.join(" ")));
    println!("$ tasuki {}\n{stdout}", args.join(" "));
    stdout
}

/// The token in the answer of `server add`, `server replace` or `cluster token`.
fn token_in(stdout: &str) -> String {
    stdout.lines().find(|line| line.starts_with("tasuki1.")).unwrap().trim().to_owned()
}

/// The same address on the other network of these clusters.
fn interconnect(public: IpAddr) -> IpAddr {
    let IpAddr::V4(public) = public else { panic!("{public}") };
    let [a, n, _, last] = public.octets();
    [a, n, 1, last].into()
}

/// The voters, according to the first server.
fn voters(trio: &Trio) -> Vec<String> {
    let Ok(status) = trio.calls.status(trio.servers[0].data()) else { return Vec::new() };
    status.servers.into_iter().filter(|server| server.voter).map(|server| server.name).collect()
}

fn state(trio: &Trio, name: &str) -> Option<ServerState> {
    let status = trio.calls.status(trio.servers[0].data()).ok()?;
    let server = status.servers.into_iter().find(|server| server.name == name)?;
    ServerState::try_from(server.state).ok()
}

/// The members with a registered key, according to the first server.
fn known_by_key(trio: &Trio) -> Vec<String> {
    let output = trio.servers[0].tasuki(&["cluster", "certificate", "list", "--json"]).unwrap();
    let output: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let all = output["certificates"].as_array().cloned().unwrap_or_default();
    let known = all.iter().filter(|one| one["role"] == "server" && one["fingerprint"].is_string());
    known.map(|one| one["name"].as_str().unwrap().to_owned()).collect()
}

/// Calls the first server with another server's certificate and key.
fn ask_with_the_key_of(trio: &Trio, server: &Server) -> Output {
    let (from, dir) = (server.data().join("identity"), trio.folder().join("copied"));
    fs::create_dir_all(&dir).unwrap();
    for (file, copy) in [("ca.pem", "ca.pem"), ("server.pem", "copy.pem"), ("server.key", "copy.key")] {
        fs::copy(from.join(file), dir.join(copy)).unwrap();
    }
    let first = trio.subnet.address(0).to_string();
    server.tasuki(&["--address", &first, "--identity", dir.to_str().unwrap(), "group", "status"]).unwrap()
}

/// The process of the demonstration service on a server.
fn service(server: &Server) -> Option<Pid> {
    let mut to_visit = vec![server.guard()?];
    while let Some(parent) = to_visit.pop() {
        for (pid, args) in children(parent) {
            if args.iter().any(|arg| arg == "__demo-http") {
                return Some(pid);
            }
            to_visit.push(pid);
        }
    }
    None
}

#[test]
fn servers_come_and_go_and_the_service_runs_on() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("members", &web(trio.subnet).unwrap());
    trio.found_all(&config).unwrap();
    await_true("three voters", || Ok(voters(&trio).len() == 3)).unwrap();
    let before = service(&trio.servers[0]).unwrap();
    let member = trio.subnet.address(0).to_string();

    // A running server cannot be joined again: its guard would stop all its resources.
    let open = token_in(&must(&trio.servers[0], &["cluster", "token"]));
    refused(&trio.servers[0].tasuki(&["cluster", "token", "--server", "kiki"]).unwrap(), &["TSK-1772", "up"]);
    let mut nana = Server::new("nana", trio.folder().join("nana"));
    let join = |server| ["cluster", "join", &member, "--token", &open, "--server", server];
    refused(&nana.tasuki(&join("kiki")).unwrap(), &["TSK-1772", "kiki is up", "tasuki server replace"]);
    assert_eq!(service(&trio.servers[0]), Some(before));

    // The fourth is a learner, because four voters tolerate no more failures than three.
    let public = trio.subnet.address(3);
    let at = [format!("public={public}"), format!("interconnect={}", interconnect(public))];
    let add = ["server", "add", "nana", "--at", &at[0], "--at", &at[1], "--domain", "cellar"];
    refused(&trio.servers[0].tasuki(&add[..5]).unwrap(), &["TSK-10", "nana", "interconnect"]);
    let token = token_in(&must(&trio.servers[0], &add));
    refused(&trio.servers[0].tasuki(&add).unwrap(), &["TSK-1009", "tasuki server replace nana"]);
    // No member listens at the first of these addresses.
    let dead_address = format!("{}:1", trio.subnet.address(3));
    must(&nana, &["cluster", "join", &dead_address, &member, "--token", &token, "--server", "nana"]);
    nana.start().unwrap();
    await_true("nana is up", || Ok(state(&trio, "nana") == Some(ServerState::Up))).unwrap();
    assert_eq!(voters(&trio), ["kiki", "lala", "mimi"]);

    // Every member has a registered key: the fourth since its join, the others since the feature level
    // allowed it.
    await_true("four keys", || Ok(known_by_key(&trio) == ["kiki", "lala", "mimi", "nana"])).unwrap();
    succeeded(&ask_with_the_key_of(&trio, &trio.servers[2])).unwrap();

    // A dead voter's vote goes to the learner.
    trio.servers[2].lose_power();
    trio.servers[2].stop().unwrap();
    await_true("nana votes for mimi", || Ok(voters(&trio) == ["kiki", "lala", "nana"])).unwrap();

    // Removal needs confirmation, must come from another server, and needs the server to be down.
    let remove = |name: &str, more: &[&str]| {
        let args = [&["server", "remove", name][..], more].concat();
        trio.servers[0].tasuki(&args).unwrap()
    };
    refused(&remove("mimi", &[]), &["TSK-1660", "--yes"]);
    refused(&remove("kiki", &["--yes"]), &["TSK-1763", "another member"]);
    refused(&remove("lala", &["--yes"]), &["TSK-1733", "shutdown"]);
    refused(&remove("momo", &["--yes"]), &["TSK-1602"]);
    let stdout = succeeded(&remove("mimi", &["--yes"])).unwrap();
    println!("{stdout}");
    assert_eq!(state(&trio, "mimi"), None);
    let shown = must(&trio.servers[0], &["config", "show"]);
    assert!(
        !shown.contains("mimi") && shown.contains("number = 4"),
        "the others keep their numbers:\n{shown}"
    );
    assert_eq!(voters(&trio), ["kiki", "lala", "nana"]);
    assert!(stdout.contains("Erase them there"), "{stdout}");
    refused(&ask_with_the_key_of(&trio, &trio.servers[2]), &["TSK-1126", "server mimi"]);
    // It learns of its removal when it starts.
    trio.servers[2].start().unwrap();
    let mimi = &trio.servers[2];
    await_true("mimi knows", || Ok(mimi.log().contains("TSK-1764"))).unwrap();
    assert!(mimi.log().contains("tasuki server add mimi"), "{}", mimi.log());
    trio.servers[2].stop().unwrap();

    // A machine lost its disk: the error says so, and explains how to rejoin.
    trio.servers[1].stop().unwrap();
    fs::remove_dir_all(trio.servers[1].data().join("registry")).unwrap();
    trio.servers[1].start().unwrap();
    let lala = &trio.servers[1];
    await_true("lala lacks its votes", || Ok(lala.log().contains("TSK-1207"))).unwrap();
    assert!(lala.log().contains("tasuki server replace"), "{}", lala.log());
    trio.servers[1].stop().unwrap();
    await_true("lala is down", || Ok(state(&trio, "lala") == Some(ServerState::Down))).unwrap();
    refused(&trio.servers[0].tasuki(&["server", "replace", "nana"]).unwrap(), &["TSK-1772", "up"]);
    let token = token_in(&must(&trio.servers[0], &["server", "replace", "lala"]));
    fs::rename(trio.servers[1].data(), trio.folder().join("lala.old")).unwrap();
    must(&trio.servers[1], &["cluster", "join", &member, "--token", &token, "--server", "lala"]);
    trio.servers[1].start().unwrap();
    await_true("lala is up", || Ok(state(&trio, "lala") == Some(ServerState::Up))).unwrap();
    await_true("lala votes again", || Ok(voters(&trio) == ["kiki", "lala", "nana"])).unwrap();

    // The same command shuts down a running server cleanly.
    let stdout = must(&trio.servers[0], &["server", "remove", "nana", "--stop", "--yes"]);
    assert!(stdout.contains("nana is no longer a member"), "{stdout}");
    nana.stop().unwrap();
    assert_eq!(state(&trio, "nana"), None);
    let log = trio.servers[0].log();
    // R23: lala's new store does not answer messages meant for its old one at the same address.
    assert!(!log.contains("log reversion") && !log.contains("panicked"), "{log}");
    assert_eq!(service(&trio.servers[0]), Some(before), "the service was left alone throughout:\n{log}");
}

#[test]
fn a_server_comes_back_to_a_cluster_that_has_moved() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("moved", &web(trio.subnet).unwrap());
    trio.found_all(&config).unwrap();
    let before = service(&trio.servers[0]).unwrap();
    trio.servers[2].stop().unwrap();
    await_true("mimi is down", || Ok(state(&trio, "mimi") == Some(ServerState::Down))).unwrap();

    // Change the timing, the port, and the addresses of lala and mimi.
    let (lala, mimi) = (trio.subnet.address(1), trio.subnet.address(2));
    let (lala_now, mimi_now) = (trio.subnet.public(22), trio.subnet.public(23));
    let moved = config
        .replace("detect = \"3s\"", "detect = \"2s\"\nport = 29011\nheartbeat_port = 29013")
        .replace(&format!("\"{lala}\""), &format!("\"{lala_now}\""))
        .replace(&format!("\"{mimi}\""), &format!("\"{mimi_now}\""));
    let file = trio.file("moved.toml", &moved).unwrap();
    must(&trio.servers[0], &["config", "push", &file]);
    let sequence = |server: &Server| {
        let shown = must(server, &["--json", "profile", "show"]);
        serde_json::from_str::<Value>(&shown).unwrap()["profile"]["sequence"].as_u64().unwrap()
    };
    await_true("lala has the new profile", || Ok(sequence(&trio.servers[0]) == sequence(&trio.servers[1])))
        .unwrap();
    let now = sequence(&trio.servers[0]);

    trio.servers[2].start().unwrap();
    trio.await_whole().unwrap();
    let log = trio.servers[2].log();
    let line = log.lines().rfind(|line| line.contains("is the newest")).unwrap();
    println!("{line}");
    assert!(line.contains(&format!("profile {now}, from ")) && line.contains(":29001"), "{line}");
    TcpStream::connect((mimi_now, 29011)).unwrap();
    assert!(TcpStream::connect((mimi, 29001)).is_err(), "mimi is where the profile says, and only there");
    assert_eq!(sequence(&trio.servers[2]), now);
    let verified = must(&trio.servers[2], &["profile", "verify"]);
    assert_eq!(verified.matches("valid").count(), 2, "{verified}");
    let shown = must(&trio.servers[2], &["profile", "show"]);
    for part in ["29011", "detect 2000 ms", "interconnect", &mimi_now.to_string()] {
        assert!(shown.contains(part), "{part}:\n{shown}");
    }
    assert_eq!(service(&trio.servers[0]), Some(before), "a port that changes stops no service");

    // A tampered profile is rejected, and repaired from the other copy.
    trio.servers[2].stop().unwrap();
    let file = trio.servers[2].data().join("profile.json");
    let changed = fs::read_to_string(&file).unwrap().replace("29011", "29012");
    fs::write(&file, changed).unwrap();
    let verified = must(&trio.servers[2], &["profile", "verify"]);
    assert!(verified.contains("does not match"), "{verified}");
    trio.servers[2].start().unwrap();
    trio.await_whole().unwrap();
    assert!(trio.servers[2].log().contains("TSK-1771"));
    let verified = must(&trio.servers[2], &["profile", "verify"]);
    assert_eq!(verified.matches("valid").count(), 2, "{verified}");
}

#[test]
fn a_damaged_local_registry_stops_the_start_and_names_the_way_back() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("local", &web(trio.subnet).unwrap());
    trio.found(&config).unwrap();
    let list = must(&trio.servers[0], &["registry", "local", "list"]);
    let dir = trio.servers[0].data().join("local/kiki").display().to_string();
    let form = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        fields.len() == 4
            && fields[0] == "kiki"
            && fields[1].len() == 10
            && fields[2].len() == 8
            && fields[3].starts_with(&format!("{dir}/backup_"))
            && fields[3].ends_with(".olr")
    };
    assert!(list.lines().count() == 1 && list.lines().all(form), "made at install: {list}");
    let list = must(&trio.servers[0], &["registry", "local", "backup"]);
    assert!(
        list.lines().count() == 2 && list.lines().all(form) && list.lines().is_sorted_by(|a, b| a > b),
        "{list}"
    );
    let newest = list.split_whitespace().nth(3).unwrap().to_owned();
    for (verb, participle) in [("add", "added"), ("delete", "deleted"), ("multiplex", "multiplexed")] {
        refused(
            &trio.servers[0].tasuki(&["registry", "local", verb]).unwrap(),
            &["TSK-1766", participle, "exactly one"],
        );
    }
    refused(&trio.servers[0].tasuki(&["registry", "local", "restore", &newest]).unwrap(), &["TSK-1767"]);
    assert!(must(&trio.servers[0], &["registry", "local", "check"]).contains("whole"));
    assert!(must(&trio.servers[0], &["registry", "local", "dump"]).contains("CHECK_INTERVAL"));

    trio.servers[0].stop().unwrap();
    let path = trio.servers[0].data().join("local/kiki.olr");
    let mut bytes = fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&path, bytes).unwrap();
    let restore = format!("tasuki registry local restore {newest}");
    refused(&trio.servers[0].tasuki(&["registry", "local", "check"]).unwrap(), &["TSK-1765", &restore]);
    trio.servers[0].start().unwrap();
    let kiki = &trio.servers[0];
    await_true("the start is refused", || Ok(kiki.log().contains("TSK-1765"))).unwrap();
    assert!(kiki.log().contains(&restore), "{}", kiki.log());
    assert!(trio.calls.status(kiki.data()).is_err());
    trio.servers[0].stop().unwrap();
    must(&trio.servers[0], &["registry", "local", "restore", &newest]);
    trio.servers[0].start().unwrap();
    trio.token("lala").unwrap();
    let verified = must(&trio.servers[0], &["profile", "verify"]);
    assert_eq!(verified.matches("valid").count(), 2, "an old copy was brought up to date: {verified}");
}
