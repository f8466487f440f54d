//! When the guard may pet its watchdog.

use std::time::Duration;

use tasuki_core::time::Timestamp;

/// The timing that makes a watchdog reset come before a takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchdogRule {
    /// The machine is reset when the watchdog was not petted for this long.
    pub timeout: Duration,
    /// The guard's time to stop everything after lease expiry.
    pub budget: Duration,
    /// The time that a slow watchdog adds to the takeover wait: see [`watchdog_cost`].
    pub cost: Duration,
}

impl WatchdogRule {
    /// Whether the watchdog may be petted (R9, R10).
    ///
    /// With a lease: only if the postponed reset would still come by the time everything must have stopped.
    /// Without a lease: only if nothing runs.
    #[must_use]
    pub fn may_pet(&self, now: Timestamp, lease_end: Option<Timestamp>, runs: bool) -> bool {
        match lease_end {
            Some(end) => now + self.timeout <= end + self.budget + self.cost,
            None => !runs,
        }
    }
}

/// How much a watchdog adds to the takeover wait: the excess of its timeout over three quarters of the lease
/// plus the budget. The remaining quarter is the window for petting after each renewal. `config check`
/// reports this cost.
#[must_use]
pub fn watchdog_cost(timeout: Duration, lease: Duration, budget: Duration) -> Duration {
    timeout.saturating_sub(lease * 3 / 4 + budget)
}
