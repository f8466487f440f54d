//! Repeated commands and pushes, as a configuration management tool issues them.

use std::{fs, path::Path, sync::Arc};

use serde_json::{Value, json};
use tasuki_app::{Node, bootstrap::Bootstrap};
use tasuki_core::{
    config::ClusterConfig,
    ids::{Epoch, Lineage, Revision},
    registry::{
        Author, Command,
        state::{GroupState, ResourceState},
    },
};
use tasuki_identity::create_cluster;
use tasuki_net::listen::{bind_tcp, serve_tcp};
use tasuki_rpc::server::routes;
use tokio_util::sync::CancellationToken;

use crate::support::{
    self, FakeNode, Registry, app, app_of,
    engine::engine,
    program::{Done, run, served, willing},
};

struct Cluster {
    node: Arc<FakeNode>,
    data: tempfile::TempDir,
    _stop: CancellationToken,
}

impl Cluster {
    async fn of(registry: Registry) -> Self {
        Self::on(FakeNode::new(registry.at_newest_level(), true)).await
    }

    async fn on(node: Arc<FakeNode>) -> Self {
        let (data, stop) = served(app(node.clone(), willing())).await;
        Self { node, data, _stop: stop }
    }

    fn revision(&self) -> Revision {
        self.node.watch().borrow().revision
    }

    async fn run(&self, line: &str) -> Done {
        typed(self.data.path(), line).await
    }

    async fn push(&self, text: &str, flags: &str) -> Done {
        let file = self.data.path().join("cluster.toml");
        fs::write(&file, text).unwrap();
        self.run(&format!("config push {} {flags}", file.display())).await
    }
}

async fn typed(data: &Path, line: &str) -> Done {
    run(data, &line.split_whitespace().chain(["--json"]).collect::<Vec<_>>()).await
}

#[track_caller]
fn changed(done: &Done) -> bool {
    assert_eq!(done.code, Some(0), "{done:?}");
    done.json()["changed"].as_bool().unwrap_or_else(|| panic!("{done:?}"))
}

#[track_caller]
fn refused(done: &Done, exit: i32, code: &str) {
    assert!(done.code == Some(exit) && done.err.contains(code) && done.out.is_empty(), "{code}: {done:?}");
}

fn edited(change: impl FnOnce(&mut ClusterConfig)) -> String {
    let mut config = support::config();
    change(&mut config);
    tasuki_config::to_toml(&config)
}

fn founded_with(lineage: Lineage, config: ClusterConfig, text: Option<String>) -> Registry {
    let mut registry = Registry::default();
    let initialise = Command::Initialise { lineage, config, founder: "kiki".into(), text };
    registry.must(Author::Operator("root".into()), None, initialise);
    registry.start("kiki", 1);
    registry
}

