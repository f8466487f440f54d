//! Tests of the isolation policy.

#![allow(clippy::unwrap_used)]

use super::*;
use crate::{
    config::{
        AtLeaseEnd::{Freeze, RunOn, Stop},
        Automatic, Cardinality, DependencyTarget, ExecConfig, FloatingIpConfig, InstanceOf, MirrorDiskConfig,
        PlacementPolicy, ResourceDefinition, ResourceKind, Startup, StopDependency, TypedConfig, Value,
    },
    ids::Revision,
    registry::{
        Command, Item,
        state::{Failures, Ownership, Target, attributes::ServerAttribute},
    },
    time::WallTime,
};

const BOTH: &[&str] = &["kiki", "lala"];
const KIKI: &[&str] = &["kiki"];
const REDIS: &str = "ocf:heartbeat:redis";
const FILESYSTEM: &str = "ocf:heartbeat:Filesystem";

fn item<T>(value: T) -> Item<T> {
    Item { value, created: Revision(1), modified: Revision(1), at: WallTime(0) }
}

fn program(read_only: bool) -> ResourceConfig {
    ResourceConfig::of(ResourceKind::Exec(ExecConfig { read_only, ..ExecConfig::of(vec!["/bin/it".into()]) }))
}

fn address() -> ResourceConfig {
    ResourceConfig::of(ResourceKind::FloatingIp(FloatingIpConfig {
        address: [10, 0, 0, 7].into(),
        prefix: 24,
        device: None,
        per_server: BTreeMap::new(),
        extras: Default::default(),
    }))
}

fn mirror() -> ResourceConfig {
    ResourceConfig::of(ResourceKind::MirrorDisk(MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into())))
}

fn typed(name: &str, values: &[(&str, &str)]) -> ResourceConfig {
    let values = values.iter().map(|(key, value)| ((*key).to_owned(), Value::String((*value).to_owned())));
    let typed = TypedConfig { name: name.into(), values: values.collect(), per_server: BTreeMap::new() };
    ResourceConfig::of(ResourceKind::Typed(typed))
}

/// The promoted role of the resource `cache`.
fn role() -> ResourceConfig {
    typed("promoted", &[("of", "cache")])
}

fn group<const N: usize>(servers: &[&str], resources: [(&str, ResourceConfig); N]) -> GroupConfig {
    GroupConfig {
        servers: servers.iter().map(|name| (*name).into()).collect(),
        resources: resources.into_iter().map(|(name, resource)| (name.into(), resource)).collect(),
        on_quorum_loss: QuorumLoss::Isolate,
        ..GroupConfig::default()
    }
}

/// The instance of the uniform resource `cache` on kiki, as the registry stores it.
fn instance(resource: ResourceConfig) -> GroupConfig {
    let of = InstanceOf { resource: "cache".into(), number: 1, bound: Some("kiki".into()), local: false };
    GroupConfig { instance: Some(of), on_quorum_loss: QuorumLoss::Stop, ..group(KIKI, [("cache", resource)]) }
}

fn registry() -> State {
    State { level: Some(item(Level::ISOLATION)), ..State::default() }
}

/// Gives a group to kiki in epoch 1.
fn own(state: &mut State, name: &str, config: GroupConfig) {
    let exempt = is_pinned(&config, &"kiki".into());
    let entry = GroupEntry {
        config: Some(item(config).into()),
        target: item(Target::Online),
        ownership: item(Ownership {
            owner: Some("kiki".into()),
            epoch: Epoch(1),
            exempt,
            ..Ownership::default()
        }),
        report: None,
        failures: item(Failures::default()),
        facts: Default::default(),
    };
    state.groups.insert(name.into(), entry);
}

fn web(state: &mut State) -> &mut GroupEntry {
    state.groups.get_mut(&GroupName::from("web")).unwrap()
}

fn with_web(config: GroupConfig) -> State {
    let mut state = registry();
    own(&mut state, "web", config);
    state
}

fn policy(state: &State) -> IsolationPolicy {
    IsolationPolicy::of(state, &"kiki".into()).unwrap()
}

