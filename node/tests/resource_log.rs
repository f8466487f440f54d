//! `tasuki resource log` returns programs' output, whichever server is asked.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use async_trait::async_trait;
use tasuki_app::{
    App, Caller, Role,
    ports::{NewRequirements, ResourceCheck},
    resources::log::{OutputRequest, ResourceOutput},
    types::AttributeView,
};
use tasuki_core::{
    config::{GroupConfig, ResourceKind},
    ids::{GroupName, ResourceName, TypeName},
    registry::{Author, Command},
    time::WallTime,
};

use crate::support::{
    FakeNode, Registry, app,
    program::{run, served},
};

/// kiki, whose program prints its password and a colour, second by second.
pub struct Prints;

#[async_trait]
impl ResourceCheck for Prints {
    async fn unfit(&self, _: &BTreeMap<GroupName, GroupConfig>) -> Vec<String> {
        Vec::new()
    }

    async fn lacks(&self, _: NewRequirements) -> Vec<String> {
        Vec::new()
    }

    async fn describe(&self, _: &TypeName) -> Result<(String, Vec<AttributeView>), String> {
        Err("nothing runs here".to_owned())
    }

    async fn takes(&self, _: &TypeName, _: &BTreeSet<String>) -> bool {
        false
    }

    async fn printed(
        &self,
        unit: &GroupName,
        resource: &ResourceName,
        most: usize,
        since: WallTime,
    ) -> Result<Vec<(WallTime, String)>, String> {
        assert_eq!((unit.as_str(), resource.as_str()), ("web", "app"));
        let all = (1..=3).map(|n| (WallTime(n * 1000), format!("{n}: hunter2 \u{1b}[31m")));
        let asked: Vec<_> = all.filter(|(at, _)| *at >= since).collect();
        Ok(asked[asked.len().saturating_sub(most)..].to_vec())
    }
}

fn cluster() -> App {
    let mut registry = Registry::running();
    let mut config = registry.0.config().unwrap();
    let web = config.groups.get_mut(&"web".into()).unwrap();
    let ResourceKind::Exec(exec) = &mut web.resources.get_mut(&"app".into()).unwrap().kind else { panic!() };
    exec.environment.insert("PGPASSWORD".to_owned(), "hunter2".to_owned());
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    app(FakeNode::new(registry, true), Err("nobody".into())).with_resources(Arc::new(Prints))
}

fn asked(server: Option<&str>) -> OutputRequest {
    OutputRequest {
        name: "app".into(),
        server: server.map(Into::into),
        lines: None,
        since: WallTime(2000),
        here: false,
    }
}

#[tokio::test]
async fn every_role_may_read_the_log_but_no_passwords() {
    let cluster = cluster();
    let seen = async |role| {
        let by = Caller { name: "mei".into(), role };
        let ResourceOutput { lines, notes } = cluster.resource_log(&by, asked(None)).await.unwrap();
        assert_eq!(notes, ["any output on lala is missing: lala cannot be queried"]);
        assert!(lines.iter().all(|line| line.server.as_str() == "kiki" && line.unit.as_str() == "web"));
        lines.into_iter().map(|line| line.text).collect::<Vec<_>>()
    };
    assert_eq!(seen(Role::Viewer).await, ["2: *** \u{1b}[31m", "3: *** \u{1b}[31m"]);
    assert_eq!(seen(Role::Admin).await, ["2: hunter2 \u{1b}[31m", "3: hunter2 \u{1b}[31m"]);
    let by = Caller { name: "mei".into(), role: Role::Nobody };
    assert_eq!(cluster.resource_log(&by, asked(None)).await.unwrap_err().code(), "TSK-1631");
    let by = Caller { name: "mei".into(), role: Role::Viewer };
    assert_eq!(cluster.resource_log(&by, asked(Some("momo"))).await.unwrap_err().code(), "TSK-1602");
    assert_eq!(cluster.resource_log(&by, asked(Some("lala"))).await.unwrap_err().code(), "TSK-1622");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_prints_time_server_and_text() {
    let (data, _stop) = served(cluster()).await;
    let last = run(data.path(), &["resource", "log", "app", "--lines", "1"]).await;
    assert_eq!(last.out, "1970-01-01T00:00:03.000Z  kiki  3: hunter2 \n", "{last:?}");
    let json = run(data.path(), &["resource", "log", "app", "--json"]).await.json();
    assert_eq!(json["lines"].as_array().map(Vec::len), Some(3));
    assert_eq!((&json["lines"][0]["at"], &json["lines"][0]["server"]), (&1000.into(), &"kiki".into()));
    let none = run(data.path(), &["resource", "log", "app", "--since", "1m"]).await;
    assert!(none.out.is_empty() && none.err.contains("has no recorded output"), "{none:?}");
    let unknown = run(data.path(), &["resource", "log", "ap"]).await;
    assert!(unknown.err.contains("TSK-1700"), "{unknown:?}");
}
