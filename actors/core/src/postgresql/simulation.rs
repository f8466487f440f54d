//! Runs the real decisions for three simulated servers, under crashes, failed promotions, restored snapshots and a
//! restored registry. Each commit is one byte of WAL.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{
    Record, Replica, promotion,
    record::TermId,
    rejoin::{self, Recovery, Upstream},
    synchronous::{NOBODY, Policy, Sample, Sender, application_name, awaited_by},
    wal::{History, Lsn, Position},
};
use crate::ids::ServerName;

const NAMES: [&str; 3] = ["kiki", "lala", "momo"];

#[derive(Clone, Debug, Default)]
struct Disk {
    /// The commits, each with a number that no other has.
    wal: Vec<u64>,
    forks: BTreeMap<u32, Lsn>,
    timeline: u32,
    /// The recorded position that it has noted, and the commits up to there.
    noted: Option<(Position, Vec<u64>)>,
    noted_in: Option<TermId>,
}

#[derive(Debug)]
struct World {
    policy: Policy,
    disks: [Disk; 3],
    snapshots: [Disk; 3],
    is_up: [bool; 3],
    follows: [bool; 3],
    /// It has booted, and has yet to replay its last commit.
    is_replaying: [bool; 3],
    /// It has caught up with a primary since its boot.
    has_caught_up: [bool; 3],
    primary: Option<usize>,
    setting: String,
    /// The primary's last commit in this term.
    committed: Option<Position>,
    /// With the commits up to its position.
    record: (Record, Vec<u64>),
    backup: (Record, Vec<u64>),
    acknowledged: Vec<u64>,
    clock: u64,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Commit,
    /// Whether the primary gets to apply its setting after the record.
    Reconcile(bool),
    Stream(usize),
    Rejoin(usize),
    Crash(usize),
    Boot(usize),
    Replay(usize),
    /// The number of its three stages that succeed.
    Promote(usize, u8),
    Snapshot(usize),
    Restore(usize),
    BackUpRegistry,
    RestoreRegistry,
}

/// What may be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restores {
    Nothing,
    Disks,
    DisksAndRegistry,
}

impl World {
    fn new(policy: Policy) -> Self {
        let value = "primary=kiki standbys=lala,momo term=1 origin=kiki-1 timeline=1 position=1:0/0";
        let record = (Record::decode("pg-sync:1:1", value).unwrap().1, Vec::new());
        let disks = [(); 3].map(|()| Disk { timeline: 1, ..Disk::default() });
        Self {
            policy,
            snapshots: disks.clone(),
            disks,
            is_up: [true; 3],
            follows: [false; 3],
            is_replaying: [false; 3],
            has_caught_up: [false; 3],
            primary: None,
            setting: NOBODY.to_owned(),
            committed: None,
            backup: record.clone(),
            record,
            acknowledged: Vec::new(),
            clock: 1,
        }
    }

    fn history(&self, at: usize) -> History {
        let Disk { wal, forks, timeline, .. } = &self.disks[at];
        History { end: Position { timeline: *timeline, lsn: Lsn(wal.len() as u64) }, forks: forks.clone() }
    }

    fn replica(&self, at: usize) -> Replica {
        let (origin, history) = (Some("kiki-1".to_owned()), Some(self.history(at)));
        let acknowledged = self.disks[at].noted.as_ref().map(|(position, _)| *position);
        let (acknowledged_in, empty) = (self.disks[at].noted_in, Replica::empty(NAMES[at].into()));
        Replica { has_data: true, origin, history, acknowledged, acknowledged_in, ..empty }
    }

    /// What another server can see of it.
    fn peer(&self, at: usize) -> Replica {
        let mut peer = Replica { is_replaying: self.is_replaying[at], ..self.replica(at) };
        if let Some(history) = peer.history.as_mut().filter(|_| self.is_replaying[at]) {
            let fork = history.forks.values().copied().max().unwrap_or_default();
            history.end.lsn = Lsn(history.end.lsn.0.saturating_sub(1)).max(fork);
        }
        peer
    }

