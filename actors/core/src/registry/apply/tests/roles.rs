//! Tests of the attributes that agents share.

use super::*;
use crate::config::{TypedConfig, Value};

fn note(name: &str, server: Option<&str>, value: Option<&str>, until_reboot: bool) -> Command {
    let (server, value) = (server.map(Into::into), value.map(str::to_owned));
    Command::Note { name: name.into(), server, value, until_reboot }
}

#[test]
fn a_note_is_kept_until_it_is_taken_back_or_its_server_boots() {
    let mut play = Play::all_up();
    assert!(matches!(play.refused(note("data", None, Some("x"), false)), Refusal::NotYet { .. }));
    play.read_all_words();
    play.ok(note("master-db", Some("kiki"), Some("100"), true));
    play.ok(note("master-db", Some("lala"), Some("-INFINITY"), true));
    play.ok(note("data", Some("kiki"), Some("latest"), false));
    play.ok(note("data", None, Some("kiki"), false));
    let score = |play: &Play, server: &str| play.state.promotion_score("db", &server.into());
    assert_eq!((score(&play, "kiki"), score(&play, "lala")), (Some(100), Some(-1_000_000)));
    assert!(matches!(play.refused(note("data", Some("nobody"), Some("x"), false)), Refusal::NoSuchServer(_)));

    let before = play.revision_of(&Key::Note("data".into()));
    play.start("kiki", 2, "boot-2");
    assert_eq!((score(&play, "kiki"), score(&play, "lala")), (None, Some(-1_000_000)));
    assert_eq!(play.revision_of(&Key::Note("data".into())), before, "it stays, and so does its revision");
    assert_eq!(play.state.notes["data"].value.cluster.as_deref(), Some("kiki"));

    play.ok(note("master-db", Some("lala"), None, true));
    assert!(!play.state.notes.contains_key("master-db"), "nothing is left of it");
}

#[test]
fn a_role_is_moved_only_where_it_can_be_taken() {
    let typed = |name: &str, key: &str, value: Value| {
        let values = BTreeMap::from([(key.to_owned(), value)]);
        ResourceConfig::of(ResourceKind::Typed(TypedConfig {
            name: name.into(),
            values,
            per_server: BTreeMap::new(),
        }))
    };
    let mut play = Play::all_up();
    play.read_all_words();
    play.configure(|config| {
        let resource = typed("ocf:heartbeat:redis", "promotable", Value::Boolean(true));
        let db = ResourceDefinition { resource, ..definition(Cardinality::Uniform) };
        config.resources.insert("db".into(), db);
        let promoted = typed("promoted", "of", Value::String("db".into()));
        config.groups.get_mut(&web()).unwrap().resources.insert("main".into(), promoted);
    });
    play.assign("web", "kiki", 1);
    let to_lala = || Command::MoveGroup { group: web(), to: Some("lala".into()), force: true };
    assert!(matches!(play.refused(to_lala()), Refusal::NotFit { .. }));
    play.ok(note("master-db", Some("lala"), Some("5"), true));
    assert!(matches!(play.refused(to_lala()), Refusal::NotFit { .. }), "no instance runs there");
    play.assign("db#2", "lala", 1);
    let online = ResourceReport { state: ResourceState::Online, detail: String::new(), since: WallTime(1) };
    let report = GroupReport {
        epoch: Epoch(1),
        server: "lala".into(),
        state: GroupState::Online,
        resources: BTreeMap::from([("db".into(), online)]),
        failed: None,
    };
    play.ok(Command::Report { group: "db#2".into(), report });
    play.ok(to_lala());
}
