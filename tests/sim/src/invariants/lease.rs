//! Leases never overlap takeovers: when a server is declared dead by lease expiry, its lease and guard budget
//! have passed on its own clock and it runs nothing. No resource runs without a lease for longer than the
//! budget, unless it is exempt (R44). Rules R1 to R6, R9, R10.

use std::collections::{BTreeMap, BTreeSet};

use tasuki_core::{ids::Revision, reason::Reason, timing::Timing};

use super::Invariant;
use crate::{
    fact::{Fact, FactKind},
    machine::Freeze,
    world::{STEP, State},
};

pub struct Lease {
    lease: u64,
    budget: u64,
    /// The latest declaration of death that was checked, by machine.
    declared_dead: Vec<u64>,
    /// The newest presence of each server that has been awaited (R45), and whether it still is.
    awaited: BTreeMap<usize, (Revision, bool)>,
    /// The incarnation that each machine's node has registered.
    presented: Vec<u64>,
    /// The machines whose present boot the registry has accepted.
    accepted: BTreeSet<usize>,
    /// Since when a resource has run without a lease, by machine, on its own clock.
    bare: Vec<Option<u64>>,
}

impl Lease {
    pub fn new(timing: &Timing) -> Self {
        let nanos = |span: std::time::Duration| u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        Self {
            lease: nanos(timing.lease),
            budget: nanos(timing.guard_budget),
            declared_dead: Vec::new(),
            awaited: BTreeMap::new(),
            presented: Vec::new(),
            accepted: BTreeSet::new(),
            bare: Vec::new(),
        }
    }
}

impl Lease {
    /// R4: an incarnation that was declared dead never regains its lease, nor an awaited one before its readmission.
    fn renewed_after_declared_dead(&self, world: &State) -> Result<(), String> {
        for (at, machine) in world.machines.iter().enumerate() {
            let presented = self.presented.get(at).copied().unwrap_or(0);
            let declared_dead = presented > 0 && self.declared_dead.get(at) == Some(&presented);
            let stood =
                machine.thawed.is_some_and(|(thawed, _)| world.now <= thawed + self.budget + self.lease);
            if declared_dead
                && !stood
                && machine.moves()
                && let Some(end) = machine.lease()
            {
                let left = end.since(machine.now()).as_millis();
                return Err(format!(
                    "{} was judged lost, and the same incarnation holds a lease for {left} ms more",
                    machine.name
                ));
            }
        }
        Ok(())
    }
}

impl Invariant for Lease {
    fn name(&self) -> &'static str {
        "leases never overlap takeovers"
    }

    fn rules(&self) -> &'static str {
        "R1 to R6, R9, R10, R38"
    }

    fn allow(&mut self, timing: &Timing) {
        Self { lease: self.lease, budget: self.budget, .. } = Self::new(timing);
    }

    fn look(&mut self, fact: &Fact, world: &State) -> Result<(), String> {
        if let FactKind::Started { which, leased: false, .. } = &fact.what {
            let machine = &world.machines[fact.machine];
            // Frozen between the lease check and the start: the guard stops it (R36).
            // So does one that is about to isolate: the start was under way before the expiry.
            let is_isolating = world.guards_isolate
                && machine.guard.as_ref().is_some_and(|guard| guard.decider.lease_end().is_some());
            if !is_isolating && machine.thawed.is_none_or(|(at, _)| fact.at > at + self.lease) {
                return Err(format!("{} started {}/{} without a lease", machine.name, which.0, which.1));
            }
        }
        self.presented.resize(world.machines.len(), 0);
        match &fact.what {
            FactKind::Presented(incarnation) => {
                self.presented[fact.machine] = incarnation.0;
                self.accepted.insert(fact.machine);
            }
            FactKind::Booted => drop(self.accepted.remove(&fact.machine)),
            // R5: accepting a boot releases the server's groups, so nothing may run under their old epochs.
            FactKind::Started { which: (group, resource), .. } if !self.accepted.contains(&fact.machine) => {
                let name = &world.machines[fact.machine].name;
                return Err(format!(
                    "{name} started {group}/{resource} before the registry accepted its boot"
                ));
            }
            FactKind::NodeStarts | FactKind::NodeEnds(_) => self.presented[fact.machine] = 0,
            _ => {}
        }
        let FactKind::Applied(state) = &fact.what else { return Ok(()) };
        self.declared_dead.resize(world.machines.len(), 0);
        for (at, machine) in world.machines.iter().enumerate() {
            let Some(presence) = state.presence(&machine.name) else { continue };
            let incarnation = presence.incarnation.0;
            let known = self.awaited.get(&at).copied();
            if known.is_some_and(|(newest, _)| state.revision <= newest) {
                continue;
            }
            if known.is_some() || presence.is_awaited() {
                self.awaited.insert(at, (state.revision, presence.is_awaited()));
            }
            if presence.up && known.is_some_and(|(_, was_awaited)| was_awaited) {
                self.declared_dead[at] = incarnation - 1;
            }
            let lost = matches!(presence.down_because, Some(Reason::LeaseRanOut { .. }));
            if presence.up || !lost || self.declared_dead[at] >= incarnation {
                continue;
            }
            self.declared_dead[at] = incarnation;
            // R38 covers a stopped clock; a frozen machine executes nothing (R36).
            let stood = machine.thawed.is_some_and(|(thawed, how)| {
                let jump = how == Freeze::Clock;
                let over = thawed + self.budget + if jump { 5 * STEP } else { self.lease };
                fact.at <= over && (jump || !machine.running.is_empty())
            });
            if !machine.moves() || stood || machine.incarnation > incarnation {
                continue;
            }
            if let Some(end) = machine.lease() {
                let left = end.since(machine.now()).as_millis();
                return Err(format!("{} was judged lost {left} ms before its lease ends", machine.name));
            }
            if let Some(which) =
                machine.running.keys().find(|which| !machine.cannot_end(which) && !machine.is_exempt(which))
            {
                return Err(format!(
                    "{} was judged lost while {}/{} runs there",
                    machine.name, which.0, which.1
                ));
            }
        }
        Ok(())
    }

    fn tick(&mut self, world: &State) -> Result<(), String> {
        self.renewed_after_declared_dead(world)?;
        self.bare.resize(world.machines.len(), None);
        for (at, machine) in world.machines.iter().enumerate() {
            let stopped = machine
                .running
                .keys()
                .all(|which| machine.cleaner.stuck.contains(which) || machine.is_exempt(which));
            if stopped || machine.lease().is_some() {
                self.bare[at] = None;
                continue;
            }
            // The count restarts at the thaw or at the next guard's start. A takeover must still wait.
            if !machine.moves() || machine.guard_crashed {
                self.bare[at] = None;
                continue;
            }
            let since = *self.bare[at].get_or_insert(machine.clock);
            if machine.clock > since + self.budget + 5 * STEP {
                return Err(format!("something runs on {} beyond its lease and budget", machine.name));
            }
        }
        Ok(())
    }
}
