//! Tests of how the leader's incidents and alerts become those of every server.

use super::*;
use crate::{
    internal::added_commands::{AddedCommand, IncidentUpdate},
    secrets::SecretValues,
};

/// The proposal with which the server that has `state` commits its draft.
fn commit_of(state: &State) -> Proposal {
    let update = Box::new(IncidentUpdate::of(state).unwrap());
    proposal(state, AddedCommand::CommitIncidents { update }.into())
}

fn store(state: &mut State, commit: &Proposal) {
    let reply = apply(state, commit);
    assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
}

/// A story whose records are committed.
fn committed() -> Story {
    let mut story = Story::new();
    let commit = commit_of(story.state());
    store(&mut story.fixture.state, &commit);
    story
}

/// The state of a server whose version has derived nothing from the changes since `earlier`.
fn without_records_since(state: &State, earlier: &State) -> State {
    let mut other = state.clone();
    other.incidents = earlier.incidents.clone();
    other.incidents.draft.clone_from(&state.incidents.draft);
    other.incidents.events.changes = state.incidents.events.changes.clone();
    other.alerts = earlier.alerts.clone();
    other
}

#[test]
fn a_commit_changes_neither_what_the_same_version_has_drafted_nor_the_revision() {
    let mut story = committed();
    story.lose("kiki", 900);
    let (mut state, mut drafted) = (story.state().clone(), story.state().clone());
    store(&mut state, &commit_of(&drafted));
    assert!(drafted.incidents.draft.take().is_some());
    assert_eq!(state, drafted);
    assert_eq!(IncidentUpdate::of(&state), None);
}

#[test]
fn the_leaders_records_replace_those_of_another_version() {
    let mut story = committed();
    let earlier = story.state().clone();
    story.lose("kiki", 900);
    let (with_incident, without) = (story.state(), &without_records_since(story.state(), &earlier));
    for (leader, follower, incidents) in [(with_incident, without, 1), (without, with_incident, 0)] {
        let (commit, mut leader, mut follower) = (commit_of(leader), leader.clone(), follower.clone());
        store(&mut leader, &commit);
        store(&mut follower, &commit);
        assert_eq!(follower, leader);
        assert_eq!((follower.incidents.all().count(), follower.alerts.kept.len()), (incidents, incidents));
    }
}

#[test]
fn a_new_leader_continues_from_a_snapshot_and_a_late_commit_of_the_old_one_is_refused() {
    let mut story = committed();
    story.lose("kiki", 900);
    let first = commit_of(story.state());
    story.assign("web", "lala");
    let late = commit_of(story.state());
    store(&mut story.fixture.state, &first);
    story.wait(100).report("web", GroupState::Online);

    let mut leader: State = serde_json::from_slice(&serde_json::to_vec(story.state()).unwrap()).unwrap();
    assert!(matches!(refusal(&apply(&mut leader, &late)), Refusal::MovedOn { .. }));
    let commit = commit_of(&leader);
    store(&mut leader, &commit);
    for stale in [&first, &late, &commit] {
        assert!(matches!(refusal(&apply(&mut leader, stale)), Refusal::MovedOn { .. }));
    }
    story.fixture.state = leader;
    assert_eq!((story.incident().failovers, story.state().incidents.ended.len()), (1, 1));
    assert_eq!(story.alert_kinds(), ["server-lost", "group-failover"]);
}

#[test]
fn a_commit_has_only_the_records_that_have_changed() {
    let mut story = committed();
    (0..50).for_each(|_| story.wait(400_000).crash("web"));
    let commit = commit_of(story.state());
    store(&mut story.fixture.state, &commit);
    story.wait(400_000).crash("web");
    let size = |commit: &Proposal| serde_json::to_vec(commit).unwrap().len();
    assert!(size(&commit_of(story.state())) * 20 < size(&commit));
}

#[test]
fn a_commit_waits_for_level_31_and_older_levels_have_no_draft() {
    let commit = commit_of(Story::new().state());
    let mut fixture = Fixture::all_up();
    fixture.raise_to(Level::QUORUM_SHUTDOWN);
    fixture.ok(gone("kiki", 1));
    assert_eq!((fixture.state.incidents.last, IncidentUpdate::of(&fixture.state)), (1, None));
    assert!(matches!(refusal(&apply(&mut fixture.state, &commit)), Refusal::NotYet { .. }));
}

#[test]
fn a_redacted_registry_has_no_second_copy_of_a_secret() {
    let mut story = committed();
    story.crash("web");
    let commit = commit_of(story.state());
    store(&mut story.fixture.state, &commit);
    story.wait(400_000).lose("lala", 900);
    let secrets: SecretValues = ["exit code".to_owned()].into_iter().collect();
    let shows_secret = |state: &State| serde_json::to_string(state).unwrap().contains("exit code");
    assert!(shows_secret(story.state()) && !shows_secret(&secrets.redact(story.state())));
}
