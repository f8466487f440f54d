//! Feature level 12 in the registry: revocations (R45), pauses, exempt groups (R44), and the upgrade.

use super::*;
use crate::{
    config::{FenceConfig, FenceKind, FloatingIpConfig, QuorumLoss},
    registry::{
        Level,
        claims::{ClaimCommand, ClaimId, ClaimTarget},
        level::of_config,
    },
};

fn kiki() -> ServerName {
    "kiki".into()
}

/// At level 12, kiki owns `web` and `mail` in epoch 1.
fn both_on_kiki() -> Fixture {
    let mut fixture = Fixture::web_on_kiki();
    fixture.raise_to_newest_level();
    fixture.assign("mail", "kiki", 1);
    fixture
}

/// A group with an address, which may run only on `server`.
fn pinned_to(server: &str) -> GroupConfig {
    let address = ResourceConfig::of(ResourceKind::FloatingIp(FloatingIpConfig {
        address: [10, 0, 0, 7].into(),
        prefix: 24,
        device: None,
        per_server: BTreeMap::new(),
        extras: Default::default(),
    }));
    let resources = [("ip".into(), address)].into();
    GroupConfig { on_quorum_loss: QuorumLoss::Isolate, resources, ..group(&[server]) }
}

/// `web` is exempt on kiki in epoch 1.
fn exempt() -> Fixture {
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    fixture.configure_web(|config| *config = pinned_to("kiki"));
    fixture.assign("web", "kiki", 1);
    fixture
}

/// The same after kiki was declared dead, and lala was permitted.
fn retained() -> Fixture {
    let mut fixture = exempt();
    fixture.ok(gone("kiki", 1));
    unpin(&mut fixture);
    fixture
}

fn unpin(fixture: &mut Fixture) {
    fixture.configure_web(|config| config.servers.push("lala".into()));
}

fn remove_web(fixture: &mut Fixture) {
    fixture.configure(|config| {
        config.groups.remove(&web());
    });
}

fn add_device(fixture: &mut Fixture, kind: FenceKind) {
    fixture.configure(|config| {
        let device = FenceConfig {
            comment: String::new(),
            kind,
            ports: BTreeMap::new(),
            timeout: Duration::from_secs(1),
            retries: 0,
            delay: Duration::ZERO,
        };
        config.settings.fences.insert("device".into(), device);
        config.servers.get_mut(&kiki()).unwrap().fencing = vec![vec!["device".into()]];
    });
}

fn revoke(groups: &[(&str, u64)]) -> Command {
    let groups = groups.iter().map(|(name, epoch)| ((*name).into(), Epoch(*epoch))).collect();
    Command::RevokeGroups { server: kiki(), incarnation: Incarnation(1), groups }
}

fn readmit() -> Command {
    started("kiki", 1, "boot-1")
}

fn pause(until: Option<u64>) -> Command {
    Command::ServerPause { server: kiki(), until: until.map(WallTime) }
}

fn rode_through(incarnation: u64) -> Command {
    let isolated_for = Duration::from_millis(2034);
    Command::RodeThrough { server: kiki(), incarnation: Incarnation(incarnation), isolated_for }
}

fn end_exemption(epoch: u64) -> Command {
    Command::EndExemption { group: web(), epoch: Epoch(epoch) }
}

fn fenced(by: &[&str]) -> Command {
    let by = by.iter().map(|name| (*name).into()).collect();
    Command::ServerFenced { server: kiki(), incarnation: Incarnation(1), by }
}

fn lock(id: u64, server: &str) -> Command {
    let command = ClaimCommand::Enter {
        place: ClaimTarget::Lock("backup".into()),
        id: ClaimId(id),
        server: server.into(),
        incarnation: Incarnation(1),
        says: String::new(),
    };
    Command::Claim { command }
}

/// A proposal that names the present revision of `key` (R12).
fn naming(fixture: &Fixture, key: Key, command: Command) -> Proposal {
    let revision = fixture.revision_of(&key);
    Proposal { read: vec![(key, revision)], ..proposal(&fixture.state, command) }
}

