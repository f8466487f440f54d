//! Reads the tie-break record at node start. A server that had already won it may continue at once (R16),
//! without giving the other time to boot.

use std::{sync::Arc, time::Duration};

use ractor::ActorRef;
use tasuki_core::{
    membership::{
        tie_break::{OwnLog, Record},
        two_node::may_claim_at_once,
    },
    time::Timestamp,
};

use super::vote_actor::VoteMsg;
use crate::{context::Context, ohas::registry::register, ports::RegisterError, task};

/// Maximum retry delay.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Retries until there is an answer, then caches it: only this server could later make the record name it.
pub struct StartupRecord {
    in_flight: bool,
    /// Earliest time of the next read.
    retry_at: Timestamp,
    backoff: Duration,
    answer: Option<Option<Record>>,
}

impl StartupRecord {
    pub fn new(now: Timestamp) -> Self {
        Self { in_flight: false, retry_at: now, backoff: Duration::ZERO, answer: None }
    }

    /// Whether the record is known to let this server continue alone. Starts a read if it is unknown.
    pub fn is_so(&mut self, context: &Arc<Context>, me: &ActorRef<VoteMsg>, own: &OwnLog) -> bool {
        if let Some(record) = &self.answer {
            return may_claim_at_once(record.as_ref(), own);
        }
        let now = context.ports.clock.now();
        if !self.in_flight
            && now >= self.retry_at
            && let Some((_, location)) = register::place(context, &context.state())
        {
            self.in_flight = true;
            let (context, me) = (context.clone(), me.clone());
            task::spawn(async move {
                let answer = register::read(&context, &location).await;
                let _ = me.cast(VoteMsg::Named(answer)); // the actor may have ended
            });
        }
        false
    }

    /// Ends the start-up phase.
    pub fn forget(&mut self) {
        self.answer = Some(None);
    }

    /// Stores the answer, or schedules a retry with exponential backoff.
    pub fn answered(&mut self, context: &Context, answer: Result<Option<Record>, RegisterError>) {
        self.in_flight = false;
        match answer {
            _ if self.answer.is_some() => {} // superseded
            Ok(record) => self.answer = Some(record),
            Err(_) => {
                self.backoff =
                    (self.backoff * 2).clamp(context.timing().beat.min(MAX_RETRY_DELAY), MAX_RETRY_DELAY);
                self.retry_at = context.ports.clock.now() + self.backoff;
            }
        }
    }
}
