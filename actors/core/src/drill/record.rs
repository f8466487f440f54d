//! The registry's record of the drill in progress. There is at most one.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Epoch, GroupName, ResourceName, Revision, ServerName},
    registry::{
        Author, Key, Refusal, State,
        state::{Failures, ResourceState},
    },
    time::WallTime,
};

/// The fault that a drill injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillFault {
    /// A planned move.
    Move,
    /// The group's processes are killed.
    Service,
    /// The owner self-fences, and its next node waits before it starts.
    Kill,
    /// The owner's node drops all traffic from and to the other members.
    Cut,
}

impl DrillFault {
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Service => "service",
            Self::Kill => "kill",
            Self::Cut => "cut",
        }
    }

    /// Whether the other members lose the owner.
    #[must_use]
    pub fn loses_server(self) -> bool {
        matches!(self, Self::Kill | Self::Cut)
    }
}

impl fmt::Display for DrillFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

impl FromStr for DrillFault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found =
            [Self::Move, Self::Kill, Self::Cut, Self::Service].into_iter().find(|one| one.word() == text);
        found.ok_or_else(|| format!("{text:?} is not a fault; use move, kill, cut or service"))
    }
}

/// A drill that has begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    /// The revision that began it.
    pub id: Revision,
    pub by: Author,
    pub group: GroupName,
    pub fault: DrillFault,
    /// The group's owner at the beginning.
    pub server: ServerName,
    /// How long the owner keeps the fault in effect, in milliseconds.
    pub lasts_ms: u64,
    /// When the record expires, in case its command has died.
    pub until: WallTime,
    /// The group and all others that the plan names.
    pub groups: BTreeMap<GroupName, DrillBaseline>,
    /// The revision that allowed the fault. There is only one, so a restarted node does not repeat it.
    pub injected: Option<Revision>,
    /// The resources whose processes a `service` fault kills, and since when each was online.
    pub killed: BTreeMap<ResourceName, WallTime>,
    pub aborted: bool,
}

/// A group before the drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillBaseline {
    pub server: ServerName,
    pub epoch: Epoch,
    pub failures: Failures,
}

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
