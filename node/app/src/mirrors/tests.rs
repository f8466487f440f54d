//! Tests of how the servers' reports on one disk are merged.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use tasuki_core::{
    config::MirrorDiskConfig,
    ids::Revision,
    mirror::state::PeerMode,
    registry::{
        Item,
        mirror::{Verification, Volume},
    },
    time::WallTime,
};

use super::*;

fn here(role: CopyRole, disk: DiskState, peers: Vec<PeerStatus>) -> LocalReplica {
    LocalReplica {
        volume: "md".into(),
        role,
        disk,
        size: 1 << 30,
        epoch: Epoch(3),
        generation: Generation(2),
        device: None,
        export: None,
        frozen: false,
        problem: String::new(),
        peers,
        counters: Counters::default(),
        verified: None,
    }
}

fn peer(server: &str, link: LinkState, dirty: u64) -> PeerStatus {
    let progress = Some(ProgressView { total: 100, done: 40, ..ProgressView::default() });
    PeerStatus { server: server.into(), link, mode: PeerMode::Syncing, dirty, progress }
}

fn put_together(reports: Vec<(&str, Result<Vec<LocalReplica>, String>)>) -> VolumeStatus {
    put_together_in(&State::default(), reports)
}

fn put_together_in(state: &State, reports: Vec<(&str, Result<Vec<LocalReplica>, String>)>) -> VolumeStatus {
    let servers = vec!["kiki".into(), "lala".into()];
    let group = GroupConfig { servers, ..GroupConfig::default() };
    let disk = MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into());
    let reports: Vec<_> =
        reports.into_iter().map(|(server, reports)| (ServerName::new(server), reports)).collect();
    merged_status(state, "md".into(), "db".into(), &group, &disk, &reports)
}

#[test]
fn the_resync_target_shows_what_the_source_knows_of_it() {
    let source =
        here(CopyRole::Primary, DiskState::UpToDate, vec![peer("lala", LinkState::SyncSource, 4096)]);
    let target = here(CopyRole::Secondary, DiskState::Inconsistent, Vec::new());
    let status = put_together(vec![("kiki", Ok(vec![source])), ("lala", Ok(vec![target]))]);
    let [kiki, lala] = &status.copies[..] else { panic!("{status:?}") };
    assert_eq!((kiki.link, kiki.colour, kiki.dirty), (LinkState::SyncSource, Colour::Green, None));
    assert_eq!((lala.link, lala.colour, lala.dirty), (LinkState::SyncTarget, Colour::Yellow, Some(4096)));
    assert_eq!(lala.progress.map(|progress| progress.done), Some(40));
}

#[test]
fn half_an_answer_is_better_than_none() {
    let alone = here(CopyRole::Primary, DiskState::UpToDate, vec![peer("lala", LinkState::Disconnected, 7)]);
    let status = put_together(vec![("kiki", Ok(vec![alone])), ("lala", Err("the server is down".into()))]);
    let lala = &status.copies[1];
    assert_eq!((lala.colour, lala.silent.as_str()), (Colour::Grey, "the server is down"));
    assert_eq!(lala.dirty, Some(7), "what it lacks is known all the same");
    assert_eq!(status.copies[0].link, LinkState::Disconnected);
    let none = put_together(vec![("kiki", Ok(Vec::new())), ("lala", Ok(Vec::new()))]);
    assert!(none.copies.iter().all(|copy| copy.here.is_none() && !copy.silent.is_empty()));
}

#[test]
fn a_disk_that_is_not_there_is_named_with_the_one_that_was_meant() {
    let mut state = State::default();
    let error = group_of_disk(&state, &"md".into()).map(|_| ()).unwrap_err();
    assert_eq!((error.code(), error.exit()), ("TSK-1810", Exit::NotFound));
    state.groups = BTreeMap::new();
    assert!(error.remedy().contains("tasuki mirror create"), "{}", error.remedy());
}