#[track_caller]
fn assert_retained(fixture: &mut Fixture) {
    assert_eq!((fixture.owner(), fixture.state.retained_on(&web())), (None, Some(&kiki())));
    assert_eq!(
        fixture.refused(assign("web", "lala", 2)),
        Refusal::StillOwned { group: web(), owner: kiki() }
    );
}

#[track_caller]
fn assert_fails_over(fixture: &mut Fixture) {
    fixture.assign("web", "lala", 2);
    assert!(!fixture.ownership().exempt);
}

#[test]
fn r45_a_revocation_takes_the_named_groups_and_all_locks_from_a_server_that_may_return() {
    let mut fixture = both_on_kiki();
    fixture.ok(lock(1, "kiki"));
    fixture.ok(lock(2, "lala"));
    let revision = fixture.ok(revoke(&[("web", 1)]));
    let presence = fixture.state.presence(&kiki()).unwrap();
    assert_eq!((presence.is_awaited(), presence.revoked), (true, Some(revision)));
    let owned: Vec<GroupName> = fixture.state.owned_by(&kiki()).map(|(name, _)| name.clone()).collect();
    assert_eq!(owned, [GroupName::from("mail")]);
    let claims = fixture.state.claims.at(&ClaimTarget::Lock("backup".into()));
    assert_eq!((claims.len(), claims[0].id, claims[0].token), (1, ClaimId(2), Some(Epoch(2))));
    assert_eq!(fixture.ownership().vacated.as_ref().unwrap().event, StartEvent::Failover);
    assert_fails_over(&mut fixture);
}

#[test]
fn r45_a_revocation_voids_its_copies_even_if_it_takes_nothing() {
    let mut fixture = both_on_kiki();
    for _ in 0..2 {
        let decision = naming(&fixture, Key::Presence(kiki()), revoke(&[]));
        assert!(matches!(apply(&mut fixture.state, &decision), Reply::Applied { .. }));
        assert!(matches!(refusal(&apply(&mut fixture.state, &decision)), Refusal::MovedOn { .. }));
        fixture.ok(readmit());
        fixture.ok(lock(1, "kiki"));
        assert!(matches!(refusal(&apply(&mut fixture.state, &decision)), Refusal::MovedOn { .. }));
        assert!(fixture.state.claims.has_some(&kiki()));
    }
}

#[test]
fn r45_a_revocation_spares_a_group_that_has_changed_hands() {
    for server in ["kiki", "lala"] {
        let mut fixture = both_on_kiki();
        fixture.ok(revoke(&[("web", 1)]));
        fixture.ok(readmit());
        fixture.assign("web", server, 2);
        fixture.ok(revoke(&[("web", 1), ("unknown", 1)]));
        assert_eq!(fixture.owner(), Some(server));
    }
}

#[test]
fn r45_a_revocation_names_a_living_incarnation() {
    let mut fixture = both_on_kiki();
    fixture.start("kiki", 2, "boot-1");
    assert!(matches!(fixture.refused(revoke(&[("web", 1)])), Refusal::OtherIncarnation { .. }));
    let mut fixture = both_on_kiki();
    fixture.ok(gone("kiki", 1));
    assert_eq!(fixture.refused(revoke(&[("web", 1)])), Refusal::ServerDown(kiki()));
}

#[test]
fn r45_a_revocation_takes_nothing_from_a_server_with_a_fencing_device() {
    let mut fixture = both_on_kiki();
    fixture.ok(lock(1, "kiki"));
    add_device(&mut fixture, FenceKind::Watchdog);
    let revision = fixture.ok(revoke(&[("web", 1)]));
    assert_eq!((fixture.owner(), fixture.state.claims.has_some(&kiki())), (Some("kiki"), true));
    assert_eq!(fixture.revision_of(&Key::Presence(kiki())), revision, "grants are withheld until it changes");
}