fn name(group: &str, resource: &str) -> Name {
    (group.into(), resource.into())
}

/// The actions on a group's resources, in the order of their names.
fn actions_on(config: GroupConfig) -> Vec<AtLeaseEnd> {
    policy(&with_web(config)).groups[&GroupName::from("web")].resources.values().copied().collect()
}

/// kiki owns the instance `cache#1` of this agent, and its promoted role in the group `web`.
fn promoted(agent: ResourceConfig, on_quorum_loss: QuorumLoss) -> State {
    let mut state = with_web(GroupConfig { on_quorum_loss, ..group(BOTH, [("primary", role())]) });
    own(&mut state, "cache#1", instance(agent.clone()));
    let definition = ResourceDefinition {
        rules: Default::default(),
        type_name: agent.kind.type_name().into(),
        resource: agent,
        attributes: BTreeMap::new(),
        cardinality: Cardinality::Uniform,
        placement: PlacementPolicy::Balanced,
        hosting_members: Vec::new(),
        server_pools: Vec::new(),
        load: 1,
        auto_start: Startup::Always,
        enabled: true,
        failover: Automatic::Auto,
        failback: Automatic::Manual,
        start: Vec::new(),
        stop: Vec::new(),
    };
    state.definitions.insert("cache".into(), item(definition));
    state
}

#[test]
fn r43_a_type_is_frozen_only_if_that_keeps_it_from_acting() {
    for (resource, action) in [
        (program(false), Freeze),
        (program(true), Freeze),
        (address(), Freeze),
        (mirror(), Freeze),
        (typed("disk", &[]), Freeze),
        (typed("script", &[]), Freeze),
        (typed(REDIS, &[]), Freeze),
        (typed("systemd", &[]), Stop),
        (typed("ocf:heartbeat:IPaddr2", &[]), Stop),
        (typed(FILESYSTEM, &[]), Stop),
        (typed("ocf:acme:Unknown", &[]), Stop),
        (typed("of_a_later_version", &[]), Stop),
    ] {
        let type_name = resource.kind.type_name().to_owned();
        assert_eq!(actions_on(group(BOTH, [("it", resource)])), [action], "{type_name}");
    }
}

#[test]
fn r43_a_unit_is_frozen_unless_its_owner_has_found_an_obstacle() {
    let mut state = with_web(group(
        BOTH,
        [("forced", typed("systemd", &[("isolation", "freeze")])), ("unit", typed("systemd", &[]))],
    ));
    let actions =
        |state: &State| ["forced", "unit"].map(|resource| policy(state).action(&name("web", resource)));
    assert_eq!(actions(&state), [Freeze, Stop], "its owner may be an older version");
    let obstacle =
        |state: &State| state.freeze_obstacle(&"kiki".into(), &"unit".into(), &typed("systemd", &[]).kind);
    assert_eq!(obstacle(&state), Some(units::FreezeObstacle::FeatureLevel));
    state.level = Some(item(Level::QUORUM_SHUTDOWN));
    assert_eq!((actions(&state), obstacle(&state)), ([Freeze, Freeze], None));

    let report = |state: &mut State, server: &str, obstacle| {
        let found = BTreeMap::from(["forced", "unit"].map(|resource| (resource.into(), obstacle)));
        while let Some(Command::Note { name, server: Some(server), value, .. }) =
            state.report_freeze_obstacle(&server.into(), &found)
        {
            let servers = &mut state.notes.entry(name).or_insert(item(Default::default())).value.servers;
            match value {
                Some(value) => {
                    servers.insert(server, ServerAttribute { value, until_reboot: true, previous: None })
                }
                None => servers.remove(&server),
            };
        }
    };
    report(&mut state, "lala", Some(units::FreezeObstacle::Watchdog));
    assert_eq!(actions(&state), [Freeze, Freeze]);
    report(&mut state, "kiki", Some(units::FreezeObstacle::Watchdog));
    assert_eq!(actions(&state), [Freeze, Stop]);
    let stopped = BTreeSet::from([name("web", "forced"), name("web", "unit"), name("lost", "unit")]);
    assert_eq!(policy(&state).killed(&state, &stopped), [&ResourceName::from("unit")]);
    assert!(state.attributes_of(&"kiki".into()).is_empty());
    report(&mut state, "kiki", None);
    assert_eq!(actions(&state), [Freeze, Freeze]);
}

