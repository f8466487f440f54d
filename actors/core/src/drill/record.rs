//! The registry's record of the drill in progress. There is at most one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use crate::registry::state::drill::{Drill, DrillBaseline, DrillFault};
use crate::{
    ids::{Epoch, GroupName, ResourceName, Revision, ServerName},
    registry::{Author, Key, Refusal, State, state::ResourceState},
    time::WallTime,
};

/// A change to the record. Needs level 15.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillStep {
    /// For a `move`, the same entry requests the move.
    Begin {
        fault: DrillFault,
        server: ServerName,
        epoch: Epoch,
        groups: BTreeSet<GroupName>,
        lasts_ms: u64,
        until: WallTime,
    },
    /// The owner injects the fault only after this is accepted.
    Inject { id: Revision, killed: Vec<ResourceName> },
    /// Prevents the fault, or has the owner undo what it can.
    Abort { id: Revision },
    /// Removes the record. With `restore`, the groups get their earlier fail counts back.
    End { id: Revision, restore: bool },
}

impl DrillStep {
    /// The record after this step.
    ///
    /// # Errors
    /// If another drill is in progress, this one is over, or the group has changed its owner.
    pub fn applied_to(
        &self,
        state: &State,
        group: &GroupName,
        by: &Author,
        at: WallTime,
    ) -> Result<Option<Drill>, Refusal> {
        let revision = state.revision.next();
        let over = |id: &Revision| Refusal::MovedOn {
            key: Key::Failures(group.clone()),
            then: *id,
            now: state.revision,
        };
        let current = |id: &Revision| {
            state
                .drill
                .clone()
                .filter(|drill| drill.id == *id && drill.group == *group)
                .ok_or_else(|| over(id))
        };
        match self {
            Self::Begin { fault, server, epoch, groups, lasts_ms, until } => {
                if let Some(other) = state.drill_at(at) {
                    return Err(Refusal::Busy(other.group.clone()));
                }
                check_owner(state, group, server, *epoch)?;
                let baseline = |name: &GroupName| {
                    let entry = state.groups.get(name)?;
                    let (server, epoch) = (entry.ownership.value.owner.clone()?, entry.ownership.value.epoch);
                    Some((
                        name.clone(),
                        DrillBaseline { server, epoch, failures: entry.failures.value.clone() },
                    ))
                };
                Ok(Some(Drill {
                    id: revision,
                    by: by.clone(),
                    group: group.clone(),
                    fault: *fault,
                    server: server.clone(),
                    lasts_ms: *lasts_ms,
                    until: *until,
                    groups: groups.iter().chain([group]).filter_map(baseline).collect(),
                    injected: (*fault == DrillFault::Move).then_some(revision),
                    killed: BTreeMap::new(),
                    aborted: false,
                }))
            }
            Self::Inject { id, killed } => {
                let drill = current(id)?;
                let before = drill.groups.get(group).filter(|_| drill.awaits_injection(at));
                check_owner(state, group, &drill.server, before.ok_or_else(|| over(id))?.epoch)?;
                let since = |name: &ResourceName| Some((name.clone(), online_since(state, group, name)?));
                let killed = killed.iter().filter_map(since).collect();
                Ok(Some(Drill { injected: Some(revision), killed, ..drill }))
            }
            Self::Abort { id } => Ok(Some(Drill { aborted: true, ..current(id)? })),
            Self::End { id, .. } => current(id).map(|_| None),
        }
    }
}

fn check_owner(state: &State, group: &GroupName, server: &ServerName, epoch: Epoch) -> Result<(), Refusal> {
    let entry = state.groups.get(group).ok_or_else(|| Refusal::NoSuchGroup(group.clone()))?;
    let ownership = &entry.ownership.value;
    if ownership.owner.as_ref() != Some(server) || ownership.epoch != epoch {
        return Err(Refusal::NotOwner { group: group.clone(), server: server.clone() });
    }
    if ownership.release.is_some() { Err(Refusal::Busy(group.clone())) } else { Ok(()) }
}

/// A quick restart may show only in this time, because an owner combines its reports.
fn online_since(state: &State, group: &GroupName, resource: &ResourceName) -> Option<WallTime> {
    let report = state.groups.get(group)?.report.as_ref()?.value.resources.get(resource)?;
    matches!(report.state, ResourceState::Online | ResourceState::Intermediate).then_some(report.since)
}

impl Drill {
    #[must_use]
    pub fn awaits_injection(&self, now: WallTime) -> bool {
        self.injected.is_none() && !self.aborted && now < self.until
    }

    /// The killed resources that have not come online again.
    #[must_use]
    pub fn not_restarted(&self, state: &State) -> Vec<ResourceName> {
        let is_old = |name, then| online_since(state, &self.group, name).is_none_or(|since| since == then);
        self.killed
            .iter()
            .filter(|(name, then)| is_old(*name, **then))
            .map(|(name, _)| name.clone())
            .collect()
    }
}

impl State {
    /// The drill in progress.
    #[must_use]
    pub fn drill_at(&self, now: WallTime) -> Option<&Drill> {
        self.drill.as_ref().filter(|drill| now < drill.until)
    }

    /// Whether a drill explains the loss of this server, or with `group`, that group's failure on it.
    #[must_use]
    pub fn is_drilled(&self, server: &ServerName, group: Option<&GroupName>, now: WallTime) -> bool {
        let drill = self.drill_at(now).filter(|drill| drill.injected.is_some() && drill.server == *server);
        drill.is_some_and(|drill| match group {
            None => drill.fault.loses_server(),
            Some(group) => drill.fault == DrillFault::Service && drill.group == *group,
        })
    }
}
