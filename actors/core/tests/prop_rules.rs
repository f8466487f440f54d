//! Placement rules on server attributes, over random small clusters with dependencies.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tasuki_core::{
    config::{ClusterConfig, rules},
    ids::{GroupName, ServerName},
    placement::forecast::{Change, ClusterSnapshot, forecast},
    registry::{Command, Level, level},
};

use crate::{
    common::{Plain, server_name},
    prop_placement::{Unit, check, config, running, unit, unit_name},
};

/// Every unit whose bit is set in `ruled` requires `link > 0`.
fn with_rules(servers: usize, units: &[Unit], ruled: u8) -> ClusterConfig {
    let mut config = config(servers, units);
    let of_groups = config.groups.values_mut().map(|group| &mut group.rules);
    let all = of_groups.chain(config.resources.values_mut().map(|resource| &mut resource.rules));
    for (_, of) in all.enumerate().filter(|(index, _)| ruled & (1 << index) != 0) {
        of.require = rules::parse("link > 0").unwrap();
    }
    config
}

fn report(plain: &mut Plain, server: &ServerName, value: Option<u8>) {
    let (server, value) = (Some(server.clone()), value.map(|value| value.to_string()));
    plain.must(Command::Note { name: "link".into(), server, value, until_reboot: true });
}

/// A settled cluster in which every server has reported a good value.
fn started(servers: usize, units: &[Unit], ruled: u8) -> Plain {
    let mut plain = Plain::up(with_rules(servers, units, ruled | 1));
    (1..=servers).for_each(|server| report(&mut plain, &server_name(server), Some(1)));
    plain.settle();
    plain
}

fn has_rule(plain: &Plain, unit: &GroupName) -> bool {
    plain.state.rules_of(unit).is_some()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn attributes_move_units_only_from_bad_to_good_and_leave_none_stopped(
        servers in 1..=4usize,
        units in prop::collection::vec(unit(), 1..=5),
        ruled in any::<u8>(),
        reports in prop::collection::vec((0..4usize, prop::option::weighted(0.8, 0..2u8), 1..=2usize), 0..12),
    ) {
        let mut plain = started(servers, &units, ruled);
        let mut values: BTreeMap<ServerName, Option<u8>> = (1..=servers).map(|n| (server_name(n), Some(1))).collect();
        for (server, value, times) in reports {
            let before = running(&plain, &units);
            let names = before.iter().map(|index| unit_name(&units, *index));
            let owners: Vec<(ServerName, GroupName)> =
                names.map(|name| (plain.owner(&name).unwrap().clone(), name)).collect();
            let server = server_name(server % servers + 1);
            (0..times).for_each(|_| report(&mut plain, &server, value));
            values.insert(server, value);
            plain.settle();
            check(&plain, &units);
            let after = running(&plain, &units);
            prop_assert!(before.is_subset(&after), "{before:?} ran, and {after:?} do now");
            for (from, name) in &owners {
                let to = plain.owner(name).unwrap();
                prop_assert!(to == from || values[from] == Some(0), "{name} left {from}: {values:?}");
                prop_assert!(to == from || !has_rule(&plain, name) || values[to] == Some(1), "{name} went to {to}");
            }
        }
    }

    /// The agents check in turn, so they find the failure and its end one after another.
    #[test]
    fn a_failure_that_all_servers_share_moves_nothing(
        servers in 1..=4usize,
        units in prop::collection::vec(unit(), 1..=5),
        ruled in any::<u8>(),
        first in 0..4usize,
        checks in 0..12usize,
    ) {
        let mut plain = started(servers, &units, ruled);
        for turn in 0..checks + 2 * servers {
            report(&mut plain, &server_name((first + turn) % servers + 1), Some(u8::from(turn >= checks)));
            plain.settle();
        }
        prop_assert!(plain.interruptions.is_empty(), "{:?}", plain.interruptions);
    }
}

fn one_group() -> ClusterConfig {
    let mut config = crate::common::cluster(2);
    let mut web = tasuki_core::config::GroupConfig {
        servers: vec![server_name(1), server_name(2)],
        resources: [("app".into(), crate::common::exec())].into(),
        ..Default::default()
    };
    web.rules.require = rules::parse("link > 0").unwrap();
    config.groups.insert("web".into(), web);
    config
}

#[test]
fn attributes_and_rules_need_their_feature_level() {
    let mut config = crate::common::cluster(2);
    assert_eq!(level::of_config(&config), Level::BASE);
    config.servers.get_mut(&server_name(1)).unwrap().attributes.insert("site".into(), "east".into());
    assert_eq!([&config, &one_group()].map(level::of_config), [Level::MAINTENANCE; 2]);
}

/// Older members know no `previous`, and promotion scores should not be written twice.
#[test]
fn only_a_required_attribute_waits_for_confirmation() {
    let mut plain = Plain::up(one_group());
    for (name, previous) in [("link", Some("1")), ("master-db", None)] {
        for value in ["1", "0"] {
            let (server, value) = (Some(server_name(1)), Some(value.to_owned()));
            plain.must(Command::Note { name: name.into(), server, value, until_reboot: true });
        }
        assert_eq!(plain.state.notes[name].value.servers[&server_name(1)].previous.as_deref(), previous);
    }
}

#[test]
fn a_forecast_names_the_rule_that_keeps_a_group_down() {
    let mut plain = Plain::up(one_group());
    report(&mut plain, &server_name(1), Some(1));
    report(&mut plain, &server_name(2), Some(0));
    plain.settle();
    let snapshot = ClusterSnapshot { voters: [server_name(2)].into(), ..ClusterSnapshot::of(plain.state) };
    let found = forecast(&snapshot, &[Change::ServerDown { server: server_name(1) }], "root").unwrap();
    assert_eq!(found.down, [GroupName::from("web")]);
    let last = found.steps.last().unwrap().what.to_string();
    assert_eq!(last, "web cannot start: it requires `link > 0`, but link is 0 on s2");
}
