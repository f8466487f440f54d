//! Requests to the replicas of a PostgreSQL database, against the real gRPC server and a fake registry.

use std::sync::Arc;

use tasuki_app::{AppError, Caller, Node as _, Role};
use tasuki_core::{
    config::{Cardinality, ResourceConfig, ResourceDefinition, ResourceKind, TypedConfig, Value},
    internal::replica_tasks::{Attribute as _, Task, Work},
    registry::{Author, Command, Refusal},
};

use crate::{
    cli_impact::edited,
    support::{
        FakeNode, app,
        engine::definition,
        program::{run, served, willing},
    },
};

/// `pg` has an instance on every server, and `web` has promoted the one on kiki.
fn node() -> Arc<FakeNode> {
    let typed = |name: &str, key: &str, value| {
        let (name, values) = (name.into(), [(key.to_owned(), value)].into());
        ResourceConfig::of(ResourceKind::Typed(TypedConfig { name, values, per_server: Default::default() }))
    };
    let registry = edited(|config| {
        let resource = typed("ocf:tasuki:postgresql", "promotable", Value::Boolean(true));
        let pg = ResourceDefinition { resource, ..definition("ocf:tasuki:postgresql", Cardinality::Uniform) };
        config.resources.insert("pg".into(), pg);
        let role = typed("promoted", "of", Value::String("pg".into()));
        config.groups.get_mut(&"web".into()).unwrap().resources.insert("main".into(), role);
    });
    FakeNode::new(registry, true)
}

fn request_to_lala(node: &FakeNode) -> Option<String> {
    Some(node.watch().borrow().notes.get("pg-request")?.value.servers.get(&"lala".into())?.value.clone())
}

fn overtake(node: &FakeNode, command: Command) {
    *node.overtaking.lock().unwrap() = Some((Author::Operator("mei".into()), command));
}

fn has_moved_on<T>(answer: &Result<T, AppError>) -> bool {
    matches!(answer, Err(AppError::Refused(Refusal::MovedOn { .. })))
}

#[tokio::test]
async fn r12_a_rebuild_is_refused_if_its_primary_has_stopped_meanwhile() {
    let (node, by) = (node(), Caller { name: "root".into(), role: Role::Operator });
    overtake(&node, Command::StopGroup { group: "web".into(), force: true });
    let answer = app(node.clone(), willing()).postgresql_rebuild(&by, "pg".into(), "lala".into()).await;
    assert!(has_moved_on(&answer), "{answer:?}");
    assert_eq!(request_to_lala(&node), None);
}

#[tokio::test]
async fn r12_a_promotion_is_refused_for_a_new_primary_but_not_for_an_unrelated_change() {
    let (node, by) = (node(), Caller { name: "root".into(), role: Role::Operator });
    let app = app(node.clone(), willing());
    let stop = || app.group_stop(&by, "web".into(), true, String::new());
    let promote = || app.postgresql_promote(&by, "pg".into(), "lala".into(), true);
    stop().await.unwrap();
    overtake(&node, Command::StartGroup { group: "web".into(), on: None });
    let answer = promote().await;
    assert!(has_moved_on(&answer), "{answer:?}");
    assert_eq!(request_to_lala(&node), None);

    stop().await.unwrap();
    overtake(&node, Command::Note { name: "n".into(), server: None, value: None, until_reboot: false });
    promote().await.unwrap();
    assert_eq!(request_to_lala(&node).as_deref(), Some("promote"));
}

#[tokio::test]
async fn only_an_administrator_gives_the_tasks_of_an_upgrade() {
    let app = app(node(), willing());
    let give = async |role, work| {
        let (by, task) = (Caller { name: "mei".into(), role }, Task { id: 1, term: None, work });
        app.agent_note(&by, Task::name("pg"), Some("lala".into()), Some(task.encode()), true).await
    };
    let upgrade = Work::CheckUpgrade { bindir: "/new".into() };
    assert!(give(Role::Operator, upgrade.clone()).await.is_err());
    give(Role::Admin, upgrade).await.unwrap();
    give(Role::Operator, Work::Discard).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_shows_the_nodes_refusals_and_its_primary() {
    let node = node();
    let (data, _stop) = served(app(node.clone(), willing())).await;
    let typed = async |line: &str| run(data.path(), &line.split(' ').collect::<Vec<_>>()).await;
    for (line, refusal) in [
        ("postgresql rebuild web --server lala", "there is no PostgreSQL resource named web; `tasuki"),
        ("postgresql rebuild pg --server kiki", "kiki is the primary; move its group first"),
        ("postgresql rebuild pg --server nana", "pg has no instance on nana"),
        ("postgresql promote pg --server lala", "`tasuki postgresql status pg`, and add --accept-loss"),
        (
            "postgresql promote pg --server lala --accept-loss",
            "kiki is the primary of pg; stop its group first",
        ),
    ] {
        let done = typed(line).await;
        assert!(done.code == Some(2) && done.err.contains(refusal), "{line}: {done:?}");
    }
    let done = typed("postgresql rebuild pg --server lala").await;
    assert!(
        done.code == Some(0) && done.out.starts_with("lala will copy the database from kiki"),
        "{done:?}"
    );
    assert_eq!(request_to_lala(&node).as_deref(), Some("rebuild"));
}
