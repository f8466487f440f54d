//! Alerts as operators see them, and events from a revision on.

use std::{collections::BTreeSet, time::Duration};

use futures::StreamExt as _;
use tasuki_app::{App, Caller, Node, Role, alerts::AlertFilter};
use tasuki_core::{
    ids::{Incarnation, Revision},
    reason::Reason,
    registry::{
        Author, Command,
        alerts::{Alert, Severity},
        state::{HISTORY_LIMIT, MonitorState, StartEvent},
    },
};
use tasuki_identity::create_cluster;

use crate::support::{
    AT, FakeNode, Registry, app_of,
    engine::{engine, found},
    program::{run, served},
};

fn viewer() -> Caller {
    Caller { name: "aoi".into(), role: Role::Viewer }
}

/// Lala is lost.
fn registry() -> Registry {
    let mut registry = Registry::running().at_newest_level();
    let lost = Command::ServerGone { server: "lala".into(), incarnation: Incarnation(1) };
    let why = Reason::LeaseRanOut { silent: Duration::from_secs(1) };
    registry.must(Author::Leader("kiki".into()), Some(why), lost);
    registry
}

fn app(node: std::sync::Arc<FakeNode>) -> (App, tempfile::TempDir) {
    let data = tempfile::tempdir().unwrap();
    let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[]).unwrap();
    (app_of(node, identity), data)
}

/// The displayed texts of the alerts of one kind.
fn displayed(registry: &Registry, kind: &str) -> Vec<String> {
    let alerts = registry.0.alerts.kept.iter().filter(|alert| alert.kind == kind);
    alerts.map(|alert| registry.0.events().of_alert(alert).english()).collect()
}

#[test]
fn monitor_alerts_are_reworded_for_display() {
    let mut registry = engine().at_newest_level();
    for state in [MonitorState::Error, MonitorState::Normal, MonitorState::Error, MonitorState::Unused] {
        found(&mut registry, "app-watch", "kiki", state, "exit code 1");
    }
    let failed = "monitor app-watch failed on kiki: exit code 1";
    assert_eq!(
        displayed(&registry, "monitor-error"),
        [
            failed,
            "monitor app-watch recovered on kiki",
            failed,
            "monitor app-watch is no longer active on kiki"
        ]
    );
}

#[test]
fn failover_and_fencing_alerts_are_reworded_for_display() {
    let mut registry = Registry::running().at_newest_level();
    let (incarnation, tried) = (Incarnation(1), vec![("ipmi".into(), Some("timed out".to_owned()))]);
    let epoch = registry.0.groups[&"web".into()].ownership.value.epoch.next();
    for command in [
        Command::RequestFence { server: "kiki".into(), incarnation, because: String::new() },
        Command::FenceTried { server: "kiki".into(), incarnation, tried, failed: true },
        Command::FenceLifted { server: "kiki".into() },
        Command::ServerGone { server: "kiki".into(), incarnation },
    ] {
        registry.must(Author::Leader("lala".into()), None, command);
    }
    let assign =
        Command::Assign { group: "web".into(), server: "lala".into(), epoch, event: StartEvent::Failover };
    registry.must(Author::Leader("lala".into()), Some(Reason::ServerGone { server: "kiki".into() }), assign);
    assert_eq!(
        displayed(&registry, "fence-failed"),
        ["kiki could not be fenced, so its groups cannot fail over: timed out", "kiki is unfenced"]
    );
    assert_eq!(displayed(&registry, "group-failover"), ["web fails over to lala: kiki was lost"]);
}

