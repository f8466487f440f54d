//! Forwards channel updates and timers to an actor's mailbox for the lifetime of the actor.

use std::time::Duration;

use ractor::{ActorRef, Message};
use tokio::{
    sync::{broadcast, watch},
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};

use crate::task;

/// A task that is aborted on drop.
pub struct TaskGuard(JoinHandle<()>);

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl TaskGuard {
    pub fn task(task: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(task::spawn(task))
    }

    /// Sends one message per event, skipping events lost to lag.
    pub fn events<T, M>(
        mut events: broadcast::Receiver<T>,
        actor: ActorRef<M>,
        make: impl Fn(T) -> M + Send + 'static,
    ) -> Self
    where
        T: Clone + Send + 'static,
        M: Message,
    {
        Self::task(async move {
            loop {
                let event = match events.recv().await {
                    Ok(event) => event,
                    Err(broadcast::error::RecvError::Lagged(_)) => continue,
                    Err(broadcast::error::RecvError::Closed) => return,
                };
                if actor.cast(make(event)).is_err() {
                    return;
                }
            }
        })
    }

    /// Sends one message per change of a watched value.
    pub fn changes<T, M>(
        mut watched: watch::Receiver<T>,
        actor: ActorRef<M>,
        make: impl Fn() -> M + Send + 'static,
    ) -> Self
    where
        T: Send + Sync + 'static,
        M: Message,
    {
        watched.mark_unchanged();
        Self(task::spawn(async move {
            while watched.changed().await.is_ok() {
                if actor.cast(make()).is_err() {
                    return;
                }
            }
        }))
    }

    /// Sends one message immediately, then one per interval counted from `origin`. Missed ticks are skipped.
    pub fn beats<M: Message>(
        origin: Instant,
        every: Duration,
        actor: ActorRef<M>,
        make: impl Fn() -> M + Send + 'static,
    ) -> Self {
        Self::task(async move {
            while actor.cast(make()).is_ok() {
                sleep(until_beat(origin, every)).await;
            }
        })
    }
}

/// Time until the next tick counted from `origin`.
pub fn until_beat(origin: Instant, every: Duration) -> Duration {
    let every = every.max(Duration::from_millis(1));
    every - Duration::from_nanos(u64::try_from(origin.elapsed().as_nanos() % every.as_nanos()).unwrap_or(0))
}

/// A resettable one-shot timer that messages an actor. Cancelled on drop.
pub struct Alarm(watch::Sender<Option<Instant>>);

impl Alarm {
    /// Creates a disarmed timer.
    pub fn of<M: Message>(actor: ActorRef<M>, make: impl Fn() -> M + Send + 'static) -> Self {
        let (set, mut at) = watch::channel(None::<Instant>);
        task::spawn(async move {
            loop {
                let next = *at.borrow_and_update();
                let rearmed = match next {
                    None => at.changed().await,
                    Some(next) => tokio::select! {
                        rearmed = at.changed() => rearmed,
                        () = sleep_until(next) => {
                            if actor.cast(make()).is_err() {
                                return;
                            }
                            at.changed().await
                        }
                    },
                };
                if rearmed.is_err() {
                    return;
                }
            }
        });
        Self(set)
    }

    /// How long ago the deadline passed; zero if it has not.
    pub fn overdue(&self) -> Duration {
        self.0.borrow().map_or(Duration::ZERO, |deadline| deadline.elapsed())
    }

    /// Replaces the deadline; `None` disarms the timer.
    pub fn set(&self, left: Option<Duration>) {
        self.0.send_replace(left.and_then(|left| Instant::now().checked_add(left)));
    }
}

#[cfg(test)]
mod tests {
    use ractor::{Actor, ActorProcessingErr};
    use tokio::sync::mpsc;

    use super::*;
    use crate::mock;

    /// Reports when each message arrives.
    struct Listener;

    impl Actor for Listener {
        type Msg = ();
        type State = mpsc::UnboundedSender<Instant>;
        type Arguments = Self::State;

        async fn pre_start(
            &self,
            _: ActorRef<()>,
            tx: Self::State,
        ) -> Result<Self::State, ActorProcessingErr> {
            Ok(tx)
        }

        async fn handle(
            &self,
            _: ActorRef<()>,
            (): (),
            tx: &mut Self::State,
        ) -> Result<(), ActorProcessingErr> {
            Ok(tx.send(Instant::now())?)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn beats_that_begin_later_fall_in_step() {
        let ((tx, mut rx), origin) = (mpsc::unbounded_channel(), Instant::now());
        sleep(Duration::from_millis(130)).await;
        let _beats =
            TaskGuard::beats(origin, Duration::from_millis(50), mock::start(Listener, tx).await, || ());
        for after in [130, 150, 200] {
            assert_eq!(rx.recv().await, Some(origin + Duration::from_millis(after)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_alarm_fires_once_and_only_for_the_latest_time() {
        let (tx, mut rx) = mpsc::unbounded_channel();
        let alarm = Alarm::of(mock::start(Listener, tx).await, || ());
        let second = Duration::from_secs(1);
        let began = Instant::now();
        alarm.set(Some(second));
        sleep(second / 2).await;
        alarm.set(Some(second * 2));
        assert_eq!(rx.recv().await, Some(began + second / 2 + second * 2));
        sleep(second * 9).await;
        alarm.set(Some(second));
        sleep(second / 2).await;
        alarm.set(None);
        sleep(second * 9).await;
        assert!(rx.try_recv().is_err());
    }
}
