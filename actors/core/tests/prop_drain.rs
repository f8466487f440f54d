//! Draining a server, by standby or by shutdown, over generated configurations. A drain places what the loss of the
//! server would place, a standby stops nothing for good, and names decide nothing but ties.
//!
//! `PROPTEST_CASES=20000` searches longer.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use tasuki_core::{
    config::{
        dependency_syntax::{parse_start, parse_stop},
        *,
    },
    ids::*,
    registry::{Command, state::AfterStop},
};

use crate::common::{Plain, cluster, definition, exec, server_name};

const SERVERS: usize = 3;
const MAX_SERVICES: usize = 5;

/// A group, or a resource with instances.
#[derive(Clone, Debug)]
struct Service {
    shape: Shape,
    hosts: Vec<usize>,
    /// Otherwise it starts only as a dependency.
    starts_by_itself: bool,
    links: Vec<Link>,
}

#[derive(Clone, Copy, Debug)]
enum Shape {
    Group(Exclusive),
    Instances(Cardinality),
}

/// The dependencies of a service on an earlier one. `@` stands for that one in both texts.
#[derive(Clone, Debug)]
struct Link {
    on: usize,
    start: &'static str,
    stop: &'static str,
}

fn services() -> impl Strategy<Value = Vec<Service>> {
    let shape = prop_oneof![
        6 => Just(Shape::Group(Exclusive::No)),
        3 => Just(Shape::Group(Exclusive::Normal)),
        1 => Just(Shape::Group(Exclusive::Complete)),
        2 => Just(Shape::Instances(Cardinality::Uniform)),
        1 => Just(Shape::Instances(Cardinality::Local)),
        1 => Just(Shape::Instances(Cardinality::Number(2))),
    ];
    let texts = prop_oneof![
        4 => Just(("hard(@) pullup(@)", "hard(@)")),
        4 => Just(("hard(global:@) pullup(global:@)", "hard(global:@)")),
        1 => Just(("hard(@)", "hard(@)")),
        1 => Just(("hard(global:@)", "hard(global:@)")),
        1 => Just(("hard(@)", "")),
        1 => Just(("hard(global:@)", "")),
        1 => Just(("", "hard(@)")),
        1 => Just(("", "hard(global:@)")),
        1 => Just(("weak(@)", "")),
        1 => Just(("attraction(@)", "")),
        1 => Just(("dispersion(@)", "")),
    ];
    let link = (0..MAX_SERVICES, texts).prop_map(|(on, (start, stop))| Link { on, start, stop });
    let length = prop_oneof![1 => Just(1), 4 => Just(2), 5 => Just(3)];
    let hosts = (permutation(SERVERS), length).prop_map(|(all, length)| all[..length].to_vec());
    let service = (shape, hosts, prop::bool::weighted(0.9), prop::collection::vec(link, 0..=2)).prop_map(
        |(shape, hosts, starts_by_itself, links)| Service { shape, hosts, starts_by_itself, links },
    );
    prop::collection::vec(service, 2..=MAX_SERVICES).prop_map(|mut services| {
        let is_everywhere = |service: &Service| {
            matches!(service.shape, Shape::Instances(Cardinality::Uniform | Cardinality::Local))
        };
        let everywhere: Vec<bool> = services.iter().map(is_everywhere).collect();
        for (index, service) in services.iter_mut().enumerate() {
            let mut named = BTreeSet::new();
            service.links.retain_mut(|link| {
                link.on %= index.max(1);
                // What runs on every server cannot need a single group beside it.
                let is_possible =
                    !everywhere[index] || everywhere[link.on] || !link.start.contains("hard(@)");
                index > 0 && is_possible && named.insert(link.on)
            });
        }
        services
    })
}

fn permutation(length: usize) -> impl Strategy<Value = Vec<usize>> {
    Just(Vec::from_iter(0..length)).prop_shuffle()
}

/// The order in which the names of the services and of the servers sort. A server keeps its number.
#[derive(Clone, Debug)]
struct Names {
    services: Vec<usize>,
    servers: Vec<usize>,
}

fn names() -> impl Strategy<Value = Names> {
    (permutation(MAX_SERVICES), permutation(SERVERS))
        .prop_map(|(services, servers)| Names { services, servers })
}

impl Names {
    fn service(&self, index: usize) -> String {
        format!("r{}", self.services[index])
    }

