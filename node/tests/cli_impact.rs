//! Commands whose forecast shows an outage, against the real gRPC server and a fake registry.

use std::{fs, sync::Arc, time::Duration};

use tasuki_app::{Caller, Node as _, Role};
use tasuki_core::{
    config::{ClusterConfig, DependencyTarget, PoolConfig, StartDependency, StartKind},
    ids::ServerName,
    reason::Reason,
    registry::{
        Author, Command,
        claims::{ClaimCommand, ClaimId, ClaimTarget},
        state::{AfterStop, ServerMode},
    },
};
use tasuki_rpc::client::NodeEndpoint;
use tempfile::TempDir;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::support::{
    FakeNode, Registry, app,
    engine::engine,
    program::{Done, run, served, willing},
};

/// Kiki and lala are up, and `web` runs on kiki, under an edited configuration.
pub fn edited(edit: impl FnOnce(&mut ClusterConfig)) -> Registry {
    let mut registry = Registry::running().at_newest_level();
    let mut config = registry.0.config().unwrap();
    edit(&mut config);
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    registry
}

/// `web` can run only on kiki.
pub fn pinned() -> Registry {
    edited(|config| config.groups.get_mut(&"web".into()).unwrap().servers = vec!["kiki".into()])
}

/// `shop` runs on kiki, and needs the program of `web` on its server.
pub fn dependent() -> Registry {
    let mut registry = edited(|config| {
        let mut shop = config.groups[&"web".into()].clone();
        let program = shop.resources.pop_first().unwrap().1;
        shop.resources.insert("till".into(), program);
        let kind = StartKind::Hard { intermediate: false, global: false };
        shop.start = vec![StartDependency { on: DependencyTarget::Resource("app".into()), kind }];
        config.groups.insert("shop".into(), shop);
    });
    registry.own("shop", "kiki", Reason::ClusterStarted);
    registry
}

struct Cluster {
    node: Arc<FakeNode>,
    data: TempDir,
    _stop: CancellationToken,
}

impl Cluster {
    async fn of(registry: Registry) -> Self {
        let node = FakeNode::new(registry, true);
        let (data, _stop) = served(app(node.clone(), willing())).await;
        Self { node, data, _stop }
    }

    async fn run(&self, line: &str) -> Done {
        run(self.data.path(), &line.split(' ').collect::<Vec<_>>()).await
    }

    async fn refuses(&self, line: &str, hazard: &str) {
        let before = self.node.watch().borrow().revision;
        let done = self.run(line).await;
        assert!(
            done.code == Some(4) && done.err.contains("TSK-1662") && done.err.contains(hazard),
            "{done:?}"
        );
        assert_eq!(self.node.watch().borrow().revision, before, "{line}");
    }

    async fn accepts(&self, line: &str) {
        let before = self.node.watch().borrow().revision;
        let done = self.run(line).await;
        assert!(done.code == Some(0) && self.node.watch().borrow().revision > before, "{line}: {done:?}");
    }
}

