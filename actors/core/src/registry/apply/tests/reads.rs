//! R12: a decision cites the revisions that it read.

use super::*;

#[test]
fn r12_a_decision_on_an_object_that_moved_is_refused() {
    let mut fixture = Fixture::all_up();
    let key = Key::Target(web());
    let then = fixture.revision_of(&key);
    fixture.ok(Command::StopGroup { group: web(), force: false });
    let mut late = proposal(&fixture.state, assign("web", "kiki", 1));
    late.read = vec![(key.clone(), then)];
    let before = fixture.state.clone();
    let now = fixture.revision_of(&key);
    assert_eq!(refusal(&apply(&mut fixture.state, &late)), &Refusal::MovedOn { key, then, now });
    assert_eq!(fixture.state, before);
}

#[test]
fn r12_other_objects_do_not_matter() {
    let mut fixture = Fixture::all_up();
    let mut decided = proposal(&fixture.state, assign("web", "kiki", 1));
    decided.read = vec![(Key::Target(web()), fixture.revision_of(&Key::Target(web())))];
    fixture.ok(Command::StopGroup { group: "mail".into(), force: false });
    fixture.start("momo", 2, "boot-1");
    assert!(matches!(apply(&mut fixture.state, &decided), Reply::Applied { .. }));
}

#[test]
fn r12_an_object_that_was_absent_is_read_as_revision_zero() {
    let mut fixture = Fixture::all_up();
    let key = Key::Report(web());
    let mut decided = proposal(&fixture.state, assign("web", "kiki", 1));
    decided.read = vec![(key.clone(), fixture.revision_of(&key))];
    assert_eq!(decided.read[0].1, Revision(0));
    assert!(matches!(apply(&mut fixture.state, &decided), Reply::Applied { .. }));
    fixture.ok(report(1, "kiki", GroupState::Online));
    let mut late = proposal(&fixture.state, release(1, None));
    late.read = vec![(key, Revision(0))];
    assert!(matches!(refusal(&apply(&mut fixture.state, &late)), Refusal::MovedOn { .. }));
}

#[test]
fn r12_apply_checks_the_chosen_server_again() {
    let mut fixture = Fixture::all_up();
    let not_allowed = Refusal::NotAllowed { group: web(), server: "momo".into() };
    assert_eq!(fixture.refused(assign("web", "momo", 1)), not_allowed);
    assert_eq!(fixture.refused(assign("web", "nobody", 1)), Refusal::NoSuchServer("nobody".into()));
    assert_eq!(fixture.refused(assign("none", "kiki", 1)), Refusal::NoSuchGroup("none".into()));
    fixture.ok(gone("kiki", 1));
    assert_eq!(fixture.refused(assign("web", "kiki", 1)), Refusal::ServerDown("kiki".into()));
    fixture.ok(Command::ServerLeave { server: "lala".into(), after: AfterStop::Nothing });
    assert_eq!(fixture.refused(assign("web", "lala", 1)), Refusal::ServerDown("lala".into()));
}

#[test]
fn r12_a_repeated_report_moves_no_revision() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.ok(report(1, "kiki", GroupState::Online));
    fixture.ok(Command::ServerLeave { server: "lala".into(), after: AfterStop::Nothing });
    let keys: Vec<_> = fixture.state.keys().into_iter().map(|key| (fixture.revision_of(&key), key)).collect();
    fixture.ok(report(1, "kiki", GroupState::Online));
    fixture.ok(Command::ServerLeave { server: "lala".into(), after: AfterStop::Nothing });
    fixture.ok(Command::ResetFailures { group: web() });
    fixture.ok(Command::SetConfig { config: config() });
    for (revision, key) in keys {
        assert_eq!(fixture.revision_of(&key), revision, "{key}");
    }
}
