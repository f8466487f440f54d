//! Limits concurrent resource starts, so that a mass start (after a power cut, for example) does not overload
//! the server.

use std::{pin::pin, time::Duration};

use tokio::{sync::Semaphore, time::timeout};

/// Enough to keep the CPUs busy while leaving some headroom.
const MAX_CONCURRENT_STARTS: usize = 8;
/// A start that takes longer is assumed not to be CPU-bound and releases its slot.
const MAX_SLOT_HOLD: Duration = Duration::from_secs(1);

pub struct StartLimiter(Semaphore);

impl Default for StartLimiter {
    fn default() -> Self {
        Self(Semaphore::new(MAX_CONCURRENT_STARTS))
    }
}

impl StartLimiter {
    /// Runs `start` once a slot is free.
    pub async fn start<T>(&self, start: impl Future<Output = T>) -> T {
        let permit = self.0.acquire().await; // never closed
        let mut start = pin!(start);
        if let Ok(started) = timeout(MAX_SLOT_HOLD, &mut start).await {
            return started;
        }
        drop(permit);
        start.await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::{FutureExt as _, future::join_all};
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn short_starts_take_turns_and_long_ones_give_their_place_back() {
        let pace = StartLimiter::default();
        let began = Instant::now();
        let short = Duration::from_millis(300);
        join_all((0..3 * MAX_CONCURRENT_STARTS).map(|_| pace.start(async { sleep(short).await }))).await;
        assert_eq!(began.elapsed().as_millis(), 3 * short.as_millis(), "three rounds");

        let mut stuck = pin!(join_all((0..MAX_CONCURRENT_STARTS).map(|_| pace.start(pending::<()>()))));
        assert!(stuck.as_mut().now_or_never().is_none());
        let began = Instant::now();
        tokio::select! {
            _ = stuck => unreachable!("they wait for ever"),
            () = pace.start(async {}) => {}
        }
        assert!(began.elapsed() >= MAX_SLOT_HOLD, "after those before it had their time");
    }
}
