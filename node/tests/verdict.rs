//! The verdict as `tasuki check`, the status and gRPC show it.

use tasuki_app::status::{self, ClusterReport};
use tasuki_core::{
    config::MonitorKind,
    registry::{
        Author, Command,
        state::{GroupState, MonitorState, ResourceState},
    },
};
use tasuki_proto::v1 as wire;
use tasuki_rpc::server::convert::OnWire;

use crate::support::{
    Registry,
    engine::{LATER, engine, found, say},
    node_status, view,
};

/// All three servers are up, `web` has a health check, and `db` has two instances.
fn running() -> Registry {
    let mut registry = engine();
    registry.join("mimi");
    registry.start("mimi", 1);
    let mut config = registry.0.config().unwrap();
    config.resources.retain(|name, _| name.as_str() == "db");
    let check = config.monitors.get_mut(&"app-watch".into()).unwrap();
    check.kind = MonitorKind::Exec { command: vec!["/bin/true".into()], user: None, directory: None };
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    found(&mut registry, "app-watch", "kiki", MonitorState::Normal, "");
    registry
}

fn report(registry: &Registry, voters: &[&str]) -> ClusterReport {
    let (view, node) = (view(&["lala", "mimi"]), node_status(voters));
    let mut status = status::cluster(&registry.0, &view, &node, true);
    // The removed resources are still stopping.
    status.groups.retain(|group| !group.name.as_str().starts_with("agent"));
    let services = status::services(&registry.0, &view, &node, &status.survival, LATER);
    ClusterReport::new(status, services)
}

fn check(registry: &Registry, voters: &[&str]) -> String {
    let report = report(registry, voters);
    tasuki_cli::check::line(&tasuki_render::health_with(&report.status, &report.services, false), false)
}

const ALL: [&str; 3] = ["kiki", "lala", "mimi"];

#[test]
fn check_is_critical_only_for_a_service_that_is_down() {
    let mut registry = running();
    assert_eq!(check(&registry, &ALL), "OK: cluster demo: 3 servers up; services: 2 serving");
    say(&mut registry, "db#2", GroupState::Error, ResourceState::OnlineFailure, "exit code 1");
    assert_eq!(
        check(&registry, &ALL),
        "WARNING: db is degraded: db lacks 1 of 2 instances; db#2 is Error on lala (resource db: exit code 1)"
    );
    say(&mut registry, "db#1", GroupState::Error, ResourceState::OnlineFailure, "exit code 1");
    assert!(check(&registry, &ALL).starts_with("CRITICAL: db#1 is Error on kiki"));

    let mut registry = running();
    found(&mut registry, "app-watch", "kiki", MonitorState::Error, "HTTP 500");
    let line = check(&registry, &ALL);
    assert!(line.starts_with("CRITICAL: web is down: monitor app-watch failed on kiki: HTTP 500"), "{line}");
}

#[test]
fn check_warns_while_a_server_that_is_up_has_no_vote_yet() {
    assert_eq!(check(&running(), &ALL[..2]), "WARNING: the cluster cannot lose one more server");
}

#[test]
fn the_status_gives_the_evidence_and_its_age_and_keeps_its_json_keys() {
    let mut registry = running();
    found(&mut registry, "app-watch", "kiki", MonitorState::Error, "HTTP\n500");
    let report = report(&registry, &ALL);
    let text = tasuki_render::cluster_with(&report.status, &report.services, LATER, false);
    let expected =
        "Services: 1 serving, 1 down\n  web is down: monitor app-watch failed on kiki: HTTP 500 (for 3m";
    assert!(text.contains(expected), "{text}");
    let mut json = serde_json::to_value(&report).unwrap();
    assert_eq!(json.as_object_mut().unwrap().remove("services").unwrap()[1]["kind"], "check_fails");
    assert_eq!(json, serde_json::to_value(&report.status).unwrap());

    let mut message: wire::VerdictResponse = report.clone().into_wire();
    assert_eq!(ClusterReport::from_wire(message.clone()), Ok(report));
    message.services[0].kind = "of_a_later_version".to_owned();
    assert!(ClusterReport::from_wire(message).is_ok());
}
