#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::*;
use crate::postgresql::promotion;

const SYSTEM: u64 = 7;

/// Timeline 2 forks from timeline 1 at 100.
fn history(timeline: u32, lsn: u64) -> History {
    History::new(Position { timeline, lsn: Lsn(lsn) }, if timeline > 1 { "1 0/64" } else { "" })
}

fn copy(history: History) -> Replica {
    let (origin, system, history) = (Some(origin_of(SYSTEM)), Some(SYSTEM), Some(history));
    Replica { has_data: true, origin, system, history, ..Replica::empty("kiki".into()) }
}

fn wal(history: History, oldest: u64) -> Upstream {
    Upstream { checkpoint_timeline: history.end.timeline, history, oldest: Lsn(oldest) }
}

fn source(wal: &Upstream, is_primary: bool) -> Source<'_> {
    Source { system: Some(SYSTEM), is_primary, wal }
}

fn stuck(replica: &Replica) -> Replay {
    let replayed = replica.history.as_ref().map(|history| history.end.lsn).unwrap_or_default();
    Replay { replayed, unchanged: STALLED, ..Replay::default() }
}

fn step(own: History, theirs: History, oldest: u64, is_primary: bool) -> Step {
    let replica = copy(own);
    next(&replica, stuck(&replica), source(&wal(theirs, oldest), is_primary))
}

#[test]
fn r55_only_an_outside_primary_makes_a_copy_give_up_wal() {
    let fork = Position { timeline: 1, lsn: Lsn(100) };
    assert_eq!(step(history(1, 100), history(2, 300), 0, true), Step::Follow);
    assert_eq!(step(history(1, 150), history(2, 300), 0, true), Step::Rewind(fork));
    assert!(matches!(step(history(1, 150), history(2, 300), 0, false), Step::Ask(_)));
    // A new leader may be behind, and a former primary may still run.
    assert_eq!(step(history(1, 150), history(1, 120), 0, false), Step::Follow);
    assert!(matches!(step(history(2, 150), history(1, 500), 0, true), Step::Wait(_)));
    // The primary was restored from a snapshot.
    assert!(matches!(step(history(1, 150), history(1, 120), 0, true), Step::Ask(_)));
    assert!(matches!(step(history(1, 50), history(1, 500), 400, false), Step::Rebuild(_)));
}

#[test]
fn a_diverged_copy_leaves_the_former_primary_and_is_rewound_after_the_leader() {
    let (replica, old, new) = (copy(history(1, 150)), wal(history(1, 150), 0), wal(history(2, 300), 0));
    let (replay, rewind) = (stuck(&replica), Step::Rewind(Position { timeline: 1, lsn: Lsn(100) }));
    assert_eq!(next(&replica, Replay { is_streaming: true, ..replay }, source(&new, true)), Step::Follow);
    let slow_archive = Replica { is_replaying: true, ..replica.clone() };
    assert_eq!(next(&slow_archive, replay, source(&new, true)), rewind);

    let step =
        |replay, leader| next_for_member(&replica, replay, source(leader, false), Some(source(&new, true)));
    assert_eq!([step(replay, &old), step(replay, &new)], [Step::Follow, rewind]);
    assert!(matches!(step(Replay { cannot_rewind: true, ..replay }, &new), Step::Rebuild(_)));
}

#[test]
fn r55_data_that_is_not_a_copy_of_this_upstream_waits_for_the_operator() {
    let (own, theirs) = (copy(history(1, 150)), wal(history(2, 300), 200));
    let promoted = Replica { acknowledged: Some(history(1, 120).end), ..own.clone() };
    let other_system = Replica { origin: Some(origin_of(8)), ..own.clone() };
    for replica in [promoted, other_system, Replica { origin: None, ..own.clone() }] {
        assert!(matches!(next(&replica, stuck(&own), source(&theirs, true)), Step::Ask(_)), "{replica:?}");
    }
}

#[test]
fn the_leader_prefers_its_own_database_then_the_newest_timeline_then_the_primary() {
    let (replica, old, new, further) =
        (copy(history(1, 0)), wal(history(1, 900), 0), wal(history(2, 200), 0), wal(history(2, 300), 0));
    let ascending = [
        Source { system: Some(8), ..source(&further, true) },
        source(&old, true),
        source(&new, false),
        source(&further, false),
        source(&new, true),
    ];
    assert!(ascending.is_sorted_by(|lower, higher| lower.rank(&replica) < higher.rank(&replica)));
}

