//! Each term has at most one acting leader, and leaders' terms only grow. Rules R3, R11, R23: a forgotten
//! vote would elect two.

use std::collections::BTreeMap;

use super::Invariant;
use crate::{
    fact::{Fact, FactKind},
    world::State,
};

#[derive(Default)]
pub struct OneLeader {
    terms: BTreeMap<u64, usize>,
}

impl Invariant for OneLeader {
    fn name(&self) -> &'static str {
        "one leader a term"
    }

    fn rules(&self) -> &'static str {
        "R3, R11, R23"
    }

    fn look(&mut self, fact: &Fact, world: &State) -> Result<(), String> {
        let FactKind::Leads { term } = fact.what else { return Ok(()) };
        let first = *self.terms.entry(term).or_insert(fact.machine);
        if first != fact.machine {
            let (one, other) = (&world.machines[first].name, &world.machines[fact.machine].name);
            return Err(format!("{one} and {other} both lead in term {term}"));
        }
        Ok(())
    }
}
