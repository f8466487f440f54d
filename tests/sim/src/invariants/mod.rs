//! The invariants, one per file, each with the safety rules that it checks. They observe events as they
//! happen, with the true time and the global state that no server has.

mod committed;
mod fresh;
mod guard_sleeps;
mod holder_progress;
mod lease;
mod leftovers;
mod linearizable;
mod maintenance;
mod no_panic;
mod one_leader;
mod one_owner;
mod one_sole;
mod settled;
mod stop_reason;

use std::{fmt, time::Duration};

use tasuki_core::{config::ClusterConfig, timing::Timing};

use crate::{
    fact::{Fact, FactKind},
    world::State,
};

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub invariant: &'static str,
    /// The safety rules that it checks.
    pub rules: &'static str,
    /// When, in nanoseconds of true time.
    pub at: u64,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.invariant, self.rules, self.what.replace('\n', " "))
    }
}

/// A property that must always hold.
pub trait Invariant {
    fn name(&self) -> &'static str;
    /// The safety rules that it checks.
    fn rules(&self) -> &'static str;
    /// Checks an event. The error describes the violation.
    fn look(&mut self, fact: &Fact, world: &State) -> Result<(), String>;
    /// Allows for this timing from now on.
    fn allow(&mut self, _timing: &Timing) {}
    /// Checks the state at the end of every step.
    fn tick(&mut self, _world: &State) -> Result<(), String> {
        Ok(())
    }
}

pub struct Invariants {
    all: Vec<Box<dyn Invariant>>,
    /// The longest `detect` that the cluster has had.
    detect: Duration,
}

impl Invariants {
    /// Creates all invariants for this configuration.
    #[must_use]
    pub fn new(config: &ClusterConfig) -> Self {
        let timing = &config.settings.timing;
        let all: Vec<Box<dyn Invariant>> = vec![
            Box::new(one_owner::OneOwner::new(timing)),
            Box::new(lease::Lease::new(timing)),
            Box::new(committed::Committed::default()),
            Box::new(one_leader::OneLeader::default()),
            Box::new(one_sole::OneSole::default()),
            Box::new(stop_reason::StopReason::default()),
            Box::new(maintenance::Maintenance::default()),
            Box::new(linearizable::Linearizable::default()),
            Box::new(settled::Settled),
            Box::new(holder_progress::HolderProgress::new(timing)),
            Box::new(fresh::FreshReads::default()),
            Box::new(guard_sleeps::GuardSleeps::default()),
            Box::new(leftovers::Leftovers::new(timing)),
            Box::new(no_panic::NoPanic),
        ];
        Self { all, detect: timing.detect }
    }

    /// Checks an event against all invariants; returns the first violation.
    pub fn look(&mut self, fact: &Fact, world: &State) -> Result<(), Violation> {
        if let FactKind::Applied(state) = &fact.what
            && let Some(timing) = state.timing().filter(|timing| timing.detect > self.detect)
        {
            self.detect = timing.detect;
            self.all.iter_mut().for_each(|invariant| invariant.allow(&timing));
        }
        for invariant in &mut self.all {
            invariant.look(fact, world).map_err(|what| Violation {
                invariant: invariant.name(),
                rules: invariant.rules(),
                at: fact.at,
                what,
            })?;
        }
        Ok(())
    }

    /// Checks all invariants at the end of a step; returns the first violation.
    pub fn tick(&mut self, world: &State) -> Result<(), Violation> {
        for invariant in &mut self.all {
            invariant.tick(world).map_err(|what| Violation {
                invariant: invariant.name(),
                rules: invariant.rules(),
                at: world.now,
                what,
            })?;
        }
        Ok(())
    }
}
