//! The second pair of eyes: whether the synchronisation service, and the parts that act on the
//! registry, still move (R8, O9).
//!
//! Started by the root; owns the time of the last answers. A synchronisation service that does not
//! move for a whole lease hangs: the guard is told, as the synchronisation agent tells it, whose gap
//! this monitor covers while that one is started again. Group actors that do not answer for a lease
//! cost this server its lease: a half-hung node must not keep it. The guard watches this monitor too.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    membership::hang::{LOOKS_A_LEASE, Patience, Watched},
    time::Timestamp,
};

use crate::{context::Context, follow::Follow, ohas::crs::groups::GroupsMsg, supervise::Slot};

/// What the monitor is told.
#[derive(Debug)]
pub enum MonitorMsg {
    /// Time to ask.
    Beat,
    /// The groups' supervisor answers again.
    Moving,
}

/// The actor.
pub struct SyncMonitorActor;

/// Its state.
pub struct State {
    context: Arc<Context>,
    groups: Slot<GroupsMsg>,
    /// When the groups' supervisor has answered last, in nanoseconds: that is worth waking nobody.
    answered: Arc<AtomicU64>,
    /// A lease, by the times that are configured.
    lease: Duration,
    patience: Patience,
    beats: Follow,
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
        let beats = beats(&context, lease, me);
        Ok(State { context, groups, answered, lease, patience: Patience::new(lease), beats })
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
                state.context.ports.guard.alive(Watched::Monitor);
                state.keep_time(&me, now);
                state.watch_sync(now);
                let (context, answered) = (state.context.clone(), state.answered.clone());
                let answer = move || {
                    answered.store(context.ports.clock.now().0, Ordering::Relaxed);
                    if !context.healthy.load(Ordering::Relaxed) {
                        let _ = me.cast(MonitorMsg::Moving); // it may be restarting
                    }
                };
                // At every other look, while they answer at once: it wakes several threads.
                if state.silence(now) > state.lease / LOOKS_A_LEASE * 3 / 2 {
                    state.groups.cast(GroupsMsg::Ping(Box::new(answer)));
                }
            }
        }
        state.watch_groups(now);
        Ok(())
    }
}

fn beats(context: &Context, lease: Duration, me: ActorRef<MonitorMsg>) -> Follow {
    Follow::beats(context.born, lease / LOOKS_A_LEASE, me, || MonitorMsg::Beat)
}

impl State {
    /// Follows a change of the configured times.
    fn keep_time(&mut self, me: &ActorRef<MonitorMsg>, now: Timestamp) {
        let lease = self.context.timing().lease;
        if lease != self.lease {
            self.lease = lease;
            self.patience.set(lease, now);
            self.beats = beats(&self.context, lease, me.clone());
        }
    }

    fn watch_sync(&self, now: Timestamp) {
        let moved = self.context.sync_moved.load(Ordering::Relaxed);
        let Some(silent) = hang(moved, now, self.patience.at(now)) else { return };
        let why = format!("did not move for {} ms", silent.as_millis());
        self.context.ports.guard.hangs(Watched::Sync, &why);
        // Once: whoever is told acts.
        self.context.sync_moved.store(now.0, Ordering::Relaxed);
        let object = format!("server/{}", self.context.me());
        self.context.tell("not-moving", object, format!("{} {why}", Watched::Sync));
    }

    fn silence(&self, now: Timestamp) -> Duration {
        now.since(Timestamp(self.answered.load(Ordering::Relaxed)))
    }

    fn watch_groups(&self, now: Timestamp) {
        let healthy = self.silence(now) <= self.patience.at(now) + self.lease / LOOKS_A_LEASE / 2;
        if self.context.healthy.swap(healthy, Ordering::Relaxed) && !healthy {
            let object = format!("server/{}", self.context.me());
            self.context.tell(
                "not-moving",
                object,
                "the group actors do not answer: the lease is not renewed",
            );
        }
    }
}

/// For how long the synchronisation service has not moved, if that is too long. Zero: it has not
/// begun.
fn hang(moved: u64, now: Timestamp, lease: Duration) -> Option<Duration> {
    let silent = now.since(Timestamp(moved));
    (moved > 0 && silent >= lease).then_some(silent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{self, Machine};

    /// Stands for the groups' keeper, and answers.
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
    async fn o9_the_guard_is_told_once_that_the_synchronisation_service_hangs() {
        let machine = Machine::new();
        let context = mock::node(mock::with_a_group(), &machine);
        let lease = context.timing().lease;
        mock::start(SyncMonitorActor, (context.clone(), Slot::default())).await;
        tokio::time::sleep(lease * 2).await;
        assert!(machine.done().is_empty(), "it has not begun yet");
        context.sync_moved.store(context.ports.clock.now().0, Ordering::Relaxed);
        tokio::time::sleep(lease * 3 / 2).await;
        let told = machine.done();
        assert!(told.len() == 1 && told[0].starts_with("hangs"), "{told:?}");
    }

    #[test]
    fn o9_the_service_hangs_when_it_has_begun_and_not_moved_for_a_lease() {
        let lease = Duration::from_millis(800);
        let at = |millis: u64| Timestamp(millis * 1_000_000);
        assert_eq!(hang(0, at(5000), lease), None);
        assert_eq!(hang(at(100).0, at(899), lease), None);
        assert_eq!(hang(at(100).0, at(900), lease), Some(lease));
    }
}
