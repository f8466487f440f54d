//! Servers rehearse their starts: a missing program shows before a failover needs it, and stops nothing.

use std::{fs, os::unix::fs::PermissionsExt as _};

use tasuki_tests::{
    hosts::{GROUP, await_some},
    process::{Trio, succeeded},
};

/// It fails to start while a file `broken` is beside it, which no rehearsal can know.
const SERVICE: &str =
    "#!/bin/sh\n[ ! -e \"$(dirname \"$0\")/broken\" ] || ! rm \"$(dirname \"$0\")/broken\"\n";

#[test]
fn a_missing_program_and_a_failed_start_are_reported_and_keep_planned_moves_away() {
    let mut trio = Trio::new().unwrap();
    let program = trio.file("service", SERVICE).unwrap();
    let set_mode = |mode| fs::set_permissions(&program, fs::Permissions::from_mode(mode)).unwrap();
    set_mode(0o755);
    let resource = format!(
        "[[group.resource]]\nname = \"app\"\ntype = \"exec\"\nstart = \"{program}\"\nonly_configures = true\nstop = \"/bin/true\"\n\
         on_start_failure = {{ retries = 0, failovers = 2, final = \"none\" }}\n"
    );
    trio.found_all(&trio.subnet.config("ours", &resource)).unwrap();
    let run = |args: &[&str]| trio.servers[0].tasuki(args).unwrap();
    let printed = |args: &[&str]| {
        let output = run(args);
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let await_check = |wanted: &str| {
        await_some(wanted, || Ok(Some(printed(&["check"])).filter(|line| line.contains(wanted)))).unwrap()
    };
    let group = || {
        let status: serde_json::Value = serde_json::from_slice(&run(&["--json", "status"]).stdout).unwrap();
        let mut groups = status["groups"].as_array().unwrap().iter();
        groups.find(|group| group["name"] == GROUP).unwrap().clone()
    };
    await_check("OK: ");
    await_some("the feature level", || Ok(run(&["check", "--now"]).status.success().then_some(()))).unwrap();
    let before = group();
    let other = if before["server"] == "lala" { "mimi" } else { "lala" };

    set_mode(0o644);
    let check = run(&["check", "--now"]);
    let warning = format!(
        "TSK-1990: {other} is not ready for {GROUP}: resource app: {program} is not executable (mode 0644); chmod +x"
    );
    assert!(
        check.status.code() == Some(1) && String::from_utf8_lossy(&check.stdout).contains(&warning),
        "{check:?}"
    );
    let status = printed(&["status"]);
    assert!(status.contains(&format!("server? no: no other server could take {GROUP}")), "{status}");
    for args in [&["explain", GROUP][..], &["plan", "--matrix"], &["group", "move", GROUP, "--to", other]] {
        let text = printed(args);
        assert!(text.contains(&format!("is not ready for {GROUP}: resource app: ")), "{args:?}: {text}");
    }
    let json: serde_json::Value = serde_json::from_slice(&run(&["--json", "status"]).stdout).unwrap();
    assert_eq!(json["rehearsals"][0]["subject"], "resource/app", "{json}");
    assert_eq!((&group()["epoch"], &group()["state"]), (&before["epoch"], &before["state"]));
    set_mode(0o755);
    succeeded(&run(&["check", "--now"])).unwrap();

    trio.file("broken", "").unwrap();
    run(&["group", "move", GROUP, "--to", other]);
    await_check(&format!("{other} is not ready for {GROUP}: resource app: its last start there failed"));
    await_some("the failover", || Ok((group()["state"] == "online").then_some(()))).unwrap();
    assert!(printed(&["group", "move", GROUP, "--to", other]).contains("TSK-1662"));
    succeeded(&run(&["group", "reset", GROUP])).unwrap();
    succeeded(&run(&["group", "move", GROUP, "--to", other])).unwrap();
    await_check("OK: ");
}

#[test]
fn a_known_failure_outlasts_a_timeout_and_a_suspension() {
    let mut trio = Trio::new().unwrap();
    let script = "#!/bin/sh\ncd \"$(dirname \"$0\")\"\n[ ! -e hangs ] || exec sleep 60\n[ ! -e expired ]\n";
    let ready = trio.file("ready", script).unwrap();
    fs::set_permissions(&ready, fs::Permissions::from_mode(0o755)).unwrap();
    let resource = |more: &str| {
        format!(
            "[[group.resource]]\nname = \"app\"\ntype = \"exec\"\nstart = \"/bin/true\"\nonly_configures = true\n\
             stop = \"/bin/true\"\n{more}\n"
        )
    };
    trio.found_all(&trio.subnet.config("ours", &resource(""))).unwrap();
    let run = |args: &[&str]| trio.servers[0].tasuki(args).unwrap();
    await_some("the feature level", || Ok(run(&["check", "--now"]).status.success().then_some(()))).unwrap();
    let config = trio.subnet.config("ours", &resource(&format!("ready = \"{ready}\"")));
    succeeded(&run(&["config", "push", &trio.file("ready.toml", &config).unwrap()])).unwrap();
    let failures = || {
        run(&["check", "--now"]);
        let status: serde_json::Value = serde_json::from_slice(&run(&["--json", "status"]).stdout).unwrap();
        status["rehearsals"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|finding| finding["failed"] == true)
            .count()
    };

    let expired = trio.file("expired", "").unwrap();
    assert_eq!(failures(), 3);
    let hangs = trio.file("hangs", "").unwrap();
    assert_eq!(failures(), 3);
    succeeded(&run(&["cluster", "suspend"])).unwrap();
    fs::remove_file(hangs).unwrap();
    fs::remove_file(expired).unwrap();
    assert_eq!(failures(), 3);
    succeeded(&run(&["cluster", "resume"])).unwrap();
    assert_eq!(failures(), 0);
}