    fn others(at: usize) -> BTreeSet<ServerName> {
        NAMES.into_iter().filter(|name| *name != NAMES[at]).map(ServerName::from).collect()
    }

    fn copy_wal(&mut self, from: usize, to: usize) {
        let (noted, noted_in) = (self.disks[to].noted.take(), self.disks[to].noted_in);
        self.disks[to] = Disk { noted, noted_in, ..self.disks[from].clone() };
    }

    fn note(&mut self, at: usize) {
        let (replica, (record, commits)) = (self.replica(at), &self.record);
        if replica.is_current(record) && record.position > replica.acknowledged {
            self.disks[at].noted = record.position.map(|position| (position, commits.clone()));
            self.disks[at].noted_in = Some(record.term_id());
        }
    }

    /// Acknowledges the primary's last commit if the setting allows it.
    fn release(&mut self, primary: usize) {
        let has_all = |at: &usize| self.follows[*at] && self.history(*at) == self.history(primary);
        let confirming: BTreeSet<ServerName> = (0..3).filter(has_all).map(|at| NAMES[at].into()).collect();
        let awaited = awaited_by(&self.setting, self.record.0.term);
        let is_released = match self.setting.as_str() {
            "" => true,
            NOBODY => false,
            _ => !confirming.is_empty() && awaited.is_subset(&confirming),
        };
        let history = self.history(primary);
        if is_released && history.forks.values().all(|fork| *fork < history.end.lsn) {
            (self.acknowledged, self.committed) = (self.disks[primary].wal.clone(), Some(history.end));
        }
    }

    fn reconcile(&mut self, primary: usize, applies_setting: bool) {
        let sender = |at: usize| {
            let (name, lsn) =
                (application_name(&NAMES[at].into(), self.record.0.term), self.history(at).end.lsn);
            Sender { name, flushed: lsn, replayed: lsn }
        };
        let senders: Vec<_> = (0..3).filter(|at| self.follows[*at]).map(sender).collect();
        let flushed = self.history(primary).end.lsn;
        let sample = Sample { setting: &self.setting, is_enforced: true, flushed, senders: &senders };
        let change = self.policy.reconcile(&self.record.0, sample, &Self::others(primary));
        self.record.0.standbys = change.record;
        if self.committed.is_some() {
            (self.record.0.position, self.record.1) = (self.committed, self.acknowledged.clone());
        }
        if applies_setting {
            self.setting = change.setting;
        }
        (0..3).filter(|at| self.is_up[*at]).collect::<Vec<_>>().into_iter().for_each(|at| self.note(at));
    }

    fn promote(&mut self, at: usize, stages: u8) -> Option<()> {
        let before = self.record.0.clone();
        promotion::up_to_date(&before, &self.replica(at)).ok()?;
        self.is_replaying[at] = false;
        let up: Vec<usize> = (0..3).filter(|it| *it != at && self.is_up[*it]).collect();
        let peers: Vec<_> = up.iter().map(|it| self.peer(*it)).collect();
        let running = peers.iter().map(|peer| peer.server.clone()).collect();
        if !self.has_caught_up[at] && promotion::awaits_recovery(&before, &running, &peers) {
            return None;
        }
        // A snapshot loses no commit while the running peers are recorded, have them all, and continue its history.
        let is_intact = |it: &usize| {
            before.names(&NAMES[*it].into())
                && self.disks[*it].wal.starts_with(&self.acknowledged)
                && up.iter().chain([&at]).all(|other| self.history(*it).extends(&self.history(*other)))
        };
        let must_keep_all = !self.has_caught_up[at] && !up.is_empty() && up.iter().all(is_intact);
        if let Some((server, end)) = promotion::catch_up_from(&before, &self.history(at), &peers).ok()? {
            self.copy_wal(NAMES.iter().position(|name| *name == server.as_str())?, at);
            self.disks[at].wal.truncate(usize::try_from(end.lsn.0).unwrap());
        }
        let has_all = self.disks[at].wal.len() >= self.acknowledged.len();
        assert!(has_all || !must_keep_all, "a recovering peer had acknowledged commits");
        let timeline = promotion::next_timeline(Some(&before), self.disks[at].timeline, &peers);
        self.record.0 = promotion::begin(Some(&before), &self.replica(at), self.clock, self.clock, timeline);
        let (own, disk) = (self.history(at), &mut self.disks[at]);
        if stages >= 2 {
            disk.forks.insert(std::mem::replace(&mut disk.timeline, timeline), own.end.lsn);
            disk.wal.push(self.clock);
        }
        if stages >= 3 {
            let record = &mut self.record.0;
            record.standbys = self.policy.choose(promotion::retained(record, &own, &peers), &record.standbys);
            self.setting = self.policy.setting(&record.standbys, &Self::others(at), record.term);
            (self.primary, self.committed) = (Some(at), None);
            self.disks[at].noted_in.take_if(|term| self.record.0.has_forgotten(*term));
        }
        Some(())
    }

