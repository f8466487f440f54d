//! A lease that is asked for by a call: for a server whose datagrams do not reach the leader, or which
//! the leader's do not reach. The holder counts from its own sending (R1), so a slower way does no harm.
//!
//! The second call is a new leader's, which need not wait for leases that have ended before it (R2a). With the third, a
//! node asks to replace an incarnation of another boot (R5).
//!
//! All travel as what is proposed to the leader does. An older leader refuses it as a word that it does
//! not know, and the lease ends as if there were no second way.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ractor::rpc::CallResult;
use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{RaftId, ServerName, Term},
    membership::{
        boot::NewBoot,
        lease::{Grant, Request, answers},
    },
    time::Timestamp,
};
use tokio::task::JoinSet;

use super::lease_actor::LeaseMsg;
use crate::{
    context::Context,
    ports::{PeerError, PeerMethod},
    supervise::Slot,
};

/// The call.
#[derive(Serialize, Deserialize)]
enum Call {
    /// Renew this server's lease.
    Lease {
        /// Whose.
        server: ServerName,
        /// As in a datagram.
        request: Request,
    },
    /// How long ago was a leader before the one of this term answered (R2a)?
    Answered {
        /// In which the caller leads.
        term: Term,
    },
    /// Admit the caller when the lease of its server has run out (R5).
    Booted(NewBoot),
}

/// What a peer asks.
pub enum Asked {
    /// A server, for its lease.
    Lease(ServerName, Request),
    /// A new leader, for what was before it.
    Answered(Term),
    /// A node of a new boot, for the place of its server.
    Booted(NewBoot),
}

/// R2a: when the last round of a leader before this one can have been sent, as a quorum of the voters says. Those of
/// older versions say nothing, and are waited for as ever.
pub async fn youngest(context: Arc<Context>, term: Term, limit: Duration) -> Option<Timestamp> {
    let raft = context.raft.borrow().clone()?;
    let (me, configs) = (context.options.raft_id, raft.voters()?.configs);
    let body = Bytes::from(serde_json::to_vec(&Call::Answered { term }).ok()?);
    let mut said = BTreeMap::from([(me, raft.answered_before(term).await?)]);
    let others: BTreeSet<RaftId> = configs.iter().flatten().copied().filter(|id| *id != me).collect();
    let mut asked = JoinSet::new();
    for id in others {
        let Some(address) = raft.member(id) else { continue };
        let (context, body) = (context.clone(), body.clone());
        asked.spawn(async move {
            let answer = context.ports.peers.call(&address, PeerMethod::Propose, body, limit).await.ok()?;
            let ago: Option<Duration> = serde_json::from_slice(&answer).ok()?;
            Some((id, ago?))
        });
    }
    loop {
        if let Some(sent) = answers::youngest(&configs, &said, context.ports.clock.now()) {
            return Some(sent);
        }
        said.extend(asked.join_next().await?.ok().flatten());
    }
}

/// Asks whoever leads; `None` when no grant came of it.
pub async fn ask(context: Arc<Context>, request: Request, limit: Duration) -> Option<Grant> {
    let call = Call::Lease { server: context.me().clone(), request };
    serde_json::from_slice(&call_leader(&context, &call, limit).await?).ok()?
}

/// Asks the leader to admit this node. The registry shows the outcome.
pub async fn ask_for_admission(context: &Context, lease: &Slot<LeaseMsg>, new: NewBoot) {
    if context.raft_status.borrow().leader.as_ref() == Some(context.me()) {
        lease.cast(LeaseMsg::Booted(context.me().clone(), new));
    } else {
        call_leader(context, &Call::Booted(new), context.timing().lease).await;
    }
}

async fn call_leader(context: &Context, call: &Call, limit: Duration) -> Option<Bytes> {
    let address = {
        let raft = context.raft.borrow().clone()?;
        let leader = context.raft_status.borrow().leader.clone()?;
        let (id, ..) = raft.members().into_iter().find(|(_, member, _)| member.server == leader)?;
        raft.member(id)?
    };
    let body = serde_json::to_vec(call).ok()?;
    let answer = context.ports.peers.call(&address, PeerMethod::Propose, Bytes::from(body), limit).await;
    answer.inspect_err(|error| tracing::debug!(%error, "the leader did not answer a lease call")).ok()
}

/// How long the answer may take.
const LIMIT: Duration = Duration::from_secs(5);

/// What a peer asks, if it is this and not a proposal.
pub fn read(method: PeerMethod, body: &[u8]) -> Option<Asked> {
    if method != PeerMethod::Propose {
        return None;
    }
    Some(match serde_json::from_slice(body).ok()? {
        Call::Lease { server, request } => Asked::Lease(server, request),
        Call::Answered { term } => Asked::Answered(term),
        Call::Booted(new) => Asked::Booted(new),
    })
}

/// Answers it, where this server leads.
///
/// # Errors
/// When there is nobody who could.
pub async fn answer(
    lease: &Slot<LeaseMsg>,
    (server, request): (ServerName, Request),
) -> Result<Bytes, PeerError> {
    let refused = |why: &str| PeerError::Refused(why.to_owned());
    let actor = lease.get().ok_or_else(|| refused("this server grants no leases"))?;
    let asked = actor.call(|reply| LeaseMsg::Call(server, request, reply), Some(LIMIT)).await;
    let grant = match asked {
        Ok(CallResult::Success(grant)) => grant,
        _ => None,
    };
    written(&grant)
}

/// An answer, as it travels.
///
/// # Errors
/// When it cannot be written.
pub fn written<T: Serialize>(answer: &T) -> Result<Bytes, PeerError> {
    serde_json::to_vec(answer).map(Bytes::from).map_err(|error| PeerError::Refused(error.to_string()))
}
