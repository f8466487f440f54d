//! Timeouts for health checks. Time in which this process was not scheduled, or its machine was paused, does
//! not count against the target.

use std::{
    cell::RefCell,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// Time is counted in steps of this length. A delayed step counts for at most twice as much.
const STEP: Duration = Duration::from_millis(100);

thread_local! {
    /// One shared tick per thread. A timer per waiter would wake the thread for each, even for those that
    /// finished long before.
    static STEPS: RefCell<Weak<watch::Sender<()>>> = const { RefCell::new(Weak::new()) };
}

/// The result of `work`, or `None` after `limit`. Only time in which this process could run counts.
pub async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    let mut spent = Duration::ZERO;
    loop {
        let began = Instant::now();
        tokio::select! {
            biased;
            done = &mut work => return Some(done),
            () = next_tick(limit.saturating_sub(spent)) => {}
        }
        if spent >= limit {
            return None;
        }
        spent += began.elapsed().min(STEP * 2);
    }
}

/// Waits for the next tick, or for `left` if that is at most a step.
async fn next_tick(left: Duration) {
    if left <= STEP {
        return sleep(left).await;
    }
    let _either_way_it_is_over = subscribe_ticks().changed().await;
}

fn subscribe_ticks() -> watch::Receiver<()> {
    STEPS.with_borrow_mut(|steps| {
        if let Some(steps) = steps.upgrade() {
            return steps.subscribe();
        }
        let (tx, rx) = watch::channel(());
        let tx = Arc::new(tx);
        *steps = Arc::downgrade(&tx);
        tokio::spawn(async move {
            while !tx.is_closed() {
                sleep(STEP).await;
                tx.send_replace(());
            }
        });
        rx
    })
}

#[cfg(test)]
mod tests {
    use tokio::{sync::oneshot, time::advance};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(2);

    #[tokio::test(start_paused = true)]
    async fn a_slow_operation_times_out_in_time() {
        let began = Instant::now();
        assert_eq!(within(LIMIT, std::future::pending::<()>()).await, None);
        assert!(began.elapsed() >= LIMIT && began.elapsed() < LIMIT + STEP, "{:?}", began.elapsed());
        assert_eq!(within(LIMIT, async { 7 }).await, Some(7));
        assert_eq!(within(Duration::ZERO, async { 7 }).await, Some(7));
    }

    /// The work needs two turns of this process, which is paused for a minute before the first.
    #[tokio::test(start_paused = true)]
    async fn time_in_which_this_process_stood_still_does_not_count() {
        let (tx, rx) = oneshot::channel();
        let looking = tokio::spawn(within(LIMIT, async {
            rx.await.ok()?;
            sleep(LIMIT / 2).await;
            Some(7)
        }));
        sleep(LIMIT / 4).await;
        advance(Duration::from_secs(60)).await;
        let _it_waits = tx.send(());
        assert_eq!(looking.await.ok().flatten().flatten(), Some(7));
    }
}
