//! Placement over random small clusters, checked against invariants and an independent brute-force solver.
//!
//! `PROPTEST_CASES=20000` searches longer.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use tasuki_core::{
    config::*,
    ids::*,
    registry::{
        Author, Command,
        state::{ClusterMode, Target},
    },
};

use crate::common::{Plain, cluster, definition, exec, server_name};

#[derive(Clone, Debug)]
pub struct Unit {
    exclusive: Option<Exclusive>,
    hosts: Vec<usize>,
    policy: u8,
    needs: Vec<(usize, u8)>,
    stop: bool,
}

pub fn unit() -> impl Strategy<Value = Unit> {
    let exclusive = prop_oneof![
        6 => Just(None),
        1 => Just(Some(Exclusive::No)),
        1 => Just(Some(Exclusive::Normal)),
        2 => Just(Some(Exclusive::Complete)),
    ];
    let hosts = prop::collection::vec(1..=4usize, 1..=3);
    let needs = prop::collection::vec((0..4usize, 0..12u8), 0..=2);
    (exclusive, hosts, 0..3u8, needs, any::<bool>())
        .prop_map(|(exclusive, hosts, policy, needs, stop)| Unit { exclusive, hosts, policy, needs, stop })
}

fn kind(number: u8) -> StartKind {
    let bit = number.is_multiple_of(2);
    match number / 2 {
        0 => StartKind::Hard { intermediate: false, global: bit },
        1 => StartKind::Weak { concurrent: bit, global: !bit, uniform: false },
        2 => StartKind::Attraction { intermediate: bit },
        3 => StartKind::Pullup { always: false, intermediate: false, global: bit },
        4 => StartKind::Dispersion { active: bit, intermediate: false },
        _ => StartKind::Hard { intermediate: true, global: false },
    }
}

fn name(index: usize) -> ResourceName {
    ResourceName::new(format!("r{index}"))
}

/// The group name of the unit at this index.
pub fn unit_name(units: &[Unit], index: usize) -> GroupName {
    match units[index].exclusive {
        Some(_) => GroupName::new(format!("g{index}")),
        None => GroupName::new(format!("r{index}#1")),
    }
}

