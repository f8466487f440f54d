//! Liveness: after the faults end, everything that can run does so within a bound. Without this, a cluster
//! that did nothing would satisfy all other invariants.

use super::Invariant;
use crate::{
    fact::{Fact, FactKind},
    world::State,
};

pub struct Settled;

impl Invariant for Settled {
    fn name(&self) -> &'static str {
        "runnable groups run"
    }

    fn rules(&self) -> &'static str {
        "availability"
    }

    fn look(&mut self, fact: &Fact, _: &State) -> Result<(), String> {
        match &fact.what {
            FactKind::Settled(outcome) => outcome.clone(),
            _ => Ok(()),
        }
    }
}
