//! Tests of the commands of feature level 3, and of their effect on older commands.

use super::*;
use crate::registry::{Item, Level};

fn at_level(level: Level) -> Fixture {
    let mut fixture = Fixture::web_on_kiki();
    let created = fixture.state.revision;
    fixture.state.level = Some(Item { value: level, created, modified: created, at: WallTime(1) });
    fixture
}

fn failed(fixture: &mut Fixture) {
    let failed = FailedResource { resource: "db".into(), kind: FailureKind::Start, monitor: None };
    let Command::Report { group, report } = report(1, "kiki", GroupState::Error) else { unreachable!() };
    fixture.ok(Command::Report { group, report: GroupReport { failed: Some(failed), ..report } });
    for _ in 0..2 {
        fixture.ok(Command::CountRetry {
            group: web(),
            epoch: Epoch(1),
            resource: "db".into(),
            server: "kiki".into(),
            kind: FailureKind::Start,
        });
    }
}

fn verdict(fixture: &Fixture) -> bool {
    fixture.state.groups[&web()].report.as_ref().unwrap().value.failed.is_some()
}

fn escalation_restart(epoch: u64) -> Command {
    Command::ClimbAnew { group: web(), epoch: Epoch(epoch), resource: "db".into() }
}

#[test]
fn restarting_escalation_resets_the_counters_but_counts_the_round() {
    let mut fixture = at_level(Level::PATIENCE);
    failed(&mut fixture);
    assert!(matches!(fixture.refused(escalation_restart(2)), Refusal::OtherEpoch { .. }));
    for times in 1..=2 {
        fixture.ok(escalation_restart(1));
        let failures = &fixture.state.groups[&web()].failures.value;
        assert_eq!((failures.counts.len(), failures.rounds[&"db".into()]), (0, times));
        assert_eq!(failures.history[&"db".into()].len(), 2, "what happened stays");
        assert!(!verdict(&fixture), "the leader waits for what comes of it");
    }
    fixture.ok(Command::Steady {
        group: web(),
        epoch: Epoch(1),
        resource: "db".into(),
        monitors: Vec::new(),
    });
    assert!(fixture.state.groups[&web()].failures.value.rounds.is_empty());
}

#[test]
fn before_the_third_level_nothing_of_it_is_there_and_older_commands_are_as_ever() {
    let mut fixture = at_level(Level::OWN_WORDS);
    failed(&mut fixture);
    assert!(matches!(fixture.refused(escalation_restart(1)), Refusal::NotYet { .. }));
    fixture.ok(Command::ResetFailures { group: web() });
    assert!(verdict(&fixture));
    fixture.configure(|config| {
        config.groups.remove(&web());
    });
    assert!(fixture.state.held.is_empty());
    let mut fixture = at_level(Level::PATIENCE);
    failed(&mut fixture);
    fixture.ok(Command::ResetFailures { group: web() });
    assert!(!verdict(&fixture), "its owner tries again before anybody else does");
}

#[test]
fn r12_a_report_that_arrives_after_a_newer_one_is_refused() {
    let mut fixture = Fixture::web_on_kiki();
    let key = Key::Report(web());
    let replaces = |fixture: &Fixture, state| {
        let read = vec![(key.clone(), fixture.revision_of(&key))];
        Proposal { read, ..proposal(&fixture.state, report(1, "kiki", state)) }
    };
    let late = replaces(&fixture, GroupState::OnlinePending);
    let newer = replaces(&fixture, GroupState::Online);
    assert!(matches!(apply(&mut fixture.state, &newer), Reply::Applied { .. }));
    assert!(matches!(refusal(&apply(&mut fixture.state, &late)), Refusal::MovedOn { .. }));
    assert_eq!(fixture.state.groups[&web()].report.as_ref().unwrap().value.state, GroupState::Online);
}