#[test]
fn the_key_overrides_the_type_and_needs_level_12() {
    for (type_name, word, action) in [
        ("systemd", "freeze", Freeze),
        ("ocf:acme:Unknown", "freeze", Freeze),
        ("script", "stop", Stop),
        (REDIS, "stop", Stop),
    ] {
        let resource = typed(type_name, &[("isolation", word)]);
        assert_eq!(resource.kind.level(), Level::ISOLATION, "{type_name}");
        assert_eq!(actions_on(group(BOTH, [("it", resource)])), [action], "{type_name}");
    }
}

#[test]
fn r43_the_dependants_of_a_stopped_file_system_are_stopped() {
    let needing = |names: &[&str]| ResourceConfig {
        depends_on: Some(names.iter().map(|name| (*name).into()).collect()),
        ..program(false)
    };
    let on = |storage| {
        actions_on(group(
            BOTH,
            [
                ("1-address", address()),
                ("2-storage", storage),
                ("3-by-rank", program(false)),
                ("4-indirect", needing(&["3-by-rank"])),
                ("5-independent", needing(&[])),
            ],
        ))
    };
    assert_eq!(on(typed(FILESYSTEM, &[])), [Freeze, Stop, Stop, Stop, Freeze]);
    assert_eq!(on(mirror()), [Freeze; 5]);
    let on_a_unit = group(BOTH, [("unit", typed("systemd", &[])), ("user", needing(&["unit"]))]);
    assert_eq!(actions_on(on_a_unit), [Stop, Freeze], "only storage takes its dependants along");
}

#[test]
fn the_other_policies_keep_their_meaning_on_any_number_of_servers() {
    for servers in [BOTH, KIKI] {
        let under = |on_quorum_loss| {
            let resources = [("reader", program(true)), ("writer", program(false))];
            actions_on(GroupConfig { on_quorum_loss, ..group(servers, resources) })
        };
        assert_eq!(under(QuorumLoss::Stop), [Stop, Stop]);
        assert_eq!(under(QuorumLoss::Freeze), [Freeze, Freeze]);
        assert_eq!(under(QuorumLoss::ReadOnly), [RunOn, Stop]);
    }
}

#[test]
fn r44_a_group_is_pinned_only_if_nothing_that_it_uses_can_move() {
    let pinned = |config: GroupConfig| is_pinned(&config, &"kiki".into());
    let alone = || group(KIKI, [("ip", address()), ("it", program(false))]);
    assert!(pinned(alone()));
    assert!(pinned(instance(program(false))), "its stored `stop` is not an operator's choice");
    assert!(!pinned(group(BOTH, [("it", program(false))])));
    assert!(!pinned(group(&["lala"], [("it", program(false))])));
    assert!(!pinned(GroupConfig { on_quorum_loss: QuorumLoss::Stop, ..alone() }));
    for resource in [mirror(), typed("disk", &[]), typed(FILESYSTEM, &[]), role()] {
        assert!(!pinned(group(KIKI, [("it", resource)])));
    }
    let on = DependencyTarget::Resource("db".into());
    let dependency = StopDependency { on, intermediate: false, global: true, shutdown: false };
    assert!(!pinned(GroupConfig { stop: vec![dependency], ..alone() }));
}

#[test]
fn r44_an_exempt_group_keeps_running_unless_a_resource_asks_for_a_stop() {
    let resources = [
        ("ip", address()),
        ("unit", typed("systemd", &[])),
        ("wary", typed("script", &[("isolation", "stop")])),
    ];
    let policy = policy(&with_web(group(KIKI, resources)));
    let names = ["ip", "unit", "wary"].map(|resource| name("web", resource));
    assert_eq!(names.each_ref().map(|name| policy.action(name)), [RunOn, RunOn, Stop]);
    assert_eq!(names.each_ref().map(|name| policy.is_exempt(name)), [true, true, false]);
}

