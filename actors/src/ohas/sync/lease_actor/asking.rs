//! Schedules this server's lease requests and heartbeats, following the core's [`lease_heartbeat`].

use std::{sync::atomic::Ordering, time::Duration};

use ractor::ActorRef;
use tasuki_core::{
    membership::{
        lease::{BEATS_A_ROUND, HolderEvent},
        lease_heartbeat,
    },
    time::Timestamp,
};

use super::{LeaseMsg, State};
use crate::{follow::until_beat, ohas::sync::links::PathKey};

impl State {
    /// Requests the lease if needed, and ticks all paths.
    pub(super) fn request_lease_and_tick(&mut self, me: &ActorRef<LeaseMsg>) {
        let (leader, voters) = (self.context.lease_grantor(), self.context.raft_status.borrow().voters.len());
        self.grants_as_heartbeats =
            lease_heartbeat::counts(&self.timing, voters, self.context.state().level());
        let now = self.context.ports.clock.now();
        let wait =
            match self.holder.end().filter(|_| self.grants_as_heartbeats && self.grantor.term().is_none()) {
                Some(end) => lease_heartbeat::until_next_beat(end, &self.timing, now),
                None => until_beat(self.context.born, self.timing.beat),
            };
        self.schedule_tick(wait, now);
        let last = leader.as_ref().and_then(|leader| self.links.last_grant(leader));
        let is_current = last.is_some_and(|last| last.stands(&self.timing, now));
        if !(is_current && self.holder.is_fresh(&self.timing, now)) {
            self.request_lease(me);
        }
        self.links.wake_stalled(&self.timing, now);
        self.links.beat_all(self.pending_request.take());
        self.links.set_leader(leader.as_ref());
    }

    pub(super) fn request_lease(&mut self, me: &ActorRef<LeaseMsg>) {
        let healthy = self.context.healthy.load(Ordering::Relaxed);
        let patience = self.timing.path_late.max(lease_heartbeat::overdue(&self.timing));
        self.drive_holder(me, HolderEvent::Beat { healthy, patience });
    }

    fn schedule_tick(&mut self, wait: Duration, now: Timestamp) {
        self.next_tick.set(Some(wait));
        self.skippable_tick = self.grants_as_heartbeats.then_some(now + wait);
    }

    /// After a renewal, skips the tick between two rounds if it would have nothing to do.
    pub(super) fn skip_idle_tick(&mut self) {
        let has_round = self.grantor.term().is_some() && !self.ticks.is_multiple_of(BEATS_A_ROUND.into());
        let now = self.context.ports.clock.now();
        let is_idle = |at: &mut Timestamp| {
            now < *at && !has_round && self.holder.is_fresh(&self.timing, *at) && self.links.all_idle()
        };
        if let Some(at) = self.skippable_tick.take_if(is_idle) {
            self.next_tick.set(Some(at.since(now) + self.timing.beat));
            self.ticks += 1;
            self.links.skip_tick();
        }
    }

    /// Records a grant on this path as a heartbeat.
    pub(super) fn record_grant(&self, path: PathKey) {
        if self.grants_as_heartbeats {
            self.links.record_grant(path, &self.timing, self.context.ports.clock.now());
        }
    }
}
