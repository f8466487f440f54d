//! `failback_delay` and `failback_window`: when a failback that is otherwise due may begin.
//!
//! They hold up nothing else. A failover, a drain and an operator's move do not pass through here.

use serde::{Deserialize, Serialize};

use super::{
    board::Board,
    snapshot::{ServerId, UnitId},
    wait::WaitReason,
};
use crate::{
    ids::{Epoch, GroupName, Revision, ServerName},
    registry::{Key, State},
};

/// A failback whose delay is running. It is another one after the group has moved, or the server has been away.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct DelayedFailback {
    group: GroupName,
    epoch: Epoch,
    pub(super) to: ServerName,
    /// The revision of that server's presence.
    presence: Revision,
}

impl DelayedFailback {
    pub(super) fn of(state: &State, group: &GroupName, to: &ServerName) -> Self {
        let epoch = state.groups.get(group).map(|entry| entry.ownership.value.epoch).unwrap_or_default();
        let presence = state.revision_of(&Key::Presence(to.clone()));
        Self { group: group.clone(), epoch, to: to.clone(), presence }
    }

    pub(super) fn group(&self) -> &GroupName {
        &self.group
    }
}

impl Board<'_> {
    /// Whether a unit may fail back now to a server that is ready for it. Records what it waits for otherwise.
    pub(super) fn admit_failback(&mut self, unit: UnitId, to: ServerId) -> bool {
        let keys = self.group_keys(unit);
        let mut reasons = Vec::new();
        if !keys.failback_delay.is_zero() {
            let (group, server) = (self.snapshot.units[unit].name, self.snapshot.servers[to].name);
            let failback = DelayedFailback::of(self.snapshot.state, group, server);
            if !self.elapsed.failback_delays.contains(&failback) {
                reasons.push(WaitReason::FailbackDelay { delay: keys.failback_delay });
            }
            self.delayed_failbacks.insert(failback);
        }
        let now = self.elapsed.wall;
        if let Some(window) =
            keys.failback_window.filter(|window| !now.is_some_and(|now| window.contains(now)))
        {
            reasons.push(WaitReason::FailbackWindow { window, opens: now.map(|now| window.next_start(now)) });
        }
        let is_admitted = reasons.is_empty();
        for reason in reasons {
            self.record_wait(unit, to, reason);
        }
        is_admitted
    }
}
