//! Named locks and crews.

use proptest::{collection::vec, prelude::*, sample::select};

use super::*;
use crate::leaving::{self, Leave};
use crate::registry::claims::{
    Claim, ClaimCommand, ClaimId, ClaimPosition, ClaimRefusal, ClaimTarget, MOST_CLAIMS,
};

fn lock(name: &str) -> ClaimTarget {
    ClaimTarget::Lock(name.into())
}

fn enter(place: ClaimTarget, id: u64, server: &str, incarnation: u64) -> Command {
    let (id, server, incarnation) = (ClaimId(id), server.into(), Incarnation(incarnation));
    Command::Claim { command: ClaimCommand::Enter { place, id, server, incarnation, says: String::new() } }
}

fn leave(place: ClaimTarget, id: u64) -> Command {
    Command::Claim { command: ClaimCommand::Leave { place, id: ClaimId(id) } }
}

fn ready() -> Fixture {
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    fixture
}

/// The lock's holder and fencing token.
fn held(fixture: &Fixture, name: &str) -> Option<(u64, Epoch)> {
    let first = fixture.state.claims.at(&lock(name)).first()?;
    Some((first.id.0, first.token.unwrap()))
}

#[test]
fn a_lock_goes_from_one_to_the_next_with_a_token_that_grows() {
    let mut fixture = Fixture::all_up();
    let first = || enter(lock("backup"), 7, "kiki", 1);
    assert!(matches!(fixture.refused(first()), Refusal::NotYet { .. }));
    fixture.raise_to_newest_level();
    let history = fixture.state.history.len();
    fixture.ok(first());
    fixture.ok(first());
    fixture.ok(enter(lock("backup"), 8, "lala", 1));
    fixture.ok(enter(lock("other"), 9, "lala", 1));
    assert_eq!(held(&fixture, "backup"), Some((7, Epoch(1))));
    assert_eq!(held(&fixture, "other"), Some((9, Epoch(2))));
    assert_eq!(fixture.state.claims.standing(&lock("backup"), ClaimId(8)), ClaimPosition::Waits(1));
    fixture.ok(leave(lock("backup"), 7));
    assert_eq!(held(&fixture, "backup"), Some((8, Epoch(3))));
    assert_eq!(fixture.refused(leave(lock("backup"), 7)), Refusal::Claim(ClaimRefusal::Over));
    fixture.ok(leave(lock("backup"), 8));
    assert_eq!(held(&fixture, "backup"), None);
    assert_eq!(fixture.state.history.len(), history, "programs come and go all day");
}

#[test]
fn the_end_of_a_server_or_of_its_node_frees_what_its_programs_had() {
    let mut fixture = ready();
    let crew = || ClaimTarget::Crew("workers".into());
    for (id, server) in [(1, "kiki"), (2, "lala"), (3, "kiki"), (4, "momo")] {
        fixture.ok(enter(lock("a"), id, server, 1));
        fixture.ok(enter(crew(), id + 10, server, 1));
    }
    fixture.ok(gone("kiki", 1));
    assert_eq!(held(&fixture, "a"), Some((2, Epoch(2))));
    let members: Vec<u64> = fixture.state.claims.at(&crew()).iter().map(|claim| claim.id.0).collect();
    assert_eq!(members, [12, 14]);
    assert!(matches!(fixture.refused(enter(lock("a"), 5, "kiki", 1)), Refusal::ServerDown(_)));
    fixture.start("lala", 2, "boot-1");
    assert_eq!(held(&fixture, "a"), Some((4, Epoch(3))));
    let late = fixture.refused(enter(lock("a"), 6, "lala", 1));
    assert!(matches!(late, Refusal::OtherIncarnation { .. }), "its program lost its node: {late}");
}

#[test]
fn r41_a_pinned_lock_outlives_its_node_but_not_its_server() {
    let pin = |name, id| Command::Claim { command: ClaimCommand::Pin { place: lock(name), id: ClaimId(id) } };
    assert!(crate::registry::level::needs(&pin("a", 1), None).0 >= 11, "level 10 does not know it");
    let mut fixture = ready();
    assert_eq!(fixture.refused(pin("a", 1)), Refusal::Claim(ClaimRefusal::Over));
    for (id, server) in [(1, "kiki"), (2, "kiki"), (3, "lala"), (4, "momo")] {
        fixture.ok(enter(lock("a"), id, server, 1));
        fixture.ok(pin("a", id));
    }
    for (incarnation, boot) in [(2, "boot-1"), (3, "boot-1")] {
        fixture.start("kiki", incarnation, boot);
        assert_eq!(held(&fixture, "a"), Some((1, Epoch(1))));
        let inherited = fixture.state.claims.inherited(&"kiki".into(), Incarnation(incarnation));
        assert_eq!(inherited, [(lock("a"), ClaimId(1))], "a claim that only waited has ended");
    }
    assert_eq!(fixture.state.claims.inherited(&"lala".into(), Incarnation(1)), []);
    fixture.ok(leave(lock("a"), 1));
    assert_eq!(held(&fixture, "a"), Some((3, Epoch(2))));
    fixture.ok(gone("lala", 1));
    assert_eq!(held(&fixture, "a"), Some((4, Epoch(3))));
    fixture.ok(leave(lock("a"), 4));
    assert!(fixture.state.claims.pinned.is_empty());
}

