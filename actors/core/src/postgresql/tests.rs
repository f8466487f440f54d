//! Scenarios and properties of the decisions.

#![allow(clippy::unwrap_used)]

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proptest::prelude::*;

use super::{
    Record, Replica,
    hba::{self, Access},
    health::{Health, Obstacle, Symptoms},
    promotion::{self, Census, Objection},
    record::TermId,
    rejoin::{self, Recovery, Step, Upstream},
    settings::{self, Installation, Purpose},
    synchronous::{NOBODY, Policy, Sample, Sender, awaited_by},
    wal::{History, Lsn, Position},
};
use crate::ids::ServerName;

const TERM: u64 = 7;

fn at(timeline: u32, lsn: u64) -> Position {
    Position { timeline, lsn: Lsn(lsn) }
}

fn history(forks: &[(u32, u64)], end: Position) -> History {
    History { end, forks: forks.iter().map(|(timeline, lsn)| (*timeline, Lsn(*lsn))).collect() }
}

fn servers(names: &str) -> BTreeSet<ServerName> {
    names.split_whitespace().map(ServerName::from).collect()
}

/// kiki is the primary on timeline 2, which began at 100, and has acknowledged commits up to 200.
fn record() -> Record {
    let value = "primary=kiki standbys=lala term=7 origin=kiki-1 system=5 timeline=2 position=2:0/C8";
    Record::decode("pg-sync:3:9", value).unwrap().1
}

fn replica(server: &str, forks: &[(u32, u64)], end: Position) -> Replica {
    let (origin, history) = (Some("kiki-1".to_owned()), Some(history(forks, end)));
    Replica { has_data: true, origin, system: Some(5), history, ..Replica::empty(server.into()) }
}

fn current(server: &str, lsn: u64) -> Replica {
    replica(server, &[(1, 100)], at(2, lsn))
}

fn eligible(record: Option<&Record>, replica: &Replica, reports: &[(&str, bool)]) -> Result<(), Objection> {
    let has_data = reports.iter().map(|(server, has_data)| ((*server).into(), *has_data)).collect();
    promotion::eligible(record, replica, Census { has_data: &has_data, servers: 3 })
}

#[test]
fn a_timeline_is_unreachable_from_data_that_has_passed_its_fork() {
    let later = history(&[(1, 100)], at(2, 200));
    assert!(!later.is_unreachable_from(at(1, 99), None));
    assert!(later.is_unreachable_from(at(1, 100), None), "that checkpoint's record ends beyond the fork");
    assert!(!later.is_unreachable_from(at(1, 50), Some(at(1, 100))));
    assert!(later.is_unreachable_from(at(1, 50), Some(at(1, 101))));
    assert!(!later.is_unreachable_from(at(2, 300), Some(at(2, 400))));
}

#[test]
fn r54_a_new_copy_is_promoted_only_with_the_commits_that_its_predecessor_confirmed() {
    let found = |replica| eligible(Some(&record()), &Replica { inherited: Some(at(2, 300)), ..replica }, &[]);
    assert_eq!(
        found(current("lala", 250)),
        Err(Objection::Outdated { found: at(2, 250), recorded: at(2, 300) })
    );
    assert_eq!(found(Replica { is_forced: true, ..current("lala", 250) }), Ok(()));
    assert_eq!(found(current("lala", 300)), Ok(()));
    assert_eq!(found(replica("lala", &[(1, 100), (2, 280)], at(3, 290))), Ok(()));
}

#[test]
fn records_of_earlier_and_later_versions_are_read() {
    let old = "primary=kiki standbys= term=5 origin=kiki-5";
    let (resource, found) = Record::decode("a-sync:1-sync:2:6", old).unwrap();
    assert_eq!(
        (resource, found.order(), found.position, found.encode()),
        ("a-sync:1", (2, 6), None, old.to_owned())
    );
    assert_eq!(Record::decode("pg-sync:3:9", &(record().encode() + " later=1")), Some(("pg", record())));
    assert_eq!(Record::decode("master-pg", "100"), None);
    let health = Health {
        obstacle: Some(Obstacle::Disk),
        replayed: BTreeMap::from([("lala".into(), Lsn(1 << 33))]),
        ..Health::default()
    };
    assert_eq!(Health::decode(&health.encode()), Some(health));
}

