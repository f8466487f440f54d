//! The heartbeats of a witness: at a server the lease gives the time, and a witness has none.
//!
//! Started by the synchronisation supervisor of a witness; owns nothing that a restart loses.

use std::{sync::Arc, time::Duration};

use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::{context::Context, follow::Follow, ohas::sync::links::Links};

/// Time to be heard.
#[derive(Debug)]
pub struct Beat;

/// The actor.
pub struct BeatsActor;

/// Its state.
pub struct State {
    links: Arc<Links>,
    context: Arc<Context>,
    beats: (Duration, Follow),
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
        let beats = (every, Follow::beats(context.born, every, me, || Beat));
        Ok(State { context, links, beats })
    }

    async fn handle(
        &self,
        me: ActorRef<Beat>,
        Beat: Beat,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        state.links.beat_all(None);
        let every = state.context.timing().beat;
        if every != state.beats.0 {
            state.beats = (every, Follow::beats(state.context.born, every, me, || Beat));
        }
        Ok(())
    }
}
