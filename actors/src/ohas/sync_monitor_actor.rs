//! Detects a hung sync service or hung group actors (R8).
//!
//! Started by the root supervisor; tracks when each last made progress. If the sync service stalls for a
//! whole lease, this actor notifies the guard. The sync agent does the same, and this actor covers for it
//! while it restarts. If the group actors do not respond for a lease, the lease is no longer renewed: a
//! half-hung node must not keep it. The guard watches this monitor in turn.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    membership::hang::{HangTimeout, LOOKS_A_LEASE, WatchedComponent},
    time::Timestamp,
};

use crate::{context::Context, follow::TaskGuard, ohas::crs::groups::GroupsMsg, supervise::Slot};

#[derive(Debug)]
pub enum MonitorMsg {
    Beat,
    /// The groups' reconciler responds again.
    Moving,
}

pub struct SyncMonitorActor;

pub struct State {
    context: Arc<Context>,
    groups: Slot<GroupsMsg>,
    /// When the groups' reconciler last responded, in nanoseconds. An atomic, so that a response causes no
    /// wake-up.
    last_response: Arc<AtomicU64>,
    /// The configured lease duration.
    lease: Duration,
    hang_timeout: HangTimeout,
    last_beat: Timestamp,
    ticker: TaskGuard,
}

impl Actor for SyncMonitorActor {
    type Msg = MonitorMsg;
    type State = State;
    type Arguments = (Arc<Context>, Slot<GroupsMsg>);

