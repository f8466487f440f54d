//! No task panics, whatever arrives from the network, the disk or an operator.

use super::Invariant;
use crate::{
    fact::{Fact, FactKind},
    world::State,
};

pub struct NoPanic;

impl Invariant for NoPanic {
    fn name(&self) -> &'static str {
        "nothing panics"
    }

    fn rules(&self) -> &'static str {
        "architecture"
    }

    fn look(&mut self, fact: &Fact, _: &State) -> Result<(), String> {
        match &fact.what {
            FactKind::Panicked(why) => Err(why.clone()),
            _ => Ok(()),
        }
    }
}