#[test]
fn a_revoked_server_counts_as_lost_until_it_has_ridden_through() {
    let mut fixture = both_on_kiki();
    fixture.ok(revoke(&[("web", 1)]));
    assert!(fixture.state.is_after_loss(StartEvent::Failover));
    fixture.ok(readmit());
    assert!(matches!(fixture.refused(rode_through(2)), Refusal::OtherIncarnation { .. }));
    fixture.ok(rode_through(1));
    assert!(!fixture.state.is_after_loss(StartEvent::Failover));
    assert_eq!(
        fixture.state.history.back().unwrap().what,
        "server kiki rode through 2034 ms without a lease"
    );
}

#[test]
fn a_pause_ends_on_request_and_with_the_incarnation() {
    let until = |fixture: &Fixture| fixture.state.presence(&kiki()).unwrap().paused_until;
    for end in [pause(None), started("kiki", 2, "boot-1"), stopped("kiki", 1), fenced(&[])] {
        let mut fixture = both_on_kiki();
        fixture.ok(pause(Some(5000)));
        assert_eq!(until(&fixture), Some(WallTime(5000)));
        fixture.ok(end);
        assert_eq!(until(&fixture), None);
    }
    let mut fixture = both_on_kiki();
    fixture.ok(gone("kiki", 1));
    assert_eq!(fixture.refused(pause(Some(5000))), Refusal::ServerDown(kiki()));
}

#[test]
fn r44_only_a_pinned_group_is_exempt_and_only_until_its_release() {
    assert!(!both_on_kiki().ownership().exempt);
    let mut fixture = exempt();
    unpin(&mut fixture);
    assert!(fixture.ownership().exempt, "its guard may still have the old policy");
    fixture.ok(revoke(&[("web", 1)]));
    assert_retained(&mut fixture);
    fixture.ok(readmit());
    assert_eq!(fixture.owner(), Some("kiki"));
    fixture.ok(release(1, Some("lala")));
    fixture.ok(released(1, "kiki"));
    assert_fails_over(&mut fixture);
}

#[test]
fn r44_a_retained_group_returns_to_its_server_in_the_same_epoch() {
    let mut fixture = exempt();
    fixture.ok(report(1, "kiki", GroupState::Online));
    fixture.ok(gone("kiki", 1));
    unpin(&mut fixture);
    assert_retained(&mut fixture);
    fixture.start("lala", 2, "boot-2");
    assert_retained(&mut fixture);
    fixture.start("kiki", 2, "boot-1");
    let ownership = fixture.ownership();
    assert_eq!((fixture.owner(), ownership.epoch, ownership.exempt), (Some("kiki"), Epoch(1), true));
    assert!(ownership.release.is_none() && ownership.vacated.is_none());
    assert!(fixture.state.groups[&web()].report.is_none(), "the new node reports what it finds");
}

#[test]
fn r44_a_group_that_was_stopped_while_retained_is_released_by_its_server() {
    let mut fixture = retained();
    fixture.ok(Command::StopGroup { group: web(), force: false });
    fixture.start("kiki", 2, "boot-1");
    assert_eq!((fixture.owner(), fixture.ownership().release.is_some()), (Some("kiki"), true));
}

#[test]
fn r44_a_reboot_frees_an_exempt_group() {
    let mut up = exempt();
    unpin(&mut up);
    for mut fixture in [up, retained()] {
        fixture.start("kiki", 2, "boot-2");
        assert_fails_over(&mut fixture);
    }
}

#[test]
fn r44_a_fence_frees_an_exempt_group_only_if_the_machine_is_off() {
    let mut up = exempt();
    unpin(&mut up);
    for before in [up, retained()] {
        let fenced_by = |kind| {
            let mut fixture = before.clone();
            add_device(&mut fixture, kind);
            fixture.ok(fenced(&["device"]));
            fixture
        };
        assert_fails_over(&mut fenced_by(FenceKind::Script { program: "/bin/ipmi".into() }));
        assert_retained(&mut fenced_by(FenceKind::Watchdog));
        let mut fixture = fenced_by(FenceKind::Reservation { devices: Default::default() });
        assert_retained(&mut fixture);
        fixture.ok(fenced(&[])); // an operator's confirmation
        assert_fails_over(&mut fixture);
    }
}

