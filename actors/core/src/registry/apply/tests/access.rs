//! Tests of credentials and revocation.

use super::*;
use crate::{
    ids::{Fingerprint, RaftId},
    registry::{
        access::{CallerStatus, RevocationScope, Role},
        keys::KeyRotation,
        state::Joiner,
    },
};

fn key(name: &str) -> Fingerprint {
    name.into()
}

fn show(server: &str, raft_id: u64, name: &str) -> Command {
    Command::ShowKey { server: server.into(), raft_id: RaftId(raft_id), key: key(name) }
}

fn give(name: &str, until: u64) -> Command {
    let role = Role::Viewer;
    Command::IssueCertificate {
        key: key(&format!("of {name}")),
        name: name.into(),
        role,
        until: WallTime(until),
    }
}

fn revoke(which: RevocationScope) -> Command {
    Command::Revoke { which }
}

/// All servers are up at the newest feature level; lala and momo have presented their keys.
fn shown() -> Fixture {
    let mut fixture = Fixture::all_up();
    assert!(matches!(fixture.refused(show("lala", 2, "lala's")), Refusal::NotYet { .. }));
    fixture.raise_to_newest_level();
    fixture.ok(show("lala", 2, "lala's"));
    fixture.ok(show("momo", 3, "momo's"));
    fixture
}

pub(super) fn without(fixture: &Fixture, server: &str) -> Command {
    let mut config = fixture.state.config().unwrap();
    config.servers.remove(&server.into());
    config.groups.values_mut().for_each(|group| group.servers.retain(|one| one.as_str() != server));
    Command::RemoveServer { server: server.into(), config, text: None }
}

#[test]
fn a_member_is_known_by_the_key_that_it_has_shown() {
    let mut fixture = shown();
    let known = |fixture: &Fixture, server: &str, name: &str| fixture.state.known(&server.into(), &key(name));
    assert_eq!(known(&fixture, "lala", "lala's"), CallerStatus::Member);
    assert_eq!(known(&fixture, "lala", "forged"), CallerStatus::Unknown);
    assert_eq!(
        known(&fixture, "kiki", "not shown yet"),
        CallerStatus::Member,
        "it joined before keys were noted"
    );
    assert_eq!(known(&fixture, "nobody", "forged"), CallerStatus::Unknown);
    assert_eq!(
        State::default().known(&"kiki".into(), &key("x")),
        CallerStatus::Member,
        "nothing has been read yet"
    );
    assert!(matches!(fixture.refused(show("lala", 2, "forged")), Refusal::OtherKey(_)));
    assert!(matches!(fixture.refused(show("kiki", 7, "of a lost store")), Refusal::OtherKey(_)));
    let before = fixture.revision_of(&Key::Access);
    fixture.ok(show("lala", 2, "lala's"));
    assert_eq!(fixture.revision_of(&Key::Access), before, "the same again changes nothing");
}

#[test]
fn the_key_of_a_server_that_was_taken_out_never_comes_back() {
    let mut fixture = shown();
    fixture.ok(stopped("momo", 1));
    fixture.ok(without(&fixture, "momo"));
    assert_eq!(fixture.state.known(&"momo".into(), &key("momo's")), CallerStatus::Revoked);
    // Another machine takes the name.
    let mut config = fixture.state.config().unwrap();
    config.servers.insert("momo".into(), super::config().servers[&"momo".into()].clone());
    fixture.ok(Command::SetConfig { config });
    fixture.issue("again", Some("momo"), 1000);
    let join = |name: &str| Command::JoinByKey {
        token: "again".into(),
        digest: "secret".into(),
        server: "momo".into(),
        by: Joiner { key: key(name), began: None },
    };
    assert!(matches!(fixture.refused(join("momo's")), Refusal::OtherKey(_)));
    fixture.ok(join("new momo's"));
    assert_eq!(fixture.state.known(&"momo".into(), &key("new momo's")), CallerStatus::Member);
    assert_eq!(fixture.state.known(&"momo".into(), &key("momo's")), CallerStatus::Revoked);
    assert!(matches!(fixture.refused(show("momo", 4, "momo's")), Refusal::OtherKey(_)));
}

#[test]
fn a_new_machine_in_the_place_of_a_dead_one_ends_the_key_of_that() {
    let mut fixture = shown();
    fixture.ok(stopped("lala", 1));
    fixture.issue("again", Some("lala"), 1000);
    let (token, digest, server) = ("again".into(), "secret".into(), "lala".into());
    let by = Joiner { key: key("new"), began: None };
    fixture.ok(Command::JoinByKey { token, digest, server, by });
    let known = |name: &str| fixture.state.known(&"lala".into(), &key(name));
    assert_eq!((known("new"), known("lala's")), (CallerStatus::Member, CallerStatus::Revoked));
}

