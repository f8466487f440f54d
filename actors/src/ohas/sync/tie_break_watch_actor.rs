//! Polls the tie-break record, to warn of an outage while both servers are still up and to keep the
//! connection open.
//!
//! Started by the sync supervisor. It makes no decisions, and a restart loses only the count of consecutive
//! failures.

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::membership::tie_break::Record;

use crate::{
    context::Context, follow::TaskGuard, ohas::registry::register, ports::RegisterError,
    status::TieBreakReading, task,
};

#[derive(Debug)]
pub enum WatchMsg {
    Look,
    /// The store's description and the result of the read.
    Answered(String, Result<Option<Record>, RegisterError>),
}

pub struct TieBreakWatchActor;

pub struct State {
    context: Arc<Context>,
    in_flight: bool,
    failures: u32,
    _follow: TaskGuard,
}

/// Consecutive failures before a warning; a single one may be transient.
const FAILURES_BEFORE_WARNING: u32 = 2;

impl Actor for TieBreakWatchActor {
    type Msg = WatchMsg;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<WatchMsg>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let follow = TaskGuard::beats(context.born, context.timing().detect, me, || WatchMsg::Look);
        Ok(State { context, in_flight: false, failures: 0, _follow: follow })
    }

    async fn handle(
        &self,
        me: ActorRef<WatchMsg>,
        message: WatchMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            WatchMsg::Look => state.poll_tie_break(&me),
            WatchMsg::Answered(location, answer) => state.on_read_result(location, answer),
        }
        Ok(())
    }
}

impl State {
    fn poll_tie_break(&mut self, me: &ActorRef<WatchMsg>) {
        let Some((name, location)) = register::place(&self.context, &self.context.state()) else {
            self.failures = 0;
            self.publish_status(None);
            return;
        };
        if self.in_flight {
            return;
        }
        self.in_flight = true;
        let (context, me) = (self.context.clone(), me.clone());
        task::spawn(async move {
            let answer = register::read(&context, &location).await;
            let _ = me.cast(WatchMsg::Answered(name, answer));
        });
    }

    fn on_read_result(&mut self, location: String, answer: Result<Option<Record>, RegisterError>) {
        self.in_flight = false;
        let before = self.context.tie_break.seen.borrow().clone();
        let was_lost = before.as_ref().is_some_and(|seen| seen.problem.is_some());
        match answer {
            Ok(record) => {
                self.failures = 0;
                if was_lost {
                    self.context.tell("tie-break-heard", "cluster", format!("{location} answers again"));
                }
                self.publish_status(Some(TieBreakReading {
                    place: location,
                    record: record.map(|record| record.to_string()),
                    problem: None,
                }));
            }
            Err(error) => {
                self.failures += 1;
                if self.failures < FAILURES_BEFORE_WARNING {
                    return;
                }
                let problem = error.to_string();
                if !was_lost {
                    let text = format!(
                        "{location} is unavailable: {problem}; if one server fails now, the other will stop too"
                    );
                    self.context.tell("tie-break-lost", "cluster", text);
                }
                self.publish_status(Some(TieBreakReading {
                    place: location,
                    record: None,
                    problem: Some(problem),
                }));
            }
        }
    }

    fn publish_status(&self, seen: Option<TieBreakReading>) {
        self.context.tie_break.seen.send_if_modified(|old| {
            let changed = *old != seen;
            *old = seen;
            changed
        });
    }
}
