//! Fencing in the registry: R5, R12, R13, R36.

use super::*;
use crate::{
    config::{FenceConfig, FenceKind, TypedConfig, Value},
    ids::{FenceName, ServerName},
    membership::{
        fencing::{Fences, FencingTask, duties},
        reset::{WatchdogFenceError, may_report_watchdog, reset_by, with_watchdog},
        tie_break::{Mode, Record},
    },
    registry::fencing::{Fencing, FencingState},
    time::Timestamp,
};

pub(super) fn request(incarnation: u64) -> Command {
    let because = "it is silent".into();
    Command::RequestFence { server: "kiki".into(), incarnation: Incarnation(incarnation), because }
}

pub(super) fn fenced(incarnation: u64, by: &[&str]) -> Command {
    let by = by.iter().map(|name| (*name).into()).collect();
    Command::ServerFenced { server: "kiki".into(), incarnation: Incarnation(incarnation), by }
}

fn failed(incarnation: u64) -> Command {
    let tried = vec![(FenceName::from("ipmi"), Some("no answer".to_owned()))];
    Command::FenceTried { server: "kiki".into(), incarnation: Incarnation(incarnation), tried, failed: true }
}

fn lifted() -> Command {
    Command::FenceLifted { server: "kiki".into() }
}

/// `web` runs on kiki, which has the fencing device `ipmi`.
pub(super) fn with_device() -> Fixture {
    let mut fixture = Fixture::web_on_kiki();
    fixture.configure(|config| {
        let ipmi = FenceConfig {
            comment: String::new(),
            kind: FenceKind::Script { program: "/bin/ipmi".into() },
            ports: BTreeMap::new(),
            timeout: Duration::from_secs(1),
            retries: 0,
            delay: Duration::ZERO,
        };
        config.settings.fences.insert("ipmi".into(), ipmi);
        config.servers.get_mut(&"kiki".into()).unwrap().fencing = vec![vec!["ipmi".into()]];
    });
    fixture
}

fn state(fixture: &Fixture) -> Fencing {
    fixture.state.servers[&"kiki".into()].fencing.clone().unwrap().value
}

#[test]
fn r36_a_server_with_a_fence_is_not_taken_over_by_time() {
    let mut fixture = with_device();
    assert_eq!(fixture.refused(gone("kiki", 1)), Refusal::FenceFirst("kiki".into()));
    assert_eq!(fixture.owner(), Some("kiki"));
    fixture.ok(gone("lala", 1)); // which has none
}

#[test]
fn r36_neither_a_request_nor_a_failure_takes_it_over() {
    let mut fixture = with_device();
    fixture.ok(request(1));
    assert_eq!(fixture.owner(), Some("kiki"));
    fixture.ok(failed(1));
    assert_eq!(fixture.owner(), Some("kiki"));
    assert!(matches!(fixture.refused(assign("web", "lala", 2)), Refusal::StillOwned { .. }));
    fixture.ok(request(1));
    fixture.ok(fenced(1, &["ipmi"]));
    assert_eq!(fixture.owner(), None);
    fixture.assign("web", "lala", 2);
}

#[test]
fn r13_an_operators_word_and_its_own_word_are_ends_too() {
    let mut fixture = with_device();
    fixture.ok(fenced(1, &[]));
    assert_eq!(fixture.owner(), None);
    let mut fixture = with_device();
    fixture.ok(request(1));
    fixture.ok(stopped("kiki", 1));
    assert_eq!((fixture.owner(), state(&fixture).state), (None, FencingState::Lifted));
    assert_eq!(duties(&fixture.state, &"lala".into(), true), [], "there is nothing left to fence");
}

#[test]
fn r36_a_new_boot_is_an_end_and_makes_the_fencing_moot() {
    let mut fixture = with_device();
    fixture.ok(request(1));
    fixture.start("kiki", 2, "boot-2");
    assert_eq!((fixture.owner(), state(&fixture).state), (None, FencingState::Lifted));
    assert!(matches!(fixture.refused(fenced(1, &["ipmi"])), Refusal::OtherIncarnation { .. }), "R5");
    fixture.assign("web", "kiki", 2);
}

