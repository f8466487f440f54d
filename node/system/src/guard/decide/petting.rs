//! When the guard may pet its watchdog.

use std::time::Duration;

use tasuki_core::time::Timestamp;

/// The watchdog's part of the promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchdogRule {
    /// The machine is reset when the watchdog was not petted for this long.
    pub timeout: Duration,
    /// What the guard has, after a lease's end, to stop everything.
    pub budget: Duration,
    /// What a slow watchdog adds to the takeover wait: see [`watchdog_cost`].
    pub cost: Duration,
}

impl WatchdogRule {
    /// Whether the watchdog may be petted (R9, R10).
    ///
    /// With a lease: only while the reset that this petting puts off still comes by the time
    /// everything must have stopped. Without a lease: only when nothing runs, because then there
    /// is nothing that a reset would have to stop.
    #[must_use]
    pub fn may_pet(&self, now: Timestamp, lease_end: Option<Timestamp>, runs: bool) -> bool {
        match lease_end {
            Some(end) => now + self.timeout <= end + self.budget + self.cost,
            None => !runs,
        }
    }
}

/// How much a watchdog adds to the takeover wait: what its time-out is longer than three quarters
/// of the lease and the budget. (Petting must be allowed for some time after each renewal, here
/// for a quarter of the lease.) `config check` says so to the operator.
#[must_use]
pub fn watchdog_cost(timeout: Duration, lease: Duration, budget: Duration) -> Duration {
    timeout.saturating_sub(lease * 3 / 4 + budget)
}
