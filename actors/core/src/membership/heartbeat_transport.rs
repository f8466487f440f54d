//! Chooses the transport of Raft heartbeats for each follower: UDP while they are acknowledged, gRPC
//! otherwise.
//!
//! A datagram is much cheaper than an RPC. But entries travel by RPC, and datagrams must not keep a leader in
//! office whose RPCs fail. So an occasional heartbeat is an RPC, and while that fails, all are.

use std::time::Duration;

use crate::time::Timestamp;

/// Consecutive lost datagrams before falling back to RPC.
const MISSES_BEFORE_FALLBACK: u32 = 3;
/// After a fallback, datagrams are retried after this many times `rpc_interval`.
const DATAGRAM_RETRY_INTERVALS: u32 = 20;

/// How long after a successful RPC heartbeats may use datagrams. Failing RPCs do no harm until entries are
/// waiting.
#[must_use]
pub fn between_calls(lease: Duration, entries_wait: bool) -> Duration {
    if entries_wait { lease } else { lease * 10 }
}

/// The outcome of one heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    /// A datagram was acknowledged.
    Answered,
    /// A datagram timed out: it was lost or blocked, or the follower runs an older version.
    Unanswered,
    /// An RPC succeeded.
    Called,
    /// An RPC failed.
    NotCalled,
}

/// The heartbeat transport for one follower.
///
/// ```text
/// RPC <------- an RPC succeeded -------> Datagrams, for `rpc_interval`
///  ^------ three lost in a row, for long ---/
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct HeartbeatTransport {
    /// When an RPC last succeeded, unless one has failed since.
    last_rpc_success: Option<Timestamp>,
    /// Consecutive unacknowledged datagrams.
    misses: u32,
    /// No datagrams before this time.
    not_before: Timestamp,
}

impl HeartbeatTransport {
    /// Whether the next heartbeat may be a datagram.
    #[must_use]
    pub fn takes_datagrams(&self, rpc_interval: Duration, now: Timestamp) -> bool {
        now >= self.not_before && self.last_rpc_success.is_some_and(|at| now.since(at) < rpc_interval)
    }

    pub fn on(&mut self, event: HeartbeatOutcome, rpc_interval: Duration, now: Timestamp) {
        match event {
            HeartbeatOutcome::Answered => self.misses = 0,
            HeartbeatOutcome::Unanswered => {
                self.misses += 1;
                if self.misses >= MISSES_BEFORE_FALLBACK {
                    (self.misses, self.not_before) = (0, now + rpc_interval * DATAGRAM_RETRY_INTERVALS);
                }
            }
            HeartbeatOutcome::Called => self.last_rpc_success = Some(now),
            HeartbeatOutcome::NotCalled => self.last_rpc_success = None,
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{HeartbeatOutcome as WayEvent, HeartbeatTransport as Way};

#[cfg(test)]
mod tests {
    use super::*;

    const RPC_INTERVAL: Duration = Duration::from_millis(800);

    #[test]
    fn datagrams_are_taken_while_calls_get_through() {
        let (mut transport, now) = (HeartbeatTransport::default(), Timestamp(7_000_000_000));
        assert!(!transport.takes_datagrams(RPC_INTERVAL, now), "nothing is known of it yet");
        transport.on(HeartbeatOutcome::Called, RPC_INTERVAL, now);
        assert!(transport.takes_datagrams(RPC_INTERVAL, now + RPC_INTERVAL / 2));
        assert!(!transport.takes_datagrams(RPC_INTERVAL, now + RPC_INTERVAL), "time for a call");
        transport.on(HeartbeatOutcome::NotCalled, RPC_INTERVAL, now + RPC_INTERVAL);
        assert!(!transport.takes_datagrams(RPC_INTERVAL, now + RPC_INTERVAL));
        transport.on(HeartbeatOutcome::Called, RPC_INTERVAL, now + RPC_INTERVAL);
        assert!(transport.takes_datagrams(RPC_INTERVAL, now + RPC_INTERVAL));
    }

    #[test]
    fn datagrams_that_are_not_answered_are_tried_again_much_later() {
        let (mut transport, start) = (HeartbeatTransport::default(), Timestamp(7_000_000_000));
        transport.on(HeartbeatOutcome::Called, RPC_INTERVAL, start);
        for event in [
            HeartbeatOutcome::Unanswered,
            HeartbeatOutcome::Unanswered,
            HeartbeatOutcome::Answered,
            HeartbeatOutcome::Unanswered,
        ] {
            transport.on(event, RPC_INTERVAL, start);
            assert!(transport.takes_datagrams(RPC_INTERVAL, start), "one now and then is lost");
        }
        transport.on(HeartbeatOutcome::Unanswered, RPC_INTERVAL, start);
        transport.on(HeartbeatOutcome::Unanswered, RPC_INTERVAL, start);
        for later in 0..DATAGRAM_RETRY_INTERVALS {
            let now = start + RPC_INTERVAL * later;
            transport.on(HeartbeatOutcome::Called, RPC_INTERVAL, now);
            assert!(!transport.takes_datagrams(RPC_INTERVAL, now));
        }
        transport.on(HeartbeatOutcome::Called, RPC_INTERVAL, start + RPC_INTERVAL * DATAGRAM_RETRY_INTERVALS);
        assert!(transport.takes_datagrams(RPC_INTERVAL, start + RPC_INTERVAL * DATAGRAM_RETRY_INTERVALS));
    }
}
