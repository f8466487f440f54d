//! `critical = false` and `check_retries`, with real programs and the real commands.

use std::{fs, os::unix::fs::PermissionsExt as _};

use serde_json::Value;
use tasuki_tests::{
    hosts::{GROUP, await_some},
    process::{Trio, succeeded},
};

/// Called with a verb and a member's name. The start fails while the file `NAME.broken` exists. Each line in `NAME.faults`
/// fails one check.
const SERVICE: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
case $1 in
start) echo >>"$2.starts"; [ ! -e "$2.broken" ] && touch "$2.runs";;
stop) rm -f "$2.runs";;
check) [ -e "$2.runs" ] || exit 1; [ -s "$2.faults" ] || exit 0; sed -i 1d "$2.faults"; exit 5;;
esac
"#;

#[test]
fn a_non_critical_member_fails_and_stops_alone_and_failed_checks_are_retried() {
    let mut trio = Trio::new().unwrap();
    let program = trio.file("service", SERVICE).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let member = |name: &str, keys: &str| {
        format!(
            "[[group.resource]]\nname = \"{name}\"\ntype = \"exec\"\nonly_configures = true\non_stray = \"ignore\"\n\
             start = \"{program} start {name}\"\nstop = \"{program} stop {name}\"\n{keys}\n"
        )
    };
    let members =
        member("db", &format!("check = \"{program} check db\"\ncheck_interval = \"1s\"\ncheck_retries = 2"))
            + &member("report", "critical = false\ndepends_on = [\"db\"]")
            + &member("mailer", "critical = false\ndepends_on = [\"report\"]");
    trio.found_all(&trio.subnet.config("ours", &members)).unwrap();
    let run = |args: &[&str]| trio.servers[0].tasuki(args).unwrap();
    let expect = |args: &[&str], code: i32, wanted: &str| {
        let output = run(args);
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && text.contains(wanted), "{args:?}: {output:?}");
    };
    let json =
        |args: &[&str]| serde_json::from_slice::<Value>(&run(&[&["--json"], args].concat()).stdout).unwrap();
    let group = || json(&["group", "status", GROUP]);
    let await_ok = || await_some("OK", || Ok(run(&["check"]).status.success().then_some(()))).unwrap();
    let read = |file: &str| fs::read_to_string(program.replace("/service", &format!("/{file}"))).ok();
    let starts_of_db = || read("db.starts").unwrap().len();
    await_ok();
    let before = group();
    let other = if before["server"] == "lala" { "mimi" } else { "lala" };

    // It is stopped alone.
    expect(&["resource", "stop", "report"], 4, "TSK-1716");
    succeeded(&run(&["resource", "stop", "report", "--force"])).unwrap();
    assert_eq!(
        ["db.runs", "report.runs", "mailer.runs"].map(|file| read(file).is_some()),
        [true, false, false]
    );
    expect(&["resource", "start", "mailer"], 4, "TSK-1716");
    expect(&["resource", "stop", "db"], 4, "TSK-1703");
    expect(&["check"], 1, "the non-critical member");
    expect(&["explain", GROUP], 0, "report stays stopped");
    expect(&["plan", "--server-down", before["server"].as_str().unwrap()], 0, "report stays stopped");

    // It fails alone, and opens no incident.
    let broken = trio.file("report.broken", "").unwrap();
    expect(&["resource", "start", "report"], 1, "resource report does not start");
    assert_eq!(
        (&group()["epoch"], &group()["state"], starts_of_db()),
        (&before["epoch"], &before["state"], 1)
    );
    assert!(!String::from_utf8_lossy(&run(&["incident", "list"]).stdout).contains("report"));

    // Its failed start does not keep the group from a server.
    succeeded(&run(&["group", "move", GROUP, "--to", other])).unwrap();
    succeeded(&run(&["group", "move", GROUP, "--to", before["server"].as_str().unwrap()])).unwrap();
    fs::remove_file(broken).unwrap();
    succeeded(&run(&["group", "reset", GROUP])).unwrap();
    await_ok();

    // Two failed checks in a row are tolerated, and three are not.
    let starts = starts_of_db();
    let detail = || group()["resources"][0]["detail"].as_str().unwrap().to_owned();
    trio.file("db.faults", "\n\n").unwrap();
    await_some("the failed checks", || Ok(read("db.faults").filter(String::is_empty))).unwrap();
    await_some("a pass", || Ok(Some(detail()).filter(String::is_empty))).unwrap();
    assert_eq!(starts_of_db(), starts);
    trio.file("db.faults", "\n\n\n").unwrap();
    await_some("the restart", || Ok((starts_of_db() > starts).then_some(()))).unwrap();
}