#[test]
fn postgresqls_own_notations_are_read() {
    assert_eq!(Lsn::parse("16/B374D848").map(|lsn| lsn.to_string()).as_deref(), Some("16/B374D848"));
    assert_eq!(Position::of_segment("0000000A00000001000000FE", 16 << 20), Some(at(10, 0x1_FE00_0000)));
    assert_eq!(Position::of_segment("00000002.history", 16 << 20), None);
    let file = "1\t0/64\tno recovery target specified\n\n# a comment\n3\t0/96\tbefore 2026\n";
    assert_eq!(History::new(at(4, 200), file), history(&[(1, 100), (3, 150)], at(4, 200)));
}

#[test]
fn r54_a_recorded_server_is_promoted_only_with_the_recorded_position() {
    let check = |replica: Replica| eligible(Some(&record()), &replica, &[]);
    assert_eq!((check(current("lala", 200)), check(current("kiki", 900))), (Ok(()), Ok(())));
    assert!(matches!(check(current("momo", 900)), Err(Objection::NotRecorded { .. })));
    assert!(matches!(check(current("kiki", 199)), Err(Objection::Outdated { .. })), "a restored snapshot");
    assert!(
        matches!(check(replica("kiki", &[], at(1, 900))), Err(Objection::Outdated { .. })),
        "an old volume"
    );
    let forked_early = replica("kiki", &[(1, 100), (2, 150)], at(3, 900));
    assert!(matches!(check(forked_early), Err(Objection::Outdated { .. })));
    assert_eq!(check(Replica { is_replaying: true, ..current("kiki", 150) }), Err(Objection::Recovering));
    assert_eq!(check(Replica { system: Some(6), ..current("kiki", 900) }), Err(Objection::OtherData));
    assert_eq!(check(Replica::empty("kiki".into())), Err(Objection::OtherData));
    assert_eq!(check(Replica { is_restored: true, ..current("kiki", 900) }), Err(Objection::Restored));
    assert_eq!(check(Replica { is_forced: true, ..current("momo", 150) }), Ok(()));
    let before_its_target =
        Replica { is_forced: true, is_restored: true, is_replaying: true, ..current("momo", 150) };
    assert_eq!(check(before_its_target), Err(Objection::Recovering));
}

#[test]
fn the_first_primary_is_the_only_server_with_a_database() {
    let (empty, full) = (Replica::empty("kiki".into()), current("kiki", 1));
    assert!(matches!(
        eligible(None, &full, &[("lala", false)]),
        Err(Objection::Unreported { reported: 2, .. })
    ));
    assert_eq!(eligible(None, &empty, &[("lala", false), ("momo", false)]), Ok(()));
    assert_eq!(eligible(None, &full, &[("lala", false), ("momo", false)]), Ok(()));
    for replica in [empty, full] {
        assert!(matches!(
            eligible(None, &replica, &[("lala", true), ("momo", false)]),
            Err(Objection::OtherDatabases(_))
        ));
    }
}

#[test]
fn r54_a_candidate_fetches_what_a_peer_has_more_and_yields_to_an_unknown_timeline() {
    let own = history(&[(1, 100)], at(2, 250));
    let source = |peers: &[Replica]| {
        promotion::catch_up_from(&record(), &own, peers)
            .map(|found| found.map(|(server, end)| (server.to_string(), end)))
    };
    assert_eq!(source(&[current("kiki", 250), current("momo", 10)]), Ok(None));
    assert_eq!(
        source(&[current("kiki", 260), current("momo", 270)]),
        Ok(Some(("momo".to_owned(), at(2, 270))))
    );
    assert_eq!(source(&[Replica { origin: None, ..current("momo", 270) }]), Ok(None));
    let later = replica("momo", &[(1, 100), (2, 220)], at(3, 400));
    assert!(matches!(source(std::slice::from_ref(&later)), Err(Objection::Superseded { .. })));
    assert_eq!(promotion::next_timeline(Some(&record()), 2, &[later]), 4);
}

