//! Tests of OCF notifications, with a database instance on every server.

#![allow(clippy::unwrap_used)]

use super::*;
use crate::{
    config::{
        Automatic, Cardinality, ClusterConfig, PlacementPolicy, ResourceConfig, ResourceDefinition,
        ResourceKind, Startup, TypedConfig, Value,
    },
    leaving::tests::{Story, config},
    registry::{
        Command,
        level::{KNOWN, SupportedVersion},
        state::{GroupReport, GroupState, ResourceReport, StartEvent},
    },
    time::WallTime,
};

const SERVERS: [&str; 3] = ["kiki", "lala", "momo"];

fn typed(name: &str, key: &str, value: Value) -> ResourceConfig {
    let values = [(key.to_owned(), value)].into();
    ResourceConfig::of(ResourceKind::Typed(TypedConfig {
        name: name.into(),
        values,
        per_server: BTreeMap::new(),
    }))
}

fn report(story: &mut Story, group: &str, resource: &str, server: &str, state: ResourceState) {
    let of = ResourceReport { state, detail: String::new(), since: WallTime(1) };
    let report = GroupReport {
        epoch: Epoch(1),
        server: server.into(),
        state: GroupState::Online,
        resources: [(resource.into(), of)].into(),
        failed: None,
    };
    story.server(server, Command::Report { group: group.into(), report });
}

fn promoter() -> ResourceConfig {
    typed("promoted", "of", Value::String("db".into()))
}

/// `db` is up on all servers and not promoted; `web`, owned by kiki, promotes it.
fn story() -> Story {
    configured(|config| {
        config.groups.get_mut(&"web".into()).unwrap().resources.insert("main".into(), promoter());
    })
}

/// `db` is up on all servers and not promoted.
fn configured(promote: impl FnOnce(&mut ClusterConfig)) -> Story {
    let mut story = Story::begin();
    for server in SERVERS {
        let incarnation = story.0.presence(&server.into()).unwrap().incarnation;
        story.server(
            server,
            Command::Announce { server: server.into(), incarnation, speaks: SupportedVersion::here("1") },
        );
    }
    story.leader(Command::RaiseLevel { level: KNOWN });
    let mut config = config();
    config.resources.insert(
        "db".into(),
        ResourceDefinition {
            rules: Default::default(),
            type_name: "ocf:heartbeat:redis".into(),
            resource: typed("ocf:heartbeat:redis", "promotable", Value::Boolean(true)),
            attributes: BTreeMap::new(),
            cardinality: Cardinality::Uniform,
            placement: PlacementPolicy::Balanced,
            hosting_members: Vec::new(),
            server_pools: Vec::new(),
            load: 1,
            auto_start: Startup::Always,
            enabled: true,
            failover: Automatic::Auto,
            failback: Automatic::Manual,
            start: Vec::new(),
            stop: Vec::new(),
        },
    );
    promote(&mut config);
    story.operator(Command::SetConfig { config });
    for (number, server) in (1..).zip(SERVERS) {
        let group = format!("db#{number}");
        let assign = Command::Assign {
            group: group.as_str().into(),
            server: server.into(),
            epoch: Epoch(1),
            event: StartEvent::Start,
        };
        story.leader(assign);
        report(&mut story, &group, "db", server, ResourceState::Online);
    }
    story
}

fn drain_notices(heard: &mut NotificationState, story: &Story, server: &str) -> Vec<String> {
    let mut all = Vec::new();
    while let Some(notice) = heard.next(&story.0, "db", &server.into()) {
        heard.heard(&notice);
        all.push(match notice {
            Notice::Before(change) => format!("before {change}"),
            Notice::After(change) => format!("after {change}"),
            Notice::Over(change) => format!("over {change}"),
        });
        assert!(all.len() < 10, "it never ends: {all:?}");
    }
    all
}

fn note(story: &mut Story, server: &str, heard: &NotificationState) {
    let (name, server_name) = (heard_name("db"), Some(server.into()));
    story.server(
        server,
        Command::Note { name, server: server_name, value: heard.noted(), until_reboot: true },
    );
}

