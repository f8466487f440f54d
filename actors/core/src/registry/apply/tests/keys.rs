//! Tests of online key rotation.

use proptest::prelude::*;

use super::*;
use crate::{
    ids::Fingerprint,
    registry::keys::{KeysCommand, MemberKeySets, RotationStep, Stage},
};

const MEMBERS: [&str; 3] = ["kiki", "lala", "momo"];

fn begin(authority: &str, server: &str) -> Command {
    Command::Keys { command: KeysCommand::Begin { authority: authority.into(), server: server.into() } }
}

fn have(authority: &str, server: &str, stage: Stage) -> Command {
    let command = KeysCommand::Have { authority: authority.into(), server: server.into(), stage };
    Command::Keys { command }
}

fn finish(authority: &str) -> Command {
    Command::Keys { command: KeysCommand::Finish { authority: authority.into() } }
}

fn ready() -> Fixture {
    let mut fixture = Fixture::all_up();
    assert!(matches!(fixture.refused(begin("new", "kiki")), Refusal::NotYet { .. }));
    fixture.raise_to_newest_level();
    fixture
}

#[test]
fn no_member_uses_new_keys_before_all_trust_them() {
    let mut fixture = ready();
    assert_eq!(fixture.state.stage_of_keys(), None);
    fixture.ok(begin("new", "kiki"));
    fixture.ok(have("new", "kiki", Stage::Taken));
    fixture.ok(have("new", "lala", Stage::Taken));
    assert_eq!(fixture.refused(finish("new")), Refusal::KeysNotTaken(vec!["momo".into()]));
    assert_eq!(fixture.refused(have("another", "momo", Stage::Taken)), Refusal::OtherKeys);
    assert_eq!(fixture.state.new_keys().unwrap().known, None);
    fixture.ok(have("new", "momo", Stage::Taken));
    assert_eq!(fixture.state.stage_of_keys(), Some(Stage::Known));
    assert!(fixture.state.new_keys().unwrap().known.is_some());
}

#[test]
fn old_keys_are_valid_until_no_member_uses_them() {
    let mut fixture = ready();
    fixture.ok(begin("new", "kiki"));
    for server in MEMBERS {
        fixture.ok(have("new", server, Stage::Taken));
    }
    fixture.ok(finish("new"));
    fixture.ok(have("new", "kiki", Stage::Shown));
    fixture.ok(have("new", "lala", Stage::Shown));
    assert_eq!(fixture.state.stage_of_keys(), Some(Stage::Shown));
    assert_eq!(fixture.refused(begin("newer", "kiki")), Refusal::KeysChangeOver(vec!["momo".into()]));
    fixture.ok(have("new", "momo", Stage::Shown));
    assert_eq!(fixture.state.stage_of_keys(), Some(Stage::Alone));
    fixture.ok(begin("newer", "kiki"));
    assert_eq!(fixture.state.stage_of_keys(), Some(Stage::Taken));
}

#[test]
fn a_member_that_was_taken_out_is_not_waited_for() {
    let mut fixture = ready();
    fixture.ok(begin("new", "kiki"));
    fixture.ok(have("new", "kiki", Stage::Taken));
    fixture.ok(have("new", "lala", Stage::Taken));
    fixture.ok(stopped("momo", 1));
    fixture.ok(super::access::without(&fixture, "momo"));
    assert_eq!(fixture.state.stage_of_keys(), Some(Stage::Known));
}

/// A step of the rotation.
#[derive(Clone, Debug)]
enum Happens {
    /// A member's registry catches up with the cluster's.
    Reads(usize),
    /// A member acts on its copy of the registry.
    Acts(usize),
    Begins(usize),
    Finishes,
}

fn happens() -> impl Strategy<Value = Happens> {
    prop_oneof![
        4 => (0..3usize).prop_map(Happens::Reads),
        8 => (0..3usize).prop_map(Happens::Acts),
        1 => (0..3usize).prop_map(Happens::Begins),
        2 => Just(Happens::Finishes),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]
    #[test]
    fn whatever_a_member_uses_the_others_trust(all in proptest::collection::vec(happens(), 0..120)) {
        let mut play = ready();
        let mut held = [(); 3].map(|()| MemberKeySets::<Fingerprint> { first: "old".into(), second: None });
        let mut copies = [(); 3].map(|()| play.state.clone());
        for (number, happening) in all.into_iter().enumerate() {
            match happening {
                Happens::Reads(one) => copies[one] = play.state.clone(),
                Happens::Begins(one) => {
                    let new = Fingerprint::new(format!("new {number}"));
                    if matches!(play.submit(begin(new.as_str(), MEMBERS[one])), Reply::Applied { .. }) {
                        held[one] = held[one].take(new);
                    }
                }
                Happens::Finishes => {
                    if let Some(keys) = play.state.new_keys().cloned() {
                        play.submit(finish(keys.authority.as_str()));
                    }
                }
                Happens::Acts(one) => {
                    let Some(keys) = copies[one].new_keys().cloned() else { continue };
                    match copies[one].next_with_keys(&MEMBERS[one].into(), &held[one]) {
                        RotationStep::Nothing => {}
                        RotationStep::Take => held[one] = held[one].take(keys.authority),
                        RotationStep::Go(stage) => held[one] = held[one].go(stage),
                        RotationStep::Say(stage) => {
                            play.submit(have(keys.authority.as_str(), MEMBERS[one], stage));
                        }
                    }
                }
            }
            for (one, other) in (0..3).flat_map(|one| (0..3).map(move |other| (one, other))) {
                let used = held[one].used();
                prop_assert!(held[other].trusted().contains(&used), "{held:?}");
            }
        }
    }
}
