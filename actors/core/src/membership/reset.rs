//! Watchdog fencing: the time by which a server has certainly stopped or been reset.
//!
//! A guard pets its watchdog only while the postponed reset still falls within the lease, the guard budget
//! and the watchdog's share (R9, R10). One takeover wait after the last grant, the guard has therefore
//! stopped everything, or is dead and the watchdog has reset the machine. This holds only if the guard has
//! reported an armed watchdog, and only from the last grant, so the leader that waits must be withholding
//! grants from that server.
//!
//! It proves only that time has passed. Pausing a virtual machine pauses its watchdog too, so this cannot
//! break a tie (R19); R36 describes the remaining risk.

use std::time::Duration;

use super::fencing::is_withheld;
use crate::{
    ids::ServerName,
    registry::{State, former::shared_disks_of},
    time::Timestamp,
    timing::Timing,
};

/// Why a watchdog cannot confirm the fencing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchdogFenceError {
    /// There are no settings yet, or no such server.
    #[error("{0} is not known")]
    NotKnown(ServerName),
    /// The guard of the current incarnation has not reported a watchdog.
    #[error(
        "the guard of {0} has reported no watchdog, so nothing is known to reset that machine \
         (start it with --watchdog; after a change of `fence`, the server must be reachable once)"
    )]
    NoWatchdog(ServerName),
    /// This server is not the leader, or is not withholding grants.
    #[error("this server is not the leader, or would still renew the lease of {0}")]
    StillGranted(ServerName),
}

/// The timing for a server whose watchdog has this timeout, even if the configured one is shorter.
#[must_use]
pub fn with_watchdog(timing: &Timing, timeout: Duration) -> Timing {
    let timing = Timing { watchdog: timing.watchdog.max(timeout), ..timing.clone() };
    Timing { clock_margin: timing.clock_margin.max(timing.least_clock_margin()), ..timing }
}

/// Whether a server may report its watchdog. [`reset_by`] counts from the end of its lease, so the guard must have
/// learnt before then which shared disks the watchdog fences (R37).
#[must_use]
pub fn may_report_watchdog(state: &State, server: &ServerName, holds_lease: bool) -> bool {
    (holds_lease && !is_withheld(state, server)) || shared_disks_of(state, server).is_empty()
}

/// When a server has certainly stopped or been reset. `until` is its latest lease expiry in the leader's
/// table; `None` if grants are not withheld.
///
/// # Errors
/// Why no such time can be given.
pub fn reset_by(
    state: &State,
    server: &ServerName,
    until: Option<Timestamp>,
) -> Result<Timestamp, WatchdogFenceError> {
    let bound = state.lease_bound(server).ok_or_else(|| WatchdogFenceError::NotKnown(server.clone()))?;
    let presence = state.presence(server).ok_or_else(|| WatchdogFenceError::NotKnown(server.clone()))?;
    presence.watchdog.ok_or_else(|| WatchdogFenceError::NoWatchdog(server.clone()))?;
    let until = until.ok_or_else(|| WatchdogFenceError::StillGranted(server.clone()))?;
    Ok(until + bound.grace())
}

// Former names.
#[doc(hidden)]
pub use self::WatchdogFenceError as NoReset;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r9_the_watchdog_that_is_there_counts_and_not_only_the_one_that_was_configured() {
        let plain = Timing::from_detect(Duration::from_secs(1));
        assert_eq!(with_watchdog(&plain, Duration::from_millis(600)).takeover_wait(), plain.takeover_wait());
        let slow = with_watchdog(&plain, Duration::from_secs(2));
        assert_eq!(slow.check(), Ok(()));
        // 1300 ms more, plus 2/11 of that for clock drift.
        let more = slow.takeover_wait() - plain.takeover_wait();
        assert_eq!(more, Duration::from_millis(1300 + 400 - 164));
        let configured = Timing { watchdog: Duration::from_secs(5), ..plain };
        assert_eq!(with_watchdog(&configured, Duration::from_secs(2)).watchdog, Duration::from_secs(5));
    }
}