#[test]
fn a_certificate_is_good_until_it_is_revoked() {
    let mut fixture = shown();
    for name in ["mei", "aoi", "rin"] {
        fixture.ok(give(name, 1000));
    }
    let admits = |fixture: &Fixture, name: &str, of: &str| fixture.state.admits(name, &key(of));
    fixture.ok(revoke(RevocationScope::One(key("of mei"))));
    assert!(!admits(&fixture, "mei", "of mei") && admits(&fixture, "mei", "another of mei"));

    fixture.ok(revoke(RevocationScope::Of("aoi".into())));
    assert!(!admits(&fixture, "aoi", "of aoi") && !admits(&fixture, "aoi", "from before"));
    let new = Command::IssueCertificate {
        key: key("new"),
        name: "aoi".into(),
        role: Role::Admin,
        until: WallTime(1000),
    };
    fixture.ok(new);
    assert!(admits(&fixture, "aoi", "new"), "who gets one later may call with it");

    assert!(admits(&fixture, "rin", "from before"));
    fixture.ok(revoke(RevocationScope::Unlisted));
    assert!(!admits(&fixture, "rin", "from before") && admits(&fixture, "rin", "of rin"));
    assert!(!admits(&fixture, "mei", "of mei"));
    assert!(matches!(fixture.refused(revoke(RevocationScope::One(key("lala's")))), Refusal::KeyOfMember(_)));
    let ended = |of: &str, at| fixture.state.has_ended(&key(of), WallTime(at));
    assert!(!ended("of rin", 1000) && ended("of rin", 1001) && !ended("from before", 1001));
}

#[test]
fn a_certificate_is_renewed_in_its_last_third_or_with_the_authority() {
    let mut fixture = shown();
    fixture.ok(give("mei", 3000));
    let since = fixture.state.access.as_ref().unwrap().value.issued[&key("of mei")].since.0;
    let wants = |fixture: &Fixture, of: &str, at| fixture.state.wants_renewal(&key(of), WallTime(at));
    let last_third = 3000 - (3000 - since) / 3;
    assert!(!wants(&fixture, "of mei", since) && !wants(&fixture, "of mei", last_third));
    assert!(wants(&fixture, "of mei", last_third + 1));
    assert!(!wants(&fixture, "from before", last_third + 1), "nobody knows how long that is good");

    let access = &mut fixture.state.access.as_mut().unwrap().value;
    let new = |known| KeyRotation {
        authority: key("new authority"),
        since: WallTime(since),
        by: Author::Operator("rin".into()),
        taken: BTreeSet::new(),
        known,
        finish: false,
        shown: BTreeSet::new(),
    };
    access.keys = Some(new(None));
    assert!(!wants(&fixture, "of mei", since), "some members do not trust the new one yet");
    fixture.state.access.as_mut().unwrap().value.keys = Some(new(Some(WallTime(since + 1))));
    assert!(wants(&fixture, "of mei", since));
    fixture.ok(revoke(RevocationScope::One(key("of mei"))));
    assert!(!wants(&fixture, "of mei", since));
}

#[test]
fn long_expired_certificates_are_unlisted_and_revoked_ones_stay_revoked() {
    let mut fixture = shown();
    fixture.ok(give("mei", 1));
    fixture.ok(revoke(RevocationScope::One(key("of mei"))));
    let mut later = proposal(&fixture.state, give("aoi", u64::MAX));
    later.at = WallTime(u64::MAX / 2);
    assert!(matches!(apply(&mut fixture.state, &later), Reply::Applied { .. }));
    let access = &fixture.state.access.as_ref().unwrap().value;
    assert_eq!(access.issued.keys().collect::<Vec<_>>(), [&key("of aoi")]);
    assert!(!fixture.state.admits("mei", &key("of mei")));
}

#[test]
fn a_witness_reports_only_about_itself() {
    let mut fixture = shown();
    fixture.configure(|config| {
        config.groups.values_mut().for_each(|group| group.servers.retain(|one| one.as_str() != "momo"));
        config.servers.get_mut(&"momo".into()).unwrap().role = crate::config::Role::Voter { port: 1 };
    });
    let announce = |server: &str| Command::Announce {
        server: server.into(),
        incarnation: Incarnation(1),
        speaks: SupportedVersion::here("1"),
    };
    let may = |from: &str, command: Command| fixture.state.may_propose(&from.into(), &command);
    assert!(may("momo", announce("momo")) && may("momo", show("momo", 3, "momo's")));
    assert!(!may("momo", announce("lala")) && !may("momo", give("mei", 1)));
    assert!(!may("momo", Command::StopGroup { group: web(), force: true }));
    assert!(may("lala", give("mei", 1)) && may("lala", Command::StopGroup { group: web(), force: true }));
    assert!(!fixture.state.speaks_for_others(&"momo".into()));
}
