//! Tests of the leader from feature level 12 on: barriers, revocations, delays, and what `detect` learns.

use std::sync::Arc;

use super::*;
use crate::{
    config::{ClusterConfig, ClusterSettings, GroupConfig, QuorumLoss, ServerConfig},
    ids::{Epoch, GroupName, Lineage, RaftId},
    membership::{
        adaptive_detect::{DetectController, DetectSetting, LEAST, LateRenewal},
        lease::quorum_check::{QuorumCheck, QuorumCheckAction, QuorumCheckEvent, QuorumChecker},
    },
    registry::{Author, Command, Key, Level, Proposal, Reply, State, apply, state::StartEvent},
    time::WallTime,
};

/// The log index at the election.
const FIRST: u64 = 10;
/// The takeover wait of [`timing`], in milliseconds.
const WAIT: u64 = 1064;

/// A leader and its registry. lala only stands by for a takeover, and its own silence is ignored.
struct Leader {
    grantor: Grantor,
    registry: State,
    index: u64,
    /// Milliseconds, on the boot clock and on the wall clock.
    now: u64,
}

impl Leader {
    /// Elected at 0. kiki owns these groups, whose failover delays are in seconds.
    fn elected(groups: &[(&str, u64)]) -> Self {
        let server = |number| ServerConfig {
            attributes: Default::default(),
            role: Default::default(),
            domain: None,
            fencing: Vec::new(),
            number,
            comment: String::new(),
            addresses: BTreeMap::new(),
        };
        let group = |delay| GroupConfig {
            servers: vec![KIKI.into(), "lala".into()],
            on_quorum_loss: QuorumLoss::Isolate,
            failover_delay: Some(Duration::from_secs(delay)),
            ..GroupConfig::default()
        };
        let config = ClusterConfig {
            settings: ClusterSettings::new("test"),
            servers: [(KIKI.into(), server(1)), ("lala".into(), server(2))].into(),
            groups: groups.iter().map(|(name, delay)| ((*name).into(), group(*delay))).collect(),
            types: BTreeMap::new(),
            pools: BTreeMap::new(),
            resources: BTreeMap::new(),
            monitors: BTreeMap::new(),
        };
        let mut leader = Self { grantor: leading(0), registry: State::default(), index: FIRST, now: 0 };
        let lineage = Lineage::new("one");
        leader.apply(Command::Initialise { lineage, config, founder: KIKI.into(), text: None });
        leader.apply(started(KIKI));
        leader.apply(issue_token("lala"));
        leader.apply(Command::Join { token: "lala".into(), digest: "digest".into(), server: "lala".into() });
        leader.apply(started("lala"));
        for (name, _) in groups {
            let (group, server) = ((*name).into(), KIKI.into());
            leader.apply(Command::Assign { group, server, epoch: Epoch(1), event: StartEvent::Start });
        }
        assert!(leader.registry.level() >= Level::ISOLATION);
        leader.publish(FIRST);
        confirm(&mut leader.grantor, 0, 0);
        leader
    }

    /// The same, and kiki has a lease from 0.
    fn granting(groups: &[(&str, u64)]) -> Self {
        let mut leader = Self::elected(groups);
        assert_eq!(leader.ask(FIRST), Some(FIRST));
        leader
    }

    fn apply(&mut self, command: Command) {
        let proposal = Proposal {
            id: None,
            author: Author::Operator("test".into()),
            at: WallTime(self.now),
            lineage: self.registry.lineage.clone(),
            read: Vec::new(),
            reason: None,
            command,
        };
        let reply = apply(&mut self.registry, &proposal);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }

    fn publish(&mut self, index: u64) {
        self.index = index;
        self.grantor.set_registry(&Arc::new(self.registry.clone()), index, WallTime(self.now), ms(self.now));
        self.on(GrantorEvent::Committed(index));
    }

    fn commit(&mut self, command: Command) {
        self.apply(command);
        self.publish(self.index + 1);
    }

    fn on(&mut self, event: GrantorEvent) -> Option<GrantorAction> {
        let is_about_lala = |action: &GrantorAction| matches!(action, GrantorAction::Judge { server, .. } if server.as_str() == "lala");
        self.grantor.on(event, ms(self.now)).into_iter().rfind(|action| !is_about_lala(action))
    }

