//! The calls by which a member keeps its vote until no running group needs it (R56); see [`tasuki_core::leaving::quorum`].
//!
//! The leader decides, because a member that is shut down may be the one with the broken links. A member answers that
//! it leaves before it asks, so of two that leave at once, at least one is known to the other's poll.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{RaftId, ServerName},
    leaving::quorum::{groups_have_stopped, quorum_stays, set_quorum_ends_with},
    registry::{Author, Level},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::raft_node::LIMIT;
use crate::{
    context::Context,
    ohas::sync::lease_call::{call_leader, written},
    ports::{PeerError, PeerMethod},
    propose::propose,
};

/// How long a voter has to answer the leader's poll, in leases. One that takes longer would not keep a lease alive.
const POLL_TIMEOUT_LEASES: u32 = 2;
/// How long a member asks in vain before it takes the quorum for lost, in leases. An election takes less than one.
const LEADER_TIMEOUT_LEASES: u32 = 2;

/// The wire format. Like the lease calls, these use the `Propose` method.
#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    /// Asks the leader whether the caller may exit.
    MayExit,
    /// The leader asks a voter whether it stays.
    Stays,
}

impl Call {
    /// `None` for any other call, such as a proposal.
    pub(crate) fn read(method: PeerMethod, body: &[u8]) -> Option<Self> {
        (method == PeerMethod::Propose).then(|| serde_json::from_slice(body).ok())?
    }

    pub(crate) async fn answer(self, context: &Arc<Context>, from: &ServerName) -> Result<Bytes, PeerError> {
        match self {
            Self::MayExit => written(&may_exit(context, from).await.map_err(PeerError::Refused)?),
            Self::Stays => written(&stays(context)),
        }
    }
}

/// Tells the leader's polls from now on that this member does not stay.
pub(crate) fn begin(context: &Context) {
    context.departure.has_begun.store(true, Ordering::SeqCst);
}

fn stays(context: &Context) -> bool {
    !context.departure.has_begun.load(Ordering::SeqCst)
}

/// Returns once this member's exit harms no running group, or there is no quorum left to keep.
pub(crate) async fn wait_until_vote_is_spare(context: &Arc<Context>) {
    begin(context);
    if context.state().level() < Level::QUORUM_SHUTDOWN {
        return;
    }
    let (mut answered_at, mut has_reported) = (Instant::now(), false);
    loop {
        let timing = context.timing();
        match ask_leader(context).await {
            Some(true) => return,
            Some(false) => answered_at = Instant::now(),
            None if answered_at.elapsed() > timing.lease * LEADER_TIMEOUT_LEASES => return,
            None => {}
        }
        if !has_reported && context.state().quorum_ends_with().is_some() {
            has_reported = true;
            let text = "is needed for the quorum, and waits until all groups have stopped";
            context.tell("server-leaving", format!("server/{}", context.me()), text);
        }
        sleep(timing.beat).await;
    }
}

/// Whether this member may exit; `None` if no leader has answered.
async fn ask_leader(context: &Arc<Context>) -> Option<bool> {
    if context.leading.borrow().is_some() {
        return may_exit(context, context.me()).await.ok();
    }
    let limit = context.timing().lease * POLL_TIMEOUT_LEASES + LIMIT;
    serde_json::from_slice(&call_leader(context, &Call::MayExit, limit).await?).ok()
}

/// On the leader: whether `member` may exit. Has the groups stopped if its exit ends the quorum.
async fn may_exit(context: &Arc<Context>, member: &ServerName) -> Result<bool, String> {
    let _one_at_a_time = context.departure.deciding.lock().await;
    if context.leading.borrow().is_none() {
        return Err("this server is not the leader".to_owned());
    }
    if context.state().quorum_ends_with().is_some() {
        return Ok(groups_have_stopped(&context.state(), &context.view.borrow()));
    }
    if poll_voters(context).await {
        return Ok(true);
    }
    record(context, Some(member)).await.map(|()| false)
}

/// On the leader: lets the groups start again if the voters that stay are a quorum.
pub(crate) async fn restart_groups_if_quorum_stays(context: &Arc<Context>) {
    // A poll that fails is slow, and must not hold up the answers to leaving members.
    if !poll_voters(context).await {
        return;
    }
    let _one_at_a_time = context.departure.deciding.lock().await;
    // A voter may have got permission to exit since the first poll.
    if context.state().quorum_ends_with().is_some()
        && poll_voters(context).await
        && let Err(error) = record(context, None).await
    {
        tracing::info!(%error, "cannot record that the quorum is back; trying again");
    }
}

/// Sets the record, and waits until this server reads it.
async fn record(context: &Arc<Context>, member: Option<&ServerName>) -> Result<(), String> {
    let (author, command) = (Author::Leader(context.me().clone()), set_quorum_ends_with(member));
    let accepted = propose(context, author, command, None, Vec::new()).await.map_err(|e| e.to_string())?;
    let mut registry = context.registry.subscribe();
    let applied = registry.wait_for(|state| state.revision >= accepted.revision);
    timeout(LIMIT, applied).await.map(drop).map_err(|error| error.to_string())
}

/// Whether a quorum of the voters answers that it stays.
async fn poll_voters(context: &Arc<Context>) -> bool {
    let voters = context.raft.borrow().as_ref().and_then(|raft| raft.voters());
    let Some(voter_sets) = voters.map(|voters| voters.configs) else { return false };
    let (me, limit) = (context.options.raft_id, context.timing().lease * POLL_TIMEOUT_LEASES);
    let others: BTreeSet<RaftId> = voter_sets.iter().flatten().copied().filter(|id| *id != me).collect();
    let mut polls = JoinSet::new();
    for id in others {
        let context = context.clone();
        polls.spawn(async move { (id, timeout(limit, ask_voter(&context, id, limit)).await == Ok(true)) });
    }
    let mut answers = BTreeMap::from([(me, stays(context))]);
    loop {
        if let Some(result) = quorum_stays(&voter_sets, &answers) {
            return result;
        }
        let Some(answer) = polls.join_next().await else { return false };
        answers.extend(answer.ok());
    }
}

/// Asks until the voter answers. A failed call alone must stop no group: the voter's node may be restarting.
async fn ask_voter(context: &Context, voter: RaftId, limit: Duration) -> bool {
    let call = async || {
        let address = context.raft.borrow().as_ref()?.member(voter)?;
        let body = written(&Call::Stays).ok()?;
        let answer = context.ports.peers.call(&address, PeerMethod::Propose, body, limit).await.ok()?;
        serde_json::from_slice(&answer).ok()
    };
    loop {
        if let Some(stays) = call().await {
            return stays;
        }
        sleep(context.timing().beat).await;
    }
}
