//! Certificates of members, and how their keys change.

use super::*;
use crate::{
    ids::{Fingerprint, RaftId},
    registry::{
        Level,
        access::{CallerStatus, RevocationScope},
        keys::KeysCommand,
        member_certificates::{CertificateStep, GOOD_FOR},
    },
};

const DAY: u64 = 24 * 3600 * 1000;
const NOW: WallTime = WallTime(20_000 * DAY);

fn in_days(days: u64) -> WallTime {
    WallTime(NOW.0 + days * DAY)
}

fn key(name: &str) -> Fingerprint {
    name.into()
}

fn certify(name: &str, until: WallTime) -> Command {
    Command::Keys { command: KeysCommand::Certify { server: "lala".into(), key: key(name), until } }
}

fn uses(name: &str) -> Command {
    Command::Keys { command: KeysCommand::Uses { server: "lala".into(), key: key(name) } }
}

fn known(fixture: &Fixture, name: &str) -> CallerStatus {
    fixture.state.known(&"lala".into(), &key(name))
}

fn due(fixture: &Fixture, name: &str, until: WallTime, now: WallTime) -> CertificateStep {
    fixture.state.certificate_due(&"lala".into(), &key(name), until, now)
}

/// lala is known by its first key.
fn shown() -> Fixture {
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    fixture.ok(Command::ShowKey { server: "lala".into(), raft_id: RaftId(2), key: key("first") });
    fixture
}

#[test]
fn a_member_is_known_by_both_keys_while_it_changes_and_then_by_one() {
    let mut fixture = shown();
    assert!(matches!(fixture.refused(uses("second")), Refusal::OtherKey(_)), "nobody has certified it");
    fixture.ok(certify("second", in_days(365)));
    assert_eq!(
        (known(&fixture, "first"), known(&fixture, "second")),
        (CallerStatus::Member, CallerStatus::Member)
    );
    assert_eq!(known(&fixture, "forged"), CallerStatus::Unknown);
    let revoke = Command::Revoke { which: RevocationScope::One(key("second")) };
    assert!(matches!(fixture.refused(revoke), Refusal::KeyOfMember(_)));
    fixture.ok(uses("second"));
    assert_eq!(
        (known(&fixture, "first"), known(&fixture, "second")),
        (CallerStatus::Revoked, CallerStatus::Member)
    );
    assert!(
        matches!(fixture.refused(certify("first", in_days(365))), Refusal::OtherKey(_)),
        "no key comes back"
    );
}

#[test]
fn a_next_key_that_was_lost_is_forgotten_and_one_of_a_removed_server_is_good_for_nothing() {
    let mut fixture = shown();
    fixture.ok(certify("lost", in_days(365)));
    fixture.ok(certify("second", in_days(365)));
    assert_eq!(known(&fixture, "lost"), CallerStatus::Unknown);
    fixture.ok(stopped("lala", 1));
    fixture.ok(super::access::without(&fixture, "lala"));
    assert_eq!(
        (known(&fixture, "first"), known(&fixture, "second")),
        (CallerStatus::Revoked, CallerStatus::Revoked)
    );
}

#[test]
fn a_certificate_is_renewed_in_the_last_third_of_its_time_or_when_it_has_no_end() {
    let mut fixture = shown();
    let year = GOOD_FOR.as_secs() / 24 / 3600;
    assert_eq!(due(&fixture, "first", in_days(year), NOW), CertificateStep::Say);
    for (days, expected) in [
        (year, CertificateStep::Nothing),
        (year / 3 + 1, CertificateStep::Nothing),
        (year / 3 - 1, CertificateStep::Renew),
        (2_000_000, CertificateStep::Renew),
    ] {
        fixture.ok(certify("first", in_days(days)));
        assert_eq!(due(&fixture, "first", in_days(days), NOW), expected, "{days} days are left");
    }
    // A member that was off for two years.
    fixture.ok(certify("first", in_days(0)));
    assert_eq!(due(&fixture, "first", in_days(0), in_days(730)), CertificateStep::Renew);
    // With the next certificate it reports that it uses the new key, and nothing more is due.
    fixture.ok(certify("second", in_days(730 + year)));
    assert_eq!(due(&fixture, "second", in_days(730 + year), in_days(730)), CertificateStep::Say);
    fixture.ok(uses("second"));
    assert_eq!(due(&fixture, "second", in_days(730 + year), in_days(730)), CertificateStep::Nothing);
}

#[test]
fn a_clock_from_before_the_certificate_renews_nothing() {
    let mut fixture = shown();
    let without_end = in_days(2_000_000);
    fixture.ok(certify("first", without_end));
    let access = &mut fixture.state.access.as_mut().unwrap().value;
    access.certified.get_mut(&"lala".into()).unwrap().since = NOW;
    assert_eq!(due(&fixture, "first", without_end, WallTime(NOW.0 - 2 * DAY)), CertificateStep::Nothing);
    assert_eq!(due(&fixture, "first", without_end, NOW), CertificateStep::Renew);
}

#[test]
fn one_member_changes_its_key_at_a_time_and_none_waits_for_ever() {
    let mut fixture = shown();
    fixture.ok(Command::ShowKey { server: "momo".into(), raft_id: RaftId(3), key: key("momo's") });
    fixture.ok(certify("first", in_days(1)));
    let at = fixture.state.access.as_ref().unwrap().value.certified[&"lala".into()].since;
    let momo = |name: &str| KeysCommand::Certify { server: "momo".into(), key: key(name), until: in_days(1) };
    fixture.ok(Command::Keys { command: momo("next") });
    let late = WallTime(at.0 + DAY);
    assert_eq!(due(&fixture, "first", in_days(1), at), CertificateStep::Nothing);
    assert_eq!(due(&fixture, "first", in_days(1), late), CertificateStep::Renew);
}

#[test]
fn no_key_changes_while_an_older_member_would_not_know_it() {
    let mut fixture = Fixture::all_up();
    assert!(matches!(fixture.refused(certify("second", in_days(365))), Refusal::NotYet { .. }));
    assert_eq!(
        due(&fixture, "first", in_days(2_000_000), NOW),
        CertificateStep::Nothing,
        "it may stay without end"
    );
    assert_eq!(due(&fixture, "first", in_days(300), NOW), CertificateStep::Nothing);
    assert_eq!(
        due(&fixture, "first", in_days(100), NOW),
        CertificateStep::Nothing,
        "everybody reads it in a moment"
    );
    assert!(fixture.state.ends_certificates());
    let speaks = SupportedVersion { level: Level::SHARED, version: "0.1.0".into() };
    fixture.ok(Command::Announce { server: "kiki".into(), incarnation: Incarnation(1), speaks });
    assert_eq!(
        due(&fixture, "first", in_days(100), NOW),
        CertificateStep::Prolong,
        "kiki would refuse it after its end"
    );
    assert!(!fixture.state.ends_certificates());
}