const WEB_STOPS: &str = "web would stop on kiki and stay offline";

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_that_strands_a_group_needs_force() {
    let cluster = Cluster::of(pinned()).await;
    cluster.refuses("server shutdown kiki --no-wait", WEB_STOPS).await;
    let asked = cluster.run("server remove kiki --stop").await;
    assert!(asked.code == Some(2) && asked.err.contains(WEB_STOPS), "{asked:?}");
    cluster.accepts("server shutdown kiki --no-wait --force").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_client_is_checked_only_if_it_asks() {
    let cluster = Cluster::of(pinned()).await;
    let endpoint = NodeEndpoint { data: cluster.data.path().to_owned(), address: None, identity: None };
    let (client, kiki) = (endpoint.connect().await.unwrap(), ServerName::new("kiki"));
    let refused = client.checked_unless(false).server_shutdown(kiki.clone(), AfterStop::Nothing).await;
    assert_eq!(refused.unwrap_err().code(), "TSK-1662");
    client.server_shutdown(kiki.clone(), AfterStop::Nothing).await.unwrap();
    let mode = cluster.node.watch().borrow().presence(&kiki).unwrap().mode;
    assert_eq!(mode, ServerMode::Leaving(AfterStop::Nothing));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_is_checked_unless_it_opts_out_because_it_has_no_force() {
    let cluster = crate::cli_compat::Cluster::of(engine().at_newest_level()).await;
    let (backup, root) =
        (tempfile::NamedTempFile::new().unwrap(), Caller { name: "root".into(), role: Role::Admin });
    fs::write(&backup, app(cluster.node.clone(), willing()).registry_backup(&root).unwrap()).unwrap();
    let restore = format!("tasuki registry restore {} --yes", backup.path().display());
    let rollback = format!("tasuki config rollback {} --yes", cluster.state().revision);
    for (line, is_checked) in [
        // These neither ask for the check nor opt out.
        ("tasuki cluster suspend", true),
        ("tasuki cluster resume", true),
        ("tasuki resource disable Shop", false),
        ("tasuki resource enable Shop", false),
        ("tasuki type add extra --base webapp", false),
        ("tasuki type delete extra", false),
        ("tasuki resource disable Shop", false),
        (&rollback, false),
        ("tasuki resource disable Shop", false),
        (&restore, false),
    ] {
        assert_checked(&cluster, line, is_checked).await;
    }
    let cluster = crate::cli_compat::Cluster::of(pinned()).await;
    assert_checked(&cluster, "crsctl stop resource -all", false).await;
    assert_checked(&cluster, "crsctl start resource -all", false).await;
}

async fn assert_checked(cluster: &crate::cli_compat::Cluster, line: &str, is_checked: bool) {
    timeout(Duration::from_secs(30), cluster.ok(line)).await.expect(line);
    let mut proposals = std::mem::take(&mut *cluster.node.checked.lock().unwrap());
    proposals.dedup();
    assert_eq!(proposals, [is_checked], "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_or_start_that_would_miss_its_server_needs_force() {
    let cluster = Cluster::of(dependent()).await;
    let restarts = "shop would stop and start again on kiki; lala cannot take shop: app is not up there";
    cluster.refuses("group move shop", restarts).await;
    cluster.accepts("group stop shop").await;
    cluster.refuses("group start shop --on lala", "shop would start on kiki instead").await;
    cluster.accepts("group start shop --on lala --force --no-wait").await;
    Cluster::of(dependent()).await.accepts("group move shop --force --no-wait").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pool_that_takes_the_servers_of_a_group_needs_force() {
    let mut registry = edited(|config| {
        let pool =
            PoolConfig { comment: String::new(), min: 1, max: None, importance: 1, servers: Vec::new() };
        config.pools.insert("tin".into(), pool);
        config.groups.get_mut(&"web".into()).unwrap().pools = vec!["tin".into()];
    });
    let members = ["kiki", "lala"].map(|server| (server.into(), "tin".into())).into();
    registry.must(
        Author::Leader("kiki".into()),
        Some(Reason::ClusterStarted),
        Command::FillPools { members },
    );
    let cluster = Cluster::of(registry).await;
    let add = "pool add gold --min 2 --importance 9";
    let tried = cluster.run(&format!("{add} --dry-run")).await;
    assert!(tried.code == Some(0) && tried.out.contains(WEB_STOPS), "{tried:?}");
    cluster.refuses(add, WEB_STOPS).await;
    cluster.accepts(&format!("{add} --force")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_that_strands_a_group_needs_a_confirmation() {
    for flag in ["--yes", "--force"] {
        let registry = Registry::running().at_newest_level();
        let mut config = registry.0.config().unwrap();
        config.groups.get_mut(&"web".into()).unwrap().servers = vec!["mimi".into()];
        let cluster = Cluster::of(registry).await;
        let file = cluster.data.path().join("new.toml");
        fs::write(&file, tasuki_config::to_toml(&config)).unwrap();
        let push = format!("config push {}", file.display());
        cluster.refuses(&push, WEB_STOPS).await;
        cluster.accepts(&format!("{push} {flag}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_compatibility_commands_are_checked() {
    let cluster = crate::cli_compat::Cluster::of(pinned()).await;
    for line in ["clpdown", "crsctl stop crs"] {
        // An accepted shutdown would wait for the fake node for ever.
        let done = timeout(Duration::from_secs(30), cluster.typed(line)).await.unwrap();
        assert!(done.code != Some(0) && done.err.contains(WEB_STOPS), "{line}: {done:?}");
    }
    let cluster = crate::cli_compat::Cluster::of(dependent()).await;
    let moved = cluster.typed("clpgrp -m shop").await;
    assert!(moved.code != Some(0) && moved.err.contains("TSK-1662"), "{moved:?}");
    cluster.ok("clpgrp -m shop -f").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quorum_of_a_stopped_cluster_is_kept_only_for_a_lock() {
    let shutdown = "server shutdown lala --no-wait";
    let idle = Cluster::of(pinned()).await;
    idle.accepts("group stop web").await;
    idle.accepts(shutdown).await;

    let mut registry = pinned();
    let command = ClaimCommand::Enter {
        place: ClaimTarget::Lock("backup".into()),
        id: ClaimId(1),
        server: "kiki".into(),
        incarnation: registry.0.presence(&"kiki".into()).unwrap().incarnation,
        says: String::new(),
    };
    registry.must(Author::Operator("root".into()), None, Command::Claim { command });
    let locked = Cluster::of(registry).await;
    locked.accepts("group stop web").await;
    locked.refuses(shutdown, "would lose its quorum").await;
}
