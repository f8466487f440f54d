//! Releases the locks and crew memberships of disconnected clients, each after its job has ended (R41).
//!
//! Started by `crs`; tracks the releases in progress. A restart loses nothing: the remaining claims are found
//! in the registry.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    registry::{
        Author, Command,
        claims::{ClaimCommand, ClaimId},
    },
    time::Timestamp,
};

use super::claims::Claims;
use crate::{
    context::Context,
    follow::{Alarm, TaskGuard},
    propose::propose,
    task,
};

#[derive(Debug)]
pub enum ClaimsMsg {
    /// The registry has changed, a client has disconnected, or the timer has fired.
    Look,
    /// A release has finished, successfully or not.
    Done(ClaimId),
    /// A claim stays because its job has not ended, and why.
    JobLeft(ClaimId, String),
}

pub struct ClaimsActor;

pub struct State {
    context: Arc<Context>,
    claims: Arc<Claims>,
    in_flight: BTreeSet<ClaimId>,
    /// The claims whose job was reported as not ending.
    reported: BTreeSet<ClaimId>,
    /// When this actor started, and the lease that the guard held then. They bound the grants of earlier
    /// nodes.
    started: (Timestamp, Option<Timestamp>),
    /// Armed while any release is pending.
    retry: Alarm,
    _follow: TaskGuard,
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
        let follow = TaskGuard::changes(context.registry.subscribe(), me.clone(), || ClaimsMsg::Look);
        let again = Alarm::of(me, || ClaimsMsg::Look);
        again.set(Some(Duration::ZERO));
        let started = (context.ports.clock.now(), context.ports.guard.lease_end());
        let (in_flight, reported) = (BTreeSet::new(), BTreeSet::new());
        Ok(State { context, claims, in_flight, reported, started, retry: again, _follow: follow })
    }

    async fn handle(
        &self,
        me: ActorRef<ClaimsMsg>,
        message: ClaimsMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ClaimsMsg::Look => state.reconcile(&me),
            // A failed release is retried at the next pass.
            ClaimsMsg::Done(id) => {
                state.in_flight.remove(&id);
                state.reported.remove(&id);
            }
            ClaimsMsg::JobLeft(id, why) => {
                state.in_flight.remove(&id);
                if state.reported.insert(id) {
                    tracing::warn!(claim = %id, why, "a lock stays held until its job is gone");
                }
            }
        }
        Ok(())
    }
}

impl State {
    /// When every holder that an earlier node of this server served has stopped, if it keeps to its deadline.
    fn earlier_grants_end(&self) -> Timestamp {
        let (timing, (started, guarded)) = (self.context.timing(), self.started);
        let lease_end = (started + timing.lease).max(guarded.unwrap_or_default());
        lease_end + timing.guard_budget + timing.clock_margin
    }

    fn reconcile(&mut self, me: &ActorRef<ClaimsMsg>) {
        let (registry, now) = (self.context.state(), self.context.ports.clock.now());
        let node = (self.context.me(), self.context.options.incarnation);
        // The earlier node may be alive until the registry has accepted this one, which is then still incarnation 0.
        let inherited = registry.claims.inherited(node.0, *self.context.incarnation.borrow());
        let has_inherited = !registry.claims.inherited(node.0, node.1).is_empty();
        let mut left_behind = {
            let mut here = self.claims.local();
            let left_behind = registry.claims.left_behind(node, &here, now);
            // A claim that reaches the registry after this has no owner, and is released too.
            here.retain(|_, until| until.is_none_or(|until| now < until));
            let waits = has_inherited || !left_behind.is_empty() || here.values().any(Option::is_some);
            self.retry.set(waits.then(|| self.context.timing().path_lost));
            left_behind
        };
        if now >= self.earlier_grants_end() {
            left_behind.extend(inherited);
        }
        for (target, id) in left_behind {
            if !self.in_flight.insert(id) {
                continue;
            }
            let (context, claims, me) = (self.context.clone(), self.claims.clone(), me.clone());
            task::spawn(async move {
                if let Err(why) = claims.end_job(id).await {
                    let _ = me.cast(ClaimsMsg::JobLeft(id, why));
                    return;
                }
                let author = Author::Server(context.me().clone());
                let command = Command::Claim { command: ClaimCommand::Leave { place: target, id } };
                if let Err(error) = propose(&context, author, command, None, Vec::new()).await {
                    tracing::debug!(%error, "cannot release a claim yet");
                }
                let _ = me.cast(ClaimsMsg::Done(id));
            });
        }
    }
}
