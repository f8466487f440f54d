//! Tests how the progress of a shutdown is derived from a node's status.

#![allow(clippy::unwrap_used)]

use serde_json::Value;

use super::*;

fn before(who: ShutdownTarget, guard: Option<ProcessId>) -> ShutdownWatch {
    let incarnations = ["kiki", "lala"].map(|name| (ServerName::from(name), Incarnation(3)));
    ShutdownWatch { target: who, incarnations: incarnations.into(), queried_server: "kiki".into(), guard }
}

fn server(name: &str, state: &str, incarnation: u64, silent: bool) -> Value {
    json!({
        "name": name, "number": 1, "state": state, "because": null, "incarnation": incarnation, "voter": true,
        "leader": false, "silent": silent, "gossip": null, "lease_left_ms": null, "paths": [], "groups": [],
    })
}

/// A status with kiki as given, lala up, and a resource of `web` in this state on a server.
fn seen(mode: &str, kiki: Value, web: Option<(&str, &str)>) -> ClusterStatus {
    let resource = |state| json!({"name": "db", "type": "exec", "state": state, "detail": "", "since": null});
    let group = web.map(|(server, state)| {
        json!({
            "name": "web", "state": "offline_pending", "target": "online", "server": server, "since": 0,
            "epoch": 1, "home": null, "releasing": true, "next": null, "reason": null,
            "resources": [resource(state)], "monitors": [],
        })
    });
    let survival = json!({"survives": true, "voters": 2, "voters_up": 2, "needed": 2, "stranded": []});
    serde_json::from_value(json!({
        "cluster": "c", "lineage": null, "revision": 9, "mode": mode, "confirmed": true, "seen_from": "kiki",
        "leader": null, "term": 1, "survival": survival, "servers": [kiki, server("lala", "up", 3, false)],
        "groups": group.into_iter().collect::<Vec<_>>(), "monitors": [],
    }))
    .unwrap()
}

fn underway(progress: Progress) -> String {
    let Progress::Underway(_, what) = progress else { panic!("{progress:?}") };
    what
}

#[test]
fn one_server_has_stopped_when_it_is_down_and_silent_or_a_new_one() {
    let kiki = before(ShutdownTarget::Server("kiki".into()), None);
    let progress = |server, web| kiki.progress(&seen("running", server, web));
    let stopping = progress(server("kiki", "leaving", 3, false), Some(("kiki", "offline_pending")));
    assert_eq!(underway(stopping), "kiki is stopping, waiting for web");
    let stuck = progress(server("kiki", "leaving", 3, false), Some(("kiki", "offline_failure")));
    assert_eq!(underway(stuck), "kiki is stopping, waiting for web (its db does not stop)");
    let elsewhere = progress(server("kiki", "down", 3, false), Some(("lala", "online")));
    assert_eq!(underway(elsewhere), "kiki is stopping, waiting for the node to exit");
    assert_eq!(progress(server("kiki", "down", 3, true), None), Progress::Left);
    assert_eq!(
        progress(server("kiki", "up", 4, false), None),
        Progress::Left,
        "somebody has started it again"
    );
}

#[test]
fn a_cluster_stops_as_a_whole_and_can_be_called_back() {
    let all = before(ShutdownTarget::Cluster, None);
    let progress = |mode, kiki, web| all.progress(&seen(mode, kiki, web));
    let stopping = progress("stopping", server("kiki", "up", 3, false), Some(("lala", "offline_pending")));
    assert_eq!(underway(stopping), "the cluster is stopping, waiting for web");
    assert_eq!(progress("running", server("kiki", "up", 3, false), None), Progress::CalledOff);
}

#[test]
fn a_node_that_does_not_answer_has_left_when_its_guard_has_ended() {
    let me = ProcessId::of(i32::try_from(std::process::id()).unwrap()).unwrap();
    let gone = ProcessId { start_time: me.start_time + 1, ..me };
    let long = Duration::from_secs(60);
    let kiki = |guard| before(ShutdownTarget::Server("kiki".into()), guard);
    assert!(!kiki(Some(me)).has_exited(long, false), "it stops what is left");
    assert!(kiki(Some(gone)).has_exited(Duration::ZERO, true));
    // A remote client can query only the node.
    assert!(!kiki(None).has_exited(long, true), "it crashed, or cannot be reached");
    assert!(!kiki(None).has_exited(Duration::ZERO, false) && kiki(None).has_exited(long, false));
    assert!(
        !before(ShutdownTarget::Server("lala".into()), None).has_exited(long, false),
        "another one has ended"
    );
}
