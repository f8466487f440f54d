//! Maintenance and restarts, against the real gRPC server and a fake registry.

use tasuki_core::registry::{Author, Command};

use crate::support::{
    FakeNode, Registry, app,
    engine::engine,
    program::{Done, run, served, willing},
};

#[track_caller]
fn assert_refused(done: &Done, code: &str) {
    assert!(done.code == Some(4) && done.err.contains(code), "{done:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maintenance_is_begun_shown_and_ended() {
    let (data, _stop) =
        served(app(FakeNode::new(Registry::running().at_newest_level(), true), willing())).await;
    let run = |arguments: &'static [&'static str]| run(data.path(), arguments);

    let begun = run(&["group", "maintenance", "web", "--for", "2h", "--because", "a new schema"]).await;
    assert!(begun.code == Some(0) && begun.out.contains("web is in maintenance until 20"), "{begun:?}");
    let status = run(&["cluster", "status"]).await;
    assert!(status.out.contains("in maintenance until 20"), "{status:?}");
    let status = run(&["group", "status", "web", "--json"]).await.json();
    assert!(status["maintenance"] == true && status["maintenance_until"].is_number(), "{status}");
    let explained = run(&["explain", "web"]).await;
    assert!(
        explained.out.contains("is not checked") && explained.out.contains("a new schema"),
        "{explained:?}"
    );

    assert_refused(&run(&["group", "move", "web"]).await, "TSK-1530");
    assert_refused(&run(&["group", "restart", "web"]).await, "TSK-1530");
    assert_refused(&run(&["resource", "restart", "app"]).await, "TSK-1530");
    let standby = run(&["server", "standby", "kiki"]).await;
    assert!(standby.err.contains("web stays on kiki: it is in maintenance"), "{standby:?}");

    let both = run(&["group", "maintenance", "web", "--end", "--for", "1h"]).await;
    assert_eq!(both.code, Some(2), "{both:?}");
    let ended = run(&["group", "maintenance", "web", "--end"]).await;
    assert!(ended.code == Some(0) && ended.out.contains("has ended"), "{ended:?}");
    assert_refused(&run(&["group", "maintenance", "web", "--end"]).await, "TSK-1531");
    assert_eq!(run(&["group", "maintenance", "wep"]).await.code, Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn check_warns_of_a_standby_or_maintenance_without_an_end() {
    let (data, _stop) =
        served(app(FakeNode::new(Registry::running().at_newest_level(), true), willing())).await;
    let run = |arguments: &'static [&'static str]| run(data.path(), arguments);
    run(&["group", "maintenance", "web"]).await;
    run(&["server", "standby", "kiki"]).await;
    let check = run(&["check"]).await;
    assert!(check.code == Some(1) && check.out.contains("kiki is on standby without an end"), "{check:?}");
    assert!(check.out.contains("web is in maintenance without an end"), "{check:?}");
    run(&["group", "maintenance", "web", "--for", "1h"]).await;
    run(&["server", "standby", "kiki", "--for", "1h"]).await;
    let check = run(&["check"]).await;
    assert!(!check.out.contains("without an end"), "{check:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_and_instances_restart_on_their_servers() {
    let (data, _stop) = served(app(FakeNode::new(engine().at_newest_level(), true), willing())).await;
    let run = |arguments: &'static [&'static str]| run(data.path(), arguments);
    let restarted = run(&["group", "restart", "web", "--because", "a leak", "--json"]).await.json();
    assert!(restarted["server"] == "kiki" && restarted["epoch"] == 2, "{restarted}");
    assert!(restarted["reason"].as_str().unwrap().ends_with("restarted it: a leak"), "{restarted}");

    let one = run(&["resource", "restart", "db", "--on", "lala"]).await;
    assert_eq!(one.code, Some(0), "{one:?}");
    let all = run(&["resource", "restart", "agent", "--no-wait", "--json"]).await.json();
    assert_eq!(all.as_array().unwrap().len(), 2, "the instance of mimi does not run: {all}");
    assert_eq!(run(&["group", "status", "db#1", "--json"]).await.json()["epoch"], 1);
    assert_eq!(run(&["group", "status", "db#2", "--json"]).await.json()["epoch"], 2);

    assert_refused(&run(&["resource", "restart", "app", "--on", "lala"]).await, "TSK-1707");
    run(&["group", "stop", "web"]).await;
    assert_refused(&run(&["resource", "restart", "app"]).await, "TSK-1606");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_restart_of_a_member_is_awaited_although_its_group_is_online() {
    // This fake owner never restarts it.
    let (data, _stop) =
        served(app(FakeNode::new(Registry::running().at_newest_level(), false), willing())).await;
    let run = |arguments: &'static [&'static str]| run(data.path(), arguments);
    let late = run(&["resource", "restart", "app", "--timeout", "1s"]).await;
    assert!(late.err.contains("TSK-1623"), "{late:?}");
    let status = run(&["group", "status", "web"]).await;
    assert!(status.out.contains("restarting app"), "{status:?}");
    assert_refused(&run(&["resource", "restart", "app"]).await, "TSK-1607");
}

#[test]
fn the_maintenance_of_a_removed_group_is_not_inherited() {
    let mut registry = Registry::founded().at_newest_level();
    let with = crate::support::config();
    let mut without = with.clone();
    without.groups.clear();
    for command in [
        Command::BeginMaintenance { group: "web".into(), until: None },
        Command::SetConfig { config: without },
        Command::SetConfig { config: with },
    ] {
        registry.must(Author::Operator("root".into()), None, command);
    }
    assert!(!registry.0.in_maintenance(&"web".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_renamed_and_keeps_its_server_and_epoch() {
    let (data, _stop) =
        served(app(FakeNode::new(Registry::running().at_newest_level(), true), willing())).await;
    let run = |arguments: &'static [&'static str]| run(data.path(), arguments);
    let renamed = run(&["group", "rename", "web", "site"]).await;
    assert!(renamed.code == Some(0) && renamed.out.contains("web is now called site"), "{renamed:?}");
    let status = run(&["group", "status", "site", "--json"]).await.json();
    assert!(status["server"] == "kiki" && status["epoch"] == 1, "{status}");
    let shown = run(&["config", "show"]).await;
    assert!(shown.out.contains("name = \"site\""), "{shown:?}");

    assert_eq!(run(&["group", "rename", "web", "shop"]).await.code, Some(3));
    assert_refused(&run(&["group", "rename", "site", "site"]).await, "TSK-1533");
    let invalid = run(&["group", "rename", "site", "a/b"]).await;
    assert_eq!(invalid.code, Some(1), "{invalid:?}");
    let back = run(&["group", "rename", "site", "web", "--json"]).await.json();
    assert!(back["revision"].is_number(), "{back}");
}