pub fn config(servers: usize, units: &[Unit]) -> ClusterConfig {
    let mut config = cluster(servers);
    for (index, unit) in units.iter().enumerate() {
        let mut hosts: Vec<ServerName> = Vec::new();
        for host in &unit.hosts {
            let host = server_name((host - 1) % servers + 1);
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        // Depend only on earlier units, so that there is no cycle.
        let needs: Vec<(usize, StartKind)> =
            unit.needs.iter().filter(|(on, _)| *on < index).map(|(on, k)| (*on, kind(*k))).collect();
        let start = needs
            .iter()
            .map(|(on, kind)| StartDependency { on: DependencyTarget::Resource(name(*on)), kind: *kind })
            .collect();
        let stop = needs
            .iter()
            .filter(|_| unit.stop)
            .filter_map(|(on, kind)| {
                let StartKind::Hard { intermediate, global } = kind else { return None };
                let on = DependencyTarget::Resource(name(*on));
                Some(StopDependency { on, intermediate: *intermediate, global: *global, shutdown: false })
            })
            .collect();
        match unit.exclusive {
            Some(exclusive) => {
                let group = GroupConfig {
                    servers: hosts,
                    exclusive,
                    start,
                    stop,
                    resources: BTreeMap::from([(name(index), exec())]),
                    ..GroupConfig::default()
                };
                config.groups.insert(GroupName::new(format!("g{index}")), group);
            }
            None => {
                let policies =
                    [PlacementPolicy::Balanced, PlacementPolicy::Favored, PlacementPolicy::Restricted];
                let value = ResourceDefinition {
                    placement: policies[usize::from(unit.policy)],
                    hosting_members: hosts,
                    start,
                    stop,
                    ..definition()
                };
                config.resources.insert(name(index), value);
            }
        }
    }
    config
}

/// The hard needs of a unit: the other's index, and whether it has to be on the same server.
fn hard(units: &[Unit], index: usize) -> Vec<(usize, bool)> {
    let needs = units[index].needs.iter().filter(|(on, _)| *on < index);
    needs
        .filter_map(|(on, number)| match kind(*number) {
            StartKind::Hard { global, .. } => Some((*on, !global)),
            _ => None,
        })
        .collect()
}

/// Searches all placements for one that runs all of `runs` and more.
pub fn better(plain: &Plain, units: &[Unit], runs: &BTreeSet<usize>) -> Option<String> {
    let up: Vec<ServerName> = plain.fit.iter().cloned().collect();
    let choices = up.len() + 1;
    let all = choices.pow(u32::try_from(units.len()).unwrap());
    for mut number in 0..all {
        let mut assignment: Vec<Option<&ServerName>> = Vec::new();
        for _ in units {
            assignment.push(up.get(number % choices));
            number /= choices;
        }
        let keeps = runs.iter().all(|unit| assignment[*unit].is_some());
        if keeps && assignment.iter().flatten().count() > runs.len() && valid(plain, units, &assignment) {
            return Some(format!("{assignment:?}"));
        }
    }
    None
}

fn valid(plain: &Plain, units: &[Unit], assignment: &[Option<&ServerName>]) -> bool {
    let mut lonely: BTreeMap<&ServerName, Vec<Exclusive>> = BTreeMap::new();
    for (index, server) in assignment.iter().enumerate() {
        let Some(server) = server else { continue };
        let entry = &plain.state.groups[&unit_name(units, index)];
        let config = &entry.config.as_ref().unwrap().value;
        if !config.servers.contains(server) {
            return false;
        }
        for (on, together) in hard(units, index) {
            match assignment[on] {
                None => return false,
                Some(there) if together && there != *server => return false,
                Some(_) => {}
            }
        }
        if config.exclusive != Exclusive::No {
            lonely.entry(server).or_default().push(config.exclusive);
        }
    }
    // At a first start no server is shared by exclusive groups of either kind.
    lonely.values().all(|groups| groups.len() < 2)
}

pub fn running(plain: &Plain, units: &[Unit]) -> BTreeSet<usize> {
    (0..units.len()).filter(|index| plain.online(&unit_name(units, *index))).collect()
}

/// The invariants of a settled cluster.
pub fn check(plain: &Plain, units: &[Unit]) {
    assert!(plain.decisions().is_empty(), "deciding again gives nothing");
    for index in running(plain, units) {
        let unit = unit_name(units, index);
        let server = plain.owner(&unit).unwrap();
        let config = &plain.state.groups[&unit].config.as_ref().unwrap().value;
        assert!(plain.fit.contains(server), "{unit} runs on {server}, which is not up");
        assert!(config.servers.contains(server), "{unit} may not run on {server}");
        if config.exclusive == Exclusive::Complete {
            for (other, entry) in &plain.state.groups {
                let shares = *other != unit && entry.ownership.value.owner.as_ref() == Some(server);
                let exclusive = entry.config.as_ref().unwrap().value.exclusive != Exclusive::No;
                assert!(!(shares && exclusive), "{unit} shares {server} with {other}");
            }
        }
        if units[index].stop {
            for (on, together) in hard(units, index) {
                let on = unit_name(units, on);
                assert!(plain.online(&on), "{unit} runs without {on}");
                assert!(!together || plain.owner(&on) == Some(server), "{unit} runs apart from {on}");
            }
        }
    }
}

#[test]
fn an_outage_between_two_leader_passes_still_counts() {
    let unit = |needs: &[(usize, u8)], stop| Unit {
        exclusive: None,
        hosts: vec![1],
        policy: 1,
        needs: needs.to_vec(),
        stop,
    };
    let units = [unit(&[], false), unit(&[(0, 1), (0, 7)], true)];
    let (database, user) = (unit_name(&units, 0), unit_name(&units, 1));
    let mut plain = Plain::up(config(2, &units));
    plain.settle();
    // Its process ended, and its server has started it again.
    plain.restarts(&database);
    plain.settle();
    let stopped: Vec<&GroupName> = plain.interruptions.iter().map(|(unit, _)| unit).collect();
    assert_eq!(stopped, [&user], "once, and nothing else");
    assert!(plain.online(&user) && plain.online(&database));
}

#[test]
fn units_not_due_to_stop_keep_running_when_the_rules_change() {
    let unit = |needs: &[(usize, u8)], stop| Unit {
        exclusive: None,
        hosts: vec![1],
        policy: 1,
        needs: needs.to_vec(),
        stop,
    };
    let relies = [unit(&[], false), unit(&[(0, 1)], true)];
    let database = unit_name(&relies, 0);

    // The cluster was suspended while its process was started again.
    let mut plain = Plain::up(config(2, &relies));
    plain.settle();
    plain.must(Command::SetMode { mode: ClusterMode::Suspended });
    plain.restarts(&database);
    plain.settle();
    plain.must(Command::SetMode { mode: ClusterMode::Running });
    plain.settle();
    assert!(plain.interruptions.is_empty(), "{:?}", plain.interruptions);

    // Nothing relied on it then.
    let mut plain = Plain::up(config(2, &[unit(&[], false), unit(&[(0, 1)], false)]));
    plain.settle();
    plain.restarts(&database);
    plain.settle();
    plain.must(Command::SetConfig { config: config(2, &relies) });
    plain.settle();
    assert!(plain.interruptions.is_empty(), "{:?}", plain.interruptions);
}

#[derive(Clone, Debug)]
pub enum Step {
    Lose(usize),
    Boot(usize),
    Stop(usize),
    Start(usize),
    Move(usize, usize),
    Fail(usize),
}

pub fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        3 => (1..=4usize).prop_map(Step::Lose),
        3 => (1..=4usize).prop_map(Step::Boot),
        1 => (0..5usize).prop_map(Step::Stop),
        1 => (0..5usize).prop_map(Step::Start),
        2 => (0..5usize, 1..=4usize).prop_map(|(u, s)| Step::Move(u, s)),
        1 => (0..5usize).prop_map(Step::Fail),
    ];
    prop::collection::vec(step, 0..12)
}

