//! An isolated server reports its own state accurately, and marks its view of the others as stale.

use nix::sys::signal::{Signal, kill};
use serde_json::Value;
use tasuki_tests::{
    hosts::{GROUP, await_true},
    process::{Trio, web},
    turn,
};

/// No quorum.
const UNREACHABLE: Option<i32> = Some(5);

#[test]
fn an_isolated_server_does_not_show_stopped_resources_as_online() {
    let _turn = turn::beside();
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("alone", &web(trio.subnet).unwrap());
    trio.found_all(&config).unwrap();
    let ask = |words: &[&str]| trio.servers[0].tasuki(words).unwrap();
    assert!(ask(&["group", "status"]).status.success());

    for server in &trio.servers[1..] {
        let node = server.node();
        for pid in server.guard().into_iter().chain(node) {
            kill(pid, Signal::SIGKILL).unwrap();
        }
    }
    await_true("word that the group has stopped", || {
        let said = ask(&["--json", "group", "status", GROUP]);
        let group: Value = serde_json::from_slice(&said.stdout).unwrap_or_default();
        let group = group.as_array().map_or(&group, |all| &all[0]);
        Ok(said.status.code() == UNREACHABLE && group["state"] == "offline")
    })
    .unwrap();
    for words in [
        &["group", "status"][..],
        &["resource", "status"],
        &["server", "list"],
        &["history"],
        &["registry", "list"],
        &["registry", "get", "cluster/settings"],
        &["plan", "--server-down", "lala"],
        &["cluster", "status"],
    ] {
        let said = ask(words);
        let (out, error) = (String::from_utf8_lossy(&said.stdout), String::from_utf8_lossy(&said.stderr));
        assert_eq!(said.status.code(), UNREACHABLE, "{words:?}: {error}");
        assert!(!out.is_empty(), "{words:?} shows nothing: {error}");
        assert!(
            format!("{out}{error}").contains("No quorum: this is the last state"),
            "{words:?}: {out}{error}"
        );
    }
    // Changes are refused without a quorum.
    assert!(ask(&["group", "start", GROUP, "--no-wait"]).stdout.is_empty());
}