#[test]
fn all_instances_are_notified_before_and_after_a_promotion() {
    let mut story = story();
    let mut heard = SERVERS.map(|_| NotificationState::default());
    for (server, heard) in SERVERS.iter().zip(&mut heard) {
        assert_eq!(drain_notices(heard, &story, server), [""; 0]);
    }
    report(&mut story, "web", "main", "kiki", ResourceState::OnlinePending);
    let change = story.0.role_changes("db").pop_first().unwrap();
    assert_eq!(change.to_string(), "promote kiki 1");
    for (server, heard) in SERVERS.iter().zip(&mut heard) {
        assert!(!story.0.all_have_heard("db", &change), "{server} has not");
        assert_eq!(drain_notices(heard, &story, server), ["before promote kiki 1"]);
        note(&mut story, server, heard);
    }
    assert!(story.0.all_have_heard("db", &change));
    report(&mut story, "web", "main", "kiki", ResourceState::Online);
    assert_eq!(drain_notices(&mut heard[1], &story, "lala"), ["after promote kiki 1"]);
    assert_eq!(heard[1].noted(), None);
    assert_eq!(
        drain_notices(&mut NotificationState::default(), &story, "lala"),
        ["after promote kiki 1"],
        "one that was not up"
    );

    report(&mut story, "web", "main", "kiki", ResourceState::OfflinePending);
    assert_eq!(drain_notices(&mut heard[1], &story, "lala"), ["before demote kiki 1"]);
    report(&mut story, "web", "main", "kiki", ResourceState::Offline);
    assert_eq!(drain_notices(&mut heard[1], &story, "lala"), ["after demote kiki 1"]);
}

#[test]
fn a_starting_or_stopping_instance_is_neither_notified_nor_awaited() {
    let mut story = story();
    report(&mut story, "db#1", "db", "kiki", ResourceState::OfflinePending);
    report(&mut story, "db#2", "db", "lala", ResourceState::OfflinePending);
    let change = story.0.role_changes("db").pop_first().unwrap();
    assert_eq!(change.to_string(), "stop kiki 1");
    let mut heard = NotificationState::default();
    assert_eq!(drain_notices(&mut NotificationState::default(), &story, "kiki"), ["before stop lala 1"]);
    assert_eq!(drain_notices(&mut heard, &story, "momo"), ["before stop kiki 1", "before stop lala 1"]);
    note(&mut story, "momo", &heard);
    assert!(story.0.all_have_heard("db", &change), "lala stops as well");
    report(&mut story, "db#1", "db", "kiki", ResourceState::Offline);
    report(&mut story, "db#2", "db", "lala", ResourceState::Online);
    assert_eq!(drain_notices(&mut heard, &story, "momo"), ["after stop kiki 1", "over stop lala 1"]);
}

#[test]
fn the_lists_are_those_of_the_agents_contract() {
    let mut story = story();
    report(&mut story, "web", "main", "kiki", ResourceState::OfflinePending);
    report(&mut story, "db#3", "db", "momo", ResourceState::Offline);
    let change = RoleChange { operation: Operation::Demote, server: "kiki".into(), epoch: Epoch(1) };
    let variables = story.0.told_of_change("db", &change, false, None);
    for (name, value) in [
        ("type", "pre"),
        ("operation", "demote"),
        ("demote_uname", "kiki"),
        ("demote_resource", "db:0"),
        ("promote_uname", " "),
        ("start_resource", " "),
        ("active_uname", "kiki lala"),
        ("active_resource", "db:0 db:1"),
        ("inactive_uname", "momo"),
        ("master_uname", "kiki"),
        ("promoted_resource", "db:0"),
        ("slave_uname", "lala"),
    ] {
        assert_eq!(variables[&format!("OCF_RESKEY_CRM_meta_notify_{name}")], value, "{name}");
    }
    let after = story.0.told_of_change("db", &change, true, None);
    assert_eq!(after["OCF_RESKEY_CRM_meta_notify_master_uname"], " ");
}