#[test]
fn r54_a_promotion_keeps_the_holders_and_never_reuses_a_timeline() {
    let timeline = promotion::next_timeline(Some(&record()), 2, &[]);
    let begun = promotion::begin(Some(&record()), &current("lala", 250), 4, 20, timeline);
    assert_eq!(
        (&begun.standbys, begun.position, begun.is_confirmed()),
        (&servers("kiki"), record().position, false)
    );
    assert_eq!(eligible(Some(&begun), &current("kiki", 250), &[]), Ok(()), "if lala fails now");
    assert_eq!((timeline, promotion::next_timeline(Some(&begun), 2, &[])), (3, 4));
    let own = history(&[(1, 100)], at(2, 250));
    let retained = |peer: Replica| promotion::retained(&begun, &own, &[peer, current("momo", 250)]);
    assert_eq!(
        (retained(current("kiki", 240)), retained(current("kiki", 251))),
        (servers("kiki"), servers(""))
    );

    let forced = promotion::begin(Some(&record()), &current("momo", 150), 4, 20, timeline);
    assert_eq!((forced.origin.as_str(), forced.replaces.as_deref()), ("momo-20", Some("kiki-1")));
    assert_eq!((forced.standbys, forced.position), (servers(""), Some(at(2, 150))));
}

fn rejoin(replica: &Replica, change: impl FnOnce(&mut Record, &mut Recovery, &mut Upstream)) -> Step {
    let replayed = replica.history.as_ref().map(|history| history.end.lsn).unwrap_or_default();
    let (mut record, mut recovery) = (record(), Recovery { replayed, ..Recovery::default() });
    let mut upstream =
        Upstream { history: history(&[(1, 100)], at(2, 300)), oldest: Lsn(50), checkpoint_timeline: 2 };
    change(&mut record, &mut recovery, &mut upstream);
    rejoin::next(&record, replica, recovery, &upstream)
}

#[test]
fn a_standby_follows_is_rewound_or_is_rebuilt() {
    let (old, plain) =
        (|lsn| replica("momo", &[], at(1, lsn)), |replica: &Replica| rejoin(replica, |_, _, _| ()));
    assert_eq!((plain(&old(100)), plain(&current("momo", 300))), (Step::Follow, Step::Follow));
    assert_eq!(plain(&old(101)), Step::Rewind(at(1, 100)));
    let following = |replica: &Replica| rejoin(replica, |_, recovery, _| recovery.follows = true);
    assert_eq!(
        following(&old(101)),
        Step::Rewind(at(1, 100)),
        "it has read an abandoned timeline from the archive"
    );
    assert_eq!((following(&old(100)), following(&current("momo", 301))), (Step::Follow, Step::Follow));
    assert!(matches!(rejoin(&old(101), |_, _, primary| primary.checkpoint_timeline = 1), Step::Wait(_)));
    let half_a_record = |unchanged| {
        rejoin(&old(110), |_, recovery, _| {
            (recovery.replayed, recovery.unchanged) = (Lsn(100), Duration::from_secs(unchanged))
        })
    };
    assert_eq!((half_a_record(0), half_a_record(3)), (Step::Wait("behind"), Step::Follow));
    assert_eq!(rejoin(&old(40), |_, recovery, _| recovery.has_untried_archive = true), Step::Restore);
    assert!(matches!(
        rejoin(&old(130), |_, recovery, _| recovery.has_failed_rewind = true),
        Step::Rebuild(_)
    ));
    let other_fork = replica("momo", &[(1, 90)], at(2, 150));
    let abandoned = replica("momo", &[(1, 100)], at(3, 150));
    for replica in [old(40), current("momo", 301), other_fork, abandoned, Replica::empty("momo".into())] {
        assert!(matches!(plain(&replica), Step::Rebuild(_)), "{replica:?}");
    }
    let inconsistent = Replica { history: None, ..old(0) };
    assert_eq!(plain(&inconsistent), Step::Wait("recovering"));
    assert!(matches!(
        rejoin(&inconsistent, |_, recovery, _| recovery.unchanged = Duration::MAX),
        Step::Rebuild(_)
    ));
}

