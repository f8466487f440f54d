//! The drafts of incidents and alerts, for any sequence of commands and commits.

use proptest::{collection, prelude::*};
use tasuki_core::{
    internal::added_commands::{AddedCommand, IncidentUpdate},
    registry::{Command, Level, Proposal, State, apply, level::KNOWN},
};

use super::{
    former::Story,
    script::{at_level, plain, proposal, step},
};

fn commit_of(state: &State) -> Option<Proposal> {
    let update = Box::new(IncidentUpdate::of(state)?);
    Some(plain(state, AddedCommand::CommitIncidents { update }.into()))
}

fn without_records(state: &State) -> State {
    let mut state = State { incidents: Default::default(), ..state.clone() };
    let modified = state.alerts.modified;
    state.alerts = Default::default();
    state.alerts.modified = modified;
    state
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    /// A commit may be lost, overtaken or repeated, as happens when leaders change.
    #[test]
    fn commits_lose_and_double_nothing_whenever_they_arrive(
        steps in collection::vec((step(), collection::vec(0..8_usize, 0..3)), 1..80),
    ) {
        let mut state = at_level(KNOWN);
        let (mut never_committed, mut sent) = (state.clone(), Vec::new());
        for (now, (step, arrivals)) in (10..).zip(&steps) {
            let proposal = proposal(&state, step, now * 1000);
            prop_assert_eq!(apply(&mut state, &proposal), apply(&mut never_committed, &proposal));
            sent.extend(commit_of(&state));
            for commit in arrivals.iter().filter_map(|age| sent.iter().rev().nth(*age)) {
                apply(&mut state, commit);
            }
        }
        if let Some(last) = commit_of(&state) {
            apply(&mut state, &last);
        }
        prop_assert_eq!(commit_of(&state), None);
        prop_assert_eq!(state.events(), never_committed.events());
        prop_assert_eq!(state.without_events(), never_committed.without_events());
    }
}

/// Otherwise servers of different versions would diverge. Below level 31 a restart does read the incidents, which
/// shows that these commands reach such a rule.
#[test]
fn no_rule_of_the_registry_reads_the_draft() {
    let restart = || Command::Restart { group: "mail".into(), member: None, force: false };
    for level in [Level::QUORUM_SHUTDOWN, Level::COMMITTED_INCIDENTS, KNOWN] {
        for fault in [Story::fence_for_silence, Story::shut_down_by_final_action] {
            let mut story = Story::with_unreported_task(level);
            fault(&mut story);
            story.give_task_to_mail();
            let (mut state, mut other) = (story.0.clone(), without_records(&story.0));
            let proposal = plain(&state, restart());
            let is_same = apply(&mut state, &proposal) == apply(&mut other, &proposal)
                && without_records(&state) == without_records(&other);
            assert_eq!(is_same, level >= Level::COMMITTED_INCIDENTS, "at level {level}");
        }
    }
}
