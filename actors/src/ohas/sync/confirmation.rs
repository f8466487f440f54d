//! Carries out an operator's confirmation that the other of two servers is off, which no quorum can record (R60).

use std::sync::Arc;

use tasuki_core::{
    ids::ServerName,
    internal::survivor::{ConfirmationRefusal, Continuation, Survivor},
    membership::{tie_break::OwnLog, two_node::other_of_two},
};

use super::{claim::Claim, lease_actor::LeaseMsg};
use crate::{context::Context, ohas::registry::raft_node::RaftNode, supervise::Slot};

pub(crate) fn check(
    context: &Context,
    peer: &ServerName,
    accepts_loss: bool,
) -> Result<(), ConfirmationRefusal> {
    decide(context, peer, accepts_loss).map(drop)
}

/// Returns once this server is the only voter, and may elect itself.
pub(crate) async fn carry_out(
    context: &Arc<Context>,
    lease: &Slot<LeaseMsg>,
    peer: &ServerName,
    accepts_loss: bool,
) -> Result<(), String> {
    let decided = decide(context, peer, accepts_loss);
    let (raft, own, continuation) = decided.map_err(|_| "the voters have changed meanwhile")?;
    match continuation {
        Continuation::Reconfigure => {
            let (context, lease, other) = (context.clone(), lease.clone(), peer.clone());
            Claim { context, lease, raft, own, other, replicated: false }.win_by_confirmation().await
        }
        Continuation::Resume => {
            raft.lift_hold();
            raft.stand(true).await;
            let text = format!(
                "{} continues without {peer}: an operator has confirmed that it is off",
                context.me()
            );
            context.tell("tie-break-won", "cluster", text);
            Ok(())
        }
    }
}

fn decide(
    context: &Context,
    peer: &ServerName,
    accepts_loss: bool,
) -> Result<(RaftNode, OwnLog, Continuation), ConfirmationRefusal> {
    let state = context.state();
    let pair = || {
        let raft = context.raft.borrow().clone()?;
        let own = raft.own_log(state.lineage.clone()?)?;
        let other = other_of_two(&own).or_else(|| raft.peer_left_behind())?;
        (raft.member(other)?.server == *peer).then_some((raft, own, other))
    };
    let (raft, own, other) = pair().ok_or(ConfirmationRefusal::NeedsQuorum)?;
    let is_committed = raft.voters().is_some_and(|voters| voters.committed);
    let survivor = Survivor {
        state: &state,
        own: &own,
        peer: other,
        awaits_peer: raft.awaits_peer(),
        has_replicated: is_committed && raft.exchanged_under(other) == Some(own.number),
        peer_went_alone: raft.peer_went_alone(),
    };
    let continuation = survivor.confirm(accepts_loss)?;
    Ok((raft, own, continuation))
}