    fn server(&self, index: usize) -> ServerName {
        server_name(self.servers[index] + 1)
    }
}

fn config(services: &[Service], names: &Names) -> ClusterConfig {
    let mut config = cluster(SERVERS);
    config.servers = (0..SERVERS)
        .map(|index| (names.server(index), config.servers[&server_name(index + 1)].clone()))
        .collect();
    for (index, service) in services.iter().enumerate() {
        let name = names.service(index);
        let (mut start, mut stop) = (Vec::new(), Vec::new());
        for link in &service.links {
            let text = |pattern: &str| pattern.replace('@', &names.service(link.on));
            start.extend(parse_start(&text(link.start)).unwrap().into_iter().map(|written| written.value));
            stop.extend(parse_stop(&text(link.stop)).unwrap().into_iter().map(|written| written.value));
        }
        let servers = service.hosts.iter().map(|host| names.server(*host)).collect();
        let startup = if service.starts_by_itself { Startup::Always } else { Startup::Never };
        match service.shape {
            Shape::Group(exclusive) => {
                let resources = BTreeMap::from([(ResourceName::new(name.as_str()), exec())]);
                let group = GroupConfig {
                    servers,
                    startup,
                    exclusive,
                    start,
                    stop,
                    resources,
                    ..GroupConfig::default()
                };
                config.groups.insert(GroupName::new(name), group);
            }
            Shape::Instances(cardinality) => {
                let resource = ResourceDefinition {
                    cardinality,
                    auto_start: startup,
                    placement: PlacementPolicy::Restricted,
                    hosting_members: servers,
                    start,
                    stop,
                    ..definition()
                };
                config.resources.insert(ResourceName::new(name), resource);
            }
        }
    }
    config
}

/// How a server goes out of service.
#[derive(Clone, Copy, Debug)]
enum Exit {
    Loss,
    Shutdown,
    Standby,
    ForcedStandby,
}

/// The server of each online unit. A unit is the index of its service, and the suffix of an instance.
type Online = BTreeMap<(usize, String), usize>;

/// What is online before and after a server's exit.
fn play(services: &[Service], names: &Names, server: usize, exit: Exit) -> (Online, Online) {
    let mut plain = Plain::founded(config(services, names));
    (0..SERVERS).for_each(|index| plain.boot(&names.server(index)));
    plain.read_all_words();
    plain.settle();
    let before = online(&plain, names);
    let server = names.server(server);
    match exit {
        Exit::Loss => plain.lose(&server),
        Exit::Shutdown => plain.must(Command::ServerLeave { server, after: AfterStop::Nothing }),
        Exit::Standby => plain.must(Command::ServerStandby { server, until: None, force: false }),
        Exit::ForcedStandby => plain.must(Command::ServerStandby { server, until: None, force: true }),
    }
    plain.settle();
    assert!(plain.state.groups.values().all(|entry| entry.ownership.value.release.is_none()), "a stop waits");
    (before, online(&plain, names))
}

fn online(plain: &Plain, names: &Names) -> Online {
    let units = plain.state.groups.keys().filter(|unit| plain.online(unit));
    let located = units.map(|unit| {
        let (name, instance) = unit.as_str().split_once('#').unwrap_or((unit.as_str(), ""));
        let service = (0..MAX_SERVICES).find(|index| names.service(*index) == name).unwrap();
        let server = (0..SERVERS).find(|index| plain.owner(unit) == Some(&names.server(*index))).unwrap();
        ((service, instance.to_owned()), server)
    });
    located.collect()
}

/// How many of the units that ran `before` run `after` on another server than `drained`.
fn survivors(before: &Online, after: &Online, drained: usize) -> usize {
    before.keys().filter(|unit| after.get(*unit).is_some_and(|server| *server != drained)).count()
}

/// The services that a standby may leave behind. The configuration pins a unit that does not survive the loss of the
/// server, and with it the units that it depends on, and the units that need those.
fn pinned(services: &[Service], before: &Online, after_loss: &Online) -> BTreeSet<usize> {
    let dependencies = |service: usize| {
        let links = services[service].links.iter();
        links.filter(|link| link.start.contains("hard") || !link.stop.is_empty()).map(|link| link.on)
    };
    let lost = before.keys().filter(|unit| !after_loss.contains_key(*unit));
    let mut pinned: BTreeSet<usize> = lost.flat_map(|(service, _)| dependencies(*service)).collect();
    for _ in 0..services.len() {
        for service in 0..services.len() {
            if pinned.contains(&service) || dependencies(service).any(|on| pinned.contains(&on)) {
                pinned.extend(dependencies(service).chain([service]));
            }
        }
    }
    pinned
}

