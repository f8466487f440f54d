//! Servers that shut down, on request or as a final action, with real processes on loopback.

use std::{fs, path::Path};

use nix::sys::signal::{Signal, kill};
use serde_json::Value;
use tasuki_system::process::stat;
use tasuki_tests::{
    hosts::await_true,
    process::{Server, Trio, succeeded},
};

fn must(server: &Server, args: &[&str]) -> String {
    succeeded(&server.tasuki(args).unwrap()).unwrap_or_else(|error| panic!("{args:?}: {error}"))
}

/// A program that needs three seconds to stop, and records each completed stop.
fn slow(dir: &Path) -> String {
    let (pid, clean) = (dir.join("pid"), dir.join("clean"));
    let (pid, clean) = (pid.display(), clean.display());
    format!(
        "[[group.resource]]\nname = \"slow\"\ntype = \"exec\"\nwait = false\n\
         start = \"sh -c 'echo $$ >{pid}; exec sleep 1000017'\"\n\
         stop = \"sh -c 'sleep 3; kill -0 $(cat {pid}) && echo clean >>{clean}'\"\n"
    )
}

/// A server's state and incarnation, according to another server.
fn kiki(trio: &Trio) -> (String, u64) {
    let servers: Value =
        serde_json::from_str(&must(&trio.servers[1], &["server", "list", "--json"])).unwrap();
    let kiki = servers.as_array().unwrap().iter().find(|server| server["name"] == "kiki").unwrap();
    (kiki["state"].as_str().unwrap().to_owned(), kiki["incarnation"].as_u64().unwrap())
}

fn has_ended(server: &Server) -> bool {
    server.guard().and_then(|guard| stat(guard.as_raw())).is_none_or(|guard| guard.ended)
}

/// As `systemctl stop tasuki`.
fn shut_down(server: &Server) {
    kill(server.guard().unwrap(), Signal::SIGTERM).unwrap();
    await_true("the guard's exit", || Ok(has_ended(server))).unwrap();
}

#[test]
fn shutdowns_wait_for_a_clean_stop_and_who_left_over_a_failure_comes_back() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("leaving", &slow(trio.folder()));
    trio.found_all(&config).unwrap();
    let clean = trio.folder().join("clean");
    let stops = || fs::read_to_string(&clean).unwrap_or_default().lines().count();

    // One server is stopped by its own command, which outlives the node that it talks to.
    let reply = must(&trio.servers[0], &["server", "shutdown", "kiki", "--json"]);
    let reply: Value = serde_json::from_str(&reply).unwrap();
    assert!(reply["stopped"] == true && reply["revision"].as_u64().unwrap() > 0, "{reply}");
    assert_eq!(stops(), 1, "its service was given the time that it needs");
    assert!(has_ended(&trio.servers[0]), "or the next start would be one too many");
    trio.servers[0].start().unwrap();
    trio.await_whole().unwrap();

    // A start fails on kiki, and its final action is to stop the server.
    let picky = "\n[[group]]\nname = \"picky\"\nservers = [\"kiki\", \"lala\", \"mimi\"]\n\
                 [[group.resource]]\nname = \"picky-app\"\ntype = \"exec\"\nwait = false\n\
                 start = \"sh -c 'test $TASUKI_SERVER != kiki && exec sleep 1000018'\"\n\
                 on_start_failure = { retries = 0, failovers = 0, final = \"stop\" }\n";
    let (_, before) = kiki(&trio);
    let file = trio.file("picky.toml", &(config + picky)).unwrap();
    must(&trio.servers[1], &["config", "push", &file]);
    await_true("kiki has left and is back", || {
        let (state, incarnation) = kiki(&trio);
        Ok(state == "up" && incarnation > before)
    })
    .unwrap();
    assert!(!has_ended(&trio.servers[0]), "nobody started it again");
    trio.await_whole().unwrap();

    // A cluster shutdown: no server leaves before the last service has stopped.
    let stopped = stops();
    must(&trio.servers[0], &["cluster", "shutdown", "--yes"]);
    assert_eq!(stops(), stopped + 1);
    await_true("all servers have left", || Ok(trio.servers.iter().all(has_ended))).unwrap();
    let killed = |server: &Server| server.log().contains("the lease expired before it was renewed");
    assert!(!trio.servers.iter().any(killed));
}

#[test]
fn r56_the_service_is_stopped_when_the_idle_servers_shut_down_first_and_no_log_is_alarming() {
    let mut trio = Trio::new().unwrap();
    // The last server has no quorum, so its guard kills the node at lease expiry. On a busy host, and without
    // real-time priority, that can outlast the default budget of 300 ms, which is logged as an error.
    let timing = "[cluster.timing]\nguard_budget = \"5s\"\n";
    let config = trio.subnet.config("ups", &(slow(trio.folder()) + timing));
    trio.found_all(&config).unwrap();
    let clean = trio.folder().join("clean");
    let before: Vec<usize> = trio.servers.iter().map(|server| server.log().len()).collect();

    shut_down(&trio.servers[1]);
    assert!(!clean.exists(), "two of three are a quorum");
    shut_down(&trio.servers[2]);
    assert!(clean.exists(), "{}", trio.servers[0].log());
    shut_down(&trio.servers[0]);
    for (server, before) in trio.servers.iter().zip(before) {
        let log = server.log();
        let alarming = log[before..].lines().find(|line| line.contains("ERROR") || line.contains("panic"));
        // The line comes first, because the summary of a test run shows only the start of a message.
        assert!(alarming.is_none(), "{alarming:?} is in this log:\n{log}");
    }
}
