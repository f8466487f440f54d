//! Tests of the attributes that agents share.

use super::*;
use crate::config::{TypedConfig, Value};

fn note(name: &str, server: Option<&str>, value: Option<&str>, until_reboot: bool) -> Command {
    let (server, value) = (server.map(Into::into), value.map(str::to_owned));
    Command::Note { name: name.into(), server, value, until_reboot }
}

#[test]
fn a_note_is_kept_until_it_is_taken_back_or_its_server_boots() {
    let mut fixture = Fixture::all_up();
    assert!(matches!(fixture.refused(note("data", None, Some("x"), false)), Refusal::NotYet { .. }));
    fixture.raise_to_newest_level();
    fixture.ok(note("master-db", Some("kiki"), Some("100"), true));
    fixture.ok(note("master-db", Some("lala"), Some("-INFINITY"), true));
    fixture.ok(note("data", Some("kiki"), Some("latest"), false));
    fixture.ok(note("data", None, Some("kiki"), false));
    let score = |fixture: &Fixture, server: &str| fixture.state.promotion_score("db", &server.into());
    assert_eq!((score(&fixture, "kiki"), score(&fixture, "lala")), (Some(100), Some(-1_000_000)));
    assert!(matches!(
        fixture.refused(note("data", Some("nobody"), Some("x"), false)),
        Refusal::NoSuchServer(_)
    ));

    let before = fixture.revision_of(&Key::Note("data".into()));
    fixture.start("kiki", 2, "boot-2");
    assert_eq!((score(&fixture, "kiki"), score(&fixture, "lala")), (None, Some(-1_000_000)));
    assert_eq!(fixture.revision_of(&Key::Note("data".into())), before, "it stays, and so does its revision");
    assert_eq!(fixture.state.notes["data"].value.cluster.as_deref(), Some("kiki"));

    fixture.ok(note("master-db", Some("lala"), None, true));
    assert!(!fixture.state.notes.contains_key("master-db"), "nothing is left of it");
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
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    fixture.configure(|config| {
        let resource = typed("ocf:heartbeat:redis", "promotable", Value::Boolean(true));
        let db = ResourceDefinition { resource, ..definition(Cardinality::Uniform) };
        config.resources.insert("db".into(), db);
        let promoted = typed("promoted", "of", Value::String("db".into()));
        config.groups.get_mut(&web()).unwrap().resources.insert("main".into(), promoted);
    });
    fixture.assign("web", "kiki", 1);
    let to_lala = || Command::MoveGroup { group: web(), to: Some("lala".into()), force: true };
    assert!(matches!(fixture.refused(to_lala()), Refusal::NotFit { .. }));
    fixture.ok(note("master-db", Some("lala"), Some("5"), true));
    assert!(matches!(fixture.refused(to_lala()), Refusal::NotFit { .. }), "no instance runs there");
    fixture.assign("db#2", "lala", 1);
    let online = ResourceReport { state: ResourceState::Online, detail: String::new(), since: WallTime(1) };
    let report = GroupReport {
        epoch: Epoch(1),
        server: "lala".into(),
        state: GroupState::Online,
        resources: BTreeMap::from([("db".into(), online)]),
        failed: None,
    };
    fixture.ok(Command::Report { group: "db#2".into(), report });
    fixture.ok(to_lala());
}
