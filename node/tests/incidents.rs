//! Incidents as the service layer and the command line show them, and the status without a quorum.

use std::time::Duration;

use tasuki_actors::handle::NodeStatus;
use tasuki_app::{Caller, Role, status};
use tasuki_core::{
    config::{MirrorDiskConfig, ResourceConfig, ResourceKind},
    ids::Incarnation,
    incidents::Status,
    reason::Reason,
    registry::{Author, Command, state::GroupState},
    time::Timestamp,
};
use tasuki_identity::create_cluster;

use crate::support::{AT, FakeNode, Registry, app_of, node_status, view};

#[test]
fn an_incident_is_listed_and_shown_with_its_outage_and_its_alert() {
    let mut registry = Registry::running().at_newest_level();
    let lost = Command::ServerGone { server: "kiki".into(), incarnation: Incarnation(1) };
    registry.must(
        Author::Leader("lala".into()),
        Some(Reason::LeaseRanOut { silent: Duration::from_secs(1) }),
        lost,
    );
    let data = tempfile::tempdir().unwrap();
    let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[]).unwrap();
    let app = app_of(FakeNode::new(registry, true), identity);
    let viewer = Caller { name: "aoi".into(), role: Role::Viewer };

    let open = app.incident_list(&viewer, true, None).unwrap();
    assert_eq!(open.iter().map(|one| (one.id, one.status)).collect::<Vec<_>>(), [(1, Status::Down)]);
    let shown = app.incident_show(&viewer, 1).unwrap();
    assert_eq!((shown.outages.len(), shown.alerts.len()), (1, 1));
    let text = tasuki_render::incidents::show(&shown, AT, false);
    for part in
        ["Incident 1: web: down for", "kiki stopped responding (TSK-1901)", "`tasuki explain web`", "+1.0 s"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert_eq!(app.incident_show(&viewer, 2).unwrap_err().code(), "TSK-1913");
}

#[test]
fn without_a_quorum_the_status_says_so_first_and_claims_nothing_about_other_servers() {
    let state = Registry::running().0;
    let expired = NodeStatus { lease_end: Some(Timestamp(0)), ..node_status(&["kiki", "lala", "mimi"]) };
    let status =
        status::cluster(&state, &view(&["mimi"]), &NodeStatus { server: "mimi".into(), ..expired }, false);
    assert_eq!(status.groups[0].state, GroupState::Unknown);
    let text = tasuki_render::cluster(&status, AT, false);
    assert!(text.starts_with("No quorum") && text.contains("unreachable"), "{text}");
    assert!(!text.contains("running") && !text.contains("starts with the cluster"), "{text}");
}

#[tokio::test]
async fn the_incident_and_the_refusal_agree_that_a_server_with_a_replica_must_be_replaced() {
    let mut registry = Registry::running().at_newest_level();
    let mut config = registry.0.config().unwrap();
    let disk = ResourceKind::MirrorDisk(MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into()));
    config.groups.get_mut(&"web".into()).unwrap().resources.insert("data".into(), ResourceConfig::of(disk));
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    let lost = Command::ServerGone { server: "lala".into(), incarnation: Incarnation(1) };
    let why = Reason::LeaseRanOut { silent: Duration::from_secs(1) };
    registry.must(Author::Leader("kiki".into()), Some(why), lost);
    let data = tempfile::tempdir().unwrap();
    let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[]).unwrap();
    let app = app_of(FakeNode::new(registry, true), identity);
    let (admin, lala) = (Caller { name: "aoi".into(), role: Role::Admin }, "lala".into());

    let next = app.incident_show(&admin, 1).unwrap().next;
    assert!(next.contains("`tasuki server replace lala`"), "{next}");
    let refusal = app.server_remove(&admin, &lala, false, true).await.unwrap_err();
    assert_eq!(refusal.code(), "TSK-1760");
    assert!(refusal.to_string().contains("mirrored disk data"), "{refusal}");
    assert!(refusal.remedy().contains("tasuki server replace"), "{}", refusal.remedy());
    app.server_replace(&admin, &lala, None).await.unwrap();
}