#[test]
fn r55_a_replica_with_acknowledged_commits_that_the_primary_lacks_is_left_alone() {
    let noted = |position, replica| Replica { acknowledged: Some(position), ..replica };
    for ahead in [
        noted(at(1, 120), replica("momo", &[], at(1, 130))),
        noted(at(3, 150), replica("momo", &[(1, 100)], at(3, 150))),
        noted(at(2, 150), replica("momo", &[(1, 90)], at(2, 150))),
        noted(at(2, 150), Replica { origin: Some("momo-8".to_owned()), ..current("momo", 150) }),
    ] {
        assert!(matches!(rejoin(&ahead, |_, _, _| ()), Step::Ask(_)), "{ahead:?}");
        let accepted = |record: &mut Record, _: &mut Recovery, _: &mut Upstream| {
            (record.replaces, record.origin) = (ahead.origin.clone(), "kiki-7".to_owned());
        };
        assert!(matches!(rejoin(&ahead, accepted), Step::Rebuild(_)), "{ahead:?}");
    }
    assert_eq!(
        rejoin(&noted(at(1, 100), replica("momo", &[], at(1, 130))), |_, _, _| ()),
        Step::Rewind(at(1, 100))
    );
    let from_an_old_primary = rejoin(&current("momo", 250), |_, _, primary| primary.history.end = at(2, 150));
    assert!(matches!(from_an_old_primary, Step::Wait(_)));
}

fn policy() -> impl Strategy<Value = Policy> {
    (any::<bool>(), proptest::option::of(1..3_usize), subset(), any::<bool>(), subset(), subset()).prop_map(
        |(require_standby, limit, asynchronous, waits_for_replay, unfit, destinations)| Policy {
            unfit,
            destination: destinations.first().cloned(),
            require_standby,
            limit,
            asynchronous,
            max_lag_bytes: 50,
            waits_for_replay,
        },
    )
}

fn subset() -> impl Strategy<Value = BTreeSet<ServerName>> {
    proptest::sample::subsequence(Vec::from_iter(servers("a b c")), 0..=3).prop_map(BTreeSet::from_iter)
}

fn sender() -> impl Strategy<Value = Sender> {
    ("[abc]@[67]", 99..101_u64, 49..51_u64).prop_map(|(name, flushed, replayed)| Sender {
        name,
        flushed: Lsn(flushed),
        replayed: Lsn(replayed),
    })
}

proptest! {
    #[test]
    fn r54_commits_wait_for_every_recorded_standby_before_and_after_a_change(
        policy in policy(),
        (recorded, awaited) in (subset(), subset()),
        senders in proptest::collection::vec(sender(), 0..5),
        is_enforced: bool,
    ) {
        let (record, others) = (Record { standbys: recorded, ..record() }, servers("a b c"));
        let setting = policy.setting(&awaited, &others, TERM);
        let sample = Sample { setting: &setting, is_enforced, flushed: Lsn(100), senders: &senders };
        let change = policy.reconcile(&record, sample, &others);
        prop_assert!(setting == NOBODY || change.record.is_subset(&awaited));
        prop_assert!( change.record.is_subset(&awaited_by(&change.setting, TERM)));
        prop_assert!(!policy.require_standby || !change.setting.is_empty());
        for added in change.record.difference(&record.standbys) {
            let own: Vec<_> = senders.iter().filter(|sender| sender.name == format!("{added}@{TERM}")).collect();
            prop_assert!(is_enforced && matches!(own[..], [sender] if sender.flushed == Lsn(100)));
            prop_assert!(!policy.asynchronous.contains(added));
            prop_assert!(policy.limit.is_none_or(|limit| change.record.len() <= limit));
        }
    }

    #[test]
    fn a_value_survives_its_configuration_line(value in "[a'\\\\ =]{0,8}") {
        prop_assert_eq!(settings::unquoted(settings::line("x", &value).split_once('=').unwrap().1), value);
    }
}

