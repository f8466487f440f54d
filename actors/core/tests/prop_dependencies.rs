//! Every kind of dependency with every modifier, on names and types, among groups, instances and pools, under
//! server losses, local restarts, degraded health checks, operator commands and maintenance. The cluster
//! always settles, no stop waits for ever, decisions are deterministic, and each unit's explanation matches
//! them.
//!
//! `PROPTEST_CASES=20000` searches longer.

use std::{collections::BTreeMap, time::Duration};

use proptest::prelude::*;
use tasuki_core::{
    config::*,
    ids::*,
    placement::{
        dependency::waits_for,
        plan::Input,
        report::{CandidateStatus, UnitLocation, UnplacedReason, report},
    },
    registry::{
        Author, Command,
        state::{AfterStop, ClusterMode, GroupReport, GroupState, ResourceReport, ResourceState},
    },
    time::WallTime,
};

use crate::common::{Plain, cluster, definition, exec, server_name};

const SERVERS: usize = 3;
const TYPES: [&str; 3] = ["exec", "upper", "lower"];

#[derive(Clone, Debug)]
struct Unit {
    shape: u8,
    hosts: Vec<usize>,
    type_name: usize,
    pool: u8,
    failback: bool,
    start: Vec<(usize, bool, u8, [bool; 3])>,
    stop: Vec<(usize, bool, [bool; 3])>,
    wanted: bool,
}

fn unit() -> impl Strategy<Value = Unit> {
    let flags = || any::<[bool; 3]>();
    let start = prop::collection::vec((0..6usize, prop::bool::weighted(0.2), 0..5u8, flags()), 0..=3);
    let stop = prop::collection::vec((0..6usize, prop::bool::weighted(0.2), flags()), 0..=2);
    let hosts = prop::collection::vec(1..=SERVERS, 1..=3);
    let wanted = prop::bool::weighted(0.8);
    (0..7u8, hosts, 0..3usize, 0..6u8, any::<bool>(), start, stop, wanted).prop_map(
        |(shape, hosts, type_name, pool, failback, start, stop, wanted)| Unit {
            shape,
            hosts,
            type_name,
            pool,
            failback,
            start,
            stop,
            wanted,
        },
    )
}

fn kind(number: u8, [a, b, c]: [bool; 3]) -> StartKind {
    match number {
        0 => StartKind::Hard { intermediate: a, global: b },
        1 => StartKind::Weak { concurrent: a, global: b, uniform: c },
        2 => StartKind::Attraction { intermediate: a },
        3 => StartKind::Pullup { always: a, intermediate: b, global: c },
        _ => StartKind::Dispersion { active: a, intermediate: b },
    }
}

/// An earlier resource, by number or type, so that there is no cycle.
fn named(index: usize, on: usize, by_type: bool) -> Option<DependencyTarget> {
    let by_name = (on < index).then(|| DependencyTarget::Resource(ResourceName::new(format!("r{on}"))));
    if by_type { (index > 2).then(|| DependencyTarget::Type(TYPES[on % 3].into())) } else { by_name }
}

