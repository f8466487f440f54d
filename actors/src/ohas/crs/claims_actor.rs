//! Gives back what programs had of locks and crews that are gone.
//!
//! Started by the resource services; owns which claims are being given back. Lost at a restart: nothing; what is
//! still in the registry is found again.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::registry::{
    Author, Command,
    claims::{ClaimCommand, ClaimId},
};

use super::claims::Claims;
use crate::{
    context::Context,
    follow::{Alarm, Follow},
    propose::propose,
};

/// What it is told.
#[derive(Debug)]
pub enum ClaimsMsg {
    /// The registry has changed, a program has gone, or time has passed.
    Look,
    /// One was given back, or could not be.
    Done(ClaimId),
}

/// The actor.
pub struct ClaimsActor;

/// Its state.
pub struct State {
    context: Arc<Context>,
    claims: Arc<Claims>,
    under_way: BTreeSet<ClaimId>,
    /// Set while something is to be given back, now or later.
    again: Alarm,
    _follow: Follow,
}

impl Actor for ClaimsActor {
    type Msg = ClaimsMsg;
    type State = State;
    type Arguments = (Arc<Context>, Arc<Claims>);

    async fn pre_start(
        &self,
        me: ActorRef<ClaimsMsg>,
        (context, claims): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        claims.actor.set(me.clone());
        let follow = Follow::changes(context.registry.subscribe(), me.clone(), || ClaimsMsg::Look);
        let again = Alarm::of(me, || ClaimsMsg::Look);
        again.set(Some(Duration::ZERO));
        Ok(State { context, claims, under_way: BTreeSet::new(), again, _follow: follow })
    }

    async fn handle(
        &self,
        me: ActorRef<ClaimsMsg>,
        message: ClaimsMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ClaimsMsg::Look => state.look(&me),
            // What could not be given back is tried again at the next look.
            ClaimsMsg::Done(id) => {
                state.under_way.remove(&id);
            }
        }
        Ok(())
    }
}

impl State {
    fn look(&mut self, me: &ActorRef<ClaimsMsg>) {
        let (registry, now) = (self.context.state(), self.context.ports.clock.now());
        let node = (self.context.me(), self.context.options.incarnation);
        let left_behind = {
            let mut here = self.claims.here();
            let left_behind = registry.claims.left_behind(node, &here, now);
            // One that comes into the registry only now is nobody's all the same.
            here.retain(|_, until| until.is_none_or(|until| now < until));
            let waits = !left_behind.is_empty() || here.values().any(Option::is_some);
            self.again.set(waits.then(|| self.context.timing().path_lost));
            left_behind
        };
        for (place, id) in left_behind {
            if !self.under_way.insert(id) {
                continue;
            }
            let (context, me) = (self.context.clone(), me.clone());
            tokio::spawn(async move {
                let author = Author::Server(context.me().clone());
                let command = Command::Claim { command: ClaimCommand::Leave { place, id } };
                if let Err(error) = propose(&context, author, command, None, Vec::new()).await {
                    tracing::debug!(%error, "a program's place could not be given back yet");
                }
                let _ = me.cast(ClaimsMsg::Done(id));
            });
        }
    }
}
