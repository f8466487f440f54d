//! An isolated server reports its own state accurately, and marks its view of the others as stale.

use serde_json::Value;
use tasuki_tests::{
    hosts::{GROUP, await_true},
    process::{Trio, web},
};

/// No quorum.
const UNREACHABLE: Option<i32> = Some(5);

#[test]
fn an_isolated_server_does_not_show_stopped_resources_as_online() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("alone", &web(trio.subnet).unwrap());
    trio.found_all(&config).unwrap();
    let ask = |args: &[&str]| trio.servers[0].tasuki(args).unwrap();
    assert!(ask(&["group", "status"]).status.success());

    for server in &trio.servers[1..] {
        server.lose_power();
    }
    await_true("word that the group has stopped", || {
        let output = ask(&["--json", "group", "status", GROUP]);
        let group: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let group = group.as_array().map_or(&group, |all| &all[0]);
        Ok(output.status.code() == UNREACHABLE && group["state"] == "offline")
    })
    .unwrap();
    for args in [
        &["group", "status"][..],
        &["resource", "status"],
        &["server", "list"],
        &["history"],
        &["registry", "list"],
        &["registry", "get", "cluster/settings"],
        &["plan", "--server-down", "lala"],
        &["cluster", "status"],
    ] {
        let output = ask(args);
        let (out, error) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert_eq!(output.status.code(), UNREACHABLE, "{args:?}: {error}");
        assert!(!out.is_empty(), "{args:?} shows nothing: {error}");
        assert!(
            format!("{out}{error}").contains("No quorum: this is the last state"),
            "{args:?}: {out}{error}"
        );
    }
    // Changes are refused without a quorum.
    assert!(ask(&["group", "start", GROUP, "--no-wait"]).stdout.is_empty());
}
