//! Lease RPCs to and from the leader.
//!
//! - A lease request, for when datagrams are lost in either direction. The holder counts from its own sending
//!   (R1), so the slower transport is safe.
//! - A new leader's query, which spares it waiting for leases that have already expired (R2a).
//! - A node's request to replace an incarnation of another boot (R5).
//!
//! All use the `Propose` method. An older leader rejects them as unknown, and the lease then expires as it
//! would without this fallback.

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
        lease::{Grant, Request, leader_contacts},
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

/// The wire format.
#[derive(Serialize, Deserialize)]
enum Call {
    /// Renews a server's lease.
    Lease { server: ServerName, request: Request },
    /// Asks how long ago a leader of an earlier term was acknowledged (R2a).
    Answered {
        /// The caller's term.
        term: Term,
    },
    /// Asks for admission once the lease of the caller's server has expired (R5).
    Booted(NewBoot),
}

/// A decoded lease RPC.
pub enum LeaseRpc {
    Lease(ServerName, Request),
    /// A new leader's query about earlier terms.
    Answered(Term),
    /// An admission request from a new boot.
    Booted(NewBoot),
}

/// R2a: the latest time at which an earlier leader can have sent a round, according to a quorum. Older
/// versions do not answer, and the full wait then applies.
pub async fn youngest(context: Arc<Context>, term: Term, limit: Duration) -> Option<Timestamp> {
    let raft = context.raft.borrow().clone()?;
    let (me, configs) = (context.options.raft_id, raft.voters()?.configs);
    let body = Bytes::from(serde_json::to_vec(&Call::Answered { term }).ok()?);
    let mut replies = BTreeMap::from([(me, raft.answered_before(term).await?)]);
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
        if let Some(sent) = leader_contacts::youngest(&configs, &replies, context.ports.clock.now()) {
            return Some(sent);
        }
        replies.extend(asked.join_next().await?.ok().flatten());
    }
}

/// Requests the lease from the leader; `None` if it was not granted.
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

pub(crate) async fn call_leader(context: &Context, call: &impl Serialize, limit: Duration) -> Option<Bytes> {
    let address = {
        let raft = context.raft.borrow().clone()?;
        let leader = context.lease_grantor()?;
        let (id, ..) = raft.members().into_iter().find(|(_, member, _)| member.server == leader)?;
        raft.member(id)?
    };
    let body = serde_json::to_vec(call).ok()?;
    let answer = context.ports.peers.call(&address, PeerMethod::Propose, Bytes::from(body), limit).await;
    answer.inspect_err(|error| tracing::debug!(%error, "the leader did not answer a call")).ok()
}

/// Timeout for the lease actor's reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Decodes a lease RPC; `None` for anything else, such as a proposal.
pub fn read(method: PeerMethod, body: &[u8]) -> Option<LeaseRpc> {
    if method != PeerMethod::Propose {
        return None;
    }
    Some(match serde_json::from_slice(body).ok()? {
        Call::Lease { server, request } => LeaseRpc::Lease(server, request),
        Call::Answered { term } => LeaseRpc::Answered(term),
        Call::Booted(new) => LeaseRpc::Booted(new),
    })
}

/// Serves a lease request. Only the leader grants it.
///
/// # Errors
/// When this server has no lease actor.
pub async fn answer(
    lease: &Slot<LeaseMsg>,
    (server, request): (ServerName, Request),
) -> Result<Bytes, PeerError> {
    let refused = |why: &str| PeerError::Refused(why.to_owned());
    let actor = lease.get().ok_or_else(|| refused("this server grants no leases"))?;
    let asked = actor.call(|reply| LeaseMsg::Call(server, request, reply), Some(REPLY_TIMEOUT)).await;
    let grant = match asked {
        Ok(CallResult::Success(grant)) => grant,
        _ => None,
    };
    written(&grant)
}

/// Serialises a reply.
///
/// # Errors
/// When serialisation fails.
pub fn written<T: Serialize>(answer: &T) -> Result<Bytes, PeerError> {
    serde_json::to_vec(answer).map(Bytes::from).map_err(|error| PeerError::Refused(error.to_string()))
}

// Former names.
#[doc(hidden)]
pub use self::LeaseRpc as Asked;
