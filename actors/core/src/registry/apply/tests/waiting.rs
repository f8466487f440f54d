//! Tests of the commands of feature level 3, and of their effect on older commands.

use super::*;
use crate::registry::{Item, Level};

fn at_level(level: Level) -> Play {
    let mut play = Play::web_on_kiki();
    let created = play.state.revision;
    play.state.level = Some(Item { value: level, created, modified: created, at: WallTime(1) });
    play
}

fn failed(play: &mut Play) {
    let failed = FailedResource { resource: "db".into(), kind: FailureKind::Start, monitor: None };
    let Command::Report { group, report } = report(1, "kiki", GroupState::Error) else { unreachable!() };
    play.ok(Command::Report { group, report: GroupReport { failed: Some(failed), ..report } });
    for _ in 0..2 {
        play.ok(Command::CountRetry {
            group: web(),
            epoch: Epoch(1),
            resource: "db".into(),
            server: "kiki".into(),
            kind: FailureKind::Start,
        });
    }
}

fn verdict(play: &Play) -> bool {
    play.state.groups[&web()].report.as_ref().unwrap().value.failed.is_some()
}

fn anew(epoch: u64) -> Command {
    Command::ClimbAnew { group: web(), epoch: Epoch(epoch), resource: "db".into() }
}

#[test]
fn restarting_escalation_resets_the_counters_but_counts_the_round() {
    let mut play = at_level(Level::PATIENCE);
    failed(&mut play);
    assert!(matches!(play.refused(anew(2)), Refusal::OtherEpoch { .. }));
    for times in 1..=2 {
        play.ok(anew(1));
        let failures = &play.state.groups[&web()].failures.value;
        assert_eq!((failures.counts.len(), failures.rounds[&"db".into()]), (0, times));
        assert_eq!(failures.history[&"db".into()].len(), 2, "what happened stays");
        assert!(!verdict(&play), "the leader waits for what comes of it");
    }
    play.ok(Command::Steady { group: web(), epoch: Epoch(1), resource: "db".into(), monitors: Vec::new() });
    assert!(play.state.groups[&web()].failures.value.rounds.is_empty());
}

#[test]
fn before_the_third_level_nothing_of_it_is_there_and_older_commands_are_as_ever() {
    let mut play = at_level(Level::OWN_WORDS);
    failed(&mut play);
    assert!(matches!(play.refused(anew(1)), Refusal::NotYet { .. }));
    play.ok(Command::ResetFailures { group: web() });
    assert!(verdict(&play));
    play.configure(|config| {
        config.groups.remove(&web());
    });
    assert!(play.state.held.is_empty());
    let mut play = at_level(Level::PATIENCE);
    failed(&mut play);
    play.ok(Command::ResetFailures { group: web() });
    assert!(!verdict(&play), "its owner tries again before anybody else does");
}

#[test]
fn r12_a_report_that_arrives_after_a_newer_one_is_refused() {
    let mut play = Play::web_on_kiki();
    let key = Key::Report(web());
    let replaces = |play: &Play, state| {
        let read = vec![(key.clone(), play.revision_of(&key))];
        Proposal { read, ..proposal(&play.state, report(1, "kiki", state)) }
    };
    let late = replaces(&play, GroupState::OnlinePending);
    let newer = replaces(&play, GroupState::Online);
    assert!(matches!(apply(&mut play.state, &newer), Reply::Applied { .. }));
    assert!(matches!(refusal(&apply(&mut play.state, &late)), Refusal::MovedOn { .. }));
    assert_eq!(play.state.groups[&web()].report.as_ref().unwrap().value.state, GroupState::Online);
}
