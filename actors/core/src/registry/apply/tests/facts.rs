//! Tests of the start and stop history of resources.

use super::*;

/// A report of `web` with the resource `db` in a state since a time.
fn db(epoch: u64, server: &str, state: ResourceState, since: u64) -> Command {
    let report = ResourceReport { state, detail: String::new(), since: WallTime(since) };
    Command::Report {
        group: web(),
        report: GroupReport {
            epoch: Epoch(epoch),
            server: server.into(),
            state: GroupState::Online,
            resources: BTreeMap::from([("db".into(), report)]),
            failed: None,
        },
    }
}

impl Fixture {
    fn facts(&self) -> Facts {
        self.state.groups[&web()].facts.get(&"db".into()).map(|item| item.value.clone()).unwrap_or_default()
    }

    /// `web` runs on kiki with `db` online.
    fn db_on_kiki() -> (Self, Revision) {
        let mut fixture = Self::web_on_kiki();
        fixture.ok(db(1, "kiki", ResourceState::OnlinePending, 1000));
        assert_eq!(fixture.facts(), Facts::default());
        let rose = fixture.ok(db(1, "kiki", ResourceState::Online, 1300));
        (fixture, rose)
    }
}

#[test]
fn a_start_counts_with_when_where_and_how_long() {
    let (fixture, rose) = Fixture::db_on_kiki();
    let expected = Facts {
        starts: 1,
        rose,
        last_restart: WallTime(1300),
        last_server: Some("kiki".into()),
        start_took: Some(300),
        ..Facts::default()
    };
    assert_eq!(fixture.facts(), expected);
    assert_eq!(fixture.revision_of(&Key::Facts(web())), rose);
}

#[test]
fn a_resource_adopted_by_a_restarted_node_does_not_count_as_restarted() {
    let (mut fixture, _) = Fixture::db_on_kiki();
    let before = fixture.facts();
    fixture.start("kiki", 2, "boot-1");
    fixture.ok(db(1, "kiki", ResourceState::Unknown, 2000));
    fixture.ok(db(1, "kiki", ResourceState::Online, 2001));
    assert_eq!(fixture.facts(), before);
}

#[test]
fn an_end_and_a_start_under_the_same_ownership_count() {
    let (mut fixture, _) = Fixture::db_on_kiki();
    let fell = fixture.ok(db(1, "kiki", ResourceState::OnlineFailure, 2000));
    assert_eq!((fixture.facts().fell, fixture.facts().left_online), (fell, fell));
    fixture.ok(db(1, "kiki", ResourceState::OnlinePending, 2100));
    assert_eq!((fixture.facts().fell, fixture.facts().left_online), (fell, fell), "down is down");
    let rose = fixture.ok(db(1, "kiki", ResourceState::Online, 2600));
    let facts = fixture.facts();
    assert_eq!((facts.starts, facts.rose, facts.start_took), (2, rose, Some(500)));
    assert_eq!((facts.last_restart, facts.fell, facts.left_online), (WallTime(2600), fell, fell));
}

#[test]
fn intermediate_is_up_but_not_online() {
    let (mut fixture, rose) = Fixture::db_on_kiki();
    let left = fixture.ok(db(1, "kiki", ResourceState::Intermediate, 2000));
    let facts = fixture.facts();
    assert_eq!((facts.starts, facts.rose, facts.left_online, facts.fell), (1, rose, left, Revision(0)));
    // Back online: dependants that wait for ONLINE return, but this does not count as a start.
    let back = fixture.ok(db(1, "kiki", ResourceState::Online, 2100));
    let facts = fixture.facts();
    assert_eq!((facts.starts, facts.rose, facts.last_restart), (1, back, WallTime(1300)));
    // Stopping from INTERMEDIATE does not count as leaving ONLINE again.
    let left = fixture.ok(db(1, "kiki", ResourceState::Intermediate, 2200));
    let fell = fixture.ok(db(1, "kiki", ResourceState::Offline, 2300));
    assert_eq!((fixture.facts().left_online, fixture.facts().fell), (left, fell));
}

#[test]
fn a_resource_that_comes_up_intermediate_has_started_but_was_never_online() {
    let mut fixture = Fixture::web_on_kiki();
    let rose = fixture.ok(db(1, "kiki", ResourceState::Intermediate, 1000));
    assert_eq!((fixture.facts().starts, fixture.facts().rose), (1, rose));
    fixture.ok(gone("kiki", 1));
    assert_eq!((fixture.facts().left_online, fixture.facts().fell), (Revision(0), fixture.state.revision));
}

#[test]
fn a_release_ends_it_and_the_next_owner_starts_it_again() {
    let (mut fixture, _) = Fixture::db_on_kiki();
    fixture.ok(release(1, Some("lala")));
    let stopping = fixture.ok(db(1, "kiki", ResourceState::OfflinePending, 2000));
    assert_eq!(fixture.facts().fell, stopping);
    fixture.ok(released(1, "kiki")); // at 100: before the stop by these clocks, which is no time at all
    assert_eq!((fixture.facts().fell, fixture.facts().stop_took), (stopping, Some(0)));
    fixture.assign("web", "lala", 2);
    let rose = fixture.ok(db(2, "lala", ResourceState::Online, 3000));
    let facts = fixture.facts();
    assert_eq!((facts.starts, facts.rose, facts.start_took), (2, rose, None));
    assert_eq!(facts.last_server, Some("lala".into()));
}

#[test]
fn a_stop_takes_as_long_as_it_was_pending() {
    let (mut fixture, _) = Fixture::db_on_kiki();
    fixture.ok(db(1, "kiki", ResourceState::OfflinePending, 2000));
    fixture.ok(db(1, "kiki", ResourceState::Offline, 2700));
    assert_eq!(fixture.facts().stop_took, Some(700));
    fixture.ok(released(1, "kiki"));
    assert_eq!(fixture.facts().stop_took, Some(700), "said once");
}

#[test]
fn the_end_of_its_owner_is_its_own() {
    let ends: [fn(&mut Fixture) -> Revision; 4] = [
        |fixture| fixture.ok(released(1, "kiki")),
        |fixture| fixture.ok(gone("kiki", 1)),
        |fixture| fixture.ok(stopped("kiki", 1)),
        |fixture| fixture.ok(started("kiki", 2, "boot-2")),
    ];
    for end in ends {
        let (mut fixture, _) = Fixture::db_on_kiki();
        let fell = end(&mut fixture);
        assert_eq!((fixture.facts().fell, fixture.facts().left_online), (fell, fell));
        assert!(fixture.state.history.back().unwrap().keys.contains(&Key::Facts(web())));
    }
}

#[test]
fn a_resource_that_its_owner_no_longer_reports_is_down() {
    let (mut fixture, _) = Fixture::db_on_kiki();
    let fell = fixture.ok(report(1, "kiki", GroupState::Online));
    assert_eq!((fixture.facts().fell, fixture.facts().left_online), (fell, fell));
}
