//! What must always hold, each in a file of its own with the rules that it comes from. They look at
//! facts as they happen, and know what no server knows: the true time, and everything at once.

mod committed;
mod fresh;
mod guard_sleeps;
mod lease;
mod leftovers;
mod linear;
mod obeys;
mod one_leader;
mod one_owner;
mod one_sole;
mod settled;
mod sound;
mod stop_reason;

use std::{fmt, time::Duration};

use tasuki_core::{config::ClusterConfig, timing::Timing};

use crate::{
    fact::{Fact, What},
    world::State,
};

/// Something that must not happen has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant that saw it.
    pub invariant: &'static str,
    /// The rules that it comes from.
    pub rules: &'static str,
    /// When, in nanoseconds of true time.
    pub at: u64,
    /// What.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.invariant, self.rules, self.what.replace('\n', " "))
    }
}

/// One thing that must always hold.
pub trait Invariant {
    /// Its name.
    fn name(&self) -> &'static str;
    /// Where it comes from.
    fn rules(&self) -> &'static str;
    /// Looks at something that happened.
    ///
    /// # Errors
    /// What is wrong.
    fn look(&mut self, fact: &Fact, world: &State) -> Result<(), String>;
    /// From now on such times are to be allowed for.
    fn allow(&mut self, _timing: &Timing) {}
    /// Looks at the end of every step.
    ///
    /// # Errors
    /// What is wrong.
    fn tick(&mut self, _world: &State) -> Result<(), String> {
        Ok(())
    }
}

/// All of them.
pub struct Invariants {
    all: Vec<Box<dyn Invariant>>,
    /// The longest `detect` that the cluster has had.
    detect: Duration,
}

impl Invariants {
    /// All of them, for a cluster of this configuration.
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
            Box::new(linear::Linear::default()),
            Box::new(settled::Settled),
            Box::new(obeys::Obeys::new(timing)),
            Box::new(fresh::Fresh::default()),
            Box::new(guard_sleeps::GuardSleeps::default()),
            Box::new(leftovers::Leftovers::new(timing)),
            Box::new(sound::Sound),
        ];
        Self { all, detect: timing.detect }
    }

    /// Shows all of them something that happened.
    ///
    /// # Errors
    /// The first that is broken.
    pub fn look(&mut self, fact: &Fact, world: &State) -> Result<(), Violation> {
        if let What::Applied(state) = &fact.what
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

    /// Lets all of them look at the end of a step.
    ///
    /// # Errors
    /// The first that is broken.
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
