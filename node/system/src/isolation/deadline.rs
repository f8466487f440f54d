//! Deadlines that move back by the time for which the guard has isolated this node's resources (R48).

use std::{
    pin::pin,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, timeout};

/// How often a deadline that is about to pass is looked at during an isolation.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A process has one guard.
static ISOLATED: Mutex<IsolatedTime> = Mutex::new(IsolatedTime { total: Duration::ZERO, since: None });

#[derive(Debug)]
struct IsolatedTime {
    total: Duration,
    since: Option<Instant>,
}

impl IsolatedTime {
    fn lock() -> MutexGuard<'static, Self> {
        ISOLATED.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn so_far(&self) -> Duration {
        self.total + self.since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

pub(crate) fn set_isolated(is_isolated: bool) {
    let mut time = IsolatedTime::lock();
    *time = IsolatedTime { total: time.so_far(), since: is_isolated.then(Instant::now) };
}

/// The end of a timeout in which frozen time does not count.
#[derive(Clone, Copy, Debug)]
pub struct ThawedDeadline {
    began: Instant,
    limit: Duration,
    isolated_before: Duration,
}

impl ThawedDeadline {
    #[must_use]
    pub fn after(limit: Duration) -> Self {
        Self { began: Instant::now(), limit, isolated_before: IsolatedTime::lock().so_far() }
    }

    /// Never zero during an isolation.
    pub(crate) fn remaining(&self) -> Duration {
        let time = IsolatedTime::lock();
        let frozen = time.so_far().saturating_sub(self.isolated_before);
        let left = self.limit.saturating_sub(self.began.elapsed().saturating_sub(frozen));
        if time.since.is_some() { left.max(POLL_INTERVAL) } else { left }
    }

    /// The result of `work`, or `None` at the deadline.
    pub async fn bound<T>(self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            match timeout(self.remaining(), &mut work).await {
                Ok(done) => return Some(done),
                Err(_) if self.remaining().is_zero() => return None,
                Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn r48_a_timeout_does_not_count_frozen_time() {
        let (second, began) = (Duration::from_secs(1), Instant::now());
        let work = async {
            sleep(second).await;
            set_isolated(true);
            sleep(60 * second).await;
            set_isolated(false);
            std::future::pending::<()>().await;
        };
        assert_eq!(ThawedDeadline::after(3 * second).bound(work).await, None);
        assert_eq!(began.elapsed().as_secs(), 63);
    }
}