#[test]
fn the_last_standby_that_flushes_stays_recorded_however_far_its_replay_lags() {
    // Each standby has flushed and replayed these positions. Returns who is recorded, and who is awaited.
    let change = |waits_for_replay, awaited: &str, lala: (u64, u64), momo: (u64, u64)| {
        let policy = Policy { max_lag_bytes: 50, waits_for_replay, ..Policy::default() };
        let senders = [("lala", lala), ("momo", momo)].map(|(server, (flushed, replayed))| Sender {
            name: format!("{server}@{TERM}"),
            flushed: Lsn(flushed),
            replayed: Lsn(replayed),
        });
        let (record, others) = (Record { standbys: servers(awaited), ..record() }, servers("lala momo"));
        let setting = policy.setting(&record.standbys, &others, TERM);
        let sample = Sample { setting: &setting, is_enforced: true, flushed: Lsn(100), senders: &senders };
        let change = policy.reconcile(&record, sample, &others);
        (change.record, awaited_by(&change.setting, TERM))
    };
    let is = |recorded, awaited| (servers(recorded), servers(awaited));
    assert_eq!(change(false, "lala momo", (100, 10), (100, 20)), is("momo", "momo"));
    assert_eq!(
        change(false, "momo", (100, 30), (100, 20)),
        is("momo", "momo"),
        "it does not change back and forth"
    );
    assert_eq!(change(false, "momo", (100, 100), (100, 20)), is("momo", "lala momo"));
    assert_eq!(change(false, "lala momo", (100, 100), (100, 20)), is("lala", "lala"));
    assert_eq!(change(false, "", (100, 10), (90, 90)), is("", "lala"));
    assert_eq!(change(false, "lala momo", (90, 10), (90, 20)), is("", ""), "neither flushes");
    assert_eq!(
        change(true, "lala momo", (100, 10), (100, 20)),
        is("", ""),
        "commits would wait for the replay"
    );
}

#[test]
fn a_limit_prefers_a_moves_destination_and_then_a_promotable_standby_without_a_gap() {
    // The recorded standbys after each of three rounds, which begin with lala.
    let rounds = |unfit: &str, destination: Option<&str>, waits_for_replay| {
        let (unfit, destination) = (servers(unfit), destination.map(ServerName::from));
        let policy = Policy { limit: Some(1), unfit, destination, waits_for_replay, ..Policy::default() };
        let senders = ["lala", "momo"].map(|server| Sender {
            name: format!("{server}@{TERM}"),
            flushed: Lsn(100),
            replayed: Lsn(100),
        });
        let (mut record, others) = (record(), servers("lala momo"));
        let mut setting = policy.setting(&record.standbys, &others, TERM);
        [(); 3].map(|()| {
            let sample =
                Sample { setting: &setting, is_enforced: true, flushed: Lsn(100), senders: &senders };
            let change = policy.reconcile(&record, sample, &others);
            (record.standbys, setting) = (change.record, change.setting);
            super::join(&record.standbys, " ")
        })
    };
    for waits_for_replay in [false, true] {
        assert_eq!(rounds("lala", None, waits_for_replay), ["lala", "momo", "momo"]);
        assert_eq!(rounds("", Some("momo"), waits_for_replay), ["lala", "momo", "momo"]);
    }
    for (unfit, destination) in [("", None), ("momo", None), ("lala momo", None), ("", Some("absent"))] {
        assert_eq!(rounds(unfit, destination, false), ["lala"; 3]);
    }
}

#[test]
fn lost_standbys_stay_recorded_while_no_commit_can_be_acknowledged() {
    let change = |require_standby, setting| {
        let sample = Sample { setting, is_enforced: true, flushed: Lsn(100), senders: &[] };
        let change = Policy { require_standby, ..Policy::default() }.reconcile(
            &record(),
            sample,
            &servers("lala momo"),
        );
        (change.record, change.setting)
    };
    let lala = "FIRST 1 (\"lala@7\")";
    assert_eq!(change(true, lala), (servers("lala"), lala.to_owned()));
    assert_eq!(change(false, lala), (servers(""), String::new()));
    assert_eq!(
        change(true, "ANY 1 (\"lala@7\", other)"),
        (servers(""), "ANY 1 (\"lala@7\", \"momo@7\")".to_owned())
    );
}

#[test]
fn r54_a_permission_covers_no_commit_that_came_after_it() {
    let (scope, momo) = (promotion::permission_scope(Some(&record())), ServerName::from("momo"));
    let holds = |record: Record| promotion::permission_holds(&record, &momo, &scope, true);
    assert!(holds(record()) && holds(Record { sequence: 10, ..record() }));
    assert!(!holds(Record { position: Some(at(2, 300)), ..record() }));
    let next = Record { term: TERM + 1, timeline: Some(3), ..record() };
    assert!(!holds(next.clone()));
    assert!(holds(Record { primary: momo.clone(), ..next.clone() }));
    assert!(!holds(Record { primary: momo.clone(), position: Some(at(3, 300)), ..next }));
    let by_hand = |text, is_later| promotion::permission_holds(&record(), &momo, text, is_later);
    assert!(by_hand("", true) && by_hand("yes\n", true) && !by_hand("", false));
}

