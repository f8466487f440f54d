//! A proposal that is in the log twice: sent again over another path, to another leader.

use super::*;
use crate::ids::ProposalId;

fn named(fixture: &Fixture, id: u128, command: Command) -> Proposal {
    let target = Key::Target(web());
    let read = vec![(target.clone(), fixture.state.revision_of(&target))];
    Proposal { id: Some(ProposalId(id)), read, ..proposal(&fixture.state, command) }
}

fn stop() -> Command {
    Command::StopGroup { group: web(), force: false }
}

#[test]
fn r13_a_repeated_proposal_changes_once_and_is_answered_as_the_first_time() {
    let mut fixture = Fixture::web_on_kiki();
    let stop = named(&fixture, 7, stop());
    let first = apply(&mut fixture.state, &stop);
    assert!(matches!(first, Reply::Applied { .. }), "{first:?}");
    let done = fixture.state.clone();
    assert_eq!(
        apply(&mut fixture.state, &stop),
        first,
        "what it read has moved on, and it is done all the same"
    );
    assert_eq!(fixture.state, done);
    // Without its id it counts as a new proposal, which is stale.
    let unnamed = Proposal { id: None, ..stop };
    assert!(matches!(refusal(&apply(&mut fixture.state, &unnamed)), Refusal::MovedOn { .. }));
}

#[test]
fn r13_a_refused_command_stays_refused_when_repeated() {
    let mut fixture = Fixture::web_on_kiki();
    let mail = Command::MoveGroup { group: "mail".into(), to: None, force: false };
    let early = named(&fixture, 8, mail.clone());
    assert_eq!(refusal(&apply(&mut fixture.state, &early)), &Refusal::NotRunning("mail".into()));
    fixture.assign("mail", "lala", 1);
    let before = fixture.state.clone();
    assert_eq!(refusal(&apply(&mut fixture.state, &early)), &Refusal::NotRunning("mail".into()));
    assert_eq!(fixture.state, before);
    let again = named(&fixture, 9, mail);
    assert!(matches!(apply(&mut fixture.state, &again), Reply::Applied { .. }));
}
