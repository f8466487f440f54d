//! Passwords for the web manager.

use super::*;
use crate::registry::{
    access::{RevocationScope, Role},
    passwords::{LoginLink, Logouts, MAX_LOGIN_LINKS, PasswordCommand, SessionCommand},
};

fn set(name: &str, role: Role, digest: &str) -> Command {
    let command = PasswordCommand::Set { name: name.into(), role, digest: digest.into() };
    Command::Password { command }
}

#[test]
fn a_password_waits_until_every_member_reads_of_it() {
    let mut fixture = Fixture::all_up();
    assert!(matches!(fixture.refused(set("mei", Role::Viewer, "a")), Refusal::NotYet { .. }));
    assert!(!fixture.state.has_passwords());
    fixture.raise_to_newest_level();
    fixture.ok(set("mei", Role::Viewer, "a"));
    assert_eq!(fixture.state.password("mei").unwrap().role, Role::Viewer);
    assert!(fixture.state.password("aoi").is_none());
    let entry = &fixture.state.history.back().unwrap().what;
    assert_eq!(entry, "mei may log in to the web manager with a password, as viewer");
}

#[test]
fn a_password_is_removed_with_all_access_of_its_user_or_alone() {
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    for name in ["mei", "aoi"] {
        fixture.ok(set(name, Role::Operator, "a"));
    }
    fixture.ok(set("mei", Role::Admin, "b"));
    assert_eq!(fixture.state.password("mei").unwrap().digest, "b");
    fixture.ok(Command::Revoke { which: RevocationScope::Of("mei".into()) });
    assert!(fixture.state.password("mei").is_none() && fixture.state.has_passwords());
    fixture.ok(Command::Password { command: PasswordCommand::Withdraw { name: "aoi".into() } });
    assert!(!fixture.state.has_passwords());
}

#[test]
fn a_logout_needs_its_level_and_stays_out_of_the_history() {
    let (mut fixture, until) = (Fixture::all_up(), WallTime(u64::MAX));
    let log_out = || Command::Session { command: SessionCommand::LogOut { name: "mei".into(), until } };
    assert!(matches!(fixture.refused(log_out()), Refusal::NotYet { .. }));
    fixture.raise_to_newest_level();
    let entries = fixture.state.history.len();
    fixture.ok(log_out());
    assert!(fixture.state.has_logged_out("mei", until) && !fixture.state.has_logged_out("aoi", until));
    assert_eq!(fixture.state.history.len(), entries);
}

#[test]
fn logouts_are_bounded_and_none_is_forgotten_before_its_expiry() {
    let mut logouts = Logouts::default();
    for until in 1000..1500 {
        logouts.insert("mei", WallTime(until), WallTime(1));
    }
    assert_eq!(logouts.sessions().count(), 100);
    assert!((1000..1500).all(|until| logouts.contains("mei", WallTime(until))));
    assert!(!logouts.contains("mei", WallTime(1500)) && !logouts.contains("aoi", WallTime(1000)));
    logouts.insert("aoi", WallTime(3000), WallTime(2000));
    assert_eq!(logouts.sessions().collect::<Vec<_>>(), [("aoi", WallTime(3000))]);
}

#[test]
fn login_links_are_bounded() {
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    for number in 0..=MAX_LOGIN_LINKS as u64 {
        let until = WallTime(u64::MAX / 2 + number);
        let link = LoginLink { name: "mei".into(), role: Role::Viewer, key: None, until, used: false };
        fixture
            .ok(Command::Session { command: SessionCommand::IssueLink { digest: number.to_string(), link } });
    }
    assert!(fixture.state.login_link("0").is_none() && fixture.state.login_link("1").is_some());
}