    fn rejoin(&mut self, primary: usize, at: usize, restores: Restores) {
        let history = self.history(primary);
        let upstream = Upstream { checkpoint_timeline: history.end.timeline, history, oldest: Lsn(0) };
        let recovery = Recovery { replayed: self.history(at).end.lsn, ..Recovery::default() };
        let (wal, own) = (&self.disks[primary].wal, &self.disks[at]);
        match rejoin::next(&self.record.0, &self.replica(at), recovery, &upstream) {
            rejoin::Step::Follow => {
                // Only an outdated registry can give two histories the same timelines and forks.
                self.follows[at] = wal.starts_with(&own.wal);
                assert!(
                    self.follows[at] || restores == Restores::DisksAndRegistry,
                    "it follows another history"
                );
            }
            rejoin::Step::Rewind(_) | rejoin::Step::Rebuild(_) => {
                let noted =
                    own.noted.as_ref().map(|(_, commits)| commits).filter(|it| own.wal.starts_with(it));
                assert!(noted.is_none_or(|noted| wal.starts_with(noted)), "noted commits are discarded");
                (self.disks[at], self.follows[at]) = (self.disks[primary].clone(), true);
            }
            step => assert_eq!(restores, Restores::DisksAndRegistry, "{step:?}"),
        }
    }

    fn take(&mut self, step: Step, restores: Restores) {
        self.clock += 1;
        match (step, self.primary) {
            (Step::Commit, Some(primary)) => self.disks[primary].wal.push(self.clock),
            (Step::Reconcile(applies_setting), Some(primary)) => self.reconcile(primary, applies_setting),
            (Step::Stream(at), Some(primary)) if self.follows[at] => {
                self.copy_wal(primary, at);
                self.has_caught_up[at] = true;
            }
            (Step::Rejoin(at), Some(primary)) if at != primary && self.is_up[at] && !self.follows[at] => {
                self.is_replaying[at] = false;
                self.rejoin(primary, at, restores);
            }
            (Step::Crash(at), _) => {
                (self.is_up[at], self.follows[at], self.has_caught_up[at]) = (false, false, false);
                self.is_replaying[at] = self.primary != Some(at);
                if self.primary.take_if(|primary| *primary == at).is_some() {
                    self.follows = [false; 3];
                }
            }
            (Step::Boot(at), _) => self.is_up[at] = true,
            (Step::Replay(at), _) if self.is_up[at] => self.is_replaying[at] = false,
            (Step::Promote(at, stages), None) if self.is_up[at] => _ = self.promote(at, stages),
            (Step::Snapshot(at), _) => self.snapshots[at] = self.disks[at].clone(),
            (Step::Restore(at), _) if !self.is_up[at] && restores != Restores::Nothing => {
                self.disks[at] = self.snapshots[at].clone();
            }
            (Step::BackUpRegistry, _) => self.backup = self.record.clone(),
            (Step::RestoreRegistry, None) if restores == Restores::DisksAndRegistry => {
                self.record = (self.backup.0.clone().after_recovery(self.clock), self.backup.1.clone());
            }
            _ => {}
        }
        let Some(primary) = self.primary else { return };
        let kept = match restores {
            Restores::Nothing => &self.acknowledged[..],
            Restores::Disks => &self.record.1,
            Restores::DisksAndRegistry => &[],
        };
        assert!(self.disks[primary].wal.starts_with(kept), "acknowledged commits are lost");
        self.release(primary);
    }
}