#[test]
fn r44_the_removal_of_its_server_frees_a_retained_group() {
    let mut fixture = retained();
    let mut config = fixture.state.config().unwrap();
    config.servers.remove(&kiki());
    config.groups.values_mut().for_each(|group| group.servers.retain(|server| *server != kiki()));
    fixture.ok(Command::RemoveServer { server: kiki(), config, text: None });
    assert_eq!(fixture.state.retained_on(&web()), None);
    fixture.assign("web", "lala", 2);
}

#[test]
fn r44_a_clean_stop_frees_an_exempt_group_but_a_self_fence_does_not() {
    let mut clean = exempt();
    unpin(&mut clean);
    let mut self_fenced = clean.clone();
    clean.ok(stopped("kiki", 1));
    assert_fails_over(&mut clean);
    self_fenced.submit_as_leader(stopped("kiki", 1), Reason::LeaseRanOut { silent: Duration::from_secs(1) });
    assert_retained(&mut self_fenced);
}

#[test]
fn r44_a_removed_exempt_group_holds_its_address_while_it_may_run() {
    let is_held =
        |fixture: &Fixture| fixture.state.is_elsewhere(&"www".into(), &pinned_to("lala"), &"lala".into());
    let (mut removed_first, mut lost_first) = (exempt(), retained());
    remove_web(&mut removed_first);
    removed_first.ok(gone("kiki", 1));
    remove_web(&mut lost_first);
    for mut fixture in [removed_first, lost_first] {
        assert!(is_held(&fixture));
        fixture.start("lala", 2, "boot-2");
        assert!(is_held(&fixture));
        fixture.start("kiki", 2, "boot-2");
        assert!(!is_held(&fixture));
    }
}

#[test]
fn r44_a_group_fails_over_once_its_owner_has_ended_the_exemption() {
    let mut fixture = exempt();
    unpin(&mut fixture);
    assert!(matches!(fixture.refused(end_exemption(2)), Refusal::OtherEpoch { .. }));
    fixture.ok(end_exemption(1));
    fixture.ok(gone("kiki", 1));
    assert_fails_over(&mut fixture);
}

#[test]
fn r44_a_late_end_of_an_exemption_is_refused() {
    assert_eq!(retained().refused(end_exemption(1)), Refusal::NotRunning(web()));
    let mut fixture = exempt();
    unpin(&mut fixture);
    let late = naming(&fixture, Key::GroupConfig(web()), end_exemption(1));
    fixture.configure_web(|config| config.servers.truncate(1));
    assert!(matches!(refusal(&apply(&mut fixture.state, &late)), Refusal::MovedOn { .. }));
    assert!(fixture.ownership().exempt);
}

#[test]
fn the_commands_of_level_12_are_refused_below_it() {
    let mut fixture = Fixture::web_on_kiki();
    for command in [revoke(&[("web", 1)]), pause(None), rode_through(1), end_exemption(1)] {
        assert!(matches!(fixture.refused(command), Refusal::NotYet { needs: Level::ISOLATION, .. }));
    }
}

/// At level 11, `web` has only kiki and runs there, `mail` freezes, and `cache` is uniform and runs on kiki.
fn before_the_upgrade(text: Option<&str>) -> Fixture {
    let mut fixture = Fixture::web_on_kiki();
    for server in ["kiki", "lala", "momo"] {
        let speaks = SupportedVersion::here("1");
        fixture.ok(Command::Announce { server: server.into(), incarnation: Incarnation(1), speaks });
    }
    fixture.ok(Command::RaiseLevel { level: Level::INCARNATIONS });
    let mut config = config();
    config.groups.insert(web(), group(&["kiki"]));
    config
        .groups
        .insert("mail".into(), GroupConfig { on_quorum_loss: QuorumLoss::Freeze, ..group(&["lala"]) });
    config.resources.insert("cache".into(), definition(Cardinality::Uniform));
    fixture.ok(match text {
        Some(text) => Command::PushConfig { config, text: text.into() },
        None => Command::SetConfig { config },
    });
    fixture.assign("cache#1", "kiki", 1);
    fixture
}

