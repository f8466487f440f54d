//! When a follower delivers in the leader's place. The leader may be the only server that cannot reach a receiver.
//!
//! The message follows from the registry, so every server sends it with the same key and id.

use std::time::Duration;

use super::{progress::ReceiverProgress, schedule::Schedule};
use crate::{config::Receiver, time::Timestamp};

/// The leader's turn, which covers its first three attempts.
const LEADER_TIME: Duration = Duration::from_secs(45);
/// Each follower begins this much later than the one before it by name.
const STAGGER: Duration = Duration::from_secs(5);

/// One follower's view of one receiver.
#[derive(Clone, Debug, Default)]
pub struct DeliveryTakeover {
    /// Since when a message has been due without any progress.
    stalled: Option<(ReceiverProgress, Timestamp)>,
    /// It has delivered part of the present backlog.
    continues: bool,
    has_delivered: bool,
}

impl DeliveryTakeover {
    /// Whether this server should deliver the next message. Call it at every poll.
    pub fn is_due(&mut self, schedule: &Schedule<'_>, now: Timestamp) -> bool {
        // A program that failed is not run again, so a stall only means that it is slow.
        let is_waiting = !matches!(schedule.receiver, Receiver::Program(_)) && schedule.due().is_some();
        let Some(progress) = schedule.progress().filter(|_| is_waiting) else {
            (self.stalled, self.continues) = (None, false);
            return false;
        };
        self.stalled.take_if(|(known, _)| known != progress);
        let (_, since) = self.stalled.get_or_insert_with(|| (progress.clone(), now));
        let before = schedule.state.servers.keys().take_while(|server| *server != schedule.me);
        self.continues || now.since(*since) >= before.fold(LEADER_TIME, |turn, _| turn + STAGGER)
    }

    pub fn on_delivered(&mut self) {
        (self.continues, self.has_delivered) = (true, true);
    }

    /// Whether this server repeats the active alerts, which Alertmanager would otherwise resolve. The leader may have
    /// lost its way to the receiver after its last message.
    #[must_use]
    pub fn refreshes(&self, schedule: &Schedule<'_>) -> bool {
        let object = format!("notify/{}", schedule.name);
        self.has_delivered() || schedule.state.alerts.lasting.iter().any(|alert| alert.object == object)
    }

    #[must_use]
    pub fn has_delivered(&self) -> bool {
        self.has_delivered
    }
}