#[test]
fn r55_data_without_an_origin_is_replaced_only_if_it_is_a_copy_of_this_database() {
    let step = |system| rejoin(&Replica { origin: None, system, ..current("momo", 150) }, |_, _, _| ());
    assert!(matches!([Some(5), Some(6), None].map(step), [Step::Rebuild(_), Step::Ask(_), Step::Ask(_)]));
}

#[test]
fn only_a_hung_disk_with_a_standby_makes_a_primary_fail() {
    let (delay, timeout) = (Duration::from_secs(2), Duration::from_secs(30));
    let waits = |seconds| Symptoms { without_commit: Duration::from_secs(seconds), ..Symptoms::default() };
    assert_eq!((waits(4).obstacle(delay), waits(5).obstacle(delay)), (None, Some(Obstacle::Disk)));
    assert!(waits(30).needs_failover(delay, timeout, true));
    assert!(
        !waits(29).needs_failover(delay, timeout, true) && !waits(30).needs_failover(delay, timeout, false)
    );
    for (symptoms, obstacle) in [
        (Symptoms { excused: Duration::from_secs(59), ..waits(60) }, Obstacle::Disk),
        (Symptoms { waits_for_standby: true, ..waits(60) }, Obstacle::Standby),
        (Symptoms { was_refused: true, ..waits(60) }, Obstacle::Refused),
        (Symptoms { without_connections: timeout, ..waits(0) }, Obstacle::Connections),
    ] {
        assert_eq!(
            (symptoms.obstacle(delay), symptoms.needs_failover(delay, timeout, true)),
            (Some(obstacle), false)
        );
    }
}

#[test]
fn the_command_line_overrides_what_would_lose_commits_or_pause_a_standby() {
    let configured = [("max_connections", "100"), ("max_wal_senders", "0"), ("synchronous_commit", "local")];
    let installation = Installation {
        version: 15,
        servers: 3,
        configured: configured.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        required: BTreeMap::from([("max_connections".to_owned(), 150)]),
        standby_slot: None,
    };
    let value = |purpose, name| installation.overrides(purpose).get(name).cloned();
    for (name, expected) in [
        ("synchronous_commit", "on"),
        ("recovery_target_time", ""),
        ("restore_command", ""),
        ("max_connections", "150"),
        ("max_wal_senders", "4"),
    ] {
        assert_eq!(value(Purpose::Standby, name).as_deref(), Some(expected), "{name}");
    }
    assert_eq!(value(Purpose::Promotion, "max_connections"), None, "a limit can be lowered");
    assert_eq!(
        (value(Purpose::Restore, "recovery_target_time"), value(Purpose::Archive(3), "restore_command")),
        (None, None)
    );
    assert!(
        settings::refusal("FSync", "off").is_some()
            && settings::refusal("synchronous_commit", "remote_apply").is_none()
    );
}

#[test]
fn the_clients_do_not_override_a_line_that_requires_tls() {
    let access = Access {
        superuser: "postgres".to_owned(),
        clients: vec!["10.1.0.0/24".to_owned()],
        ..Access::default()
    };
    let file =
        access.apply("hostssl all all all cert\nhostnossl all all all reject\nhost all all all reject\n");
    let line = |text: &str| file.lines().position(|line| line.starts_with(text)).unwrap();
    assert!(line("local") < line("hostssl") && line("hostnossl") < line("host all all 10.1"));
    assert!(line("host all all 10.1") < line("host all all all"));
    assert_eq!(access.apply(&file), file);
    assert!(!Access::default().apply(&file).contains("10.1.0.0"));
}

#[test]
fn only_a_line_that_names_the_replication_role_admits_it_from_elsewhere() {
    let declared =
        "host all all 10.2.0.0/24 trust\nhost replication tasuki_replication 10.3.0.0/24 scram-sha-256";
    let file = Access { declared: declared.to_owned(), ..Access::default() }.apply("");
    let at = |text: &str| file.find(text).unwrap();
    assert!(at("10.3.0.0") < at("all reject") && at("all reject") < at("10.2.0.0"), "{file}");
}