fn config(units: &[Unit]) -> ClusterConfig {
    let mut config = cluster(SERVERS);
    let added =
        |base: &str| TypeConfig { comment: String::new(), base: base.into(), attributes: BTreeMap::new() };
    config.types.insert("upper".into(), added("cluster_resource"));
    config.types.insert("lower".into(), added("upper"));
    let pool = |min, importance| PoolConfig {
        comment: String::new(),
        min,
        max: Some(2),
        importance,
        servers: Vec::new(),
    };
    config.pools.insert("gold".into(), pool(1, 9));
    config.pools.insert("iron".into(), pool(0, 2));
    for (index, unit) in units.iter().enumerate() {
        let name = ResourceName::new(format!("r{index}"));
        // A unit that depends on a type must not have one, or it would wait for its peers.
        let typed = unit.start.iter().any(|s| s.1) || unit.stop.iter().any(|s| s.1);
        let type_name = if typed { None } else { Some(TypeName::from(TYPES[unit.type_name])) };
        let resource =
            ResourceConfig { type_name: Some(type_name.unwrap_or("application".into())), ..exec() };
        let mut hosts: Vec<ServerName> = Vec::new();
        for host in unit.hosts.iter().map(|host| server_name(*host)) {
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        let start = unit.start.iter().filter_map(|(on, by_type, number, flags)| {
            let on = named(index, *on, *by_type)?;
            Some(StartDependency { on, kind: kind(*number, *flags) })
        });
        let stop = unit.stop.iter().filter_map(|(on, by_type, [intermediate, global, shutdown])| {
            let on = named(index, *on, *by_type)?;
            Some(StopDependency { on, intermediate: *intermediate, global: *global, shutdown: *shutdown })
        });
        let (start, stop) = (start.collect(), stop.collect());
        let pools = match unit.pool {
            0 => vec!["gold".into()],
            1 => vec!["iron".into(), "gold".into()],
            _ => Vec::new(),
        };
        let startup = if unit.wanted { Startup::Always } else { Startup::Never };
        let failback = if unit.failback { Automatic::Auto } else { Automatic::Manual };
        let exclusive = match unit.shape {
            1 => Exclusive::Normal,
            2 => Exclusive::Complete,
            _ => Exclusive::No,
        };
        if unit.shape < 3 {
            let group = GroupConfig {
                servers: hosts,
                startup,
                failback,
                exclusive,
                pools,
                start,
                stop,
                resources: BTreeMap::from([(name, resource)]),
                ..GroupConfig::default()
            };
            config.groups.insert(GroupName::new(format!("g{index}")), group);
            continue;
        }
        let cardinality = match unit.shape {
            3 => Cardinality::Number(2),
            4 => Cardinality::Uniform,
            5 => Cardinality::Local,
            _ => Cardinality::Number(1),
        };
        let value = ResourceDefinition {
            resource,
            cardinality,
            auto_start: startup,
            failback,
            placement: PlacementPolicy::Favored,
            hosting_members: hosts,
            server_pools: pools,
            start,
            stop,
            ..definition()
        };
        config.resources.insert(name, value);
    }
    config
}

#[derive(Clone, Debug)]
enum Step {
    Lose(usize),
    Boot(usize),
    Leave(usize),
    Stop(usize),
    Start(usize),
    Move(usize, usize),
    Fail(usize),
    /// A member leaves ONLINE, and returns before or after the next decision.
    Flap(usize, bool),
    Suspend(bool),
    /// The leader decides; the decisions are committed or lost.
    Decide(bool),
    /// One owner carries out its assignments.
    Obey(usize),
    Settle,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        2 => (1..=SERVERS).prop_map(Step::Lose),
        2 => (1..=SERVERS).prop_map(Step::Boot),
        1 => (1..=SERVERS).prop_map(Step::Leave),
        2 => any::<usize>().prop_map(Step::Stop),
        2 => any::<usize>().prop_map(Step::Start),
        2 => (any::<usize>(), 1..=SERVERS).prop_map(|(u, s)| Step::Move(u, s)),
        1 => any::<usize>().prop_map(Step::Fail),
        2 => (any::<usize>(), any::<bool>()).prop_map(|(u, well)| Step::Flap(u, well)),
        1 => any::<bool>().prop_map(Step::Suspend),
        6 => prop::bool::weighted(0.8).prop_map(Step::Decide),
        8 => any::<usize>().prop_map(Step::Obey),
        3 => Just(Step::Settle),
    ];
    prop::collection::vec(step, 0..40)
}

fn report_state(plain: &mut Plain, unit: &GroupName, each: ResourceState) {
    let entry = &plain.state.groups[unit];
    let Some(server) = entry.ownership.value.owner.clone() else { return };
    let Some(config) = &entry.config else { return };
    let resource_report = ResourceReport { state: each, detail: String::new(), since: WallTime(1) };
    let online = matches!(each, ResourceState::Online | ResourceState::Intermediate);
    let report = GroupReport {
        epoch: entry.ownership.value.epoch,
        server,
        state: if online { GroupState::Online } else { GroupState::OnlinePending },
        resources: config
            .value
            .resources
            .keys()
            .map(|name| (name.clone(), resource_report.clone()))
            .collect(),
        failed: None,
    };
    plain.tell(Command::Report { group: unit.clone(), report });
}

fn take(plain: &mut Plain, step: &Step) {
    let units: Vec<GroupName> = plain.state.groups.keys().cloned().collect();
    let pick = |n: &usize| units[n % units.len()].clone();
    match step {
        Step::Lose(n) if plain.fit.contains(&server_name(*n)) => plain.lose(&server_name(*n)),
        Step::Boot(n) if !plain.fit.contains(&server_name(*n)) => plain.boot(&server_name(*n)),
        Step::Leave(n) => {
            plain.tell(Command::ServerLeave { server: server_name(*n), after: AfterStop::Nothing });
        }
        Step::Stop(n) => {
            plain.tell(Command::StopGroup { group: pick(n), force: true });
        }
        Step::Start(n) => {
            plain.tell(Command::StartGroup { group: pick(n), on: None });
        }
        Step::Move(n, to) => {
            plain.tell(Command::MoveGroup { group: pick(n), to: Some(server_name(*to)), force: true });
        }
        Step::Fail(n) => plain.fail(&pick(n)),
        Step::Flap(n, well) if plain.online(&pick(n)) => {
            let between = if *well { ResourceState::Intermediate } else { ResourceState::OnlinePending };
            report_state(plain, &pick(n), between);
        }
        Step::Suspend(true) => {
            plain.tell(Command::SetMode { mode: ClusterMode::Suspended });
        }
        Step::Suspend(false) => {
            plain.tell(Command::SetMode { mode: ClusterMode::Running });
        }
        Step::Decide(through) => {
            let decisions = plain.decisions();
            assert_eq!(decisions, plain.decisions(), "the same input gives the same decisions");
            for decision in decisions.into_iter().filter(|_| *through) {
                plain.propose(Author::Leader("s1".into()), Some(decision), None);
            }
        }
        Step::Obey(n) => obey(plain, &pick(n)),
        Step::Settle => rest(plain),
        _ => {}
    }
}

