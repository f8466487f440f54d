//! Tests of forced recovery: what is kept, and what is never reused (R24, R35).

use std::collections::BTreeSet;

use super::*;
use crate::{
    config::MirrorDiskConfig,
    ids::{Generation, RaftId, VolumeName},
    mirror::{
        DiskState,
        geometry::Geometry,
        handshake::LocalCopy,
        history::{History, HistoryStep},
    },
    registry::{
        Item,
        forced_recovery::{RecoveredRegistry, ReplicaFitness, SurvivingReplica, Survivor, force_recovery},
        mirror::Volume,
    },
};

fn set(names: &[&str]) -> BTreeSet<ServerName> {
    names.iter().map(|name| ServerName::from(*name)).collect()
}

fn data() -> VolumeName {
    "data".into()
}

fn copy(generation: u64, disk: DiskState) -> SurvivingReplica {
    let step = HistoryStep { generation: Generation(generation), by: "kiki".into() };
    let (geometry, epoch) = (Geometry::of(1 << 20), Epoch(9));
    SurvivingReplica::Copy(LocalCopy { geometry, epoch, disk, history: History(vec![step]), crashed: true })
}

/// `web` runs on kiki with the volume `data`, whose replicas on these servers are good in generation 4;
/// `mail` was stopped by an operator.
fn with_good_replicas(good: &[&str]) -> Fixture {
    let mut fixture = Fixture::web_on_kiki();
    let disk = MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into());
    fixture.configure_web(|web| {
        web.resources.insert("data".into(), ResourceConfig::of(ResourceKind::MirrorDisk(disk)));
    });
    fixture.ok(Command::StopGroup { group: "mail".into(), force: false });
    let volume = Volume {
        group: web(),
        size: 1 << 20,
        epoch: Epoch(7),
        owner: Some("kiki".into()),
        opened_by: Some("kiki".into()),
        good: set(good),
        generation: Generation(4),
        compare: BTreeSet::new(),
        forced: None,
        verified: None,
    };
    let revision = fixture.state.revision;
    let item = Item { value: volume, created: revision, modified: revision, at: WallTime(1) };
    fixture.state.volumes.insert(data(), item);
    fixture
}

fn force_recover(old: &State, left: SurvivingReplica, forced: bool) -> RecoveredRegistry {
    force_recover_at(old, left, forced, WallTime(500))
}

fn force_recover_at(old: &State, left: SurvivingReplica, forced: bool, at: WallTime) -> RecoveredRegistry {
    let survivor = Survivor {
        server: "lala".into(),
        lineage: Lineage::new("history-2"),
        author: Author::Operator("mei".into()),
        at,
        disks: BTreeMap::from([(data(), left)]),
        by_word: forced.then(data).into_iter().collect(),
    };
    force_recovery(old, &survivor).unwrap()
}

#[test]
fn r35_desired_state_survives_and_facts_about_lost_servers_do_not() {
    let old = with_good_replicas(&["kiki", "lala"]).state;
    let RecoveredRegistry { state, raft_id, .. } = force_recover(&old, copy(4, DiskState::Consistent), false);
    assert_eq!(state.lineage, Some(Lineage::new("history-2")));
    assert_eq!(state.config(), old.config());
    assert_eq!((raft_id, state.last_raft_id), (RaftId(old.last_raft_id.0 + 1), raft_id), "R23: a new place");
    let target = |name: &str| state.groups[&name.into()].target.value;
    assert_eq!((target("web"), target("mail")), (Target::Online, Target::Offline));
    assert!(state.presence(&"lala".into()).is_some());
    for lost in ["kiki", "momo"] {
        assert_eq!(state.presence(&lost.into()), None, "{lost} has to join anew");
    }
    assert!(state.tokens.is_empty() && state.owned_by(&"kiki".into()).next().is_none());
    assert_eq!(state.history.len(), old.history.len() + 1);
    let reason = state.history.back().unwrap().reason.clone().unwrap();
    assert_eq!(reason, "recovered on lala, without kiki, momo");

    // A stopped group stays stopped after the node starts.
    let mut fixture = Fixture { state };
    fixture.start("lala", 5, "boot-9");
    assert_eq!((fixture.target("web"), fixture.target("mail")), (Target::Online, Target::Offline));
}

#[test]
fn r24_no_epoch_comes_again_and_the_old_lineage_is_refused() {
    let old = with_good_replicas(&["kiki", "lala"]).state;
    let mut state = force_recover(&old, copy(4, DiskState::Consistent), false).state;
    let seen = 1000;
    assert!(state.groups.values().all(|group| group.ownership.value.epoch > Epoch(seen)));
    assert!(state.volumes[&data()].value.epoch > Epoch(seen));
    let of_old = proposal(&old, started("lala", 3, "boot-2"));
    let refused = apply(&mut state, &of_old);
    assert_eq!(refusal(&refused), &Refusal::OtherLineage(Some(Lineage::new("history-1"))));
    // Each further recovery yields higher numbers.
    let later = force_recover(&state, copy(5, DiskState::Consistent), false).state;
    assert!(later.retired_epoch > state.retired_epoch);
}

