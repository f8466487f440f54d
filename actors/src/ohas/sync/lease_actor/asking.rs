//! Schedules this server's lease requests and heartbeats, following the core's [`exchange`].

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
    pub(super) fn ask_and_beat(&mut self, me: &ActorRef<LeaseMsg>) {
        let (leader, voters) = {
            let status = self.context.raft_status.borrow();
            (status.leader.clone(), status.voters.len())
        };
        self.sparing = lease_heartbeat::counts(&self.timing, voters, self.context.state().level());
        let now = self.context.ports.clock.now();
        let wait = match self.holder.end().filter(|_| self.sparing && self.grantor.term().is_none()) {
            Some(end) => lease_heartbeat::until_next_beat(end, &self.timing, now),
            None => until_beat(self.context.born, self.timing.beat),
        };
        self.beat_in(wait, now);
        let last = leader.as_ref().and_then(|leader| self.links.exchange(leader));
        let stands = last.is_some_and(|last| last.stands(&self.timing, now));
        if !(stands && self.holder.is_fresh(&self.timing, now)) {
            self.ask(me);
        }
        self.links.wake_stalled(&self.timing, now);
        self.links.beat_all(self.ask.take());
        self.links.follow(leader.as_ref());
    }

    pub(super) fn ask(&mut self, me: &ActorRef<LeaseMsg>) {
        let healthy = self.context.healthy.load(Ordering::Relaxed);
        let patience = self.timing.path_late.max(lease_heartbeat::overdue(&self.timing));
        self.hold(me, HolderEvent::Beat { healthy, patience });
    }

    fn beat_in(&mut self, wait: Duration, now: Timestamp) {
        self.next_beat.set(Some(wait));
        self.spare_beat = Some(now + wait).filter(|_| self.sparing);
    }

    /// After a renewal, skips the tick between two rounds if it would have nothing to do.
    pub(super) fn sleep_through_a_beat(&mut self) {
        let has_round = self.grantor.term().is_some() && !self.beats.is_multiple_of(BEATS_A_ROUND.into());
        let now = self.context.ports.clock.now();
        let is_idle = |at: &mut Timestamp| {
            now < *at && !has_round && self.holder.is_fresh(&self.timing, *at) && self.links.all_rest()
        };
        if let Some(at) = self.spare_beat.take_if(is_idle) {
            self.next_beat.set(Some(at.since(now) + self.timing.beat));
            self.beats += 1;
            self.links.leave_out_a_beat();
        }
    }

    /// Records a grant on this path as a heartbeat.
    pub(super) fn exchanged(&self, path: PathKey) {
        if self.sparing {
            self.links.exchanged(path, &self.timing, self.context.ports.clock.now());
        }
    }
}
