//! Tests of failover delays and announced pauses.

#![allow(clippy::unwrap_used)]

use super::*;
use crate::{
    config::{
        ClusterConfig, ClusterSettings, DependencyTarget, ResourceConfig, ResourceKind, ServerConfig,
        StartDependency, StartKind, TypedConfig,
    },
    ids::{BootId, Incarnation, Lineage},
    registry::{
        Author, Command, Proposal, Reply, apply,
        claims::{ClaimCommand, ClaimId, ClaimTarget},
        state::{AfterStop, ClusterMode, StartEvent},
    },
};

fn kiki() -> ServerName {
    "kiki".into()
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn stateless() -> GroupConfig {
    GroupConfig {
        servers: vec![kiki(), "lala".into()],
        on_quorum_loss: QuorumLoss::Isolate,
        ..GroupConfig::default()
    }
}

fn pinned() -> GroupConfig {
    GroupConfig { servers: vec![kiki()], ..stateless() }
}

fn with_resource(type_name: &str) -> GroupConfig {
    let typed = TypedConfig { name: type_name.into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    GroupConfig {
        resources: [("it".into(), ResourceConfig::of(ResourceKind::Typed(typed)))].into(),
        ..stateless()
    }
}

fn delayed(delay: u64) -> GroupConfig {
    GroupConfig { failover_delay: Some(seconds(delay)), ..stateless() }
}

fn commit(state: &mut State, command: Command) {
    let proposal = Proposal {
        id: None,
        author: Author::Operator("test".into()),
        at: WallTime(100),
        lineage: state.lineage.clone(),
        read: Vec::new(),
        reason: None,
        command,
    };
    let reply = apply(state, &proposal);
    assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
}

/// kiki owns these groups in epoch 1. Their policy `isolate` puts the registry at level 12.
fn owning_alone<const N: usize>(groups: [(&str, GroupConfig); N]) -> State {
    let server = |number| ServerConfig {
        attributes: Default::default(),
        role: Default::default(),
        domain: None,
        fencing: Vec::new(),
        number,
        comment: String::new(),
        addresses: BTreeMap::new(),
    };
    let config = ClusterConfig {
        settings: ClusterSettings::new("test"),
        servers: [(kiki(), server(1)), ("lala".into(), server(2))].into(),
        groups: groups.iter().map(|(name, group)| ((*name).into(), group.clone())).collect(),
        types: BTreeMap::new(),
        pools: BTreeMap::new(),
        resources: BTreeMap::new(),
        monitors: BTreeMap::new(),
    };
    let (mut state, lineage, boot) = (State::default(), Lineage::new("one"), BootId::new("boot-1"));
    commit(&mut state, Command::Initialise { lineage, config, founder: kiki(), text: None });
    commit(&mut state, Command::ServerStarted { server: kiki(), incarnation: Incarnation(1), boot });
    for (name, _) in groups {
        let assign =
            Command::Assign { group: name.into(), server: kiki(), epoch: Epoch(1), event: StartEvent::Start };
        commit(&mut state, assign);
    }
    state
}

fn after(state: &State, overdue: u64) -> Takeover {
    decide(state, &kiki(), seconds(overdue))
}

/// Expects the revocation of these groups, and commits it.
fn revokes(state: &mut State, overdue: u64, names: &[&str]) {
    let groups: BTreeMap<GroupName, Epoch> = names.iter().map(|name| ((*name).into(), Epoch(1))).collect();
    assert_eq!(after(state, overdue), Takeover::Revoke(groups.clone()));
    commit(state, Command::RevokeGroups { server: kiki(), incarnation: Incarnation(1), groups });
}

fn take_lock(state: &mut State) {
    let command = ClaimCommand::Enter {
        place: ClaimTarget::Lock("backup".into()),
        id: ClaimId(1),
        server: kiki(),
        incarnation: Incarnation(1),
        says: String::new(),
    };
    commit(state, Command::Claim { command });
}

#[test]
fn a_group_waits_by_default_only_if_it_survives_and_a_takeover_is_costly_or_impossible() {
    let disk = |on_quorum_loss| GroupConfig { on_quorum_loss, ..with_resource("disk") };
    for (config, delay) in [
        (stateless(), Duration::ZERO),
        (with_resource("script"), Duration::ZERO),
        (with_resource("promoted"), STATEFUL_DELAY),
        (pinned(), STATEFUL_DELAY),
        (disk(QuorumLoss::Isolate), STATEFUL_DELAY),
        (disk(QuorumLoss::Freeze), STATEFUL_DELAY),
        (disk(QuorumLoss::Stop), Duration::ZERO),
        (disk(QuorumLoss::ReadOnly), Duration::ZERO),
        (delayed(7), seconds(7)),
        (GroupConfig { failover_delay: Some(Duration::ZERO), ..with_resource("disk") }, Duration::ZERO),
    ] {
        assert_eq!(failover_delay(&config), delay, "{config:?}");
    }
}

#[test]
fn r45_each_group_is_taken_after_its_delay_and_the_server_with_the_last() {
    let mut state = owning([("web", stateless()), ("db", with_resource("disk")), ("batch", delayed(10))]);
    assert_eq!(server_delay(&state, &kiki()), seconds(10));
    revokes(&mut state, 0, &["web"]);
    assert_eq!(after(&state, 2), Takeover::WaitUntil(STATEFUL_DELAY));
    revokes(&mut state, 3, &["db"]);
    assert_eq!(after(&state, 9), Takeover::WaitUntil(seconds(10)));
    assert_eq!(after(&state, 10), Takeover::Server);
}

#[test]
fn a_late_decision_takes_every_group_that_is_due() {
    let mut state = owning([("web", stateless()), ("db", delayed(3)), ("batch", delayed(10))]);
    assert_eq!(after(&state, 11), Takeover::Server);
    revokes(&mut state, 5, &["db", "web"]);
}

#[test]
fn a_server_without_a_delayed_group_is_declared_dead_at_once() {
    assert_eq!(after(&owning([("web", stateless())]), 0), Takeover::Server);
    assert_eq!(decide(&owning([("db", delayed(3))]), &"lala".into(), Duration::ZERO), Takeover::Server);
}

#[test]
fn r45_locks_do_not_wait_for_a_delayed_group() {
    let mut state = owning([("db", delayed(3))]);
    take_lock(&mut state);
    revokes(&mut state, 0, &[]);
    assert_eq!(after(&state, 0), Takeover::WaitUntil(seconds(3)));
}

#[test]
fn r44_an_exempt_group_is_never_revoked() {
    let mut state = owning([("local", pinned()), ("web", stateless()), ("batch", delayed(10))]);
    assert_eq!(delay_of(&state, &state.groups[&GroupName::from("local")]), None);
    revokes(&mut state, 9, &["web"]);
    assert_eq!(after(&state, 9), Takeover::WaitUntil(seconds(10)));
}

#[test]
fn r45_a_server_with_a_fencing_device_is_never_partly_revoked() {
    let mut state = owning([("web", stateless()), ("db", delayed(3))]);
    take_lock(&mut state);
    state.servers.get_mut(&kiki()).unwrap().config.value.fencing = vec![vec!["ipmi".into()]];
    assert_eq!(after(&state, 2), Takeover::WaitUntil(seconds(3)));
    assert_eq!(after(&state, 3), Takeover::Server);
}

#[test]
fn r45_no_group_waits_below_level_12() {
    let mut state = owning([("db", with_resource("disk"))]);
    state.level.as_mut().unwrap().value = Level::INCARNATIONS;
    assert_eq!(after(&state, 0), Takeover::Server);
}

#[test]
fn a_group_that_is_no_longer_configured_does_not_wait() {
    let mut state = owning([("db", delayed(3))]);
    state.groups.get_mut(&GroupName::from("db")).unwrap().config = None;
    assert_eq!(after(&state, 0), Takeover::Server);
}

#[test]
fn a_pause_counts_down_and_is_bounded_when_the_clock_goes_back() {
    let mut state = owning([("web", stateless())]);
    let left = |state: &State, now| pause_left(state, &kiki(), WallTime(now));
    assert_eq!(left(&state, 100), Duration::ZERO);
    commit(&mut state, Command::ServerPause { server: kiki(), until: Some(WallTime(600_100)) });
    assert_eq!([0, 595_100, 700_000].map(|now| left(&state, now)), [MAX_DELAY, seconds(5), Duration::ZERO]);
}

/// As [`owning_alone`], but lala is up and can take groups.
fn owning<const N: usize>(groups: [(&str, GroupConfig); N]) -> State {
    let mut state = owning_alone(groups);
    let (server, boot) = ("lala".into(), BootId::new("boot-2"));
    state.servers.get_mut(&server).unwrap().presence = state.servers[&kiki()].presence.clone();
    commit(&mut state, Command::ServerStarted { server, incarnation: Incarnation(2), boot });
    state
}

fn manual() -> GroupConfig {
    GroupConfig { failover: Automatic::Manual, ..stateless() }
}

/// A group with a hard dependency on the resource of [`with_resource`].
fn dependent() -> GroupConfig {
    let on = DependencyTarget::Resource("it".into());
    let kind = StartKind::Hard { intermediate: false, global: false };
    GroupConfig { start: vec![StartDependency { on, kind }], ..stateless() }
}

/// The registry records the loss at once, and then nothing is due before `until`.
fn waits_until(state: &mut State, until: Duration) {
    revokes(state, 0, &[]);
    assert_eq!(after(state, 0), Takeover::WaitUntil(until));
    assert_eq!(decide(state, &kiki(), until), Takeover::Server);
}

#[test]
fn r45_a_group_that_an_operator_has_tied_to_its_server_is_revoked_once_it_is_untied() {
    let (group, suspend) = (|| GroupName::from("db"), |mode| Command::SetMode { mode });
    let cases = [
        (manual(), None, Command::MoveGroup { group: group(), to: None, force: false }),
        (manual(), None, Command::StopGroup { group: group(), force: false }),
        (manual(), None, Command::ServerLeave { server: kiki(), after: AfterStop::Nothing }),
        (
            stateless(),
            Some(Command::BeginMaintenance { group: group(), until: None }),
            Command::EndMaintenance { group: group() },
        ),
        (stateless(), Some(suspend(ClusterMode::Suspended)), suspend(ClusterMode::Running)),
    ];
    for (config, tie, untie) in cases {
        let mut state = owning([("db", config)]);
        state.level.as_mut().unwrap().value = Level::MAINTENANCE;
        tie.into_iter().for_each(|command| commit(&mut state, command));
        waits_until(&mut state, MAX_DELAY);
        commit(&mut state, untie);
        assert_eq!(after(&state, 0), Takeover::Server);
    }
}

#[test]
fn starting_a_manual_group_takes_it_from_its_server_only_after_the_loss() {
    let mut state = owning([("erp", manual())]);
    assert!(matches!(start_command(&state, "erp".into(), None), Command::StartGroup { .. }));
    waits_until(&mut state, MAX_DELAY);
    let command = start_command(&state, "erp".into(), None);
    commit(&mut state, command);
    assert_eq!(after(&state, 0), Takeover::Server);
}

#[test]
fn r45_a_group_waits_while_its_other_servers_are_down_or_on_standby() {
    waits_until(&mut owning_alone([("web", stateless())]), NO_SERVER_DELAY);
    let mut state = owning([("web", stateless())]);
    commit(&mut state, Command::ServerStandby { server: "lala".into(), until: None, force: false });
    waits_until(&mut state, NO_SERVER_DELAY);
    commit(&mut state, Command::ServerResume { server: "lala".into() });
    assert_eq!(after(&state, 0), Takeover::Server);
}

#[test]
fn r45_a_group_waits_as_long_as_its_dependency() {
    let mut state = owning([("db", with_resource("disk")), ("shop", dependent()), ("web", stateless())]);
    revokes(&mut state, 0, &["web"]);
    assert_eq!(after(&state, 0), Takeover::WaitUntil(STATEFUL_DELAY));
    let db = GroupConfig { failover: Automatic::Manual, ..with_resource("script") };
    let state = owning([("db", db), ("shop", dependent())]);
    let obstacle = Some(TakeoverObstacle::Dependency("db".into()));
    assert_eq!(waits(&state, &kiki())[&GroupName::from("shop")], GroupWait { delay: MAX_DELAY, obstacle });
}

#[test]
fn a_waiting_group_delays_no_other_groups_failover() {
    let groups = || [("erp", manual()), ("web", stateless())];
    let mut fenced = owning(groups());
    fenced.servers.get_mut(&kiki()).unwrap().config.value.fencing = vec![vec!["ipmi".into()]];
    assert_eq!(after(&fenced, 0), Takeover::Server);

    let mut state = owning(groups());
    revokes(&mut state, 0, &["web"]);
    assert_eq!(after(&state, 0), Takeover::WaitUntil(PLACEMENT_TIME), "web may need the declaration");
    assert_eq!(decide_after(&state, &kiki(), seconds(5), seconds(5)), Takeover::WaitUntil(seconds(7)));
    let (group, server, event) = ("web".into(), "lala".into(), StartEvent::Failover);
    commit(&mut state, Command::Assign { group, server, epoch: Epoch(2), event });
    assert_eq!(after(&state, 5), Takeover::WaitUntil(MAX_DELAY));
}

fn at_level_20<const N: usize>(groups: [(&str, GroupConfig); N]) -> State {
    let mut state = owning(groups);
    state.level.as_mut().unwrap().value = Level::AWAITED;
    state
}

fn is_alerted(state: &State) -> bool {
    state.alerts.lasting.iter().any(|alert| alert.kind == "server-lost")
}

#[test]
fn r45_a_server_is_down_while_its_group_waits_and_may_return_to_it() {
    let mut state = at_level_20([("erp", manual()), ("local", pinned())]);
    for _ in 0..2 {
        revokes(&mut state, 0, &["local"]);
        assert!(state.is_awaited(&kiki()) && is_alerted(&state));
        assert_eq!(state.retained_on(&"local".into()), Some(&kiki()));
        assert_eq!(after(&state, 5), Takeover::WaitUntil(MAX_DELAY));
        let boot = BootId::new("boot-1");
        commit(&mut state, Command::ServerStarted { server: kiki(), incarnation: Incarnation(1), boot });
        assert!(state.presence(&kiki()).unwrap().up && !is_alerted(&state));
        assert_eq!(state.owned_by(&kiki()).count(), 2);
    }
}

#[test]
fn r45_whatever_ends_an_awaited_incarnation_frees_its_groups() {
    let (mut state, incarnation) = (at_level_20([("erp", manual())]), Incarnation(1));
    revokes(&mut state, 0, &[]);
    let config = state.config().unwrap().without_server(&kiki()).unwrap();
    for command in [
        Command::ServerGone { server: kiki(), incarnation },
        Command::ServerStopped { server: kiki(), incarnation },
        Command::ServerFenced { server: kiki(), incarnation, by: Vec::new() },
        Command::ServerStarted { server: kiki(), incarnation: Incarnation(2), boot: BootId::new("next") },
        Command::RemoveServer { server: kiki(), config, text: None },
    ] {
        let mut state = state.clone();
        commit(&mut state, command);
        assert!(!state.is_awaited(&kiki()) && state.owned_by(&kiki()).next().is_none());
    }
}

#[test]
fn r45_an_exempt_group_waits_with_its_dependent_and_a_short_absence_is_no_loss() {
    let local = GroupConfig { servers: vec![kiki()], ..with_resource("script") };
    let mut state = at_level_20([
        ("local", local),
        ("shop", GroupConfig { failover_delay: Some(seconds(60)), ..dependent() }),
        ("erp", manual()),
    ]);
    assert_eq!(after(&state, 0), Takeover::WaitUntil(STATEFUL_DELAY));
    revokes(&mut state, 3, &[]);
    assert_eq!(after(&state, 3), Takeover::WaitUntil(seconds(60)));
    revokes(&mut state, 60, &["local", "shop"]);
}

#[test]
fn r36_a_lost_server_with_a_fencing_device_raises_the_alert_but_stays_up() {
    let mut state = at_level_20([("erp", manual())]);
    state.servers.get_mut(&kiki()).unwrap().config.value.fencing = vec![vec!["ipmi".into()]];
    waits_until(&mut state, MAX_DELAY);
    assert!(state.presence(&kiki()).unwrap().up && is_alerted(&state));
    commit(
        &mut state,
        Command::RodeThrough { server: kiki(), incarnation: Incarnation(1), isolated_for: seconds(9) },
    );
    assert!(!is_alerted(&state));
}

#[test]
fn a_waiting_group_does_not_postpone_the_fencing_of_a_replica() {
    for (kind, is_fenced) in [("postgresql", true), ("script", false)] {
        let local = GroupConfig { servers: vec![kiki()], ..with_resource(kind) };
        let mut state = at_level_20([("erp", manual()), ("local", local)]);
        state.servers.get_mut(&kiki()).unwrap().config.value.fencing = vec![vec!["ipmi".into()]];
        assert_eq!(after(&state, 0) == Takeover::Server, is_fenced, "{kind}");
    }
}
