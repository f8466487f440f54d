//! The cluster as a whole.

use super::*;

#[test]
fn modes_follow_each_other_in_order() {
    let mut fixture = Fixture::all_up();
    let set = |mode| Command::SetMode { mode };
    let stop = ClusterMode::Stopping(AfterStop::Nothing);
    assert!(matches!(fixture.refused(set(ClusterMode::Running)), Refusal::WrongMode(_)));
    fixture.ok(set(ClusterMode::Suspended));
    assert!(matches!(fixture.refused(set(ClusterMode::Suspended)), Refusal::WrongMode(_)));
    let start = Command::StartGroup { group: web(), on: None };
    assert!(matches!(fixture.refused(start), Refusal::WrongMode(_)));
    fixture.ok(set(ClusterMode::Running));
    fixture.ok(set(stop));
    assert!(matches!(fixture.refused(set(stop)), Refusal::WrongMode(_)));
    assert!(matches!(fixture.refused(set(ClusterMode::Suspended)), Refusal::WrongMode(_)));
    fixture.ok(set(ClusterMode::Running));
}

impl Fixture {
    pub(super) fn stop_cluster(&mut self) {
        self.ok(Command::SetMode { mode: ClusterMode::Stopping(AfterStop::Reboot) });
    }

    pub(super) fn stopping(&self) -> bool {
        matches!(self.state.cluster_mode(), ClusterMode::Stopping(_))
    }

    fn stops(&self, server: &str) -> bool {
        self.state.stops_with_cluster(&server.into()).is_some()
    }
}

#[test]
fn a_cluster_that_was_shut_down_runs_again_with_its_first_server() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.stop_cluster();
    assert!(fixture.stops("kiki") && fixture.stops("lala") && fixture.stops("momo"));
    fixture.ok(release(1, None));
    fixture.ok(released(1, "kiki"));
    for server in ["kiki", "lala", "momo"] {
        fixture.ok(stopped(server, 1));
        assert!(fixture.stopping(), "nobody is back yet");
    }
    fixture.start("lala", 2, "boot-2");
    assert_eq!(fixture.state.cluster_mode(), ClusterMode::Running);
    let vacated = fixture.ownership().vacated.clone().unwrap();
    assert_eq!((vacated.reason, vacated.event), (Reason::ClusterStarted, StartEvent::Start));
    fixture.assign("web", "lala", 2);
}

#[test]
fn a_server_that_is_back_early_waits_for_the_others_to_stop() {
    let mut fixture = Fixture::all_up();
    fixture.stop_cluster();
    fixture.ok(stopped("kiki", 1));
    fixture.start("kiki", 2, "boot-2");
    assert!(fixture.stopping(), "lala and momo still stop");
    assert!(!fixture.stops("kiki"), "it has stopped once already");
    assert!(fixture.stops("lala") && fixture.stops("momo"));
    fixture.ok(stopped("lala", 1));
    assert!(fixture.stopping());
    fixture.ok(stopped("momo", 1));
    assert_eq!(fixture.state.cluster_mode(), ClusterMode::Running);
}

#[test]
fn a_leader_that_could_not_report_its_stop_does_not_keep_the_cluster_down() {
    // The last server to leave has no quorum to commit its departure, so it stays up in the registry.
    for back in [Some("boot-2"), None] {
        let mut fixture = Fixture::all_up();
        fixture.stop_cluster();
        fixture.ok(stopped("lala", 1));
        fixture.ok(stopped("momo", 1));
        fixture.start("lala", 2, "boot-2");
        fixture.start("momo", 2, "boot-2");
        assert!(fixture.stopping() && !fixture.stops("lala") && !fixture.stops("momo"));
        match back {
            Some(boot) => fixture.start("kiki", 2, boot),
            None => drop(fixture.ok(gone("kiki", 1))),
        }
        assert_eq!(fixture.state.cluster_mode(), ClusterMode::Running);
    }
}

#[test]
fn a_server_that_leaves_by_itself_still_stops_with_the_cluster() {
    let mut fixture = Fixture::all_up();
    fixture.stop_cluster();
    fixture.ok(Command::ServerLeave { server: "kiki".into(), after: AfterStop::Nothing });
    assert!(fixture.stops("kiki"));
    fixture.ok(Command::SetMode { mode: ClusterMode::Running });
    assert!(!fixture.stops("lala"));
}

#[test]
fn rejoining_does_not_count_as_a_restart() {
    let mut fixture = Fixture::all_up();
    fixture.issue("again", None, 1000);
    fixture.stop_cluster();
    fixture.ok(join("again", "secret", "kiki"));
    assert!(fixture.stops("kiki"), "its old incarnation may still run");
}

#[test]
fn leaving_is_for_servers_that_are_up() {
    let mut fixture = Fixture::all_up();
    fixture.ok(gone("kiki", 1));
    let leave = |server: &str| Command::ServerLeave { server: server.into(), after: AfterStop::Nothing };
    assert_eq!(fixture.refused(leave("kiki")), Refusal::ServerDown("kiki".into()));
    assert_eq!(fixture.refused(leave("nobody")), Refusal::NoSuchServer("nobody".into()));
}

#[test]
fn history_records_author_action_and_objects() {
    let mut fixture = Fixture::web_on_kiki();
    let change = fixture.state.history.back().unwrap();
    assert_eq!(change.revision, fixture.state.revision);
    assert_eq!(change.what, "kiki owns web, epoch 1");
    assert_eq!(change.keys, [Key::Ownership(web())]);
    for _ in 0..crate::registry::state::HISTORY_LIMIT + 10 {
        fixture.ok(Command::ResetFailures { group: web() });
    }
    assert_eq!(fixture.state.history.len(), crate::registry::state::HISTORY_LIMIT);
}