    /// kiki requests a lease. Returns the barrier of the grant, if there is one.
    fn ask(&mut self, applied: u64) -> Option<u64> {
        self.ask_with_log(applied, self.index)
    }

    fn ask_with_log(&mut self, applied: u64, last_log: u64) -> Option<u64> {
        let request = Request { applied, ..request(1, self.now) };
        match self.on(GrantorEvent::Asked { server: KIKI.into(), request, last_log }) {
            Some(GrantorAction::Grant { grant, .. }) => Some(grant.barrier),
            _ => None,
        }
    }

    /// Lets time pass with a quorum, up to the first action.
    fn run(&mut self, until: u64) -> Option<GrantorAction> {
        (self.now..=until).find_map(|now| {
            self.now = now;
            confirm(&mut self.grantor, now, now);
            self.on(GrantorEvent::Tick)
        })
    }

    /// Expects that the next action declares kiki dead, and returns its time.
    fn declares_dead_at(&mut self) -> u64 {
        let action = self.run(20_000);
        assert!(matches!(action, Some(GrantorAction::Judge { .. })), "{action:?}");
        self.now
    }

    /// Expects that the next action revokes `web` alone, and returns its time.
    fn revokes_web_at(&mut self) -> u64 {
        let action = self.run(20_000);
        let Some(GrantorAction::Revoke { groups, presence, .. }) = &action else { panic!("{action:?}") };
        assert_eq!(*groups, only_web());
        assert_eq!(*presence, self.registry.revision_of(&Key::Presence(KIKI.into())));
        self.now
    }

    fn is_fit(&self) -> bool {
        !self.grantor.fit(ms(self.now), timing().path_lost).is_empty()
    }
}

fn started(server: &str) -> Command {
    Command::ServerStarted { server: server.into(), incarnation: Incarnation(1), boot: BootId::new("boot-1") }
}

/// A change that does not concern kiki.
fn unrelated() -> Command {
    issue_token("token")
}

fn issue_token(id: &str) -> Command {
    Command::IssueToken { id: id.into(), digest: "digest".into(), server: None, expires: WallTime(u64::MAX) }
}

fn pause(until: Option<u64>) -> Command {
    Command::ServerPause { server: KIKI.into(), until: until.map(WallTime) }
}

fn release_web() -> Command {
    Command::Release {
        group: "web".into(),
        epoch: Epoch(1),
        to: None,
        event: StartEvent::Start,
        charge: None,
    }
}

fn only_web() -> BTreeMap<GroupName, Epoch> {
    BTreeMap::from([("web".into(), Epoch(1))])
}

fn revoke_web() -> Command {
    Command::RevokeGroups { server: KIKI.into(), incarnation: Incarnation(1), groups: only_web() }
}

// --- barriers -----------------------------------------------------------------------------------

#[test]
fn r4_only_the_presence_and_the_timing_move_a_barrier_at_once() {
    let mut leader = Leader::granting(&[("web", 0)]);
    leader.commit(unrelated());
    leader.commit(release_web());
    assert_eq!(leader.ask(FIRST), Some(FIRST));
    leader.commit(pause(Some(5000)));
    assert_eq!(leader.ask_with_log(FIRST, 99), Some(leader.index));
    leader.registry.settings.as_mut().unwrap().value.timing = Timing::from_detect(Duration::from_secs(2));
    leader.publish(20);
    assert_eq!(leader.ask_with_log(FIRST, 99), Some(20));
}

#[test]
fn r4_the_barrier_is_the_whole_log_until_the_inherited_log_is_applied() {
    let mut leader = Leader::elected(&[("web", 0)]);
    assert_eq!(leader.ask_with_log(FIRST, 12), Some(12));
    leader.publish(11);
    assert_eq!(leader.ask_with_log(FIRST, 13), Some(13));
    leader.publish(12);
    assert_eq!(leader.ask_with_log(FIRST, 13), Some(FIRST));
}

#[test]
fn r8_a_lagging_server_keeps_its_lease_but_is_not_fit() {
    let mut leader = Leader::granting(&[("web", 0)]);
    leader.commit(unrelated());
    for (now, is_fit) in [(400, true), (800, true), (801, false)] {
        assert_eq!(leader.run(now), None);
        assert_eq!((leader.ask(FIRST), leader.is_fit()), (Some(FIRST), is_fit), "{now}");
    }
    leader.ask(FIRST + 1);
    assert!(leader.is_fit());
}