#[test]
fn a_node_that_starts_again_ends_its_fencing_and_keeps_its_groups() {
    let mut fixture = with_device();
    fixture.ok(request(1));
    fixture.start("kiki", 2, "boot-1");
    assert_eq!((fixture.owner(), state(&fixture).state), (Some("kiki"), FencingState::Lifted));
}

#[test]
fn r12_a_fenced_server_is_given_nothing_until_it_is_let_in_again() {
    let mut fixture = with_device();
    fixture.ok(fenced(1, &["ipmi"]));
    fixture.start("kiki", 2, "boot-2");
    assert_eq!(fixture.refused(assign("web", "kiki", 2)), Refusal::StillFenced("kiki".into()));
    assert!(Fences::of(&fixture.state).withheld.contains(&"kiki".into()), "nor a lease");
    assert_eq!(duties(&fixture.state, &"kiki".into(), false), [FencingTask::Return { devices: Vec::new() }]);
    fixture.ok(lifted());
    assert!(!Fences::of(&fixture.state).withheld.contains(&"kiki".into()));
    fixture.assign("web", "kiki", 2);
    assert_eq!(fixture.refused(lifted()), Refusal::NotFenced("kiki".into()));
}

#[test]
fn r12_nothing_is_given_to_a_server_that_shall_be_fenced() {
    let mut fixture = with_device();
    fixture.ok(request(1));
    assert_eq!(fixture.refused(assign("mail", "kiki", 1)), Refusal::StillFenced("kiki".into()));
    assert!(Fences::of(&fixture.state).withheld.contains(&"kiki".into()));
}

#[test]
fn a_machine_that_comes_back_without_having_booted_is_noted() {
    let mut fixture = with_device();
    fixture.ok(fenced(1, &["ipmi"]));
    fixture.start("kiki", 2, "boot-1");
    let error = state(&fixture).tries[0].error.clone().unwrap();
    assert!(error.contains("without having booted"), "{error}");
    let mut fixture = with_device();
    fixture.ok(fenced(1, &["ipmi"]));
    fixture.start("kiki", 2, "boot-2");
    assert_eq!(state(&fixture).tries, []);
}

#[test]
fn at_most_one_fencing_at_a_time_and_every_try_is_kept() {
    let mut fixture = with_device();
    fixture.ok(request(1));
    assert_eq!(fixture.refused(request(1)), Refusal::FencingUnderWay("kiki".into()));
    fixture.ok(failed(1));
    fixture.ok(request(1));
    fixture.ok(failed(1));
    assert_eq!(state(&fixture).tries.len(), 2);
    fixture.ok(fenced(1, &["ipmi"]));
    assert_eq!(fixture.refused(request(1)), Refusal::AlreadyFenced("kiki".into()));
}

#[test]
fn only_the_leader_fences_and_no_server_fences_itself() {
    let mut fixture = with_device();
    fixture.ok(request(1));
    let (kiki, lala) = ("kiki".into(), "lala".into());
    assert_eq!(duties(&fixture.state, &kiki, true), []);
    assert_eq!(duties(&fixture.state, &lala, false), []);
    let fence = FencingTask::Fence { server: kiki, incarnation: Incarnation(1) };
    assert_eq!(duties(&fixture.state, &lala, true), [fence]);
    fixture.ok(failed(1));
    assert!(matches!(duties(&fixture.state, &lala, true)[..], [FencingTask::AskAgain { .. }]));
}

/// Like [`with_device`]. kiki has reported a watchdog, and `group` has a shared disk.
fn with_disk_in(group: &str, level: Level) -> Fixture {
    let mut fixture = with_device();
    fixture.raise_to(level);
    let values = [("device", "/dev/sdb"), ("mount", "/srv")]
        .map(|(key, path)| (key.into(), Value::String(path.into())));
    let disk = ResourceKind::Typed(TypedConfig {
        name: "disk".into(),
        values: values.into(),
        per_server: BTreeMap::new(),
    });
    fixture.configure(|config| {
        config
            .groups
            .get_mut(&group.into())
            .unwrap()
            .resources
            .insert("disk".into(), ResourceConfig::of(disk));
    });
    let timeout = Duration::from_secs(2);
    fixture.ok(Command::WatchdogArmed { server: "kiki".into(), incarnation: Incarnation(1), timeout });
    fixture
}