#[test]
fn r35_a_later_recovery_outranks_an_earlier_one_from_any_registry_copy() {
    let recover = |old: &State, second: u64| {
        let at = WallTime(WallTime::of_date(2027, 3, 1).0 + second * 1000);
        force_recover_at(old, copy(4, DiskState::Consistent), true, at).state
    };
    let lowest = |state: &State| {
        let groups = state.groups.values().map(|group| group.ownership.value.epoch);
        groups.fold(state.volumes[&data()].value.epoch.min(state.retired_epoch), Epoch::min)
    };
    let backup = with_good_replicas(&["kiki", "lala"]).state;
    let mut last = recover(&backup, 0);
    for second in 1..6 {
        // Far more than a cluster issues in a second.
        last.claims.token = Epoch(last.highest_epoch().0 + 500_000);
        let next = recover(if second == 3 { &last } else { &backup }, second * 2);
        assert!(lowest(&next) > last.highest_epoch(), "{second}: {}", lowest(&next));
        last = next;
    }
    assert!(last.highest_epoch().0 < 1 << 53);
}

#[test]
fn a_good_replica_continues_by_itself_and_others_only_on_operator_command() {
    for (good, left, expected) in [
        (&["kiki", "lala"][..], copy(3, DiskState::Consistent), ReplicaFitness::Good),
        (&["kiki"], copy(4, DiskState::Consistent), ReplicaFitness::Outdated { good: set(&["kiki"]) }),
        (
            &["kiki", "lala"],
            copy(2, DiskState::Consistent),
            ReplicaFitness::Older { own: Generation(2), known: Generation(4) },
        ),
        (&["lala"], copy(4, DiskState::Inconsistent), ReplicaFitness::Inconsistent),
        (&["lala"], copy(4, DiskState::Failed), ReplicaFitness::Failed),
    ] {
        let old = with_good_replicas(good).state;
        let standings = old.standings(&"lala".into(), &BTreeMap::from([(data(), left.clone())]));
        assert_eq!(standings[&data()], expected);
        let is_good = expected == ReplicaFitness::Good;
        for forced in [false, true] {
            let begun = force_recover(&old, left.clone(), forced);
            let volume = &begun.state.volumes[&data()].value;
            let continues = is_good || forced;
            assert_eq!(begun.generations.get(&data()).copied(), continues.then_some(Generation(5)));
            assert_eq!(volume.owner, None);
            match continues {
                true => assert_eq!(volume.good, set(&["lala"])),
                false => assert_eq!(volume.good, set(good), "it waits for these"),
            }
            assert_eq!(volume.forced.is_some(), forced && !is_good);
        }
    }
}

#[test]
fn a_volume_that_is_nowhere_here_is_forgotten() {
    let mut fixture = with_good_replicas(&["kiki", "lala"]);
    let begun = force_recover(&fixture.state, SurvivingReplica::Unusable("no such device".into()), true);
    assert!(begun.state.volumes.is_empty() && begun.generations.is_empty());
    fixture.configure_web(|web| web.servers = vec!["kiki".into()]);
    let standings = fixture.state.standings(&"lala".into(), &BTreeMap::new());
    assert_eq!(standings[&data()], ReplicaFitness::Elsewhere { copies: set(&["kiki"]) });
}

#[test]
fn r35_recovery_from_a_backup_trusts_no_replica_and_exceeds_all_its_epochs() {
    let mut fixture = with_good_replicas(&["kiki", "lala"]);
    fixture.raise_to_newest_level();
    let kept = fixture.state.clone().long_after(RaftId(0));
    let RecoveredRegistry { state, raft_id, generations } =
        force_recover(&kept, copy(4, DiskState::Consistent), false);
    assert_eq!((raft_id, generations.len()), (RaftId(1), 0));
    assert_eq!((state.config(), state.level()), (kept.config(), kept.level()));
    let (old, new) = (fixture.state.desired_state(), state.desired_state());
    assert_eq!((old.online, old.offline), (new.online, new.offline));
    assert!(state.groups.values().all(|group| group.ownership.value.owner.is_none()));
    assert!(state.groups.values().all(|group| group.ownership.value.epoch > old.epoch));
    assert!(state.volumes[&data()].value.good.is_empty(), "it waits for somebody's word");

    let RecoveredRegistry { state, .. } = force_recover(&kept, copy(4, DiskState::Consistent), true);
    let volume = &state.volumes[&data()].value;
    assert_eq!((&volume.good, volume.generation), (&set(&["lala"]), Generation(5)));
}

#[test]
fn the_recovery_is_one_change_with_its_event() {
    let mut fixture = with_good_replicas(&["kiki", "lala"]);
    fixture.raise_to_newest_level();
    let state = force_recover(&fixture.state, copy(4, DiskState::Consistent), false).state;
    assert_eq!(state.history.len(), fixture.state.history.len() + 1);
    let (change, events) = (state.history.back().unwrap(), state.events());
    assert_eq!(change.reason.as_deref(), Some("recovered on lala, without kiki, momo"));
    let reason = events.recorded(change.revision).and_then(|it| it.reason.as_ref());
    assert_eq!(reason.map(crate::events::Event::kind), Some("recovered_by_force"));
    assert!(events.recorded(fixture.state.revision).is_some(), "earlier events are kept");
}