#[tokio::test]
async fn alerts_are_found_by_text_and_acknowledged() {
    let (app, _data) = app(FakeNode::new(registry(), true));
    let list = |filter| app.alert_list(&viewer(), Some(filter), None).unwrap();
    let texts = |alerts: &[Alert]| alerts.iter().map(|alert| alert.text.clone()).collect::<Vec<_>>();
    let all = list(AlertFilter::default());
    assert_eq!(texts(&all), ["lala is lost: no lease request for 1000 ms"]);
    let filter = AlertFilter::default;
    for (filter, count) in [
        (AlertFilter { about: "lala".into(), ..filter() }, 1),
        (AlertFilter { about: "server/lala".into(), ..filter() }, 1),
        (AlertFilter { about: "lal".into(), ..filter() }, 0),
        (AlertFilter { text: "tsk-1901".into(), ..filter() }, 1),
        (AlertFilter { text: "disk".into(), ..filter() }, 0),
        (AlertFilter { level: Some(Severity::Error), since: Some(AT), until: Some(AT), ..filter() }, 1),
        (AlertFilter { since: Some(tasuki_core::time::WallTime(AT.0 + 1)), ..filter() }, 0),
    ] {
        assert_eq!(list(filter.clone()).len(), count, "{filter:?}");
    }
    let mei = Caller { name: "mei".into(), role: Role::Operator };
    assert!(app.alert_seen(&viewer(), BTreeSet::from([1])).await.is_err());
    assert_eq!(app.alert_seen(&mei, BTreeSet::from([1, 7])).await.unwrap_err().code(), "TSK-1909");
    app.alert_seen(&mei, BTreeSet::from([1])).await.unwrap();
    assert!(list(AlertFilter { unseen: true, ..filter() }).is_empty());
    assert_eq!(list(filter())[0].seen.as_ref().unwrap().by, "mei");
    assert_eq!(app.alert_test(&mei).await.unwrap_err().code(), "TSK-1910");
}

#[tokio::test]
async fn events_resume_from_a_revision_without_a_gap_or_report_one() {
    let node = FakeNode::new(registry(), true);
    let (app, _data) = app(node.clone());
    let last = node.watch().borrow().revision;
    let from = Some(Revision(last.0 - 2));
    let mut events = Box::pin(app.event_watch(&viewer(), String::new(), from).unwrap());
    for revision in [last.0 - 1, last.0] {
        assert_eq!(events.next().await.unwrap().revision, Some(Revision(revision)));
    }
    node.emit("group-online", "group/web", "web is online");
    assert_eq!(events.next().await.unwrap().kind, "group-online");
    let mei = Caller { name: "mei".into(), role: Role::Operator };
    app.alert_seen(&mei, BTreeSet::from([1])).await.unwrap();
    assert_eq!(events.next().await.unwrap().revision, Some(last.next()));

    let mut registry = registry();
    for number in 0..HISTORY_LIMIT {
        let name = format!("note-{number}");
        let note = Command::Note { name, server: None, value: Some("1".into()), until_reboot: false };
        registry.must(Author::Operator("test".into()), None, note);
    }
    let (app, _data) = self::app(FakeNode::new(registry, true));
    let mut events = Box::pin(app.event_watch(&viewer(), String::new(), Some(Revision(1))).unwrap());
    let gap = events.next().await.unwrap();
    assert!(gap.kind == "events-lost" && gap.text.contains("are no longer kept"), "{gap:?}");
    assert!(events.next().await.unwrap().revision > Some(Revision(2)));
}

#[tokio::test]
async fn a_pipe_gets_the_words_of_the_screen_and_the_stored_ones_and_json_stays() {
    let (app, _identity) = app(FakeNode::new(registry(), true));
    let (data, _stop) = served(app).await;
    let history = run(data.path(), &["history", "-n", "1"]).await.out;
    for part in
        ["server lala was lost", "no lease request for 1000 ms", "server lala (incarnation 1) is gone"]
    {
        assert!(history.contains(part), "{history}");
    }
    let json = run(data.path(), &["history", "-n", "1", "--json"]).await.json();
    assert_eq!(json[0]["what"], "server lala (incarnation 1) is gone");
}

#[test]
fn an_alert_is_stored_as_a_kind_with_fields() {
    let state = registry().0;
    let stored = serde_json::to_value(&state).unwrap();
    let reason = serde_json::json!({"kind": "lease_expired", "fields": {"silence": "1000"}});
    let event = serde_json::json!({"kind": "server_is_lost", "fields": {"server": "lala", "reason": reason}});
    assert_eq!(stored["incidents"]["events"]["alerts"]["1"], event);
    assert_eq!(serde_json::from_value::<tasuki_core::registry::State>(stored).unwrap(), state);
}
