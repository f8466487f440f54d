//! Passwords for the web manager.

use super::*;
use crate::registry::{
    access::{RevocationScope, Role},
    passwords::PasswordCommand,
};

fn set(name: &str, role: Role, digest: &str) -> Command {
    let command = PasswordCommand::Set { name: name.into(), role, digest: digest.into() };
    Command::Password { command }
}

#[test]
fn a_password_waits_until_every_member_reads_of_it() {
    let mut play = Play::all_up();
    assert!(matches!(play.refused(set("mei", Role::Viewer, "a")), Refusal::NotYet { .. }));
    assert!(!play.state.has_passwords());
    play.read_all_words();
    play.ok(set("mei", Role::Viewer, "a"));
    assert_eq!(play.state.password("mei").unwrap().role, Role::Viewer);
    assert!(play.state.password("aoi").is_none());
    let said = &play.state.history.back().unwrap().what;
    assert_eq!(said, "mei may log in to the web manager with a password, as viewer");
}

#[test]
fn a_password_is_removed_with_all_access_of_its_user_or_alone() {
    let mut play = Play::all_up();
    play.read_all_words();
    for name in ["mei", "aoi"] {
        play.ok(set(name, Role::Operator, "a"));
    }
    play.ok(set("mei", Role::Admin, "b"));
    assert_eq!(play.state.password("mei").unwrap().digest, "b");
    play.ok(Command::Revoke { which: RevocationScope::Of("mei".into()) });
    assert!(play.state.password("mei").is_none() && play.state.has_passwords());
    play.ok(Command::Password { command: PasswordCommand::Withdraw { name: "aoi".into() } });
    assert!(!play.state.has_passwords());
}
