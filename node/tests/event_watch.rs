//! Which changes a watch of one object shows.

use futures::{FutureExt as _, StreamExt as _};
use tasuki_app::{Caller, Role};
use tasuki_core::registry::{Author, Command, state::MonitorState};
use tasuki_identity::create_cluster;

use crate::support::{
    FakeNode, app_of,
    engine::{engine, found},
};

#[tokio::test]
async fn a_watch_of_an_object_shows_its_changes_and_no_others() {
    let mut registry = engine().at_newest_level();
    let before = registry.0.revision;
    let root = || Author::Operator("root".into());
    found(&mut registry, "app-watch", "kiki", MonitorState::Error, "exit code 1");
    registry.must(root(), None, Command::StopGroup { group: "web".into(), force: true });
    let standby = Command::ServerStandby { server: "lala".into(), until: None, force: false };
    registry.must(root(), None, standby);
    let data = tempfile::tempdir().unwrap();
    let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[]).unwrap();
    let node = FakeNode::new(registry, true);
    let app = app_of(node.clone(), identity);
    let viewer = Caller { name: "aoi".into(), role: Role::Viewer };

    let (check, stop, standby) =
        ("monitor app-watch is Error on kiki", "stop web", "server lala is on standby");
    let watches: [(&str, &[&str]); 11] = [
        ("", &[check, stop, standby]),
        ("group/web", &[stop]),
        ("group", &[stop]),
        ("groups/web", &[stop]),
        ("group/we", &[]),
        ("resource/web/app", &[stop]),
        ("server/lala", &[standby]),
        ("server/kiki", &[]),
        ("monitor/app-watch", &[check]),
        ("monitor/app-watch/kiki", &[check]),
        ("monitor/app-watch/lala", &[]),
    ];
    for (object, expected) in watches {
        for from in [None, Some(before)] {
            let mut events = Box::pin(app.event_watch(&viewer, object.to_owned(), from).unwrap());
            node.emit_changes(before);
            // Everything is queued already, so a stream that is not ready has no more.
            let next = || tokio::task::unconstrained(events.next()).now_or_never().flatten();
            let texts: Vec<String> = std::iter::from_fn(next).map(|event| event.text).collect();
            let is_expected = texts.iter().zip(expected).all(|(text, start)| text.starts_with(start));
            assert!(is_expected && texts.len() == expected.len(), "{object} from {from:?}: {texts:?}");
        }
    }
}
