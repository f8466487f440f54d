//! The drafts of incidents and alerts, for any sequence of commands and commits.

use proptest::{collection, prelude::*};
use tasuki_core::{
    ids::ServerName,
    internal::added_commands::{AddedCommand, IncidentUpdate},
    registry::{
        Author, Command, Proposal, Reply, State, apply,
        level::{KNOWN, SupportedVersion},
    },
    time::WallTime,
};

use super::script::{SERVERS, play, proposal, step, steps};

fn plain(state: &State, command: Command) -> Proposal {
    let (author, lineage) = (Author::Server("kiki".into()), state.lineage.clone());
    Proposal { id: None, author, at: WallTime(1), lineage, read: Vec::new(), reason: None, command }
}

fn at_newest_level() -> State {
    let mut state = play(&[], |_, _, _, _| {});
    let announce = |server: &&str| {
        let server = ServerName::from(*server);
        let incarnation = state.presence(&server).unwrap().incarnation;
        Command::Announce { server, incarnation, speaks: SupportedVersion::here("1") }
    };
    let announcements: Vec<Command> = SERVERS[..3].iter().map(announce).collect();
    for command in announcements.into_iter().chain([Command::RaiseLevel { level: KNOWN }]) {
        let proposal = plain(&state, command);
        assert!(matches!(apply(&mut state, &proposal), Reply::Applied { .. }));
    }
    state
}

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
        let mut state = at_newest_level();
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

    /// Otherwise servers of different versions would diverge.
    #[test]
    fn no_rule_of_the_registry_reads_the_draft(steps in steps()) {
        let mut state = at_newest_level();
        for (now, step) in (10..).zip(&steps) {
            let (proposal, mut other) = (proposal(&state, step, now * 1000), without_records(&state));
            prop_assert_eq!(apply(&mut state, &proposal), apply(&mut other, &proposal));
            prop_assert_eq!(without_records(&state), without_records(&other));
        }
    }
}