/// The policies of `mail` and `web`.
fn policies(config: &ClusterConfig) -> Vec<QuorumLoss> {
    config.groups.values().map(|group| group.on_quorum_loss).collect()
}

#[test]
fn r43_the_upgrade_replaces_a_stop_unless_the_stored_file_may_ask_for_it() {
    for (text, policy) in [
        (Some("[[group]]\nname = \"web\"\n"), QuorumLoss::Isolate),
        (Some("on_quorum_loss = \"freeze\"\nstop_timeout = \"5s\"\n"), QuorumLoss::Isolate),
        (Some("on_quorum_loss = \"freeze\"\non_quorum_loss='stop'"), QuorumLoss::Stop),
        (Some(""), QuorumLoss::Stop),
        (None, QuorumLoss::Isolate),
    ] {
        let mut fixture = before_the_upgrade(text);
        fixture.ok(Command::RaiseLevel { level: Level::ISOLATION });
        let config = fixture.state.config().unwrap();
        assert_eq!(policies(&config), [QuorumLoss::Freeze, policy], "{text:?}");
        assert_eq!(fixture.state.versions.back().unwrap().config, config, "{text:?}");
        assert_eq!((fixture.owner(), fixture.ownership().epoch), (Some("kiki"), Epoch(1)));
        assert_eq!(fixture.ownership().exempt, policy == QuorumLoss::Isolate, "{text:?}");
    }
}

#[test]
fn r44_an_instance_is_exempt_from_level_12_on() {
    let is_exempt =
        |fixture: &Fixture| fixture.state.groups[&GroupName::from("cache#1")].ownership.value.exempt;
    let mut fixture = before_the_upgrade(None);
    assert!(!is_exempt(&fixture));
    fixture.ok(Command::RaiseLevel { level: Level::ISOLATION });
    assert!(is_exempt(&fixture));
}

#[test]
fn a_configuration_stops_instead_of_isolating_below_level_12() {
    let mut config = config();
    config.groups.insert(web(), pinned_to("kiki"));
    config
        .groups
        .insert("mail".into(), GroupConfig { on_quorum_loss: QuorumLoss::Freeze, ..group(&["lala"]) });
    assert_eq!(of_config(&config), Level::ISOLATION);
    assert_eq!(config.clone().at_level(Level::ISOLATION), config);
    let mut older = config.at_level(Level::INCARNATIONS);
    assert_eq!(policies(&older), [QuorumLoss::Freeze, QuorumLoss::Stop]);
    assert_eq!(of_config(&older), Level::BASE);
    older.groups.get_mut(&web()).unwrap().failover_delay = Some(Duration::ZERO);
    assert_eq!(of_config(&older.at_level(Level::INCARNATIONS)), Level::ISOLATION, "a delay is never dropped");
}

#[test]
fn r45_only_an_awaited_incarnation_is_readmitted_and_only_on_its_own_boot() {
    let mut fixture = both_on_kiki();
    fixture.ok(revoke(&[]));
    assert!(matches!(fixture.refused(started("kiki", 1, "clone")), Refusal::OtherIncarnation { .. }));
    fixture.ok(gone("kiki", 1));
    assert!(matches!(fixture.refused(readmit()), Refusal::OtherIncarnation { .. }));
}

#[test]
fn r45_below_level_20_a_revocation_leaves_the_server_up_with_its_exempt_groups() {
    let mut fixture = exempt();
    fixture.state.level.as_mut().unwrap().value = Level::PAGING;
    fixture.ok(revoke(&[("web", 1)]));
    assert_eq!((fixture.state.presence(&kiki()).unwrap().up, fixture.owner()), (true, Some("kiki")));
}