    async fn pre_start(
        &self,
        me: ActorRef<MonitorMsg>,
        (context, groups): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let answered = Arc::new(AtomicU64::new(context.ports.clock.now().0));
        let lease = context.timing().lease;
        let beats = spawn_ticker(&context, lease, me);
        Ok(State {
            last_beat: context.ports.clock.now(),
            context,
            groups,
            last_response: answered,
            lease,
            hang_timeout: HangTimeout::new(lease),
            ticker: beats,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<MonitorMsg>,
        message: MonitorMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let now = state.context.ports.clock.now();
        match message {
            MonitorMsg::Moving => {}
            MonitorMsg::Beat => {
                state.context.ports.guard.alive(WatchedComponent::Monitor);
                // This tick is late or not by the timing under which it was scheduled.
                state.excuse_pause(now);
                state.update_timing(&me, now);
                state.check_sync(now);
                let (context, answered) = (state.context.clone(), state.last_response.clone());
                let answer = move || {
                    answered.store(context.ports.clock.now().0, Ordering::Relaxed);
                    if !context.healthy.load(Ordering::Relaxed) {
                        let _ = me.cast(MonitorMsg::Moving); // it may be restarting
                    }
                };
                // A ping wakes several threads, so send one only every other tick while responses are prompt.
                if state.since_last_response(now) > state.lease / LOOKS_A_LEASE * 3 / 2 {
                    state.groups.cast(GroupsMsg::Ping(Box::new(answer)));
                }
            }
        }
        state.check_groups(now);
        Ok(())
    }
}

fn spawn_ticker(context: &Context, lease: Duration, me: ActorRef<MonitorMsg>) -> TaskGuard {
    TaskGuard::beats(context.born, lease / LOOKS_A_LEASE, me, || MonitorMsg::Beat)
}

impl State {
    /// Applies a change of the configured timing.
    fn update_timing(&mut self, me: &ActorRef<MonitorMsg>, now: Timestamp) {
        let lease = self.context.timing().lease;
        if lease != self.lease {
            self.lease = lease;
            self.hang_timeout.set(lease, now);
            self.ticker = spawn_ticker(&self.context, lease, me.clone());
        }
    }

    /// If this monitor wakes late, the whole machine was paused and nothing has hung. A node that survives the expiry
    /// of its lease must not report that as a hang.
    fn excuse_pause(&mut self, now: Timestamp) {
        let missed = now.since(std::mem::replace(&mut self.last_beat, now));
        if missed > self.lease / 2 && self.context.isolation.borrow().enabled {
            self.last_response.store(now.0, Ordering::Relaxed);
            self.context.sync_moved.store(now.0, Ordering::Relaxed);
        }
    }

    fn check_sync(&self, now: Timestamp) {
        let moved = self.context.sync_moved.load(Ordering::Relaxed);
        let Some(silent) = stall_duration(moved, now, self.hang_timeout.at(now)) else { return };
        let why = format!("made no progress for {} ms", silent.as_millis());
        self.context.ports.guard.hangs(WatchedComponent::Sync, &why);
        // Report only once: the guard acts on it.
        self.context.sync_moved.store(now.0, Ordering::Relaxed);
        let object = format!("server/{}", self.context.me());
        self.context.tell("not-moving", object, format!("{} {why}", WatchedComponent::Sync));
    }

    fn since_last_response(&self, now: Timestamp) -> Duration {
        now.since(Timestamp(self.last_response.load(Ordering::Relaxed)))
    }

    fn check_groups(&self, now: Timestamp) {
        let healthy =
            self.since_last_response(now) <= self.hang_timeout.at(now) + self.lease / LOOKS_A_LEASE / 2;
        if self.context.healthy.swap(healthy, Ordering::Relaxed) && !healthy {
            let object = format!("server/{}", self.context.me());
            self.context.tell(
                "not-moving",
                object,
                "the resource manager is unresponsive: this server stops renewing its lease",
            );
        }
    }
}

/// How long the sync service has stalled, if too long. `moved` is zero before it has started.
fn stall_duration(moved: u64, now: Timestamp, lease: Duration) -> Option<Duration> {
    let silent = now.since(Timestamp(moved));
    (moved > 0 && silent >= lease).then_some(silent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{self, Machine};

    /// A stub of the groups' reconciler that answers pings.
    struct Groups;

    impl Actor for Groups {
        type Msg = GroupsMsg;
        type State = ();
        type Arguments = ();

        async fn pre_start(&self, _: ActorRef<GroupsMsg>, (): ()) -> Result<(), ActorProcessingErr> {
            Ok(())
        }

        async fn handle(
            &self,
            _: ActorRef<GroupsMsg>,
            message: GroupsMsg,
            (): &mut (),
        ) -> Result<(), ActorProcessingErr> {
            if let GroupsMsg::Ping(answer) = message {
                answer();
            }
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn r8_groups_that_do_not_answer_for_a_lease_are_not_healthy_until_they_do() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        let (groups, lease) = (Slot::default(), context.timing().lease);
        groups.set(mock::start(Groups, ()).await);
        mock::start(SyncMonitorActor, (context.clone(), groups.clone())).await;
        let healthy = || context.healthy.load(Ordering::Relaxed);
        tokio::time::sleep(lease * 17 / 8).await;
        assert!(healthy());
        let answers = groups.get();
        groups.clear();
        tokio::time::sleep(lease * 3 / 4).await;
        assert!(healthy(), "for less than a lease that may be");
        tokio::time::sleep(lease / 2).await;
        assert!(!healthy());
        groups.set(answers.expect("it still runs"));
        tokio::time::sleep(lease / 4).await;
        assert!(healthy());
    }

    #[tokio::test(start_paused = true)]
    async fn the_guard_is_notified_once_that_the_synchronisation_service_hangs() {
        let machine = Machine::new();
        let context = mock::node(mock::with_a_group(), &machine);
        let lease = context.timing().lease;
        mock::start(SyncMonitorActor, (context.clone(), Slot::default())).await;
        tokio::time::sleep(lease * 2).await;
        assert!(machine.done().is_empty(), "it has not begun yet");
        context.sync_moved.store(context.ports.clock.now().0, Ordering::Relaxed);
        tokio::time::sleep(lease * 3 / 2).await;
        let calls = machine.done();
        assert!(calls.len() == 1 && calls[0].starts_with("hangs"), "{calls:?}");
    }

    #[test]
    fn the_service_hangs_when_it_has_begun_and_not_moved_for_a_lease() {
        let lease = Duration::from_millis(800);
        let at = |millis: u64| Timestamp(millis * 1_000_000);
        assert_eq!(stall_duration(0, at(5000), lease), None);
        assert_eq!(stall_duration(at(100).0, at(899), lease), None);
        assert_eq!(stall_duration(at(100).0, at(900), lease), Some(lease));
    }
}
