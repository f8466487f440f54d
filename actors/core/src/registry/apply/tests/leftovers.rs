//! A server that could not stop a resource of a group (R42).

use super::*;
use crate::leaving;

fn reports(server: &str, groups: &[&str]) -> Command {
    let left = || BTreeMap::from([("db".into(), "its stop failed (exit code 1)".to_owned())]);
    let leftovers = groups.iter().map(|group| ((*group).into(), left())).collect();
    Command::Leftovers { server: server.into(), leftovers }
}

fn is_alerted(play: &Play) -> bool {
    play.state.alerts.lasting.iter().any(|lasting| lasting.kind == "leftover")
}

#[test]
fn r42_only_the_group_with_a_leftover_is_refused_and_only_until_it_is_gone() {
    let mut play = Play::all_up();
    assert!(matches!(play.refused(reports("kiki", &["web"])), Refusal::NotYet { .. }));
    play.read_all_words();
    play.ok(reports("kiki", &["web"]));
    assert!(is_alerted(&play));
    assert!(matches!(play.refused(assign("web", "kiki", 1)), Refusal::Leftover { .. }));
    play.assign("mail", "kiki", 1);
    play.ok(reports("kiki", &[]));
    assert!(!is_alerted(&play));
    play.assign("web", "kiki", 1);
}

#[test]
fn r42_a_blocked_group_keeps_its_owner_is_not_reported_online_and_does_not_hold_up_a_shutdown() {
    let mut play = Play::web_on_kiki();
    play.read_all_words();
    play.configure_web(|web| drop(web.resources.insert("db".into(), program())));
    play.ok(report(1, "kiki", GroupState::Online));
    let report = |play: &Play| play.state.groups[&web()].report.as_ref().unwrap().value.clone();
    play.ok(reports("lala", &["web"]));
    assert_eq!(report(&play).state, GroupState::Online, "a leftover on another server changes no report");
    assert!(!leaving::has_stopped(&play.state, &"kiki".into()));

    play.ok(reports("kiki", &["web"]));
    assert_eq!((play.owner(), report(&play).state), (Some("kiki"), GroupState::Error));
    assert_eq!(report(&play).resources[&"db".into()].state, ResourceState::OfflineFailure);
    assert!(leaving::has_stopped(&play.state, &"kiki".into()));
}