#[test]
fn r44_an_exemption_needs_both_the_flag_and_a_pinned_configuration() {
    let it = name("web", "it");
    for (servers, flag) in [(BOTH, true), (KIKI, false)] {
        let mut state = with_web(group(servers, [("it", program(false))]));
        web(&mut state).ownership.value.exempt = flag;
        assert_eq!((policy(&state).action(&it), policy(&state).is_exempt(&it)), (Freeze, false));
    }
    let reading =
        GroupConfig { on_quorum_loss: QuorumLoss::ReadOnly, ..group(BOTH, [("it", program(true))]) };
    assert!(!policy(&with_web(reading)).is_exempt(&it), "a reader runs on, but may fail over");
}

#[test]
fn r43_a_promoted_instance_is_isolated_although_a_replica_keeps_running() {
    let (cache, primary) = (name("cache#1", "cache"), name("web", "primary"));
    for (agent, on_quorum_loss, as_replica, as_promoted) in [
        (typed(REDIS, &[]), QuorumLoss::Isolate, RunOn, Freeze),
        (typed(REDIS, &[]), QuorumLoss::Stop, RunOn, Stop),
        (typed(REDIS, &[("isolation", "stop")]), QuorumLoss::Isolate, Stop, Stop),
        (typed("ocf:linbit:drbd", &[]), QuorumLoss::Isolate, RunOn, Stop),
    ] {
        let policy = policy(&promoted(agent, on_quorum_loss));
        assert_eq!(policy.action(&cache), as_replica);
        assert_eq!(policy.action_as_promoted(&cache, &primary), as_promoted);
        assert_eq!(policy.action_as_promoted(&cache, &name("lost", "primary")), Stop);
    }
    assert_eq!(actions_on(group(BOTH, [("primary", role())])), [Stop], "its instance is unknown");
}

#[test]
fn r43_a_resource_that_the_policy_does_not_name_is_stopped() {
    let mut state = with_web(group(KIKI, [("it", program(false))]));
    assert_eq!(policy(&state).action(&name("web", "other")), Stop);
    assert_eq!(policy(&state).action(&name("other", "it")), Stop);
    assert_eq!(IsolationPolicy::of(&state, &"lala".into()), Some(IsolationPolicy::default()));
    web(&mut state).config = None;
    assert_eq!(policy(&state), IsolationPolicy::default(), "the group is no longer configured");
}

#[test]
fn r43_an_ownership_lasts_only_within_its_epoch() {
    let mut state = with_web(group(BOTH, [("it", program(false))]));
    let before = policy(&state);
    assert!(before.still_owns(&"web".into(), &before));
    assert!(!before.still_owns(&"other".into(), &before));
    web(&mut state).ownership.value.epoch = Epoch(3);
    assert!(!before.still_owns(&"web".into(), &policy(&state)));
    web(&mut state).ownership.value = Ownership { epoch: Epoch(1), ..Ownership::default() };
    assert!(!before.still_owns(&"web".into(), &policy(&state)));
}

#[test]
fn r43_there_is_no_policy_below_level_12() {
    let mut state = with_web(group(BOTH, [("it", program(false))]));
    state.level = Some(item(Level::INCARNATIONS));
    assert_eq!(IsolationPolicy::of(&state, &"kiki".into()), None);
}

#[test]
fn r43_a_health_port_closes_under_every_policy_and_in_an_exempt_group() {
    for on_quorum_loss in [QuorumLoss::Isolate, QuorumLoss::Freeze, QuorumLoss::ReadOnly] {
        for servers in [BOTH, KIKI] {
            let config =
                GroupConfig { on_quorum_loss, ..group(servers, [("lb", typed("health_port", &[]))]) };
            assert_eq!(actions_on(config), [Stop], "{on_quorum_loss:?} on {servers:?}");
        }
    }
}
