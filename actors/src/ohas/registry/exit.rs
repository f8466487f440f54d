//! The steps of a server's graceful exit, which the presence actor begins.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tasuki_core::{
    ids::ServerName,
    leaving::{self, ExitAction},
    membership::{fencing::is_withheld, view::PeerView},
    planted::{self, Planted},
    registry::{Author, Command, state::ServerMode},
};

use super::departure;
use crate::{
    context::Context,
    ohas::sync::lease_actor::LeaseMsg,
    propose::{propose, repeat_if_unclear},
    status::RaftStatus,
    supervise::Slot,
};

/// How long a leaving server waits for the others to report that they have stopped.
const PEER_STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stopping server waits for a lease or for the removal of its vote, in multiples of `detect`.
pub(super) const LEAVE_WAIT_DETECTS: u32 = 3;

/// R7, in this order: stop the groups, void pending lease requests, end the lease in the guard and await its
/// confirmation, release the shared disks (R37), then commit the stop.
pub(super) async fn leave(context: &Arc<Context>, lease: &Slot<LeaseMsg>, action: ExitAction) {
    let me = context.me().clone();
    let mut registry = context.registry.subscribe();
    // Without a quorum, this waits at most until the lease expires.
    while !leaving::has_stopped(&context.state(), &me) && context.holds_lease() {
        let _ = tokio::time::timeout(Duration::from_millis(100), registry.changed()).await;
    }
    departure::begin(context);
    let others = leaving::all_ready_to_exit(&context.state(), &me);
    let leads = context.leading.borrow().is_some();
    match &others {
        // The leader leaves last: the others need it to commit their stops.
        Some(others) if leads => wait_until_down(context, others).await,
        Some(_) => {}
        None => {
            if leads {
                transfer_leadership(context).await;
            }
            give_up_vote(context).await;
            // A server that restarts is back before long.
            if matches!(action, ExitAction::Away(_)) {
                departure::wait_until_vote_is_spare(context).await;
            }
        }
    }
    if let Some(lease) = lease.get() {
        let _ = lease.call(LeaseMsg::HandBack, Some(Duration::from_secs(1))).await;
    }
    if !planted::is(Planted::EarlyFarewell)
        && let Err(error) = context.ports.guard.end_lease().await
    {
        // The stop is not proven, so the others wait for lease expiry, as for a lost server.
        tracing::error!(%error, "the guard did not confirm that everything has stopped");
        return;
    }
    let released = context.ports.agent.release_shared_disks().await;
    let incarnation = *context.incarnation.borrow();
    let last = leads && others.as_ref().is_some_and(|others| !others.is_empty());
    if let Err(error) = &released {
        tracing::error!(%error, "a shared disk is still held: this server reports no stop, and has to be fenced");
    } else if incarnation.0 > 0 && !last {
        let command = Command::ServerStopped { server: me.clone(), incarnation };
        let report = || propose(context, Author::Server(me.clone()), command.clone(), None, Vec::new());
        // A lost report gets this server fenced. When all leave, the leader may exit before its reply arrives.
        let reported = if others.is_some() { report().await } else { repeat_if_unclear(report).await };
        if let Err(error) = reported {
            tracing::warn!(%error, "cannot report the stop; the cluster may wait for lease expiry");
        }
    }
    if let Some(mut others) = others.filter(|_| !last) {
        // Each of them needs a quorum to commit its stop, and the leader waits for all.
        let leader = context.raft_status.borrow().leader.clone();
        others.retain(|other| Some(other) != leader.as_ref());
        wait_until_down(context, &others).await;
    }
    if released.is_ok() {
        context.tell("server-stopped", format!("server/{me}"), "has stopped");
    }
}

/// Waits until these servers are down in the registry or silent, with a timeout in case one hangs.
async fn wait_until_down(context: &Context, servers: &BTreeSet<ServerName>) {
    let (mut registry, mut view) = (context.registry.subscribe(), context.view.subscribe());
    let gone = |server: &ServerName| {
        context.state().presence(server).is_none_or(|presence| !presence.up)
            || context.view.borrow().peers.get(server).is_none_or(PeerView::is_silent)
    };
    let all_gone = async {
        while !servers.iter().all(gone) {
            let changed = tokio::select! {
                changed = registry.changed() => changed,
                changed = view.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(PEER_STOP_TIMEOUT, all_gone).await;
}

/// R22: in a two-node cluster, waits until the leader is the only voter, so that it continues without the
/// tie-break. After a timeout it has to use the tie-break.
async fn give_up_vote(context: &Arc<Context>) {
    let voters = |status: &RaftStatus| status.voters.clone();
    let two = |status: &RaftStatus| voters(status).len() == 2 && voters(status).contains(context.me());
    let mut status = context.raft_status.subscribe();
    if !two(&status.borrow_and_update()) {
        return;
    }
    let given = status.wait_for(|status| !two(status));
    if tokio::time::timeout(context.timing().detect * LEAVE_WAIT_DETECTS, given).await.is_err() {
        tracing::warn!("this server is still a voter: the other one will need the tie-break");
    }
}

/// Transfers leadership, which saves the others an election.
pub(crate) async fn transfer_leadership(context: &Arc<Context>) {
    let Some(raft) = context.raft.borrow().clone() else { return };
    let up = |server: &ServerName| {
        let state = context.state();
        state.presence(server).is_some_and(|p| p.up && p.mode == ServerMode::Active)
            && !is_withheld(&state, server)
    };
    let mut successors: Vec<_> = raft
        .members()
        .into_iter()
        .filter(|(id, member, votes)| *votes && *id != context.options.raft_id && up(&member.server))
        .map(|(id, ..)| (raft.lag(id).unwrap_or(u64::MAX), id))
        .collect();
    successors.sort();
    let Some((_, successor)) = successors.first() else { return };
    if let Err(error) = raft.transfer_leadership(*successor).await {
        tracing::warn!(%error, "cannot transfer leadership; the others will hold an election");
        return;
    }
    let mut status = context.raft_status.subscribe();
    let other_leads =
        status.wait_for(|status| status.leader.as_ref().is_some_and(|leader| leader != context.me()));
    let _ = tokio::time::timeout(context.timing().election_max * 2, other_leads).await;
}