#[test]
fn r8_a_lagging_server_loses_its_lease_once_a_group_has_waited_a_minute_for_it() {
    let mut leader = Leader::granting(&[("web", 0)]);
    leader.commit(release_web());
    for now in (500..=60_000).step_by(500) {
        assert_eq!(leader.run(now), None);
        assert_eq!(leader.ask(FIRST), (now < 60_000).then_some(FIRST), "{now}");
    }
    assert_eq!(leader.ask(FIRST + 1), Some(FIRST + 1));
}

// --- takeovers ----------------------------------------------------------------------------------

#[test]
fn r45_a_revocation_withholds_grants_and_is_repeated_until_the_presence_changes() {
    let mut leader = Leader::granting(&[("web", 0), ("db", 3)]);
    assert_eq!(leader.revokes_web_at(), WAIT);
    leader.commit(unrelated());
    assert_eq!(leader.ask(leader.index), None);
    assert_eq!(leader.revokes_web_at(), WAIT + 800);
    leader.commit(revoke_web());
    assert_eq!(leader.ask(FIRST + 1), Some(FIRST + 2), "the grant counts only after the revocation");
}

#[test]
fn r45_each_group_waits_for_its_delay_and_the_last_takes_the_server() {
    let mut leader = Leader::granting(&[("web", 1), ("db", 3)]);
    assert_eq!(leader.revokes_web_at(), WAIT + 1000);
    leader.commit(revoke_web());
    assert_eq!(leader.declares_dead_at(), WAIT + 3000);
}

#[test]
fn r45_a_server_that_returns_within_the_delay_keeps_everything() {
    let mut leader = Leader::granting(&[("db", 3)]);
    assert_eq!(leader.run(4000), None);
    assert_eq!(leader.ask(FIRST), Some(FIRST));
    assert_eq!(leader.declares_dead_at(), 4000 + WAIT + 3000);
}

#[test]
fn r45_a_pause_postpones_the_takeover_whatever_the_wall_clock_does() {
    let mut leader = Leader::granting(&[("web", 0)]);
    leader.commit(pause(Some(5000)));
    leader.grantor.set_registry(&Arc::new(leader.registry.clone()), leader.index, WallTime(60_000), ms(0));
    assert_eq!(leader.declares_dead_at(), 5000);
}

#[test]
fn r45_a_pause_that_ends_early_leaves_one_lease_to_renew() {
    let mut leader = Leader::granting(&[("web", 0)]);
    leader.commit(pause(Some(5000)));
    assert_eq!(leader.run(2000), None);
    leader.commit(pause(None));
    assert_eq!(leader.declares_dead_at(), 2800);
}

#[test]
fn r45_a_leader_takes_nothing_without_a_quorum_and_then_waits_as_long_as_the_gap() {
    for (gap, dead_at) in [(2000, 4000), (10_000, 13_000)] {
        let mut leader = Leader::granting(&[("web", 0)]);
        leader.now = gap;
        assert_eq!(leader.on(GrantorEvent::Tick), None);
        assert_eq!(leader.declares_dead_at(), dead_at, "{gap}");
    }
}

#[test]
fn r45_a_new_leader_waits_after_a_long_gap_but_not_after_an_ordinary_election() {
    for (last_round, dead_at) in [(3000, 7000), (4200, 4200 + WAIT)] {
        let mut leader = Leader::granting(&[("web", 0)]);
        leader.now = 5000;
        leader.on(GrantorEvent::Elected(Term(2)));
        leader.on(GrantorEvent::Youngest(ms(last_round)));
        assert_eq!(leader.declares_dead_at(), dead_at);
    }
}