/// The summary of each side's state, in every situation.
#[test]
fn the_colour_of_a_replica_shows_whether_it_is_usable() {
    use DiskState::{Consistent, Diskless, Failed, Inconsistent, Outdated, UpToDate};
    use LinkState::{Connected, Disconnected, Diverged, Handshaking, Paused, SyncSource, SyncTarget};
    let links = [Disconnected, Handshaking, Connected, SyncSource, SyncTarget, Paused, Diverged];
    let table = [
        (UpToDate, "green green green green yellow yellow green"),
        (Consistent, "grey grey grey grey yellow yellow red"),
        (Outdated, "red red red red yellow yellow red"),
        (Inconsistent, "red red red red yellow yellow red"),
        (Failed, "red red red red yellow yellow red"),
        (Diskless, "grey grey grey grey yellow yellow red"),
    ];
    for (disk, row) in table {
        let found: Vec<String> = links.iter().map(|link| Colour::of(disk, *link).to_string()).collect();
        assert_eq!(found.join(" "), row, "{disk}");
    }
    // A replica that its server cannot open differs from an absent one.
    let shut = LocalReplica {
        problem: "TSK-1821: in use".into(),
        ..here(CopyRole::Secondary, Diskless, Vec::new())
    };
    let status = put_together(vec![("kiki", Ok(vec![shut])), ("lala", Err("the server is down".into()))]);
    let colours: Vec<Colour> = status.copies.iter().map(|copy| copy.colour).collect();
    assert_eq!(colours, [Colour::Red, Colour::Grey]);
}

/// The colours and differences of two up-to-date replicas, whose primary reports this verification.
fn after_verification(state: &State, verified: Option<VerifyResult>) -> (Vec<Colour>, Vec<(u64, u64)>) {
    let primary = LocalReplica { verified, ..here(CopyRole::Primary, DiskState::UpToDate, Vec::new()) };
    let secondary = here(CopyRole::Secondary, DiskState::UpToDate, Vec::new());
    let status = put_together_in(state, vec![("kiki", Ok(vec![primary])), ("lala", Ok(vec![secondary]))]);
    (status.copies.iter().map(|copy| copy.colour).collect(), status.different)
}

#[test]
fn a_known_difference_makes_both_replicas_yellow() {
    fn item<T>(value: T) -> Item<T> {
        Item { value, created: Revision(1), modified: Revision(1), at: WallTime(0) }
    }
    let (green, yellow) = ((vec![Colour::Green; 2], Vec::new()), (vec![Colour::Yellow; 2], vec![(0, 4096)]));
    let found = VerifyResult { different: vec![(0, 4096)], ..VerifyResult::default() };
    let repaired = VerifyResult { repaired: true, ..found.clone() };
    let mut state = State::default();
    assert_eq!(after_verification(&state, Some(found.clone())), yellow);
    assert_eq!(after_verification(&state, Some(repaired)), green);

    state.level = Some(item(Level::INTEGRITY));
    assert_eq!(after_verification(&state, Some(found)), green, "only the registry counts now");
    let volume = Volume {
        group: "db".into(),
        size: 1 << 30,
        epoch: Epoch(3),
        owner: None,
        opened_by: None,
        good: ["kiki", "lala"].map(ServerName::from).into(),
        generation: Generation(2),
        compare: Default::default(),
        forced: None,
        verified: Some(Verification { at: None, different: vec![(0, 4096)] }),
    };
    state.volumes.insert("md".into(), item(volume));
    assert_eq!(after_verification(&state, None), yellow);
    assert_eq!(state.differing_volumes().count(), 1);
}

#[test]
fn a_full_rebuild_waits_for_the_resync_of_the_other_secondary() {
    let (lala, mimi) = (ServerName::from("lala"), ServerName::from("mimi"));
    let is_refused = |link_of_mimi, rebuilt: &[&ServerName]| {
        requests::resyncs_all_secondaries(
            &[peer("lala", LinkState::Connected, 0), peer("mimi", link_of_mimi, 0)],
            rebuilt,
        )
    };
    assert!(is_refused(LinkState::Connected, &[&lala, &mimi]));
    assert!(is_refused(LinkState::SyncSource, &[&lala]) && is_refused(LinkState::Paused, &[&lala]));
    // A server that is down may never return, and a pair has always been allowed a full rebuild.
    assert!(!is_refused(LinkState::Connected, &[&lala]) && !is_refused(LinkState::Disconnected, &[&lala]));
    assert!(!requests::resyncs_all_secondaries(&[peer("lala", LinkState::Connected, 0)], &[&lala]));
}
