//! The starts that wait for a slot, and the failbacks that wait for their time.

use std::{collections::BTreeSet, mem, time::Duration};

use super::{Simulation, StepKind, millis};
use crate::{
    internal::min_replicas,
    placement::{
        plan::{Decision, Input},
        wait::Wait,
    },
    wording::{Worded, sentence},
};

impl Simulation<'_> {
    pub(super) fn plan_round(&mut self) -> Vec<Decision> {
        // Skip the cold-start wait for home servers: a forecast is about a running cluster.
        let input = Input { state: &self.state, fit: &self.lease_renewed, since_start: Duration::MAX };
        let (now, wall) = (self.clock_now(), self.wall());
        // A forecast ends before a delayed failback, and only announces it.
        self.timers.restart_failback_delays();
        let plan = self.timers.plan(&input, &BTreeSet::new(), now, wall);
        self.waits = plan.waits;
        plan.decisions
    }

    /// Advances the clock if a group waits for a slot, and one may time out before the next event.
    pub(super) fn advance_to_slot_timeout(&mut self) -> bool {
        let now = self.clock_now();
        let timeout = self.timers.next_slot_timeout(now).filter(|_| self.waits.iter().any(Wait::is_for_slot));
        let Some(due) = timeout.map(|timeout| self.now + millis(timeout.since(now))) else { return false };
        let is_next = self.event_queue.first_key_value().is_none_or(|((event, _), _)| due < *event);
        if is_next {
            self.now = due;
        }
        is_next
    }

    /// Adds one step for each group that has begun to wait.
    pub(super) fn record_slot_waits(&mut self) {
        let new =
            self.waits.iter().filter(|wait| wait.is_for_slot() && self.queued.insert(wait.group.clone()));
        for wait in new.cloned().collect::<Vec<_>>() {
            self.record_wait(&wait);
        }
    }

    pub(super) fn record_postponed_failbacks(&mut self) {
        for wait in mem::take(&mut self.waits).iter().filter(|wait| !wait.is_for_slot()) {
            self.record_wait(wait);
        }
    }

    /// A group with `min_replicas` also depends on servers that do not run it.
    pub(super) fn record_missing_replicas(&mut self) {
        let owned = self.state.groups.iter().filter(|(_, entry)| entry.ownership.value.owner.is_some());
        let waiting = owned.filter(|(group, _)| min_replicas::stays_down(&self.state, group, &self.silent));
        for group in waiting.map(|(group, _)| group.clone()).collect::<Vec<_>>() {
            self.update_outage(&group);
            let what = sentence!(
                self.wording,
                "{group} cannot serve: it has fewer replicas than min_replicas",
                group
            );
            self.record_step(StepKind::Asked { what }, None);
        }
    }

    /// [`StepKind`] cannot gain a variant, and `Asked` is the one that carries a sentence.
    fn record_wait(&mut self, wait: &Wait) {
        self.record_step(StepKind::Asked { what: wait.worded(self.wording) }, None);
    }
}