#[test]
fn each_instance_may_be_promoted() {
    let mut story = configured(|config| {
        let writes = ResourceDefinition {
            type_name: "promoted".into(),
            resource: promoter(),
            ..config.resources[&"db".into()].clone()
        };
        config.resources.insert("writes".into(), writes);
    });
    for (number, server) in (1..).zip(&SERVERS[..2]) {
        let group = format!("writes#{number}");
        let note = Command::Note {
            name: "master-db".into(),
            server: Some((*server).into()),
            value: Some("100".into()),
            until_reboot: true,
        };
        story.server(server, note);
        story.leader(Command::Assign {
            group: group.as_str().into(),
            server: (*server).into(),
            epoch: Epoch(1),
            event: StartEvent::Start,
        });
        let changes = |story: &Story| story.0.changes_role("db", &(*server).into());
        assert!(!changes(&story));
        report(&mut story, &group, "writes", server, ResourceState::OnlinePending);
        assert!(changes(&story), "its check would find what its agent starts anew");
        report(&mut story, &group, "writes", server, ResourceState::Online);
        assert!(!changes(&story));
        assert_eq!(story.0.other_primary("db", &"momo".into()), None, "there may be several primaries");
    }
    let variables = story.0.told_of_roles(&promoter().kind, &"writes".into(), &"kiki".into());
    for (name, value) in
        [("notify_promoted_uname", "kiki lala"), ("notify_slave_uname", "momo"), ("promoted_max", "3")]
    {
        assert_eq!(variables[&format!("OCF_RESKEY_CRM_meta_{name}")], value, "{name}");
    }
}

/// The value of one of the OCF notification lists.
fn listed(variables: &BTreeMap<String, String>, name: &str) -> String {
    variables[&format!("OCF_RESKEY_CRM_meta_notify_{name}")].clone()
}

#[test]
fn a_role_move_is_notified_as_one_change_of_both_servers() {
    let mut story = story();
    let mut heard = NotificationState::default();
    report(&mut story, "web", "main", "kiki", ResourceState::Online);
    assert_eq!(drain_notices(&mut heard, &story, "lala"), ["after promote kiki 1"]);
    report(&mut story, "web", "main", "kiki", ResourceState::OfflinePending);
    assert_eq!(drain_notices(&mut heard, &story, "lala"), ["before demote kiki 1"]);
    report(&mut story, "web", "main", "kiki", ResourceState::Offline);
    assert_eq!(drain_notices(&mut heard, &story, "lala"), ["after demote kiki 1"]);
    assert_eq!(heard.hands_over(&"lala".into()), Some(&"kiki".into()));

    let promotion =
        |server: &str| RoleChange { operation: Operation::Promote, server: server.into(), epoch: Epoch(2) };
    let variables = story.0.told_of_change("db", &promotion("lala"), false, heard.hands_over(&"lala".into()));
    let lists = ["demote_uname", "promote_uname", "master_uname", "slave_uname", "stop_uname"];
    assert_eq!(lists.map(|name| listed(&variables, name)), ["kiki", "lala", "kiki", "lala momo", " "]);
    let again = story.0.told_of_change("db", &promotion("kiki"), false, heard.hands_over(&"kiki".into()));
    assert_eq!(lists.map(|name| listed(&again, name)), ["kiki", "kiki", "kiki", "lala momo", " "]);

    // A lost instance hands nothing over, and a starting one is not waited for.
    report(&mut story, "db#1", "db", "kiki", ResourceState::Offline);
    report(&mut story, "db#3", "db", "momo", ResourceState::OnlinePending);
    let lost = story.0.told_of_change("db", &promotion("lala"), false, heard.hands_over(&"lala".into()));
    assert_eq!(lists.map(|name| listed(&lost, name)), [" ", "lala", " ", "lala", " "]);
    assert_eq!((listed(&lost, "active_uname"), listed(&lost, "start_uname")), ("lala".into(), " ".into()));
    heard.heard(&Notice::After(promotion("lala")));
    assert_eq!(heard.hands_over(&"lala".into()), None);
}

#[test]
fn a_promotion_that_was_refused_hands_nothing_over_and_is_not_refused_for_ever() {
    let change = |operation, server: &str| RoleChange { operation, server: server.into(), epoch: Epoch(1) };
    let refuses = |heard: &mut NotificationState, server| {
        heard.heard(&Notice::Over(change(Operation::Promote, server)));
        heard.heard(&Notice::After(change(Operation::Demote, server)));
    };
    let from = |heard: &NotificationState| {
        SERVERS.map(|to| heard.hands_over(&to.into()).map_or("-", ServerName::as_str)).join(" ")
    };
    let mut heard = NotificationState::default();
    refuses(&mut heard, "momo");
    assert_eq!(from(&heard), "- - -", "nobody has had the role");
    heard.heard(&Notice::After(change(Operation::Promote, "kiki")));
    heard.heard(&Notice::After(change(Operation::Demote, "kiki")));
    assert_eq!(from(&heard), "kiki kiki kiki");
    refuses(&mut heard, "lala");
    assert_eq!(from(&heard), "kiki - kiki");
}