#[test]
fn a_server_that_leaves_waits_until_its_programs_have_given_back_what_they_had() {
    let mut fixture = ready();
    fixture.ok(enter(lock("a"), 1, "kiki", 1));
    fixture.ok(Command::ServerLeave { server: "kiki".into(), after: AfterStop::Nothing });
    assert!(matches!(leaving::decide(&fixture.state, &"kiki".into()), Leave::Waits(_)));
    fixture.ok(leave(lock("a"), 1));
    assert!(matches!(leaving::decide(&fixture.state, &"kiki".into()), Leave::Goes(_)));
}

#[test]
fn r24_no_token_comes_again_in_a_registry_that_has_come_back() {
    let mut fixture = ready();
    for id in 0..5 {
        fixture.ok(enter(lock("a"), id, "kiki", 1));
        fixture.ok(leave(lock("a"), id));
    }
    let seen = fixture.state.claims.token;
    assert!(fixture.state.desired_state().epoch >= seen, "a backup says how far they had come");
    let mut back = ready();
    back.state.retired_epoch = fixture.state.desired_state().epoch;
    back.ok(enter(lock("b"), 1, "kiki", 1));
    assert!(held(&back, "b").unwrap().1 > seen);
}

#[test]
fn there_are_only_so_many_and_none_without_a_proper_name() {
    let mut fixture = ready();
    assert!(matches!(
        fixture.refused(enter(lock("a b"), 0, "kiki", 1)),
        Refusal::Claim(ClaimRefusal::Name(_))
    ));
    for id in 0..MOST_CLAIMS as u64 {
        fixture.ok(enter(lock(&format!("l{}", id % 10)), id, "kiki", 1));
    }
    let one_more = || enter(ClaimTarget::Crew("c".into()), 5000, "kiki", 1);
    assert_eq!(fixture.refused(one_more()), Refusal::Claim(ClaimRefusal::Full));
    fixture.ok(leave(lock("l3"), 13));
    fixture.ok(one_more());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// A holder keeps a lock until its own claim ends, waiters are served in order, and tokens strictly
    /// increase.
    #[test]
    fn a_lock_holder_keeps_the_lock_until_its_end(
        steps in vec((0..6_u8, select(vec!["a", "b"]), select(vec!["kiki", "lala", "momo"]), 0..12_u64), 1..120)
    ) {
        let mut play = ready();
        let (mut incarnation, mut last) = (1, Epoch(0));
        for (step, name, server, id) in steps {
            let queues = |play: &Fixture| ["a", "b"].map(|name| play.state.claims.at(&lock(name)).to_vec());
            let before = queues(&play);
            let now = play.state.presence(&server.into()).unwrap().incarnation.0;
            play.submit(match step {
                0..3 => enter(lock(name), id, server, now),
                3 | 4 => leave(lock(name), id),
                _ => {
                    incarnation += 1;
                    started(server, incarnation, "boot-1")
                }
            });
            for (before, after) in before.iter().zip(queues(&play)) {
                let same = |one: &&Claim| after.iter().any(|other| other.id == one.id && other.since == one.since);
                let stayed: Vec<ClaimId> = before.iter().filter(same).map(|claim| claim.id).collect();
                let order: Vec<ClaimId> = after.iter().map(|claim| claim.id).collect();
                prop_assert!(order.starts_with(&stayed), "{stayed:?} {order:?}");
                prop_assert!(after.iter().skip(1).all(|claim| claim.token.is_none()));
                let Some(first) = after.first() else { continue };
                let token = first.token.unwrap();
                if before.first().is_none_or(|held| (held.id, held.token) != (first.id, first.token)) {
                    prop_assert!(token > last, "{token} {last}");
                }
                last = last.max(token);
            }
        }
    }
}
