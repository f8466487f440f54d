//! R5: incarnations and boots.

use super::*;

#[test]
fn r5_gone_and_stopped_are_refused_for_any_but_the_current_incarnation() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.start("kiki", 2, "boot-1");
    for stale in [1, 3] {
        for command in [gone("kiki", stale), stopped("kiki", stale)] {
            let expected = Refusal::OtherIncarnation {
                server: "kiki".into(),
                named: Incarnation(stale),
                current: Incarnation(2),
            };
            assert_eq!(fixture.refused(command), expected);
        }
    }
    assert_eq!(fixture.owner(), Some("kiki"));
    fixture.ok(gone("kiki", 2));
    assert_eq!(fixture.owner(), None);
}

#[test]
fn r5_gone_is_recorded_once() {
    let mut fixture = Fixture::all_up();
    fixture.ok(gone("kiki", 1));
    assert_eq!(fixture.refused(gone("kiki", 1)), Refusal::ServerDown("kiki".into()));
    assert_eq!(fixture.refused(stopped("kiki", 1)), Refusal::ServerDown("kiki".into()));
}

#[test]
fn r5_an_incarnation_is_above_all_before() {
    let mut fixture = Fixture::all_up();
    fixture.start("kiki", 7, "boot-1");
    for old in [1, 6, 7] {
        let refusal = fixture.refused(started("kiki", old, "boot-2"));
        assert!(matches!(refusal, Refusal::OtherIncarnation { .. }), "{refusal}");
    }
}

#[test]
fn r5_a_new_incarnation_on_the_same_boot_keeps_its_groups() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.start("kiki", 2, "boot-1");
    assert_eq!((fixture.owner(), fixture.ownership().epoch), (Some("kiki"), Epoch(1)));
    assert!(matches!(fixture.refused(assign("web", "lala", 2)), Refusal::StillOwned { .. }));
}

#[test]
fn r5_a_new_boot_proves_that_nothing_runs() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.start("kiki", 2, "boot-2");
    assert_eq!(fixture.owner(), None);
    let vacated = fixture.ownership().vacated.clone().unwrap();
    assert_eq!(vacated.event, StartEvent::Failover);
    assert_eq!(vacated.reason, Reason::ServerGone { server: "kiki".into() });
    assert_eq!(fixture.ownership().previous, Some("kiki".into()));
    fixture.assign("web", "lala", 2);
}

#[test]
fn r5_a_first_boot_vacates_nothing_of_others() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.start("lala", 2, "boot-2");
    assert_eq!(fixture.owner(), Some("kiki"));
}

#[test]
fn r5_a_server_that_has_not_joined_cannot_start() {
    let mut fixture = Fixture::empty();
    assert_eq!(fixture.refused(started("lala", 1, "b")), Refusal::NotJoined("lala".into()));
    assert_eq!(fixture.refused(started("nobody", 1, "b")), Refusal::NoSuchServer("nobody".into()));
}

#[test]
fn r5_a_start_ends_leaving_and_being_down() {
    let mut fixture = Fixture::all_up();
    fixture.ok(Command::ServerLeave { server: "kiki".into(), after: AfterStop::Reboot });
    fixture.ok(stopped("kiki", 1));
    let presence = fixture.state.presence(&"kiki".into()).unwrap();
    assert_eq!((presence.up, presence.down_because.clone()), (false, Some(Reason::SaidSo)));
    fixture.start("kiki", 2, "boot-2");
    let presence = fixture.state.presence(&"kiki".into()).unwrap();
    assert_eq!((presence.up, presence.mode), (true, ServerMode::Active));
    assert_eq!(presence.down_because, None);
}

#[test]
fn r36_a_lost_server_may_still_have_its_addresses_until_it_is_back_and_one_that_left_has_not() {
    let mut fixture = Fixture::all_up();
    let after_loss = |fixture: &Fixture| fixture.state.is_after_loss(StartEvent::Failover);
    assert!(!after_loss(&fixture));
    fixture
        .submit_as_leader(gone("kiki", 1), Reason::LeaseRanOut { silent: std::time::Duration::from_secs(3) });
    assert!(after_loss(&fixture));
    assert!(!fixture.state.is_after_loss(StartEvent::Start), "somebody starts it: nothing was taken over");
    fixture.start("kiki", 2, "boot-1");
    assert!(!after_loss(&fixture));
    fixture.ok(stopped("kiki", 2));
    assert!(!after_loss(&fixture));
    assert!(!after_loss(&Fixture::empty()), "those that never started have nothing");
}

#[test]
fn a_lost_server_is_recognised_when_it_returns() {
    let mut fixture = Fixture::all_up();
    let after_loss = |fixture: &Fixture| fixture.state.presence(&"kiki".into()).unwrap().after_loss;
    fixture.start("kiki", 2, "boot-2");
    assert!(!after_loss(&fixture), "not every member reads it");
    fixture.raise_to_newest_level();
    fixture.start("kiki", 3, "boot-2");
    assert!(!after_loss(&fixture), "its node was restarted, and nothing was lost");
    fixture.start("kiki", 4, "boot-3");
    assert!(after_loss(&fixture), "its machine was, before anybody noticed");
    fixture.ok(stopped("kiki", 4));
    fixture.start("kiki", 5, "boot-4");
    assert!(!after_loss(&fixture), "it left in order");
    let why = Reason::LeaseRanOut { silent: Duration::from_secs(3) };
    assert!(matches!(fixture.submit_as_leader(gone("kiki", 5), why), Reply::Applied { .. }));
    fixture.start("kiki", 6, "boot-4");
    assert!(after_loss(&fixture));
}
