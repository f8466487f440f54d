//! A group in maintenance is left alone: it gets no new owner, and a resource that exits is not started again before
//! the maintenance ends.

use std::{collections::BTreeMap, sync::Arc};

use tasuki_core::{
    ids::{GroupName, Revision},
    registry::{State as Registry, state::GroupState},
};

use super::Invariant;
use crate::{
    fact::{Fact, FactKind, ResourceKey, StopCause},
    world::State,
};

#[derive(Default)]
pub struct Maintenance {
    /// The last registry that each machine's node has applied.
    shown: BTreeMap<usize, Arc<Registry>>,
    /// The resources that exited during a maintenance, by machine, with the revision that began it.
    exited: BTreeMap<(usize, ResourceKey), Revision>,
}

/// The revision that began or extended the maintenance of the group with this original name.
fn begun(registry: &Registry, original: &GroupName) -> Option<Revision> {
    registry.maintenance.get(registry.current_name(original)).map(|item| item.modified)
}

/// Whether the group is online, so that no start from before the maintenance is under way.
fn is_at_rest(registry: &Registry, original: &GroupName) -> bool {
    let is_online = registry.group_created_as(original).is_some_and(|entry| {
        let report = entry.report.as_ref().map(|report| &report.value);
        report.is_some_and(|it| it.epoch == entry.ownership.value.epoch && it.state == GroupState::Online)
    });
    is_online && registry.member_restart(registry.current_name(original)).is_none()
}

impl Invariant for Maintenance {
    fn name(&self) -> &'static str {
        "maintenance leaves a group alone"
    }

    fn rules(&self) -> &'static str {
        "R12"
    }

    fn look(&mut self, fact: &Fact, world: &State) -> Result<(), String> {
        let shown = self.shown.get(&fact.machine);
        match &fact.what {
            FactKind::Applied(now) => {
                let Some(before) = self.shown.insert(fact.machine, now.clone()) else { return Ok(()) };
                for (group, item) in &now.maintenance {
                    let epoch = |state: &Registry| state.groups.get(group).map(|it| it.ownership.value.epoch);
                    let is_same =
                        before.maintenance.get(group).is_some_and(|it| it.modified == item.modified);
                    if is_same && epoch(now) != epoch(&before) {
                        return Err(format!("{group} was assigned during its maintenance"));
                    }
                }
            }
            FactKind::NodeEnds(_) => drop(self.shown.remove(&fact.machine)),
            FactKind::Stopped { which, cause: StopCause::Itself } => {
                let at_rest = shown.filter(|registry| is_at_rest(registry, &which.0));
                if let Some(revision) = at_rest.and_then(|registry| begun(registry, &which.0)) {
                    self.exited.insert((fact.machine, which.clone()), revision);
                }
            }
            FactKind::Started { which, .. } => {
                let exited = self.exited.remove(&(fact.machine, which.clone()));
                if exited.is_some() && exited == shown.and_then(|registry| begun(registry, &which.0)) {
                    let name = &world.machines[fact.machine].name;
                    return Err(format!("{name} started {}/{} during its maintenance", which.0, which.1));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
