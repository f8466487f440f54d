//! The monitor commands, against the real gRPC server and a fake registry.

use tasuki_core::registry::state::MonitorState;

use crate::support::{
    FakeNode, app,
    engine::{engine, found},
    program::{run, served, willing},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_monitor_is_suspended_and_resumed_and_its_recovery_is_tried() {
    let mut registry = engine().at_newest_level();
    for server in ["kiki", "lala"] {
        found(&mut registry, "ping", server, MonitorState::Normal, "");
    }
    found(&mut registry, "app-watch", "kiki", MonitorState::Normal, "");
    found(&mut registry, "app-watch", "lala", MonitorState::Unused, "");
    let (data, _stop) = served(app(FakeNode::new(registry, true), willing())).await;
    let run = |arguments: &'static [&'static str]| run(data.path(), arguments);

    let suspended = run(&["monitor", "suspend", "app-watch", "--for", "2h", "--because", "a debugger"]).await;
    assert!(suspended.code == Some(0) && suspended.out.contains("is suspended"), "{suspended:?}");
    let status = run(&["monitor", "status", "app-watch"]).await;
    assert!(status.out.contains("suspended until 20") && !status.out.contains("ping"), "{status:?}");
    let explained = run(&["explain", "web"]).await;
    assert!(explained.out.contains("monitor app-watch is suspended until 20"), "{explained:?}");
    let history = run(&["history", "app-watch"]).await;
    assert!(history.out.contains("a debugger"), "{history:?}");
    let cluster = run(&["cluster", "status", "--json"]).await;
    let cluster: serde_json::Value = serde_json::from_str(&cluster.out).unwrap();
    assert_eq!(cluster["monitors"][0]["suspended"], true, "{cluster}");

    let refused = run(&["monitor", "fail", "app-watch", "--yes"]).await;
    assert!(refused.code == Some(4) && refused.err.contains("TSK-1635"), "{refused:?}");
    let resumed = run(&["monitor", "resume", "app-watch"]).await;
    assert!(resumed.code == Some(0) && resumed.out.contains("is resumed"), "{resumed:?}");
    let again = run(&["monitor", "resume", "app-watch"]).await;
    assert!(again.code == Some(4) && again.err.contains("TSK-1636"), "{again:?}");

    // There is no terminal for a prompt, so nothing happens.
    let unsaid = run(&["monitor", "fail", "app-watch"]).await;
    assert!(unsaid.code == Some(2) && unsaid.err.contains("TSK-1660"), "{unsaid:?}");
    assert!(unsaid.err.contains("a failure on kiki, and app may be restarted"), "{unsaid:?}");
    let failed = run(&["monitor", "fail", "app-watch", "--yes"]).await;
    assert!(failed.code == Some(0), "{failed:?}");
    let history = run(&["history", "app-watch"]).await;
    assert!(history.out.contains("app-watch does on kiki as if"), "{history:?}");

    let where_then = run(&["monitor", "fail", "ping", "--yes"]).await;
    assert!(where_then.code == Some(2) && where_then.err.contains("kiki and lala"), "{where_then:?}");
    let nowhere = run(&["monitor", "fail", "app-watch", "--on", "lala", "--yes"]).await;
    assert!(nowhere.code == Some(4) && nowhere.err.contains("TSK-1637"), "{nowhere:?}");
    let unknown = run(&["monitor", "suspend", "app-wach"]).await;
    assert!(unknown.code == Some(3) && unknown.err.contains("TSK-1615"), "{unknown:?}");
}