fn step() -> impl Strategy<Value = Step> {
    let server = || 0..NAMES.len();
    prop_oneof![
        3 => Just(Step::Commit),
        5 => proptest::bool::weighted(0.8).prop_map(Step::Reconcile),
        6 => server().prop_map(Step::Stream),
        6 => server().prop_map(Step::Rejoin),
        2 => server().prop_map(Step::Crash),
        4 => server().prop_map(Step::Boot),
        3 => server().prop_map(Step::Replay),
        4 => (server(), 1..6_u8).prop_map(|(at, stages)| Step::Promote(at, stages)),
        1 => server().prop_map(Step::Snapshot),
        1 => server().prop_map(Step::Restore),
        1 => prop_oneof![Just(Step::BackUpRegistry), Just(Step::RestoreRegistry)],
    ]
}

/// lala returns from a snapshot, and is asked to take over before and after momo has replayed its WAL.
#[test]
fn r54_a_recent_snapshot_is_promoted_only_after_a_peer_has_recovered() {
    use Step::{Boot, Commit, Crash, Promote, Reconcile, Rejoin, Replay, Restore, Snapshot, Stream};
    let mut world = World::new(Policy::default());
    let commit = [Commit, Stream(1), Stream(2)];
    let founding = [Promote(0, 3), Rejoin(1), Rejoin(2)];
    let power_loss = [Crash(0), Crash(1), Crash(2), Restore(1), Boot(1), Boot(2), Promote(1, 3)];
    for step in [&founding[..], &commit, &[Reconcile(true), Snapshot(1)], &commit, &power_loss].concat() {
        world.take(step, Restores::Disks);
    }
    assert_eq!(world.primary, None);
    let acknowledged = world.acknowledged.clone();
    assert!(world.disks[1].wal.len() < acknowledged.len());
    [Replay(2), Promote(1, 3)].into_iter().for_each(|step| world.take(step, Restores::Disks));
    assert!(world.primary == Some(1) && world.disks[1].wal.starts_with(&acknowledged));
}

/// The restored registry does not know momo's timeline 2, and lala begins another one at the same position.
#[test]
fn r55_commits_on_a_timeline_whose_number_is_used_again_are_not_rewound() {
    use Step::{Boot, Commit, Crash, Promote, Reconcile, Rejoin, RestoreRegistry};
    let mut world = World::new(Policy::default());
    let forgotten = [Promote(2, 3), Reconcile(true), Reconcile(false), Commit, Crash(2), RestoreRegistry];
    let recovered =
        [Promote(1, 2), Promote(0, 3), Commit, Commit, Commit, Reconcile(true), Boot(2), Reconcile(true)];
    for step in [&forgotten[..], &recovered].concat() {
        world.take(step, Restores::DisksAndRegistry);
    }
    let commits = world.disks[2].wal.clone();
    world.take(Rejoin(2), Restores::DisksAndRegistry);
    assert_eq!((world.primary, &world.disks[2].wal, world.follows[2]), (Some(0), &commits, false));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn r54_r55_no_commit_is_lost_or_discarded_beyond_what_a_restore_has_hidden(
        (require_standby, limit) in (any::<bool>(), proptest::option::of(Just(1))),
        restores in proptest::sample::select(vec![Restores::Nothing, Restores::Disks, Restores::DisksAndRegistry]),
        steps in proptest::collection::vec(step(), 0..300),
    ) {
        let mut world = World::new(Policy { require_standby, limit, ..Policy::default() });
        steps.into_iter().for_each(|step| world.take(step, restores));
    }
}