#[test]
fn r54_the_cluster_is_promoted_without_consent_only_after_the_outside_primarys_shutdown() {
    let (replica, same, later) = (copy(history(1, 150)), wal(history(1, 150), 0), wal(history(1, 190), 0));
    let (none, loss) = (Consent::default(), Consent { loss: true, ..Consent::default() });
    let ready = |outside: Option<Source<'_>>, ends_with_shutdown, consent| {
        let outside = Vec::from_iter(outside.map(|source| ("db", source)));
        is_ready_for_promotion(
            &replica,
            stuck(&replica),
            Evidence { outside: &outside, unknown: None, ends_with_shutdown },
            consent,
        )
    };
    assert_eq!(ready(None, true, none), Ok(true));
    assert_eq!(ready(Some(source(&same, false)), true, none), Ok(true));
    assert!(matches!(ready(None, false, none), Err(Objection::NoShutdown(_))));
    assert_eq!(ready(None, false, loss), Ok(true));
    assert!(matches!(ready(Some(source(&later, false)), true, none), Err(Objection::Behind(..))));
    assert!(matches!(ready(Some(source(&same, true)), true, loss), Err(Objection::PrimaryRuns(_))));
    assert_eq!(ready(Some(source(&later, true)), false, Consent { second_primary: true, ..none }), Ok(true));

    let streaming = Replay { is_streaming: true, unchanged: Duration::ZERO, ..stuck(&replica) };
    let outside = [("db", source(&later, false))];
    assert_eq!(
        is_ready_for_promotion(
            &replica,
            streaming,
            Evidence { outside: &outside, unknown: None, ends_with_shutdown: false },
            loss
        ),
        Ok(false)
    );

    let silent = Evidence { outside: &[], unknown: Some("db"), ends_with_shutdown: true };
    let ready = |consent| is_ready_for_promotion(&replica, stuck(&replica), silent, consent);
    assert_eq!([ready(none), ready(loss)], [Err(Objection::Unconfirmed("db".into())), Ok(true)]);
}

#[test]
fn r54_confirming_that_the_upstream_is_stopped_accepts_no_loss() {
    let (replica, later) = (copy(history(1, 150)), wal(history(1, 190), 0));
    let ready = |answer: Option<Source<'_>>, ends_with_shutdown| {
        let outside = Vec::from_iter(answer.map(|source| ("db1", source)));
        let evidence = Evidence { outside: &outside, unknown: Some("db2"), ends_with_shutdown };
        let consent = Consent { upstream_stopped: true, ..Consent::default() };
        is_ready_for_promotion(&replica, stuck(&replica), evidence, consent)
    };
    assert_eq!(ready(None, true), Ok(true));
    assert!(matches!(ready(None, false), Err(Objection::NoShutdown(_))));
    assert!(matches!(ready(Some(source(&later, false)), true), Err(Objection::Behind(..))));
    assert!(matches!(ready(Some(source(&later, true)), true), Err(Objection::PrimaryRuns(_))));
}

#[test]
fn the_first_record_lets_one_server_be_promoted_and_keeps_the_copies_of_the_others() {
    let chosen = copy(history(2, 150));
    let other = Replica { server: "lala".into(), ..copy(history(2, 140)) };
    let record = first_record(&chosen, history(2, 150).end, 9).unwrap();
    assert_eq!(Record::decode(&record.name("pg"), &record.encode()), Some(("pg", record.clone())));
    assert_eq!(promotion::up_to_date(&record, &chosen), Ok(()));
    assert!(promotion::up_to_date(&record, &other).is_err());
    assert!(other.belongs_to(&promotion::begin(Some(&record), &chosen, 1, 10, 3)));
    assert!(!applies(Some(&record), true, &other));
}

#[test]
fn the_most_advanced_server_is_promoted_once_the_leader_receives_nothing() {
    let cluster = |receives_wal| {
        let report =
            |replayed| Report { timeline: 1, replayed, source_end: 300, receives_wal, last_commit_ms: None };
        let reports = [("kiki".into(), report(100)), ("lala".into(), report(200))].into();
        StandbyCluster { leader: Some("kiki".into()), reports }
    };
    assert_eq!(cluster(true).best_server(), Some(&"kiki".into()));
    assert_eq!(cluster(false).best_server(), Some(&"lala".into()));
    assert_eq!(cluster(true).lag(&"kiki".into()), Some(200));
}

proptest! {
    #[test]
    fn a_copy_is_disturbed_only_if_it_is_stuck_and_its_source_is_further(
        own in (1..3u32, 100..200u64), theirs in (1..3u32, 100..200u64), oldest in 0..100u64,
        is_primary: bool, is_streaming: bool, is_replaying: bool,
    ) {
        let replica = Replica { is_replaying, ..copy(history(own.0, own.1)) };
        let wal = wal(history(theirs.0, theirs.1), theirs.1 - oldest);
        if next(&replica, Replay { is_streaming, ..stuck(&replica) }, source(&wal, is_primary)).is_disruptive() {
            prop_assert!(!is_streaming && theirs > own);
            prop_assert!(is_primary || wal.history.extends(&history(own.0, own.1)));
        }
    }
}
