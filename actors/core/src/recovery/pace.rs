//! Slows down a monitor's recovery while it does not cure the failure.
//!
//! The first restart and the first failover happen at once. Each further one waits for the
//! [back-off](super::backoff::before_repeat), until a check passes again. The counters come from the registry,
//! so the pace follows the group to its next server.

use crate::{
    config::MonitorConfig,
    ids::{MonitorName, ServerName},
    internal::non_critical::recovers_non_critical,
    monitor::concerns,
    recovery::backoff,
    registry::{State, state::FailureCount},
    time::Timestamp,
};

/// The recoveries that a monitor has caused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attempts {
    /// On all servers together.
    pub total: FailureCount,
    /// The next step on this server is a restart, not a failover or the final action.
    pub restart_is_next: bool,
}

impl Attempts {
    /// The attempts for the monitor's targets on `server`. Of several groups, the highest counters apply.
    #[must_use]
    pub fn of(state: &State, monitor: &MonitorName, config: &MonitorConfig, server: &ServerName) -> Self {
        let mut attempts = Self::default();
        for (group, _) in concerns(state, config, server) {
            let Some(failures) = state.groups.get(&group).map(|entry| &entry.failures.value) else {
                continue;
            };
            let counts = || failures.monitors.get(monitor).into_iter().flat_map(|by| by.values());
            let total = &mut attempts.total;
            total.retries = total.retries.max(counts().map(|count| count.retries).sum());
            total.failovers = total.failovers.max(counts().map(|count| count.failovers).sum());
            attempts.restart_is_next |= failures.of_monitor(monitor, server).retries
                < config.recovery.restarts
                || recovers_non_critical(state, config);
        }
        attempts
    }
}

/// The pace of one monitor's recovery on one server.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    /// A check has passed since the last failure.
    cured: bool,
    /// The attempts that preceded the current failure, and do not slow down its recovery.
    baseline: FailureCount,
    /// The counters at the last failed check, and the first failed check that saw them.
    last: Option<(FailureCount, Timestamp)>,
}

impl Pace {
    /// Records that the failure has ended.
    pub fn on_cured(&mut self) {
        self.cured = true;
    }

    /// Records a failed check. Returns the time until which recovery waits; `None` if it is due.
    pub fn on_failure(&mut self, attempts: Attempts, now: Timestamp) -> Option<Timestamp> {
        let total = attempts.total;
        if std::mem::take(&mut self.cured) {
            self.baseline = total;
        }
        // The counters may have been reset.
        self.baseline.retries = self.baseline.retries.min(total.retries);
        self.baseline.failovers = self.baseline.failovers.min(total.failovers);
        let since = self.last.filter(|(seen, _)| *seen == total).map_or(now, |(_, since)| since);
        self.last = Some((total, since));
        let in_vain = match attempts.restart_is_next {
            true => total.retries - self.baseline.retries,
            false => total.failovers - self.baseline.failovers,
        };
        Some(since + backoff::before_repeat(in_vain)).filter(|due| *due > now)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The wait in seconds that a failed check at `second` gets.
    fn wait(pace: &mut Pace, second: u64, (retries, failovers): (u32, u32), restart_is_next: bool) -> u64 {
        let now = Timestamp(0) + Duration::from_secs(second);
        let attempts = Attempts { total: FailureCount { retries, failovers }, restart_is_next };
        pace.on_failure(attempts, now).map_or(0, |due| due.since(now).as_secs())
    }

    #[test]
    fn each_restart_that_did_not_help_doubles_the_wait() {
        let mut pace = Pace::default();
        let waits = [0, 1, 2, 3, 50].map(|restarts| wait(&mut pace, 1000, (restarts, 0), true));
        assert_eq!(waits, [0, 5, 10, 20, 300]);
        // Further failed checks do not prolong it.
        assert_eq!([1100, 1300].map(|second| wait(&mut pace, second, (50, 0), true)), [200, 0]);
    }

    #[test]
    fn the_first_failover_is_immediate_and_the_next_server_continues_the_pace() {
        assert_eq!(wait(&mut Pace::default(), 0, (3, 0), false), 0);
        let mut next_server = Pace::default();
        assert_eq!(wait(&mut next_server, 0, (3, 1), true), 20);
        assert_eq!(wait(&mut next_server, 500, (6, 1), false), 5);
    }

    #[test]
    fn a_new_failure_after_a_cure_or_a_reset_is_recovered_at_once() {
        let mut pace = Pace::default();
        assert_eq!(wait(&mut pace, 0, (4, 0), true), 40);
        pace.on_cured();
        assert_eq!(wait(&mut pace, 1, (4, 0), true), 0);
        assert_eq!(wait(&mut pace, 2, (5, 0), true), 5);
        assert_eq!(wait(&mut pace, 3, (0, 0), true), 0);
        assert_eq!(wait(&mut pace, 4, (1, 0), true), 5);
    }
}
