//! Publishes the applied registry to the actors.
//!
//! Readers always get the newest state. But a subscriber that wakes up examines every group, and a mass start
//! makes several changes per group, so waking them for each change would cost quadratic time. Wake-ups for
//! such changes are therefore rate-limited, in proportion to the registry's size.

use std::{
    future::pending,
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tasuki_core::registry::{Key, State};
use tasuki_storage::registry::StateMachine;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::context::Context;

/// Wake-ups that may follow each other without delay: enough for the move of a group.
const BURST: u32 = 32;
/// After a burst, wake-ups are a millisecond apart for this many groups and monitors.
const OBJECTS_PER_MILLISECOND: usize = 10;
const MAX_INTERVAL: Duration = Duration::from_millis(500);

/// Publishes each state before its log index, so that a lease never takes effect ahead of the registry (R4).
pub(super) async fn publish_registry(context: Arc<Context>, machine: StateMachine) {
    let (mut states, mut indexes) = (machine.watch(), machine.applied());
    states.mark_changed();
    let mut publisher = Publisher::new(&context.registry);
    loop {
        let applied = *indexes.borrow_and_update();
        if states.has_changed().unwrap_or(false) {
            let state = states.borrow_and_update().clone();
            context.registry_bound.store(machine.applied_index(), Ordering::SeqCst);
            publisher.publish(state);
        }
        context.applied.send_replace(applied);
        // Every new state is followed by an index.
        if publisher.while_waiting(indexes.changed()).await.is_err() {
            return;
        }
    }
}

/// A token bucket for the wake-ups of a channel's subscribers.
struct Publisher<'a> {
    registry: &'a watch::Sender<Arc<State>>,
    /// The time in which the bucket gains one wake-up.
    interval: Duration,
    /// When the bucket is full again.
    full_at: Instant,
    /// When a deferred wake-up is due.
    due: Option<Instant>,
}

impl<'a> Publisher<'a> {
    fn new(registry: &'a watch::Sender<Arc<State>>) -> Self {
        Self { registry, interval: Duration::ZERO, full_at: Instant::now(), due: None }
    }

    fn publish(&mut self, mut state: Arc<State>) {
        let millis = (state.groups.len() + state.monitors.len()) / OBJECTS_PER_MILLISECOND;
        self.interval = Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX)).min(MAX_INTERVAL);
        let now = Instant::now();
        let wait = self.full_at.duration_since(now).saturating_sub(self.interval * BURST).min(self.interval);
        let may_defer = !wait.is_zero() && is_routine(&self.registry.borrow(), &state);
        // The previous state is dropped outside the channel's lock.
        self.registry.send_if_modified(|shown| {
            mem::swap(shown, &mut state);
            false
        });
        if may_defer {
            self.due.get_or_insert(now + wait);
        } else {
            self.wake();
        }
    }

    fn wake(&mut self) {
        let now = Instant::now();
        self.full_at = self.full_at.clamp(now, now + self.interval * BURST) + self.interval;
        self.due = None;
        self.registry.send_modify(|_| {});
    }

    /// Awaits `next`, and delivers a deferred wake-up that falls due meanwhile.
    async fn while_waiting<T>(&mut self, next: impl Future<Output = T>) -> T {
        let deliver = async {
            if let Some(due) = self.due {
                sleep_until(due).await;
                self.wake();
            }
            pending().await
        };
        tokio::select! {
            biased;
            never = deliver => never,
            next = next => next,
        }
    }
}

