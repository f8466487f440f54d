//! The outage of a group in a forecast, divided into stop, wait and start.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{GroupName, ResourceName, ServerName},
    internal::min_replicas,
    registry::{
        State,
        state::{GroupEntry, GroupState},
    },
};

/// One group's interruption.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interruption {
    pub group: GroupName,
    /// Its server before; `None` if it was not running.
    pub from: Option<ServerName>,
    /// Its server at the end; `None` if it is not running.
    pub to: Option<ServerName>,
    pub stop_ms: u64,
    /// The time without an owner: the takeover wait, or waiting for dependencies.
    pub wait_ms: u64,
    pub start_ms: u64,
    /// Resources whose start or stop time was never measured, and is missing from the total.
    pub unknown: BTreeSet<ResourceName>,
}

impl Interruption {
    /// The known duration of the outage; `None` if the group stays down.
    #[must_use]
    pub fn total_ms(&self) -> Option<u64> {
        self.to.as_ref().map(|_| self.stop_ms + self.wait_ms + self.start_ms)
    }

    /// Whether the group was running before, so that clients notice.
    #[must_use]
    pub fn interrupts(&self) -> bool {
        self.from.is_some()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Up,
    Stopping,
    Waiting,
    Starting,
}

/// A group's phase, given that the servers in `silent` are lost.
pub(super) fn phase(group: &GroupName, state: &State, silent: &BTreeSet<ServerName>) -> Option<Phase> {
    let entry = state.groups.get(group)?;
    let ownership = &entry.ownership.value;
    let Some(owner) = ownership.owner.as_ref().filter(|owner| !silent.contains(*owner)) else {
        return Some(Phase::Waiting);
    };
    let missing = state.lacking.get(group).filter(|missing| missing.value.epoch == ownership.epoch);
    if missing.is_some() || min_replicas::stays_down(state, group, silent) {
        // Its resources may all be running, but clients cannot reach them, or its writes are blocked.
        return Some(if ownership.release.is_some() { Phase::Stopping } else { Phase::Waiting });
    }
    let report = entry.report.as_ref().map(|report| &report.value);
    let current = report.filter(|report| report.epoch == ownership.epoch && report.server == *owner);
    Some(match current.map(|report| report.state) {
        Some(GroupState::Online) => Phase::Up,
        _ if ownership.release.is_some() => Phase::Stopping,
        _ => Phase::Starting,
    })
}

/// Accumulates the time that one group spends in each phase.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    from: Option<ServerName>,
    phase: Phase,
    since: u64,
    stop: u64,
    wait: u64,
    start: u64,
    unknown: BTreeSet<ResourceName>,
    changed: bool,
}

impl Outage {
    pub(super) fn new(group: &GroupName, state: &State, silent: &BTreeSet<ServerName>) -> Option<Self> {
        let phase = phase(group, state, silent)?;
        let owner = state.groups.get(group)?.ownership.value.owner.clone();
        let (from, unknown) = (owner.filter(|_| phase == Phase::Up), BTreeSet::new());
        Some(Self { from, phase, since: 0, stop: 0, wait: 0, start: 0, unknown, changed: false })
    }

    pub(super) fn enter(&mut self, phase: Phase, now: u64) {
        if phase == self.phase {
            return;
        }
        let took = now - self.since;
        match self.phase {
            Phase::Up => {}
            Phase::Stopping => self.stop += took,
            Phase::Waiting => self.wait += took,
            Phase::Starting => self.start += took,
        }
        (self.phase, self.since, self.changed) = (phase, now, true);
    }

    pub(super) fn mark_unmeasured(&mut self, resource: &ResourceName) {
        self.unknown.insert(resource.clone());
    }

    pub(super) fn is_down(&self) -> bool {
        self.phase != Phase::Up
    }

    /// The outcome, if anything happened to the group.
    pub(super) fn close(self, group: &GroupName, entry: Option<&GroupEntry>) -> Option<Interruption> {
        let up = self.phase == Phase::Up;
        let to = entry.and_then(|entry| entry.ownership.value.owner.clone()).filter(|_| up);
        self.changed.then(|| Interruption {
            group: group.clone(),
            from: self.from,
            to,
            stop_ms: self.stop,
            wait_ms: self.wait,
            start_ms: self.start,
            unknown: self.unknown,
        })
    }
}