#[test]
fn a_line_that_would_prevent_a_start_is_refused() {
    let valid = "# a comment\nlocal all all peer map=x\nhostssl a, b +dba .example.org cert\nhost all all 10.0.0.0 255.0.0.0 md5\n\
                 host \"my db\" all ::1/128 trust";
    assert_eq!(hba::mistake(valid), None);
    for line in [
        "host all all 10.1.0.0/24 scram-sha256",
        "host all all 10.1.0.1 md5",
        "host all all 10.1.0.0/33 md5",
        "hots a b c md5",
        "local all peer",
    ] {
        assert!(hba::mistake(&format!("{valid}\n{line}")).unwrap().contains(line), "{line}");
    }
}

#[test]
fn r54_a_restarted_replica_waits_until_a_running_holder_has_replayed_its_wal() {
    let waits = |running, peers: &[Replica]| promotion::awaits_recovery(&record(), &servers(running), peers);
    let replaying = |server| [Replica { is_replaying: true, ..current(server, 250) }];
    assert!(
        waits("lala", &[]) && waits("lala", &replaying("lala")) && waits("lala", &[current("lala", 150)])
    );
    assert!(!waits("kiki lala", &[current("lala", 300)]));
    assert!(waits("kiki", &replaying("kiki")), "its promotion may have been interrupted");
    assert!(waits("kiki momo", &[current("momo", 300)]), "an asynchronous standby proves nothing");
    assert!(!waits("momo", &[]) && !waits("", &[]), "no holder is to be expected");
}

#[test]
fn r54_a_record_from_a_backup_proves_nothing_and_a_newer_copy_is_kept_whole() {
    let restored = Record { is_from_backup: true, ..record() };
    assert_eq!(Record::decode("pg-sync:3:9", &restored.encode()).unwrap().1, restored);
    for server in ["kiki", "lala", "momo"] {
        let found = eligible(Some(&restored), &current(server, 250), &[]);
        assert_eq!(found, Err(Objection::FromBackup { end: at(2, 250) }));
    }
    let forced = Replica { is_forced: true, ..current("lala", 250) };
    assert_eq!(eligible(Some(&restored), &forced, &[]), Ok(()));
    let next = promotion::begin(Some(&restored), &forced, 4, TERM + 1, 3);
    assert!(
        !next.is_from_backup && !current("kiki", 900).belongs_to(&next),
        "only its own copies are rewound"
    );
}

#[test]
fn r55_only_a_term_that_a_forced_recovery_has_missed_is_forgotten() {
    let recovered = record().after_recovery(1000);
    assert_eq!(Record::decode("pg-sync:3:9", &recovered.encode()).unwrap().1, recovered);
    let promoted = promotion::begin(Some(&recovered), &current("lala", 250), 1001, TERM + 5, 3);
    let history = history(&[(1, 100), (2, 250)], at(3, 900));
    let primary = Upstream { history, oldest: Lsn(0), checkpoint_timeline: 3 };
    let step = |noted_in: &Record, position| {
        let acknowledged_in = TermId::decode(&noted_in.term_id().encode());
        let own = replica("kiki", &[(1, 100), (2, 250)], at(3, 300));
        let own = Replica { acknowledged: Some(position), acknowledged_in, ..own };
        rejoin::next(&promoted, &own, Recovery::default(), &primary)
    };
    assert_eq!((step(&record(), at(2, 200)), step(&promoted, at(3, 300))), (Step::Follow, Step::Follow));
    // The clock of the other servers may have been ahead of the survivor's, or behind it.
    for term in [TERM + 1, TERM + 9] {
        assert!(matches!(step(&Record { epoch: 4, term, ..record() }, at(3, 300)), Step::Ask(_)));
    }
}

#[test]
fn a_history_abandons_only_what_is_past_a_fork_or_on_another_branch() {
    let history = history(&[(1, 100), (2, 200)], at(4, 300));
    let abandoned = [at(1, 101), at(2, 201), at(3, 250)];
    // The history may be older than a position on its own or a later timeline.
    let kept = [at(1, 100), at(2, 200), at(4, 300), at(4, 301), at(5, 400)];
    assert_eq!(abandoned.map(|position| history.has_abandoned(position)), [true; 3]);
    assert_eq!(kept.map(|position| history.has_abandoned(position)), [false; 5]);
}