/// Whether the changes between two states concern only the ownership of groups and the reports on them. Servers,
/// the configuration, volumes and locks never wait.
fn is_routine(before: &State, after: &State) -> bool {
    let is_routine = |key: &Key| {
        matches!(
            key,
            Key::Ownership(_) | Key::Report(_) | Key::Facts(_) | Key::Failures(_) | Key::MonitorReports(_)
        )
    };
    let changes = after.history.iter().rev().take_while(|change| change.revision > before.revision);
    let routine = changes.filter(|change| change.keys.iter().all(is_routine)).count();
    // The history omits the changes of locks.
    after.revision.0.checked_sub(before.revision.0) == u64::try_from(routine).ok()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;
    use tasuki_core::{
        ids::{Epoch, Revision},
        registry::{
            Command,
            state::{ClusterMode, StartEvent},
        },
    };
    use tokio::time::sleep;

    use super::*;
    use crate::{
        follow::TaskGuard,
        mock::{self, Machine},
    };

    const GROUPS: u32 = 500;
    const INTERVAL: Duration = Duration::from_millis(50);

    /// A registry with [`GROUPS`] groups, and the revision that a subscriber saw at each wake-up.
    async fn large() -> (Arc<Context>, watch::Receiver<Vec<Revision>>, TaskGuard) {
        let mut config = mock::with_a_group();
        let web = config.groups[&"web".into()].clone();
        config.groups = (0..GROUPS).map(|n| (format!("g{n}").as_str().into(), web.clone())).collect();
        let context = mock::node(config, &Machine::new());
        mock::found(&context).await;
        mock::up(&context, "kiki").await;
        sleep(INTERVAL * BURST).await;
        let ((seen, wake_ups), mut registry) = (watch::channel(Vec::new()), context.registry.subscribe());
        let subscriber = TaskGuard::task(async move {
            while registry.changed().await.is_ok() {
                let revision = registry.borrow_and_update().revision;
                seen.send_modify(|seen| seen.push(revision));
            }
        });
        (context, wake_ups, subscriber)
    }

    async fn commit(context: &Arc<Context>, command: Command) -> Revision {
        let revision = mock::tell(context, command).await.expect("it is accepted").revision;
        mock::settle().await;
        assert_eq!(context.state().revision, revision, "readers never wait");
        revision
    }

    async fn assign(context: &Arc<Context>, group: u32) -> Revision {
        let (group, server) = (format!("g{group}").as_str().into(), "kiki".into());
        commit(context, Command::Assign { group, server, epoch: Epoch(1), event: StartEvent::Start }).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_mass_start_wakes_subscribers_once_per_interval_and_at_its_end() {
        let (context, wake_ups, _subscriber) = large().await;
        let began = Instant::now();
        for group in 0..GROUPS {
            let revision = assign(&context, group).await;
            if group < BURST {
                assert_eq!(wake_ups.borrow().last(), Some(&revision), "a short burst is not delayed");
            }
        }
        sleep(INTERVAL).await;
        assert_eq!(wake_ups.borrow().last(), Some(&context.state().revision));
        let intervals = began.elapsed().as_millis() / INTERVAL.as_millis();
        let count = wake_ups.borrow().len() as u128;
        assert!(count <= u128::from(BURST) + intervals + 1 && count < u128::from(GROUPS / 4), "{count}");
        assert!(count >= u128::from(BURST) + intervals / 2, "a long burst starves nobody: {count}");
    }

    #[tokio::test(start_paused = true)]
    async fn other_changes_never_wait() {
        let (context, wake_ups, _subscriber) = large().await;
        for group in 0..BURST * 2 {
            assign(&context, group).await;
        }
        for mode in [ClusterMode::Suspended, ClusterMode::Running].repeat(3) {
            let revision = commit(&context, Command::SetMode { mode }).await;
            assert_eq!(wake_ups.borrow().last(), Some(&revision));
        }
    }

    /// The state machine reuses a state only if nobody holds it, and clones every group otherwise.
    #[tokio::test(start_paused = true)]
    async fn a_proposal_in_flight_holds_no_state() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::found(&context).await;
        let holders = || Arc::strong_count(&context.state());
        let before = holders();
        let mut proposal = pin!(mock::tell(&context, Command::SetMode { mode: ClusterMode::Suspended }));
        assert!(proposal.as_mut().now_or_never().is_none());
        assert_eq!(holders(), before);
        proposal.await.expect("it is accepted");
    }

    #[test]
    fn a_change_that_the_history_omits_never_waits() {
        let before = State::default();
        assert!(is_routine(&before, &before));
        assert!(!is_routine(&before, &State { revision: Revision(1), ..State::default() }));
    }
}