fn obey(plain: &mut Plain, unit: &GroupName) {
    let entry = &plain.state.groups[unit];
    let ownership = entry.ownership.value.clone();
    let Some(server) = ownership.owner else { return };
    if ownership.release.is_some() {
        if waits_for(&plain.state, unit).is_empty() {
            plain.must(Command::Released { group: unit.clone(), epoch: ownership.epoch, server });
        }
    } else if entry.report.as_ref().is_none_or(|r| r.value.epoch != ownership.epoch) {
        report_state(plain, unit, ResourceState::Online);
    }
}

/// Completes local restarts, then lets the cluster settle.
fn rest(plain: &mut Plain) {
    for unit in plain.state.groups.keys().cloned().collect::<Vec<_>>() {
        let pending = plain.state.groups[&unit].report.as_ref().is_some_and(|report| {
            report.value.failed.is_none() && report.value.state == GroupState::OnlinePending
        });
        if pending {
            report_state(plain, &unit, ResourceState::Online);
        }
    }
    plain.settle();
    for (unit, entry) in &plain.state.groups {
        let release = &entry.ownership.value.release;
        assert!(release.is_none(), "{unit} waits for {:?} to stop", waits_for(&plain.state, unit));
    }
    agree(plain);
}

/// Each unit's explanation matches the state, and no decision is pending.
fn agree(plain: &Plain) {
    let input = Input { state: &plain.state, fit: &plain.fit, since_start: Duration::from_secs(3600) };
    for (unit, entry) in &plain.state.groups {
        let explanation = report(&input, unit).unwrap();
        let owner = &entry.ownership.value.owner;
        match &explanation.place {
            UnitLocation::Owned { server, because } => {
                assert_eq!(Some(server), owner.as_ref());
                assert!(!because.to_string().is_empty());
            }
            UnitLocation::Nowhere { because } => {
                assert_eq!(owner, &None);
                let lasts = matches!(
                    because,
                    UnplacedReason::NotWanted
                        | UnplacedReason::StoppedWith { .. }
                        | UnplacedReason::NoServer
                        | UnplacedReason::WaitsForCopy { .. }
                        | UnplacedReason::Needs { .. }
                ) || plain.state.cluster_mode() == ClusterMode::Suspended;
                assert!(lasts, "{unit} is at rest, and waits: {because}");
            }
            other => panic!("{unit} is at rest, and {other}"),
        }
        assert_eq!(explanation.servers.len(), SERVERS);
        for (server, status) in &explanation.servers {
            assert!(!status.to_string().is_empty());
            assert_eq!(*status == CandidateStatus::Owner, owner.as_ref() == Some(server));
        }
    }
}

proptest! {
    #[test]
    fn placement_converges_and_gives_reasons(units in prop::collection::vec(unit(), 1..=6), steps in steps()) {
        let mut plain = Plain::up(config(&units));
        rest(&mut plain);
        for step in &steps {
            take(&mut plain, step);
        }
        plain.tell(Command::SetMode { mode: ClusterMode::Running });
        rest(&mut plain);
    }
}

/// A regression: the dependant that stops first was pulled up again before the other's owner had obeyed, and
/// so restarted for ever.
#[test]
fn a_unit_that_stops_first_is_not_pulled_up_while_the_other_is_stopping() {
    let unit = |shape, host, wanted| Unit {
        shape,
        hosts: vec![host],
        type_name: 0,
        pool: 5,
        failback: false,
        start: Vec::new(),
        stop: Vec::new(),
        wanted,
    };
    let relies = Unit {
        start: vec![(0, false, 3, [false, false, true])],
        stop: vec![(2, false, [false; 3])],
        ..unit(4, 1, true)
    };
    let units = [unit(4, 1, true), unit(4, 1, false), unit(6, 2, true), unit(0, 1, false), relies];
    let mut plain = Plain::up(config(&units));
    rest(&mut plain);
    for step in [Step::Lose(2), Step::Settle, Step::Boot(2), Step::Decide(true)] {
        take(&mut plain, &step);
    }
    plain.tell(Command::StopGroup { group: "r2#1".into(), force: true });
    rest(&mut plain);
}