/// Each line changes something once. Repeated without the flag, it exits with the given status.
async fn repeat(cluster: &Cluster, lines: &[(&str, i32)]) {
    for (line, without_flag) in lines {
        let idempotent = format!("--idempotent {line}");
        assert!(changed(&cluster.run(&idempotent).await), "{line}");
        let before = cluster.revision();
        assert!(!changed(&cluster.run(&idempotent).await), "{line}");
        assert_eq!(cluster.revision(), before, "{line}");
        assert_eq!(cluster.run(line).await.code, Some(*without_flag), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_operation_changes_nothing() {
    let lines = [
        ("group move web --to lala", 4),
        ("group stop web", 4),
        ("group start web --no-wait", 4),
        ("group maintenance web", 0),
        ("group maintenance web --end", 4),
        ("cluster suspend", 4),
        ("cluster resume", 4),
        ("server standby lala --no-wait", 0),
        ("server resume lala", 4),
        ("monitor suspend ping", 0),
        ("monitor resume ping", 4),
    ];
    repeat(&Cluster::of(engine()).await, &lines).await;
    repeat(&Cluster::of(Registry::running()).await, &[("group rename web www", 3)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_operation_on_instances_changes_nothing() {
    let lines = [
        ("resource stop db --on kiki", 4),
        ("resource relocate db --to kiki", 4),
        ("resource stop db", 4),
        ("resource start db --on lala", 4),
    ];
    repeat(&Cluster::of(engine()).await, &lines).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_edit_changes_nothing() {
    let cluster = Cluster::of(Registry::running()).await;
    let additions = [
        ("pool add spare --max 1", 1),
        ("type add job --base exec", 1),
        ("resource add cron --type job --attr start=/bin/true", 1),
        ("resource modify cron --attr comment=nightly", 0),
        ("resource disable cron", 0),
    ];
    repeat(&cluster, &additions).await;
    // A type that is in use is still recognised, and other settings are still a conflict.
    assert!(!changed(&cluster.run("--idempotent type add job --base exec").await));
    refused(&cluster.run("--idempotent pool add spare --max 2").await, 1, "TSK-1650");
    let add_lala = "--idempotent server add lala --at interconnect=127.0.1.2 --at public=127.0.2.";
    assert!(!changed(&cluster.run(&format!("{add_lala}2")).await));
    refused(&cluster.run(&format!("{add_lala}9")).await, 1, "TSK-1650");
    let removals = [
        ("resource delete cron", 3),
        ("type delete job", 3),
        ("pool delete spare", 3),
        ("server remove mimi --yes", 3),
    ];
    repeat(&cluster, &removals).await;
    refused(&cluster.run("--idempotent type delete exec").await, 4, "TSK-1709");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_what_is_true_counts_as_already_so() {
    let cluster = Cluster::of(Registry::running()).await;
    refused(&cluster.run("--idempotent group start web --on lala").await, 4, "TSK-1605");
    refused(&cluster.run("--idempotent group stop nothing").await, 3, "TSK-1603");

    let reporting = |state, resource| {
        let mut registry = Registry::running();
        registry.report("web", "kiki", Epoch(1), state, resource, "");
        Cluster::of(registry)
    };
    let starting = reporting(GroupState::OnlinePending, ResourceState::OnlinePending).await;
    refused(&starting.run("--idempotent group start web --no-wait").await, 4, "TSK-1984");
    refused(&starting.run("--idempotent group start web --timeout 50ms").await, 1, "TSK-1623");
    let failed = reporting(GroupState::Error, ResourceState::OnlineFailure).await;
    refused(&failed.run("--idempotent group move web --to kiki").await, 4, "TSK-1605");
    assert!(changed(&failed.run("--idempotent group start web").await));

    let cut_off = Cluster::on(FakeNode::without_quorum(Registry::running())).await;
    refused(&cut_off.run("--idempotent group start web").await, 5, "TSK-1620");
}

#[tokio::test(flavor = "multi_thread")]
async fn init_is_repeatable_only_for_the_same_server_and_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (data, file) = (dir.path().join("data"), dir.path().join("cluster.toml"));
    let init = |server: &str| format!("cluster init --config {} --server {server}", file.display());
    let again = format!("--idempotent {}", init("kiki"));
    fs::write(&file, edited(|_| ())).unwrap();
    let (first, second) = (typed(&data, &again).await, typed(&data, &again).await);
    assert!(changed(&first) && !changed(&second));
    assert_eq!(first.json()["lineage"], second.json()["lineage"]);
    refused(&typed(&data, &init("kiki")).await, 4, "TSK-1101");
    refused(&typed(&data, &format!("--idempotent {}", init("lala"))).await, 4, "TSK-1101");
    fs::write(&file, edited(|config| config.settings.name = "other".into())).unwrap();
    refused(&typed(&data, &again).await, 4, "TSK-1101");
    fs::write(&file, edited(|_| ()).replace("127.0.", "127.9.")).unwrap();
    refused(&typed(&data, &again).await, 4, "TSK-1101");
    // An interrupted `init` has not created a cluster.
    fs::write(&file, edited(|_| ())).unwrap();
    fs::remove_file(Bootstrap::path(&data)).unwrap();
    refused(&typed(&data, &again).await, 4, "TSK-1101");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_is_repeatable_while_the_server_is_a_member() {
    let dir = tempfile::tempdir().unwrap();
    let found = |name: &str| {
        create_cluster(&dir.path().join(name), "demo", &"kiki".into(), &[[127, 0, 0, 1].into()]).unwrap()
    };
    let (identity, foreign) = (found("kiki"), found("foreign"));
    let registry = founded_with(identity.lineage().clone(), support::config(), None).at_newest_level();
    let app = app_of(FakeNode::new(registry, true), identity.clone());
    let (routes, _) = routes(app.clone(), identity.lineage().clone()).await.unwrap();
    let listeners = bind_tcp(&["127.0.0.1:0".parse().unwrap()]).unwrap();
    let address = listeners[0].local_addr().unwrap();
    let stop = CancellationToken::new();
    tokio::spawn(serve_tcp(listeners, identity, routes, stop.clone()));
    let admin = tasuki_app::Caller { name: "root".into(), role: tasuki_app::Role::Admin };
    let token = app.cluster_token(&admin, Some("lala".into()), None).await.unwrap().text;

    let data = dir.path().join("lala");
    let join = |token: &str| format!("--idempotent cluster join {address} --server lala --token {token}");
    assert!(changed(&typed(&data, &join(&token)).await));
    assert!(!changed(&typed(&data, &join(&token)).await));
    refused(&typed(&data, &join(&foreign.new_token().unwrap().text())).await, 4, "TSK-1101");

    // Another machine takes its place.
    let token = app.server_replace(&admin, &"lala".into(), None).await.unwrap().text;
    assert!(changed(&typed(&dir.path().join("new"), &join(&token)).await));
    refused(&typed(&data, &join(&token)).await, 4, "TSK-1985");
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identical_push_makes_no_revision_and_a_dry_run_lists_the_differences() {
    let cluster = Cluster::of(Registry::running()).await;
    let text = format!("# Ours.\n{}", edited(|_| ()));
    let first = cluster.push(&text, "").await;
    assert!(changed(&first), "a comment is a change");
    assert!(changed(&cluster.run("--idempotent cluster suspend").await));
    let before = cluster.revision();
    for flags in ["", "--no-stop"] {
        let again = cluster.push(&text, flags).await;
        assert!(!changed(&again));
        assert_eq!((&again.json()["revision"], cluster.revision()), (&first.json()["revision"], before));
    }
    let same = cluster.push(&text, "--dry-run").await;
    assert!(!changed(&same));
    assert_eq!((&same.json()["differences"], &same.json()["diff"]), (&json!([]), &json!("")));

    let other = edited(|config| config.groups.values_mut().for_each(|group| group.servers.reverse()))
        + "\n[[group]]\nname = \"mail\"\nservers = [\"kiki\"]\n[[group.resource]]\nname = \"mta\"\ntype = \"exec\"\n\
           start = \"/bin/true\"\nenvironment = { DB_PASSWORD = \"hunter2\" }\n";
    let dry = cluster.push(&other, "--dry-run").await;
    assert!(changed(&dry));
    let expected = json!([
        { "path": "groups.mail", "change": "added" },
        { "path": "groups.web.servers", "change": "modified" },
    ]);
    assert_eq!((&dry.json()["differences"], &dry.json()["revision"]), (&expected, &Value::Null));
    assert!(dry.json()["diff"].as_str().unwrap().contains("+name = \"mail\""), "{dry:?}");
    assert!(!dry.out.contains("hunter2") && cluster.revision() == before, "{dry:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_can_refuse_to_interrupt_anything() {
    let cluster = Cluster::of(Registry::running()).await;
    let before = cluster.revision();
    let removed = edited(|config| config.groups.clear());
    let moved =
        edited(|config| config.groups.values_mut().for_each(|group| group.servers = vec!["lala".into()]));
    let replaced = edited(|_| ()).replace("name = \"app\"", "name = \"other\"");
    for (text, named) in [(&removed, "group web"), (&moved, "group web"), (&replaced, "app of group web")] {
        for flags in ["--no-stop", "--no-stop --dry-run"] {
            let done = cluster.push(text, flags).await;
            refused(&done, 4, "TSK-1983");
            assert!(done.err.contains(named), "{done:?}");
        }
    }
    assert_eq!(cluster.revision(), before);
    let harmless = edited(|config| config.settings.comment = "new".into());
    assert!(changed(&cluster.push(&harmless, "--no-stop").await));
    assert!(changed(&cluster.run("--idempotent group stop web").await));
    assert!(changed(&cluster.push(&removed, "--no-stop").await));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_of_a_single_server_can_be_pushed_until_it_is_opened() {
    let dir = tempfile::tempdir().unwrap();
    let (data, file) = (dir.path().join("data"), dir.path().join("services.toml"));
    let text = "[[group]]\nname = \"web\"\n[[group.resource]]\nname = \"app\"\ntype = \"exec\"\nstart = \"/bin/true\"\n";
    fs::write(&file, text).unwrap();
    let init = format!("--idempotent single init {} --server kiki", file.display());
    assert!(changed(&typed(&data, &init).await) && !changed(&typed(&data, &init).await));
    let Some(Bootstrap::Found { config, text: kept }) = Bootstrap::load(&data).unwrap() else { panic!() };
    let cluster = Cluster::of(founded_with(Lineage::new("l1"), config, kept)).await;

    assert!(!changed(&cluster.push(text, "").await));
    let edited = text.replace("name = \"web\"\n", "name = \"web\"\ncomment = \"ours\"\n");
    assert!(changed(&cluster.push(&edited, "").await));
    assert_eq!(cluster.run("config show").await.json()["groups"]["web"]["comment"], "ours");
    let mistyped = cluster.push(&edited.replace("comment", "coment"), "").await;
    refused(&mistyped, 1, "coment");
    assert!(mistyped.err.contains("has 1 error"), "{mistyped:?}");

    repeat(&cluster, &[("single open --at public=127.0.2.1/24", 0)]).await;
    refused(&cluster.push(&edited, "").await, 1, "TSK-1650");
}
