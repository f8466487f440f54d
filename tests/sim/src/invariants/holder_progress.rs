//! A half-hung node must not keep its lease (R8): a lease holder has applied every change of its presence that
//! all others applied two leases ago, and its group actors respond.

use std::{collections::VecDeque, sync::Arc};

use tasuki_core::{
    ids::Revision,
    registry::{Key, State as Registry},
    timing::Timing,
};

use super::Invariant;
use crate::{
    fact::{Fact, FactKind},
    world::State,
};

pub struct HolderProgress {
    /// A server that lags by one lease is not renewed, and its last renewal expires one lease later, by the
    /// slowest clock.
    grace: u64,
    /// What each machine's node has applied, and since when.
    applied: Vec<VecDeque<(u64, Arc<Registry>)>>,
}

impl HolderProgress {
    pub fn new(timing: &Timing) -> Self {
        let span = timing.lease * 25 / 10 + timing.beat * 4;
        Self { grace: u64::try_from(span.as_nanos()).unwrap_or(u64::MAX), applied: Vec::new() }
    }

    /// What a machine's node had applied one grace period ago; `None` if no node was running.
    fn old(&self, at: usize, now: u64) -> Option<&Registry> {
        let before = now.checked_sub(self.grace)?;
        self.applied[at]
            .iter()
            .take_while(|(since, _)| *since <= before)
            .last()
            .map(|(_, registry)| &**registry)
    }
}

impl Invariant for HolderProgress {
    fn name(&self) -> &'static str {
        "lease holders make progress"
    }

    fn rules(&self) -> &'static str {
        "R8"
    }

    fn allow(&mut self, timing: &Timing) {
        self.grace = Self::new(timing).grace;
    }

    fn look(&mut self, fact: &Fact, world: &State) -> Result<(), String> {
        self.applied.resize(world.machines.len(), VecDeque::new());
        match &fact.what {
            FactKind::Applied(registry) => {
                let applied = &mut self.applied[fact.machine];
                applied.push_back((fact.at, registry.clone()));
                while applied.get(1).is_some_and(|(since, _)| since + self.grace < fact.at) {
                    applied.pop_front();
                }
            }
            FactKind::NodeEnds(_) | FactKind::NodeStarts | FactKind::Frozen | FactKind::Thawed => {
                self.applied[fact.machine].clear();
            }
            _ => {}
        }
        Ok(())
    }

    fn tick(&mut self, world: &State) -> Result<(), String> {
        self.applied.resize(world.machines.len(), VecDeque::new());
        for (at, machine) in world.machines.iter().enumerate() {
            if let Some(since) = machine.groups_hang
                && since + self.grace < world.now
                && machine.moves()
                && machine.frozen.is_none()
                && machine.lease().is_some()
            {
                let millis = (world.now - since) / 1_000_000;
                let name = &machine.name;
                return Err(format!(
                    "{name} holds a lease, and its group actors have not moved for {millis} ms"
                ));
            }
            // A new node may just have started there, under its predecessor's lease.
            let Some((_, mine)) = self.applied[at].back() else { continue };
            if !machine.moves() || machine.frozen.is_some() || machine.lease().is_none() {
                continue;
            }
            // The grantor is among the others.
            let others = (0..world.machines.len()).filter(|other| *other != at);
            let concern =
                |other| Some(self.old(other, world.now)?.revision_of(&Key::Presence(machine.name.clone())));
            let (mine, all): (_, Option<Vec<Revision>>) = (mine.revision, others.map(concern).collect());
            if let Some(floor) = all.and_then(|all| all.into_iter().min())
                && mine < floor
            {
                return Err(format!(
                    "{} holds a lease, and has applied revision {mine} only; all others have had {floor} for long",
                    machine.name
                ));
            }
        }
        Ok(())
    }
}
