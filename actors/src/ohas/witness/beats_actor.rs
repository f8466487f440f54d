//! Drives a witness's heartbeats. On a server the lease actor does that, and a witness has none.
//!
//! Started by the witness's sync supervisor. A restart loses nothing.

use std::{sync::Arc, time::Duration};

use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::{context::Context, follow::TaskGuard, ohas::sync::links::Links};

/// The heartbeat tick.
#[derive(Debug)]
pub struct Beat;

pub struct BeatsActor;

pub struct State {
    links: Arc<Links>,
    context: Arc<Context>,
    ticker: (Duration, TaskGuard),
}

impl Actor for BeatsActor {
    type Msg = Beat;
    type State = State;
    type Arguments = (Arc<Context>, Arc<Links>);

    async fn pre_start(
        &self,
        me: ActorRef<Beat>,
        (context, links): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let every = context.timing().beat;
        let beats = (every, TaskGuard::beats(context.born, every, me, || Beat));
        Ok(State { context, links, ticker: beats })
    }

    async fn handle(
        &self,
        me: ActorRef<Beat>,
        Beat: Beat,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        state.links.beat_all(None);
        let every = state.context.timing().beat;
        if every != state.ticker.0 {
            state.ticker = (every, TaskGuard::beats(state.context.born, every, me, || Beat));
        }
        Ok(())
    }
}
