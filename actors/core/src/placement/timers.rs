//! The leader's timers for failback delays and start slots.
//!
//! They run on the leader's boot clock. The registry's timestamps come from the wall clocks of several servers, and that of
//! a server which has just booted is the most likely to be wrong. A new leader starts the timers again, which can only
//! make a wait longer.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    decision::Plan,
    failback_timing::DelayedFailback,
    plan::{Input, plan},
    start_limit::{self, SLOT_TIMEOUT, SlotUse},
    wait::Wait,
};
use crate::{
    ids::{Epoch, GroupName, Revision, ServerName},
    internal::{
        added_keys::{AddedKeys as _, GroupKeys},
        added_state::Entry,
    },
    registry::{Item, Level, State, state::attributes::AgentAttribute},
    time::{Timestamp, WallTime},
};

/// Exists only in the journal's copy of the registry, from which a round is replayed.
const RECORDED: Entry<Elapsed> = Entry::new("@placement-timers", Level::POLICIES);

/// All that a round knows about time. By default no timer has run out, and every window is closed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Elapsed {
    pub(super) wall: Option<WallTime>,
    /// The groups whose slots have timed out.
    pub(super) slots: BTreeSet<GroupName>,
    pub(super) failback_delays: BTreeSet<DelayedFailback>,
}

impl Elapsed {
    /// Adds these values to the state of a [`RecordedInput`](super::record::RecordedInput).
    pub fn record_in(&self, state: &mut State) {
        let value = AgentAttribute { cluster: Some(RECORDED.encode(self)), ..AgentAttribute::default() };
        let item = Item { value, created: Revision(0), modified: Revision(0), at: WallTime(0) };
        state.notes.insert(RECORDED.name().to_owned(), item);
    }

    pub(super) fn recorded_in(state: &State) -> Self {
        RECORDED.get(state, None).unwrap_or_default()
    }
}

/// When each timer began.
#[derive(Debug, Default)]
pub struct Timers {
    /// Kept for the whole epoch, so that a group which restarts again and again gets no further time.
    slots: BTreeMap<(GroupName, SlotUse), (Epoch, Timestamp)>,
    failbacks: BTreeMap<DelayedFailback, Timestamp>,
}

impl Timers {
    /// Runs one round of placement. `wall` matters only to failback windows.
    pub fn plan(
        &mut self,
        input: &Input<'_>,
        damped: &BTreeSet<ServerName>,
        now: Timestamp,
        wall: WallTime,
    ) -> Plan {
        let state = input.state;
        // This server did not watch the cluster between two terms as leader.
        self.failbacks.retain(|_, began| now.since(*began) <= input.since_start);
        let ended = self.failbacks.iter().filter(|(failback, began)| {
            now.since(**began)
                >= GroupKeys::in_registry(&state.types, failback.group().as_str()).failback_delay
        });
        let failback_delays = ended.map(|(failback, _)| failback.clone()).collect();
        let plan = plan(
            input,
            damped,
            Elapsed { wall: Some(wall), slots: self.time_slots(state, now), failback_delays },
        );
        // A few late heartbeats would otherwise restart a delay of hours. A lost lease changes the presence.
        let is_only_late = |failback: &DelayedFailback| {
            !input.fit.contains(&failback.to)
                && *failback == DelayedFailback::of(state, failback.group(), &failback.to)
        };
        self.failbacks
            .retain(|failback, _| plan.delayed_failbacks.contains(failback) || is_only_late(failback));
        for failback in &plan.delayed_failbacks {
            self.failbacks.entry(failback.clone()).or_insert(now);
        }
        plan
    }

    /// Starts the timers of new slots, and returns the groups whose slots have timed out.
    fn time_slots(&mut self, state: &State, now: Timestamp) -> BTreeSet<GroupName> {
        if start_limit::limit(state).is_none() {
            self.slots.clear();
            return BTreeSet::new();
        }
        self.slots.retain(|(group, _), (epoch, _)| {
            state.groups.get(group).is_some_and(|entry| entry.ownership.value.epoch == *epoch)
        });
        let mut timed_out = BTreeSet::new();
        for (group, entry) in &state.groups {
            let Some((_, used_for)) = start_limit::slot_of(state, group, entry) else { continue };
            let (_, began) =
                self.slots.entry((group.clone(), used_for)).or_insert((entry.ownership.value.epoch, now));
            if now.since(*began) >= SLOT_TIMEOUT {
                timed_out.insert(group.clone());
            }
        }
        timed_out
    }

    /// The next time after `now` at which a slot may time out.
    pub(super) fn next_slot_timeout(&self, now: Timestamp) -> Option<Timestamp> {
        self.slots.values().map(|(_, began)| *began + SLOT_TIMEOUT).filter(|end| *end > now).min()
    }

    /// Starts every failback delay again.
    pub(super) fn restart_failback_delays(&mut self) {
        self.failbacks.clear();
    }
}

/// What a group waits for, judged by the registry alone. Only the leader knows how much of a delay has passed.
#[must_use]
pub fn waits_of(input: &Input<'_>, group: &GroupName, wall: WallTime) -> Vec<Wait> {
    let state = input.state;
    if start_limit::limit(state).is_none()
        && GroupKeys::in_registry(&state.types, group.as_str()) == GroupKeys::default()
    {
        return Vec::new();
    }
    let mut waits = plan(input, &BTreeSet::new(), Elapsed { wall: Some(wall), ..Elapsed::default() }).waits;
    waits.retain(|wait| wait.group == *group);
    waits
}