#[test]
fn the_old_primary_hands_nothing_over_after_its_successor_was_lost_during_the_promotion() {
    let change = |operation, server: &str| RoleChange { operation, server: server.into(), epoch: Epoch(1) };
    let mut heard = NotificationState::default();
    heard.heard(&Notice::After(change(Operation::Promote, "kiki")));
    heard.heard(&Notice::After(change(Operation::Demote, "kiki")));
    heard.heard(&Notice::Before(change(Operation::Promote, "lala")));
    heard.heard(&Notice::Over(change(Operation::Promote, "lala")));
    for to in SERVERS {
        assert_eq!(heard.hands_over(&to.into()), None, "the agents must compare their data before {to}");
    }
    heard.heard(&Notice::After(change(Operation::Promote, "momo")));
    heard.heard(&Notice::After(change(Operation::Demote, "momo")));
    assert_eq!(heard.hands_over(&"kiki".into()), Some(&"momo".into()), "the next switchover");
}

#[test]
fn a_promotion_that_the_agent_missed_ends_the_switchover_and_is_notified_again() {
    let change = |operation, server: &str| RoleChange { operation, server: server.into(), epoch: Epoch(1) };
    let mut heard = NotificationState::default();
    heard.heard(&Notice::After(change(Operation::Promote, "lala")));
    heard.heard(&Notice::After(change(Operation::Demote, "lala")));
    heard.heard(&Notice::Before(change(Operation::Promote, "kiki")));
    assert!(heard.missed(&change(Operation::Promote, "kiki")));
    assert_eq!(heard.hands_over(&"lala".into()), None, "lala lacks what kiki has accepted");

    let mut story = story();
    report(&mut story, "web", "main", "kiki", ResourceState::Online);
    assert_eq!(drain_notices(&mut heard, &story, "momo"), ["after promote kiki 1"]);
}

#[test]
fn another_primary_is_known_only_while_its_role_is_online() {
    let mut story = story();
    let others = |story: &Story| SERVERS.map(|server| story.0.other_primary("db", &server.into()));
    for state in [ResourceState::OnlinePending, ResourceState::OfflinePending, ResourceState::Offline] {
        report(&mut story, "web", "main", "kiki", state);
        assert_eq!(others(&story), [None, None, None], "{state:?}");
    }
    report(&mut story, "web", "main", "kiki", ResourceState::Online);
    let kiki = Some(("kiki".into(), Epoch(1)));
    assert_eq!(others(&story), [None, kiki.clone(), kiki]);
}

#[test]
fn a_recovery_is_notified_as_operations_on_the_failed_instance() {
    let mut story = story();
    report(&mut story, "web", "main", "kiki", ResourceState::Online);
    let lists = |story: &Story, server: &str| {
        let has_role = story.0.has_role("db", &server.into());
        let variables = story.0.told_of_recovery("db", &server.into(), has_role);
        let names =
            ["operation", "demote_uname", "stop_uname", "start_uname", "promote_uname", "master_uname"];
        names.map(|name| listed(&variables, name)).join(",")
    };
    assert_eq!(lists(&story, "kiki"), "demote,kiki,kiki,kiki,kiki,kiki");
    assert_eq!(lists(&story, "lala"), "stop, ,lala,lala, ,kiki");
    // A demoted instance must not write again, nor may one that returns after another took the role.
    for state in [ResourceState::OfflinePending, ResourceState::Offline] {
        report(&mut story, "web", "main", "kiki", state);
        assert_eq!(lists(&story, "kiki"), "stop, ,kiki,kiki, , ");
    }
    report(&mut story, "db#1", "db", "kiki", ResourceState::OnlinePending);
    let variables = story.0.told_of_recovery("db", &"kiki".into(), false);
    assert_eq!(
        (listed(&variables, "slave_uname"), listed(&variables, "type")),
        ("kiki lala momo".into(), "pre".into())
    );
}
