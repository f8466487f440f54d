//! Flap damping over random small clusters: it changes where units run, never whether they run.

use std::collections::BTreeSet;

use proptest::prelude::*;
use tasuki_core::{config::GroupConfig, ids::ServerName, reason::Reason, registry::Command};

use crate::{
    common::{Plain, cluster, exec, server_name},
    prop_placement::{Unit, better, check, config, running, steps, take, unit, unit_name},
};

fn damped() -> impl Strategy<Value = BTreeSet<ServerName>> {
    prop::collection::btree_set((1..=4usize).prop_map(server_name), 1..=3)
}

/// Two equal clusters that have started; damping then begins in the second.
fn pair(servers: usize, units: &[Unit], damped: BTreeSet<ServerName>) -> [Plain; 2] {
    [BTreeSet::new(), damped].map(|damped| {
        let mut plain = Plain::up(config(servers, units));
        plain.settle();
        plain.read_all_words();
        plain.damped = damped;
        plain
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn everything_that_can_run_runs_after_a_cold_start(
        servers in 1..=4usize,
        units in prop::collection::vec(unit(), 1..=5),
        damped in damped(),
    ) {
        let mut plain = Plain::up(config(servers, &units));
        plain.damped = damped;
        plain.settle();
        check(&plain, &units);
        let runs = running(&plain, &units);
        let better = better(&plain, &units, &runs);
        prop_assert!(better.is_none(), "{runs:?} run, and more could: {better:?}");
    }

    #[test]
    fn only_dispersion_and_failback_wait_for_the_end_of_damping(
        servers in 1..=4usize,
        units in prop::collection::vec(unit(), 1..=5),
        damped in damped(),
        steps in steps(),
    ) {
        let [_, mut plain] = pair(servers, &units, damped);
        prop_assert!(plain.decisions().is_empty(), "damping moves nothing that runs");
        for step in &steps {
            take(&mut plain, servers, &units, step);
            plain.settle();
            let damped = std::mem::take(&mut plain.damped);
            let postponed = plain.decisions();
            let optional = postponed.iter().any(|decision| {
                matches!(decision.reason, Reason::ServerJoined { .. } | Reason::HomeIsBack { .. })
            });
            let only_releases = postponed.iter().all(|one| matches!(one.command, Command::Release { .. }));
            prop_assert!(postponed.is_empty() || (optional && only_releases), "{step:?}: {postponed:?}");
            plain.damped = damped;
        }
    }

    #[test]
    fn standby_drains_a_server_as_it_does_without_damping(
        servers in 2..=4usize,
        units in prop::collection::vec(unit(), 1..=5),
        damped in damped(),
        drained in 0..4usize,
    ) {
        let server = server_name(drained % servers + 1);
        let [without, with] = pair(servers, &units, damped).map(|mut plain| {
            let before = running(&plain, &units);
            plain.must(Command::ServerStandby { server: server.clone(), until: None, force: false });
            plain.settle();
            assert!(before.is_subset(&running(&plain, &units)));
            plain.state.owned_by(&server).map(|(unit, _)| unit.clone()).collect::<Vec<_>>()
        });
        prop_assert_eq!(with, without);
    }

    #[test]
    fn an_operators_move_arrives_as_it_does_without_damping(
        servers in 2..=4usize,
        units in prop::collection::vec(unit(), 1..=5),
        damped in damped(),
        (moved, to) in (0..5usize, 0..4usize),
    ) {
        let (group, to) = (unit_name(&units, moved % units.len()), server_name(to % servers + 1));
        let [without, with] = pair(servers, &units, damped).map(|mut plain| {
            plain.tell(Command::MoveGroup { group: group.clone(), to: Some(to.clone()), force: false });
            plain.settle();
            plain.owner(&group) == Some(&to)
        });
        prop_assert!(with || !without);
    }

    #[test]
    fn an_independent_group_starts_on_its_first_undamped_server_if_it_has_one(
        lists in prop::collection::vec(
            prop::sample::subsequence(vec![1usize, 2, 3, 4], 1..=4).prop_shuffle(),
            1..=4,
        ),
        damped in damped(),
    ) {
        let mut config = cluster(4);
        for (index, list) in lists.iter().enumerate() {
            let servers = list.iter().copied().map(server_name).collect();
            let resources = [(format!("r{index}").as_str().into(), exec())].into();
            let group = GroupConfig { servers, resources, ..GroupConfig::default() };
            config.groups.insert(format!("g{index}").as_str().into(), group);
        }
        let mut plain = Plain::up(config.clone());
        plain.damped = damped;
        plain.settle();
        for (name, group) in &config.groups {
            let undamped = group.servers.iter().find(|server| !plain.damped.contains(*server));
            prop_assert_eq!(plain.owner(name), undamped.or(group.servers.first()));
        }
    }
}
