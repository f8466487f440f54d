//! How a leader's signs of life go to one member: in datagrams while those are answered, by calls otherwise.
//!
//! A datagram costs a fraction of a call. But entries go by calls, and a leader whose calls do not get through
//! must not be kept by its datagrams: one sign now and then is a call, and while that fails all are.

use std::time::Duration;

use crate::time::Timestamp;

/// One lost datagram is normal; so many in a row are not.
const MISSES: u32 = 3;
/// Where datagrams are not answered, they are tried again after so many times the patience.
const AGAIN: u32 = 20;

/// For how long after a call signs may be datagrams. Calls that fail do no harm until entries wait for them.
#[must_use]
pub fn between_calls(lease: Duration, entries_wait: bool) -> Duration {
    if entries_wait { lease } else { lease * 10 }
}

/// What became of a sign of life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WayEvent {
    /// A datagram was answered.
    Answered,
    /// One was not in time: lost, blocked, or the member is of an older version.
    Unanswered,
    /// A call was answered.
    Called,
    /// A call was not.
    NotCalled,
}

/// The way to one member.
///
/// ```text
/// Calls <----- a call was answered -----> Datagrams, for the patience
///   ^------ no answer to three, for long ---/
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct Way {
    /// When a call was answered last, unless one has failed since.
    called: Option<Timestamp>,
    /// Datagrams without an answer, in a row.
    misses: u32,
    /// No datagrams before that.
    not_before: Timestamp,
}

impl Way {
    /// Whether the next sign of life may be a datagram.
    #[must_use]
    pub fn takes_datagrams(&self, patience: Duration, now: Timestamp) -> bool {
        now >= self.not_before && self.called.is_some_and(|at| now.since(at) < patience)
    }

    /// Takes what became of one.
    pub fn on(&mut self, event: WayEvent, patience: Duration, now: Timestamp) {
        match event {
            WayEvent::Answered => self.misses = 0,
            WayEvent::Unanswered => {
                self.misses += 1;
                if self.misses >= MISSES {
                    (self.misses, self.not_before) = (0, now + patience * AGAIN);
                }
            }
            WayEvent::Called => self.called = Some(now),
            WayEvent::NotCalled => self.called = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(800);

    #[test]
    fn datagrams_are_taken_while_calls_get_through() {
        let (mut way, now) = (Way::default(), Timestamp(7_000_000_000));
        assert!(!way.takes_datagrams(PATIENCE, now), "nothing is known of it yet");
        way.on(WayEvent::Called, PATIENCE, now);
        assert!(way.takes_datagrams(PATIENCE, now + PATIENCE / 2));
        assert!(!way.takes_datagrams(PATIENCE, now + PATIENCE), "time for a call");
        way.on(WayEvent::NotCalled, PATIENCE, now + PATIENCE);
        assert!(!way.takes_datagrams(PATIENCE, now + PATIENCE));
        way.on(WayEvent::Called, PATIENCE, now + PATIENCE);
        assert!(way.takes_datagrams(PATIENCE, now + PATIENCE));
    }

    #[test]
    fn datagrams_that_are_not_answered_are_tried_again_much_later() {
        let (mut way, start) = (Way::default(), Timestamp(7_000_000_000));
        way.on(WayEvent::Called, PATIENCE, start);
        for event in [WayEvent::Unanswered, WayEvent::Unanswered, WayEvent::Answered, WayEvent::Unanswered] {
            way.on(event, PATIENCE, start);
            assert!(way.takes_datagrams(PATIENCE, start), "one now and then is lost");
        }
        way.on(WayEvent::Unanswered, PATIENCE, start);
        way.on(WayEvent::Unanswered, PATIENCE, start);
        for later in 0..AGAIN {
            let now = start + PATIENCE * later;
            way.on(WayEvent::Called, PATIENCE, now);
            assert!(!way.takes_datagrams(PATIENCE, now));
        }
        way.on(WayEvent::Called, PATIENCE, start + PATIENCE * AGAIN);
        assert!(way.takes_datagrams(PATIENCE, start + PATIENCE * AGAIN));
    }
}
