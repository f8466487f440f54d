//! A leftover affects its own group and no other. The guard cleans up each group that meets no obstacle within its
//! budget, and a node starts nothing of a group that is not clean. Source: R10, R42.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{ids::GroupName, time::Timestamp, timing::Timing};

use super::Invariant;
use crate::{
    fact::{Fact, FactKind},
    world::{STEP, State},
};

pub struct Leftovers {
    budget: Duration,
    /// Since when a machine's guard has been cleaning up a group without an obstacle, by that machine's clock.
    cleaning: BTreeMap<(usize, GroupName), Timestamp>,
}

impl Leftovers {
    pub fn new(timing: &Timing) -> Self {
        Self { budget: timing.guard_budget, cleaning: BTreeMap::new() }
    }
}

impl Invariant for Leftovers {
    fn name(&self) -> &'static str {
        "a leftover blocks only its group"
    }

    fn rules(&self) -> &'static str {
        "R10, R42"
    }

    fn allow(&mut self, timing: &Timing) {
        self.budget = timing.guard_budget;
    }

    fn look(&mut self, fact: &Fact, world: &State) -> Result<(), String> {
        let machine = &world.machines[fact.machine];
        match &fact.what {
            FactKind::Starts((group, resource)) if machine.cleaner.blocked.contains(group) => Err(format!(
                "{} starts {group}/{resource} while that group has a leftover there",
                machine.name
            )),
            _ => Ok(()),
        }
    }

    fn tick(&mut self, world: &State) -> Result<(), String> {
        let before = std::mem::take(&mut self.cleaning);
        for (at, machine) in world.machines.iter().enumerate() {
            if !machine.moves() || machine.guard.is_none() {
                continue;
            }
            for (group, left) in machine.cleaner.cleanup.leftovers() {
                if machine.cleaner.stuck.iter().any(|(of, _)| *of == group) {
                    continue;
                }
                let key = (at, group);
                let since = before.get(&key).copied().unwrap_or(machine.now());
                if machine.now() > since + self.budget + Duration::from_nanos(5 * STEP) {
                    let (name, group) = (&machine.name, key.1);
                    return Err(format!(
                        "{group} could be stopped on {name}, and outlasts the budget: {left:?}"
                    ));
                }
                self.cleaning.insert(key, since);
            }
        }
        Ok(())
    }
}