#[test]
fn r11_a_late_raft_round_is_backed_by_a_check_that_ignores_the_log() {
    let (mut checker, term) = (QuorumChecker::default(), Term(3));
    let check = QuorumCheck { term, log: 0, sent: ms(7) };
    let others = BTreeMap::from([(RaftId(2), "lala".into()), (RaftId(3), "mimi".into())]);
    let sent = checker.on(QuorumCheckEvent::RaftLate { term, others }, ms(7));
    assert_eq!(sent, [QuorumCheckAction::Again(check, vec!["lala".into(), "mimi".into()])]);
    let ack = QuorumCheckEvent::Present(RaftId(2), "lala".into(), check);
    assert_eq!(checker.on(ack, ms(8)), [QuorumCheckAction::Quorum(check)]);

    let alone = QuorumCheckEvent::RaftLate { term, others: BTreeMap::new() };
    assert_eq!(QuorumChecker::default().on(alone, ms(7)), [QuorumCheckAction::Quorum(check)]);
}

// --- detect = "auto" ----------------------------------------------------------------------------

#[test]
fn a_server_that_was_declared_dead_and_asks_again_was_late_once() {
    let mut leader = Leader::granting(&[("web", 0)]);
    assert_eq!(leader.declares_dead_at(), WAIT);
    leader.on(GrantorEvent::Members(BTreeMap::new()));
    for late in [Some(Duration::from_millis(WAIT) - timing().beat * 3), None] {
        assert_eq!(leader.ask(FIRST), None);
        assert_eq!(leader.grantor.latest().map(|late| late.by), late);
    }
}

#[test]
fn an_announced_pause_makes_no_renewal_late() {
    let mut leader = Leader::granting(&[("web", 0)]);
    leader.commit(pause(Some(5000)));
    assert_eq!(leader.run(2000), None);
    assert!(leader.ask(FIRST + 1).is_some());
    assert_eq!(leader.grantor.latest(), None);
}

fn setting(detect: u64) -> DetectSetting {
    DetectSetting::first(Duration::from_millis(detect))
}

fn late(by: u64) -> LateRenewal {
    LateRenewal { server: KIKI.into(), by: Duration::from_millis(by) }
}

fn controller(sync: u64) -> DetectController {
    let mut controller = DetectController::new(ms(0));
    controller.set_sync_time(Duration::from_millis(sync));
    controller
}

/// The value that replaces `present`, in milliseconds.
fn next_detect(controller: &mut DetectController, present: u64, now: u64) -> Option<u128> {
    controller.decide(&setting(present), LEAST, ms(now)).map(|next| next.detect.as_millis())
}

#[test]
fn an_expiry_raises_detect_by_one_step_and_a_long_outage_by_none() {
    for (by, raised) in [(250, Some(700)), (5250, Some(700)), (5251, None)] {
        let mut controller = controller(0);
        controller.late(late(by), ms(10_000));
        assert_eq!(next_detect(&mut controller, 500, 10_000), raised, "{by} ms late");
    }
}

#[test]
fn right_after_an_election_only_an_expiry_raises_detect_and_only_once() {
    let mut controller = controller(0);
    controller.late(late(249), ms(100));
    assert_eq!(next_detect(&mut controller, 500, 100), None);
    controller.late(late(900), ms(200));
    assert_eq!(next_detect(&mut controller, 500, 200), Some(700));
    controller.late(late(900), ms(300));
    assert_eq!(next_detect(&mut controller, 700, 300), None);
}

#[test]
fn slow_syncs_are_a_floor_for_lowering_and_raising_detect() {
    for (sync, lowered, raised) in [(50, Some(700), Some(700)), (60, None, Some(1000))] {
        assert_eq!(next_detect(&mut controller(sync), 1000, 30_000), lowered);
        let mut expired = controller(sync);
        expired.late(late(900), ms(10_000));
        assert_eq!(next_detect(&mut expired, 500, 10_000), raised);
    }
}

#[test]
fn a_new_cluster_starts_as_low_as_its_store_allows_a_second_after_it_is_complete() {
    for (sync, first) in [(1, Some(500)), (50, Some(700)), (60, None)] {
        let mut controller = controller(sync);
        assert_eq!(controller.start_low(&setting(1000), LEAST, ms(5000), ms(5999)), None);
        assert_eq!(controller.start_low(&setting(1000), LEAST, ms(5000), ms(6000)), first.map(setting));
    }
}

#[test]
fn a_lagging_server_postpones_lowering_detect() {
    let mut controller = controller(0);
    controller.postpone(ms(29_000));
    assert_eq!(next_detect(&mut controller, 1000, 55_999), None);
    assert_eq!(next_detect(&mut controller, 1000, 56_000), Some(700));
}
