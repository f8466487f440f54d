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