#[test]
fn r37_a_push_withdraws_a_watchdog_only_if_that_becomes_the_fence_of_a_disk() {
    let confirms_after = |mut fixture: Fixture, kind: FenceKind| {
        let bound = fixture.state.lease_bound(&"kiki".into());
        fixture.configure(|config| config.settings.fences.get_mut(&"ipmi".into()).unwrap().kind = kind);
        assert_eq!(fixture.state.lease_bound(&"kiki".into()), bound);
        reset_by(&fixture.state, &"kiki".into(), Some(Timestamp(0))).is_ok()
    };
    let mut owner = with_disk_in("web", KNOWN);
    assert!(!confirms_after(owner.clone(), FenceKind::Watchdog));
    assert!(confirms_after(owner.clone(), FenceKind::Script { program: "/bin/other".into() }));
    assert!(confirms_after(with_disk_in("mail", KNOWN), FenceKind::Watchdog), "kiki owns no disk");
    assert!(
        confirms_after(with_disk_in("web", Level::WRITE_CACHE), FenceKind::Watchdog),
        "as on older members"
    );
    owner.configure(|config| config.groups.get_mut(&web()).unwrap().resources.clear());
    assert!(!confirms_after(owner, FenceKind::Watchdog), "a removed disk may still be mounted");
}

#[test]
fn r37_the_owner_of_a_disk_reports_its_watchdog_only_under_a_lease() {
    let answers = |fixture: &Fixture| {
        [true, false].map(|holds_lease| may_report_watchdog(&fixture.state, &"kiki".into(), holds_lease))
    };
    assert_eq!(answers(&with_disk_in("mail", KNOWN)), [true, true]);
    let mut owner = with_disk_in("web", KNOWN);
    assert_eq!(answers(&owner), [true, false]);
    owner.ok(request(1));
    assert_eq!(answers(&owner), [false, false]);
}

/// R5, R10: only a watchdog reported by the current incarnation's guard counts.
#[test]
fn r10_a_watchdog_confirms_only_for_the_incarnation_whose_guard_has_armed_it() {
    let mut fixture = Fixture::web_on_kiki();
    let kiki = ServerName::from("kiki");
    let until = Some(Timestamp(5_000_000_000));
    let armed = |incarnation| Command::WatchdogArmed {
        server: "kiki".into(),
        incarnation: Incarnation(incarnation),
        timeout: Duration::from_secs(2),
    };
    assert_eq!(reset_by(&fixture.state, &kiki, until), Err(WatchdogFenceError::NoWatchdog(kiki.clone())));
    assert!(matches!(fixture.refused(armed(2)), Refusal::OtherIncarnation { .. }));
    fixture.ok(armed(1));
    let timing =
        with_watchdog(&fixture.state.settings.as_ref().unwrap().value.timing, Duration::from_secs(2));
    let by = Timestamp(5_000_000_000) + (timing.takeover_wait() - timing.lease);
    assert_eq!(reset_by(&fixture.state, &kiki, until), Ok(by));
    assert_eq!(reset_by(&fixture.state, &kiki, None), Err(WatchdogFenceError::StillGranted(kiki.clone())));
    // The next incarnation may have another guard, without one.
    fixture.start("kiki", 2, "boot-1");
    assert_eq!(reset_by(&fixture.state, &kiki, until), Err(WatchdogFenceError::NoWatchdog(kiki)));
    fixture.ok(gone("kiki", 2));
    assert_eq!(fixture.refused(armed(2)), Refusal::ServerDown("kiki".into()));
}

#[test]
fn a_fencing_and_the_tie_break_note_are_listed_once_they_exist() {
    let listed = |fixture: &Fixture| {
        let keys = fixture.state.keys();
        [Key::Fencing("kiki".into()), Key::TieBreak].map(|key| keys.contains(&key))
    };
    let mut fixture = with_device();
    assert_eq!(listed(&fixture), [false, false]);
    fixture.ok(request(1));
    assert_eq!(listed(&fixture), [true, false]);
    let record = Record { lineage: fixture.state.lineage.clone().unwrap(), number: 1, mode: Mode::Majority };
    fixture.ok(Command::NoteTieBreak { record, made: true, place: "witness".to_owned() });
    assert_eq!(listed(&fixture), [true, true]);
}
