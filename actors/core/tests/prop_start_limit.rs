//! Priorities and the limit on concurrent starts, over random small clusters: they change when units start, never whether.

use std::{collections::BTreeSet, time::Duration};

use proptest::prelude::*;
use tasuki_core::{
    config::{Automatic, ClusterConfig, GroupConfig},
    ids::{GroupName, ServerName},
    internal::{
        added_keys::{AddedKeys as _, ClusterKeys, GroupKeys},
        placement::{SLOT_TIMEOUT, Timers, Wait, WaitReason},
    },
    placement::plan::Input,
    registry::{Author, Command},
    time::{Timestamp, WallTime},
};

use crate::{
    common::{Plain, cluster, exec, server_name},
    prop_placement::{Step, better, check, config, running, steps, take, unit, unit_name},
};

struct Limited {
    plain: Plain,
    timers: Timers,
    now: Timestamp,
    hanging: BTreeSet<GroupName>,
    /// Every unit that has waited without an owner.
    queued: BTreeSet<GroupName>,
    assigned: Vec<(GroupName, ServerName)>,
    /// The most units that have been starting on one server at once.
    most_starting: usize,
}

impl Limited {
    fn new(mut config: ClusterConfig, limit: u32, priorities: &[u32]) -> Self {
        ClusterKeys { max_concurrent_starts: limit }.store(&mut config.types, ClusterKeys::NAME);
        for (name, priority) in config.groups.keys().zip(priorities) {
            GroupKeys { priority: *priority, ..GroupKeys::default() }.store(&mut config.types, name.as_str());
        }
        Self {
            plain: Plain::up(config),
            timers: Timers::default(),
            now: Timestamp(0),
            hanging: BTreeSet::new(),
            queued: BTreeSet::new(),
            assigned: Vec::new(),
            most_starting: 0,
        }
    }

    /// Runs until only time can change anything, and returns what still waits.
    fn settle(&mut self) -> Vec<Wait> {
        for _ in 0..500 {
            let input = Input { state: &self.plain.state, fit: &self.plain.fit, since_start: Duration::MAX };
            let plan = self.timers.plan(&input, &BTreeSet::new(), self.now, WallTime(0));
            let queued = plan.waits.iter().filter(|wait| matches!(wait.reason, WaitReason::StartSlot { .. }));
            self.queued.extend(queued.map(|wait| wait.group.clone()));
            let has_decided = !plan.decisions.is_empty();
            for decision in plan.decisions {
                if let Command::Assign { group, server, .. } = &decision.command {
                    self.assigned.push((group.clone(), server.clone()));
                }
                self.plain.propose(Author::Leader("s1".into()), Some(decision), None);
            }
            for server in &self.plain.fit {
                let starting = self.plain.state.owned_by(server).filter(|(unit, _)| !self.plain.online(unit));
                self.most_starting = self.most_starting.max(starting.count());
            }
            if !self.plain.obey_except(&self.hanging) && !has_decided {
                return plan.waits;
            }
        }
        unreachable!("it never settles");
    }
}

/// Independent groups that may run on both of two servers.
fn independent(count: usize, failback: Automatic) -> ClusterConfig {
    let mut config = cluster(2);
    for index in 0..count {
        let resources = [(format!("r{index}").as_str().into(), exec())].into();
        let servers = vec![server_name(1), server_name(2)];
        let group = GroupConfig { servers, resources, failback, ..GroupConfig::default() };
        config.groups.insert(format!("g{index}").as_str().into(), group);
    }
    config
}

fn priorities() -> impl Strategy<Value = Vec<u32>> {
    prop::collection::vec(0..4u32, 1..=8)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_failover_and_a_failback_keep_the_limit_and_the_order(limit in 1..=3u32, priorities in priorities()) {
        let mut cluster = Limited::new(independent(priorities.len(), Automatic::Auto), limit, &priorities);
        cluster.settle();
        let mut by_priority: Vec<_> = cluster.plain.state.groups.keys().cloned().zip(&priorities).collect();
        by_priority.sort_by_key(|(_, priority)| std::cmp::Reverse(**priority));
        for (step, server) in [(Step::Lose(1), 2), (Step::Boot(1), 1)] {
            (cluster.assigned, cluster.queued, cluster.most_starting) = Default::default();
            take(&mut cluster.plain, 2, &[], &step);
            prop_assert_eq!(cluster.settle(), []);
            let expected: Vec<_> = by_priority.iter().map(|(group, _)| (group.clone(), server_name(server))).collect();
            prop_assert_eq!(&cluster.assigned, &expected);
            prop_assert_eq!(cluster.most_starting, priorities.len().min(limit as usize));
        }
        prop_assert!(cluster.queued.is_empty(), "stopped for a failback, and then queued: {:?}", cluster.queued);
    }

    #[test]
    fn everything_that_can_run_runs_without_any_timeout(
        servers in 1..=3usize,
        units in prop::collection::vec(unit(), 1..=5),
        (limit, priorities) in (1..=2u32, priorities()),
        steps in steps(),
    ) {
        let mut cluster = Limited::new(config(servers, &units), limit, &priorities);
        prop_assert_eq!(cluster.settle(), []);
        let runs = running(&cluster.plain, &units);
        let better = better(&cluster.plain, &units, &runs);
        prop_assert!(better.is_none(), "{runs:?} run, and more could: {better:?}");
        for step in &steps {
            take(&mut cluster.plain, servers, &units, step);
            prop_assert_eq!(cluster.settle(), [], "{:?}", step);
            check(&cluster.plain, &units);
        }
    }

    #[test]
    fn each_hanging_start_delays_the_others_by_one_timeout_at_most(
        servers in 1..=3usize,
        units in prop::collection::vec(unit(), 1..=5),
        (limit, priorities) in (1..=2u32, priorities()),
        hanging in prop::collection::btree_set(0..5usize, 1..=3),
    ) {
        let mut cluster = Limited::new(config(servers, &units), limit, &priorities);
        cluster.hanging = hanging.iter().map(|index| unit_name(&units, index % units.len())).collect();
        for _ in 0..cluster.hanging.len() {
            cluster.settle();
            cluster.now = cluster.now + SLOT_TIMEOUT;
        }
        prop_assert_eq!(cluster.settle(), []);
    }

    #[test]
    fn a_running_unit_that_is_moved_or_drained_never_queues(
        servers in 2..=3usize,
        units in prop::collection::vec(unit(), 2..=5),
        priorities in priorities(),
        (moved, server, is_drain) in (0..5usize, 1..=3usize, any::<bool>()),
    ) {
        let mut cluster = Limited::new(config(servers, &units), 1, &priorities);
        cluster.settle();
        cluster.queued.clear();
        let before = running(&cluster.plain, &units);
        if is_drain {
            let server = server_name((server - 1) % servers + 1);
            cluster.plain.must(Command::ServerStandby { server, until: None, force: true });
        } else {
            take(&mut cluster.plain, servers, &units, &Step::Move(moved, server));
        }
        cluster.settle();
        for unit in before.into_iter().map(|index| unit_name(&units, index)) {
            prop_assert!(!cluster.queued.contains(&unit), "{unit} was stopped, and then queued");
        }
    }
}
