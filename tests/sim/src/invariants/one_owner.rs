//! A resource runs on one machine at a time (R13), with two exceptions. A machine that was paused and resumed
//! may continue for the rest of its lease plus the guard budget (R36). A resource that cannot be stopped may
//! continue if no watchdog is armed (R42).

use std::collections::BTreeMap;

use tasuki_core::timing::Timing;

use super::Invariant;
use crate::{
    fact::{Fact, FactKind, ResourceKey},
    machine::Freeze,
    world::{STEP, State},
};

pub struct OneOwner {
    /// How long a thawed machine may continue, by the slowest clock.
    grace: u64,
    /// The same if its clock stopped too, which ends the lease at once (R38).
    jump: u64,
    /// The machines on which each resource runs.
    runs: BTreeMap<ResourceKey, Vec<usize>>,
}

impl OneOwner {
    pub fn new(timing: &Timing) -> Self {
        let nanos = |span: std::time::Duration| {
            u64::try_from((span * 108 / 100).as_nanos()).unwrap_or(u64::MAX) + 5 * STEP
        };
        let (grace, jump) = (nanos(timing.lease + timing.guard_budget), nanos(timing.guard_budget));
        Self { grace, jump, runs: BTreeMap::new() }
    }

    /// Whether the machine is frozen, or was thawed within the grace period.
    fn excused(&self, world: &State, at: usize) -> bool {
        let machine = &world.machines[at];
        let grace = |how| if how == Freeze::Clock { self.jump } else { self.grace };
        !machine.moves() || machine.thawed.is_some_and(|(thawed, how)| world.now <= thawed + grace(how))
    }
}

impl Invariant for OneOwner {
    fn name(&self) -> &'static str {
        "one owner"
    }

    fn rules(&self) -> &'static str {
        "R13, R36, R38"
    }

    fn allow(&mut self, timing: &Timing) {
        Self { grace: self.grace, jump: self.jump, .. } = Self::new(timing);
    }

    fn look(&mut self, fact: &Fact, _: &State) -> Result<(), String> {
        match &fact.what {
            FactKind::Started { which, .. } => self.runs.entry(which.clone()).or_default().push(fact.machine),
            FactKind::Stopped { which, .. } => {
                if let Some(machines) = self.runs.get_mut(which) {
                    machines.retain(|at| *at != fact.machine);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn tick(&mut self, world: &State) -> Result<(), String> {
        for (which, machines) in self.runs.iter().filter(|(_, machines)| machines.len() > 1) {
            // All but one must be excused, because they were frozen when the other started.
            let bold: Vec<usize> = machines
                .iter()
                .copied()
                .filter(|at| !self.excused(world, *at) && !world.machines[*at].cannot_end(which))
                .collect();
            if bold.len() > 1 {
                let names: Vec<String> = bold.iter().map(|at| world.machines[*at].name.to_string()).collect();
                return Err(format!("{}/{} runs on {}", which.0, which.1, names.join(" and ")));
            }
        }
        Ok(())
    }
}
