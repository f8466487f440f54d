//! Chooses the transport of Raft heartbeats for each follower: UDP while they are acknowledged, gRPC
//! otherwise.
//!
//! A datagram is much cheaper than an RPC. But entries travel by RPC, and datagrams must not keep a leader in
//! office whose RPCs fail. So an occasional heartbeat is an RPC, and while that fails, all are.

use std::time::Duration;

use crate::time::Timestamp;

/// Consecutive lost datagrams before falling back to RPC.
const MISSES: u32 = 3;
/// After a fallback, datagrams are retried after this many times `patience`.
const AGAIN: u32 = 20;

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
/// RPC <------- an RPC succeeded -------> Datagrams, for `patience`
///  ^------ three lost in a row, for long ---/
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct HeartbeatTransport {
    /// When an RPC last succeeded, unless one has failed since.
    called: Option<Timestamp>,
    /// Consecutive unacknowledged datagrams.
    misses: u32,
    /// No datagrams before this time.
    not_before: Timestamp,
}

impl HeartbeatTransport {
    /// Whether the next heartbeat may be a datagram.
    #[must_use]
    pub fn takes_datagrams(&self, patience: Duration, now: Timestamp) -> bool {
        now >= self.not_before && self.called.is_some_and(|at| now.since(at) < patience)
    }

    pub fn on(&mut self, event: HeartbeatOutcome, patience: Duration, now: Timestamp) {
        match event {
            HeartbeatOutcome::Answered => self.misses = 0,
            HeartbeatOutcome::Unanswered => {
                self.misses += 1;
                if self.misses >= MISSES {
                    (self.misses, self.not_before) = (0, now + patience * AGAIN);
                }
            }
            HeartbeatOutcome::Called => self.called = Some(now),
            HeartbeatOutcome::NotCalled => self.called = None,
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{HeartbeatOutcome as WayEvent, HeartbeatTransport as Way};

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(800);

    #[test]
    fn datagrams_are_taken_while_calls_get_through() {
        let (mut way, now) = (HeartbeatTransport::default(), Timestamp(7_000_000_000));
        assert!(!way.takes_datagrams(PATIENCE, now), "nothing is known of it yet");
        way.on(HeartbeatOutcome::Called, PATIENCE, now);
        assert!(way.takes_datagrams(PATIENCE, now + PATIENCE / 2));
        assert!(!way.takes_datagrams(PATIENCE, now + PATIENCE), "time for a call");
        way.on(HeartbeatOutcome::NotCalled, PATIENCE, now + PATIENCE);
        assert!(!way.takes_datagrams(PATIENCE, now + PATIENCE));
        way.on(HeartbeatOutcome::Called, PATIENCE, now + PATIENCE);
        assert!(way.takes_datagrams(PATIENCE, now + PATIENCE));
    }

    #[test]
    fn datagrams_that_are_not_answered_are_tried_again_much_later() {
        let (mut way, start) = (HeartbeatTransport::default(), Timestamp(7_000_000_000));
        way.on(HeartbeatOutcome::Called, PATIENCE, start);
        for event in [
            HeartbeatOutcome::Unanswered,
            HeartbeatOutcome::Unanswered,
            HeartbeatOutcome::Answered,
            HeartbeatOutcome::Unanswered,
        ] {
            way.on(event, PATIENCE, start);
            assert!(way.takes_datagrams(PATIENCE, start), "one now and then is lost");
        }
        way.on(HeartbeatOutcome::Unanswered, PATIENCE, start);
        way.on(HeartbeatOutcome::Unanswered, PATIENCE, start);
        for later in 0..AGAIN {
            let now = start + PATIENCE * later;
            way.on(HeartbeatOutcome::Called, PATIENCE, now);
            assert!(!way.takes_datagrams(PATIENCE, now));
        }
        way.on(HeartbeatOutcome::Called, PATIENCE, start + PATIENCE * AGAIN);
        assert!(way.takes_datagrams(PATIENCE, start + PATIENCE * AGAIN));
    }
}
