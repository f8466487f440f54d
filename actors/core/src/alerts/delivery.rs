//! Retries the delivery of notifications. What is undelivered stays in the registry, so an outage of the mail
//! server loses nothing. A lasting failure raises an alert, which the other receivers get.

use std::time::Duration;

use crate::time::Timestamp;

/// How long a message is held back, so that it includes what follows at once.
pub const GATHER: Duration = Duration::from_secs(10);
/// The first retry delay; it doubles with each failure.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(10);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);
/// A delivery that fails for this long raises an alert itself.
const REPORT_FAILURE_AFTER: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The registry was polled for undelivered alerts.
    Looked { waits: bool },
    /// Delivery succeeded.
    Sent,
    /// Delivery failed.
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send the pending alerts.
    Send,
    /// Report that delivery keeps failing.
    SayTrouble(String),
}

/// The delivery state of one receiver.
#[derive(Clone, Debug, Default)]
pub struct DeliveryQueue {
    /// When the next delivery is due.
    due: Option<Timestamp>,
    is_sending: bool,
    /// The time of the first failure, and the number of failures since.
    failures: Option<(Timestamp, u32)>,
    failure_reported: bool,
}

impl DeliveryQueue {
    /// Shortens the pause before a retry.
    pub fn retry_by(&mut self, at: Timestamp) {
        self.due = self.due.map(|due| due.min(at));
    }

    /// Handles one event. `gather` is this channel's batching window.
    pub fn on(&mut self, event: Event, gather: Duration, now: Timestamp) -> Option<Action> {
        match event {
            Event::Looked { .. } if self.is_sending => None,
            Event::Looked { waits: false } => {
                *self = Self::default();
                None
            }
            Event::Looked { waits: true } => {
                let due = *self.due.get_or_insert(now + gather);
                self.is_sending = due <= now;
                self.is_sending.then_some(Action::Send)
            }
            Event::Sent => {
                *self = Self::default();
                None
            }
            Event::Failed(why) => {
                let (since, before) = self.failures.unwrap_or((now, 0));
                let pause = INITIAL_RETRY_DELAY.saturating_mul(1 << before.min(10)).min(MAX_RETRY_DELAY);
                (self.is_sending, self.due, self.failures) =
                    (false, Some(now + pause), Some((since, before + 1)));
                let should_report = !self.failure_reported && now.since(since) >= REPORT_FAILURE_AFTER;
                self.failure_reported |= should_report;
                should_report.then_some(Action::SayTrouble(why))
            }
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::DeliveryQueue as Courier;