/// Whether an exclusive group can stop with a dependency on another server. That frees its server for a moment, and which
/// exclusive group gets it then depends on the order of the stops. Such outcomes cannot be compared.
fn frees_a_server(services: &[Service]) -> bool {
    let mut stops_with_remote = Vec::new();
    for service in services {
        let follows =
            |link: &Link| link.stop.contains("global") || !link.stop.is_empty() && stops_with_remote[link.on];
        stops_with_remote.push(service.links.iter().any(follows));
    }
    let is_exclusive =
        |service: &Service| matches!(service.shape, Shape::Group(Exclusive::Normal | Exclusive::Complete));
    services.iter().zip(stops_with_remote).any(|(service, stops)| stops && is_exclusive(service))
}

fn comparable_services() -> impl Strategy<Value = Vec<Service>> {
    services().prop_filter("an exclusive group frees its server", |services| !frees_a_server(services))
}

/// How many units run that are wanted for themselves. Which instance is started as a dependency is a free choice.
fn wanted(services: &[Service], online: &Online) -> usize {
    online.keys().filter(|(service, _)| services[*service].starts_by_itself).count()
}

proptest! {
    #[test]
    fn a_standby_places_what_a_loss_would_place_unless_it_is_pinned(
        services in comparable_services(), names in names(), server in 0..SERVERS,
    ) {
        let (before, after_loss) = play(&services, &names, server, Exit::Loss);
        let (_, after) = play(&services, &names, server, Exit::Standby);
        let pinned = pinned(&services, &before, &after_loss);
        for unit in before.keys().filter(|unit| after_loss.contains_key(*unit) && !pinned.contains(&unit.0)) {
            let has_left = after.get(unit).is_some_and(|at| *at != server);
            prop_assert!(has_left, "{unit:?}\nbefore {before:?}\nloss {after_loss:?}\nstandby {after:?}");
        }
    }

    #[test]
    fn a_standby_stops_nothing_for_good_and_moves_nothing_else(
        services in services(), names in names(), server in 0..SERVERS,
    ) {
        let (before, after) = play(&services, &names, server, Exit::Standby);
        for (unit, was) in &before {
            let is_unharmed = after.get(unit).is_some_and(|at| at == was || *was == server);
            prop_assert!(is_unharmed, "{unit:?}\nbefore {before:?}\nstandby {after:?}");
        }
    }

    /// Where not all units can run, a drain may choose other ones than a loss.
    #[test]
    fn a_shutdown_or_forced_standby_places_as_much_as_a_loss(
        services in comparable_services(), names in names(), server in 0..SERVERS,
        exit in prop_oneof![Just(Exit::Shutdown), Just(Exit::ForcedStandby)],
    ) {
        let (before, after_loss) = play(&services, &names, server, Exit::Loss);
        let (_, after) = play(&services, &names, server, exit);
        prop_assert!(
            survivors(&before, &after, server) >= survivors(&before, &after_loss, server)
                || after.len() >= after_loss.len(),
            "\nbefore {before:?}\nloss {after_loss:?}\ndrain {after:?}"
        );
    }

    /// Two outcomes are equally good if as many units run off the server in both.
    #[test]
    fn renaming_changes_no_outcome_except_among_equally_good_ones(
        services in comparable_services(), names in names(), renamed in names(), server in 0..SERVERS,
        exit in prop_oneof![Just(Exit::Loss), Just(Exit::Shutdown), Just(Exit::Standby), Just(Exit::ForcedStandby)],
    ) {
        let (before, after) = play(&services, &names, server, exit);
        let (renamed_before, renamed_after) = play(&services, &renamed, server, exit);
        prop_assert_eq!(
            wanted(&services, &before), wanted(&services, &renamed_before),
            "at the start:\n{:?}\n{:?}", before, renamed_before
        );
        if before == renamed_before {
            prop_assert!(
                survivors(&before, &after, server) == survivors(&before, &renamed_after, server)
                    || survivors(&after, &after, server) == survivors(&renamed_after, &renamed_after, server),
                "\nbefore {before:?}\nafter {after:?}\nrenamed {renamed_after:?}"
            );
        }
    }
}