pub fn take(plain: &mut Plain, servers: usize, units: &[Unit], step: &Step) {
    let pick = |unit: &usize| unit_name(units, unit % units.len());
    match step {
        Step::Lose(server) => {
            let server = server_name((server - 1) % servers + 1);
            if plain.fit.contains(&server) && plain.fit.len() > 1 {
                plain.lose(&server);
            }
        }
        Step::Boot(server) => {
            let server = server_name((server - 1) % servers + 1);
            if !plain.fit.contains(&server) {
                plain.boot(&server);
            }
        }
        Step::Stop(unit) => {
            plain.tell(Command::StopGroup { group: pick(unit), force: true });
        }
        Step::Start(unit) => {
            plain.tell(Command::StartGroup { group: pick(unit), on: None });
        }
        Step::Move(unit, server) => {
            let to = Some(server_name((server - 1) % servers + 1));
            plain.tell(Command::MoveGroup { group: pick(unit), to, force: true });
        }
        Step::Fail(unit) => plain.fail(&pick(unit)),
    }
}

#[test]
fn units_that_stop_together_leave_a_standby_server_together() {
    let unit = |needs: &[(usize, u8)], stop| Unit {
        exclusive: None,
        hosts: vec![1],
        policy: 1,
        needs: needs.to_vec(),
        stop,
    };
    // It needs the other on any server, but happens to share its own.
    let units = [unit(&[], false), unit(&[(0, 0)], true)];
    let mut plain = Plain::up(config(2, &units));
    plain.settle();
    plain.read_all_words();
    plain.must(Command::ServerStandby { server: server_name(1), until: None, force: false });
    plain.settle();
    for index in 0..units.len() {
        assert_eq!(plain.owner(&unit_name(&units, index)), Some(&server_name(2)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn all_that_can_run_runs_after_a_cold_start(
        servers in 1..=4usize,
        units in prop::collection::vec(unit(), 1..=5),
    ) {
        let mut plain = Plain::up(config(servers, &units));
        plain.settle();
        check(&plain, &units);
        prop_assert!(plain.interruptions.is_empty(), "a start interrupts nothing: {:?}", plain.interruptions);
        let runs = running(&plain, &units);
        let better = better(&plain, &units, &runs);
        prop_assert!(better.is_none(), "{runs:?} run, and more could: {better:?}");
    }

    #[test]
    fn a_server_on_standby_is_emptied_without_stopping_anything_for_good(
        servers in 1..=4usize,
        units in prop::collection::vec(unit(), 1..=5),
        who in 1..=4usize,
    ) {
        let mut plain = Plain::up(config(servers, &units));
        plain.settle();
        plain.read_all_words();
        let before = running(&plain, &units);
        let server = server_name((who - 1) % servers + 1);
        plain.must(Command::ServerStandby { server: server.clone(), until: None, force: false });
        plain.settle();
        check(&plain, &units);
        let after = running(&plain, &units);
        prop_assert!(before.is_subset(&after), "{before:?} ran, and {after:?} do now");
        plain.must(Command::ServerStandby { server: server.clone(), until: None, force: true });
        plain.settle();
        prop_assert_eq!(plain.state.owned_by(&server).count(), 0);
        plain.must(Command::ServerResume { server });
        plain.settle();
        check(&plain, &units);
    }

    #[test]
    fn through_losses_and_operators_the_constraints_hold(
        servers in 1..=4usize,
        units in prop::collection::vec(unit(), 1..=5),
        steps in steps(),
    ) {
        let mut plain = Plain::up(config(servers, &units));
        plain.settle();
        for step in &steps {
            let before = running(&plain, &units);
            let owners: BTreeMap<usize, ServerName> =
                before.iter().map(|u| (*u, plain.owner(&unit_name(&units, *u)).unwrap().clone())).collect();
            plain.interruptions.clear();
            take(&mut plain, servers, &units, step);
            plain.settle();
            check(&plain, &units);
            for (unit, why) in &plain.interruptions {
                prop_assert!(!why.is_empty(), "{unit} was stopped without a reason");
            }
            // A boot or a start stops nothing that ran, except units that may move because they share a
            // server with one that they avoid.
            if matches!(step, Step::Boot(_) | Step::Start(_)) {
                for (unit, server) in owners {
                    let avoids = units[unit].needs.iter().any(|(_, number)| {
                        matches!(kind(*number), StartKind::Dispersion { active: true, .. })
                    });
                    let name = unit_name(&units, unit);
                    let target = plain.state.groups[&name].target.value;
                    let follows = !hard(&units, unit).is_empty() && units[unit].stop;
                    prop_assert!(
                        avoids || follows || target == Target::Offline || plain.owner(&name) == Some(&server),
                        "{name} was taken from {server} by {step:?}"
                    );
                }
            }
        }
    }
}

/// R2 fails and is up elsewhere before the release of R1 was taken: R1 has lost it all the same.
#[test]
fn a_stop_dependency_is_kept_when_what_it_names_is_up_elsewhere_already() {
    let mut config = cluster(2);
    let on = || DependencyTarget::Resource("r2".into());
    let start =
        vec![StartDependency { on: on(), kind: StartKind::Hard { intermediate: false, global: false } }];
    let stop = vec![StopDependency { on: on(), intermediate: false, global: false, shutdown: false }];
    config.resources.insert("r1".into(), ResourceDefinition { start, stop, ..definition() });
    config.resources.insert("r2".into(), definition());
    let mut plain = Plain::up(config);
    plain.settle();
    let (r1, r2): (GroupName, GroupName) = ("r1#1".into(), "r2#1".into());
    let here = plain.owner(&r1).unwrap().clone();
    assert_eq!(plain.owner(&r2), Some(&here));
    plain.fail(&r2);
    // Only decisions about R2 are committed, until it is online elsewhere.
    while plain.owner(&r2) == Some(&here) || !plain.online(&r2) {
        let about = |command: &Command| match command {
            Command::Release { group, .. } | Command::Assign { group, .. } => *group == r2,
            _ => false,
        };
        for decision in plain.decisions().into_iter().filter(|decision| about(&decision.command)) {
            plain.propose(Author::Leader("s1".into()), Some(decision), None);
        }
        plain.obey();
    }
    assert_eq!(plain.owner(&r1), Some(&here));
    let is_release = |command: &Command| matches!(command, Command::Release { group, .. } if *group == r1);
    assert!(
        plain.decisions().iter().any(|decision| is_release(&decision.command)),
        "{:#?}",
        plain.decisions()
    );
}
