//! A node stops a resource only if the registry asked for it or the resource failed. An unneeded stop is a
//! bug. Rule R12.

use std::{collections::BTreeMap, sync::Arc};

use tasuki_core::registry::{State as Registry, state::Target};

use super::Invariant;
use crate::{
    fact::{Fact, FactKind, StopCause},
    world::State,
};

#[derive(Default)]
pub struct StopReason {
    /// The last registry that each machine's node has applied.
    shown: BTreeMap<usize, Arc<Registry>>,
}

impl Invariant for StopReason {
    fn name(&self) -> &'static str {
        "no stop without a reason"
    }

    fn rules(&self) -> &'static str {
        "R12, R13"
    }

    fn look(&mut self, fact: &Fact, world: &State) -> Result<(), String> {
        match &fact.what {
            FactKind::Applied(state) => {
                self.shown.insert(fact.machine, state.clone());
            }
            FactKind::Stopped { which: (group, resource), cause: StopCause::Asked(Some(epoch)) } => {
                let Some(state) = self.shown.get(&fact.machine) else { return Ok(()) };
                let Some(entry) = state.group_created_as(group) else { return Ok(()) };
                let ownership = &entry.ownership.value;
                let me = &world.machines[fact.machine].name;
                let still = ownership.epoch == *epoch && ownership.owner.as_ref() == Some(me);
                let failed = entry.report.as_ref().is_some_and(|report| report.value.failed.is_some())
                    || entry.failures.value != Default::default();
                let restart = state.member_restart(state.current_name(group));
                let is_asked = ownership.release.is_some()
                    || entry.target.value != Target::Online
                    || restart.is_some_and(|restart| restart.value.resource == *resource);
                if still && !is_asked && !failed {
                    return Err(format!("{me} stopped {group}/{resource}, and nobody wanted it"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
