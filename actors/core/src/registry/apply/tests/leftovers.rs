//! A server that could not stop a resource of a group (R42).

use super::*;
use crate::leaving;

fn reports(server: &str, groups: &[&str]) -> Command {
    let left = || BTreeMap::from([("db".into(), "its stop failed (exit code 1)".to_owned())]);
    let leftovers = groups.iter().map(|group| ((*group).into(), left())).collect();
    Command::Leftovers { server: server.into(), leftovers }
}

fn is_alerted(fixture: &Fixture) -> bool {
    fixture.state.alerts.lasting.iter().any(|lasting| lasting.kind == "leftover")
}

#[test]
fn r42_only_the_group_with_a_leftover_is_refused_and_only_until_it_is_gone() {
    let mut fixture = Fixture::all_up();
    assert!(matches!(fixture.refused(reports("kiki", &["web"])), Refusal::NotYet { .. }));
    fixture.raise_to_newest_level();
    fixture.ok(reports("kiki", &["web"]));
    assert!(is_alerted(&fixture));
    assert!(matches!(fixture.refused(assign("web", "kiki", 1)), Refusal::Leftover { .. }));
    fixture.assign("mail", "kiki", 1);
    fixture.ok(reports("kiki", &[]));
    assert!(!is_alerted(&fixture));
    fixture.assign("web", "kiki", 1);
}

#[test]
fn r42_a_blocked_group_keeps_its_owner_is_not_reported_online_and_does_not_hold_up_a_shutdown() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.raise_to_newest_level();
    fixture.configure_web(|web| drop(web.resources.insert("db".into(), program())));
    fixture.ok(report(1, "kiki", GroupState::Online));
    let report = |fixture: &Fixture| fixture.state.groups[&web()].report.as_ref().unwrap().value.clone();
    fixture.ok(reports("lala", &["web"]));
    assert_eq!(report(&fixture).state, GroupState::Online, "a leftover on another server changes no report");
    assert!(!leaving::has_stopped(&fixture.state, &"kiki".into()));

    fixture.ok(reports("kiki", &["web"]));
    assert_eq!((fixture.owner(), report(&fixture).state), (Some("kiki"), GroupState::Error));
    assert_eq!(report(&fixture).resources[&"db".into()].state, ResourceState::OfflineFailure);
    assert!(leaving::has_stopped(&fixture.state, &"kiki".into()));
}
