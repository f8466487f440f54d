//! Tests of the attributes that agents share.

use super::*;
use crate::config::{Automatic, Cardinality, ResourceDefinition, TypedConfig, Value};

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

/// A cluster with the PostgreSQL resource `pg`.
pub(super) fn with_database() -> Fixture {
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    fixture.configure(|config| {
        let typed =
            TypedConfig { name: "postgresql".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
        let definition = ResourceDefinition {
            type_name: typed.name.clone(),
            resource: ResourceConfig::of(ResourceKind::Typed(typed)),
            attributes: BTreeMap::new(),
            cardinality: Cardinality::Uniform,
            placement: Default::default(),
            hosting_members: Vec::new(),
            server_pools: Vec::new(),
            rules: Default::default(),
            load: 1,
            auto_start: Default::default(),
            enabled: true,
            failover: Automatic::Auto,
            failback: Automatic::Auto,
            start: Vec::new(),
            stop: Vec::new(),
        };
        config.resources.insert("pg".into(), definition);
    });
    fixture
}

#[test]
fn a_database_keeps_its_newest_record_and_its_positions_stay_out_of_the_history() {
    let mut fixture = with_database();
    let record = |order: &str, standbys: &str, lsn: &str| {
        let value =
            format!("primary=kiki standbys={standbys} term=1 origin=kiki-1 timeline=2 position=2:0/{lsn}");
        note(&format!("pg-sync:{order}"), None, Some(&value), false)
    };
    let health = |obstacle: &str, lsn: &str| {
        let value = format!("term=1 obstacle={obstacle} checkpoint=0 flushed=0/{lsn} replayed= slots=");
        note("pg-health", None, Some(&value), false)
    };
    let alerts =
        |fixture: &Fixture| fixture.state.alerts.lasting.iter().map(|it| it.kind.clone()).collect::<Vec<_>>();
    fixture.ok(record("1:9", "", "10"));
    fixture.ok(health("standby", "10"));
    assert_eq!(alerts(&fixture), ["commits-wait"], "a database that has just been added may lack a standby");
    let score = |fixture: &Fixture| fixture.state.promotion_score("pg", &"lala".into());
    fixture.ok(note("master-pg", Some("lala"), Some("1"), true));
    assert_eq!(score(&fixture), Some(1), "a forced promotion needs no record");
    fixture.ok(note("master-pg", Some("lala"), Some("100"), true));
    assert_eq!(score(&fixture), Some(-1), "the record overrides an outdated score");
    fixture.ok(record("2:3", "lala", "10"));
    assert_eq!(score(&fixture), Some(100));
    fixture.ok(health("none", "10"));
    fixture.ok(record("1:10", "", "10"));
    assert_eq!(fixture.state.records("pg").map(|record| record.order()).collect::<Vec<_>>(), [(2, 3)]);
    assert_eq!(alerts(&fixture), [""; 0], "a late write changes nothing");

    let last = fixture.state.history.back().cloned();
    fixture.ok(record("2:3", "lala", "20"));
    fixture.ok(health("none", "20"));
    assert_eq!(fixture.state.database("pg").and_then(|it| it.record.position).map(|it| it.lsn.0), Some(0x20));
    assert_eq!(fixture.state.history.back().cloned(), last);
}

#[test]
fn a_lost_slot_is_an_alert_until_its_loss_is_accepted() {
    let mut fixture = with_database();
    let active = |fixture: &Fixture| fixture.state.alerts.lasting.iter().any(|it| it.kind == "slot-lost");
    fixture.ok(note("pg-sync:1:1", None, Some("primary=kiki standbys=lala term=1 origin=kiki-1"), false));
    for (value, is_active) in
        [(Some("on=kiki@1"), false), (Some("lost"), true), (Some("on=kiki@1 lost"), true), (None, false)]
    {
        fixture.ok(note("pg-slot:cdc", None, value, false));
        assert_eq!(active(&fixture), is_active, "{value:?}");
    }
}

#[test]
fn r54_a_backup_marks_the_records_of_its_databases() {
    let mut fixture = with_database();
    fixture.ok(note("pg-sync:1:1", None, Some("primary=kiki standbys=lala term=1 origin=kiki-1"), false));
    let is_marked = |state: &State| state.database("pg").unwrap().record.is_from_backup;
    assert!(!is_marked(&fixture.state));
    assert!(is_marked(&fixture.state.clone().long_after(fixture.state.last_raft_id)));
}

#[test]
fn r55_a_forced_recovery_notes_which_terms_of_a_database_it_may_have_missed() {
    use crate::registry::forced_recovery::{Survivor, force_recovery};
    let mut fixture = with_database();
    fixture.ok(note("pg-sync:1:1", None, Some("primary=kiki standbys=lala term=1 origin=kiki-1"), false));
    let survivor = Survivor {
        server: "lala".into(),
        lineage: Lineage::new("history-2"),
        author: Author::Operator("mei".into()),
        at: WallTime(500),
        disks: BTreeMap::new(),
        by_word: std::collections::BTreeSet::new(),
    };
    let state = force_recovery(&fixture.state, &survivor).unwrap().state;
    let record = state.database("pg").unwrap().record.encode();
    assert!(record.ends_with(&format!(" forgotten=1:{}", state.retired_epoch.0)), "{record}");
}
