//! Implements openraft's network over the peer transport. Bodies are JSON, because versions of Tasuki differ
//! in their fields and a positional format could not be read across versions.

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption, RPCTypes},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use tasuki_core::{
    ids::{RaftId, Term},
    membership::raft_admission::{MembershipPosition, RaftCallRejection},
    timing::Timing,
};
use tasuki_storage::raft_types::{Member, Registry, Snapshot, SnapshotMeta, Vote};

use super::{
    raft_gate::{Answer, Envelope, RaftGate},
    wire::{AppendReply, VoteCall},
};
use crate::ports::{Clock, PeerAddress, PeerError, PeerMethod, PeerTransport};

/// Returns the timing currently in effect.
pub type TimingSource = Arc<dyn Fn() -> Timing + Send + Sync>;

/// Raft's external dependencies.
pub struct RaftPorts {
    pub peers: Arc<dyn PeerTransport>,
    /// The transport for heartbeats, which carry no entries.
    pub signs: Arc<dyn PeerTransport>,
    pub clock: Arc<dyn Clock>,
    pub times: TimingSource,
    /// Whether this server renews leases while it leads. The renewal rounds then serve as Raft heartbeats,
    /// and the server times its own elections. Only witnesses use Raft's timers.
    pub sends_rounds: bool,
}

/// Creates one connection per peer.
pub struct Network {
    pub(super) ports: RaftPorts,
    pub(super) gate: Arc<RaftGate>,
}

/// A snapshot over a slow link takes minutes. The transport aborts a stalled transfer much earlier.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// Assumed minimum throughput in bytes per second, which extends the timeout of large appends. Otherwise a
/// big batch or configuration would be resent for ever and never arrive.
const MIN_BYTES_PER_SEC: u32 = 32 << 10;

/// Timeout of a leader's call. openraft allows each append one heartbeat interval, which a slowly syncing
/// disk would never meet: the entries would be resent for ever and never acknowledged.
pub(super) fn append_timeout(timing: &Timing, entries: bool) -> Duration {
    if entries {
        timing.lease // the peer syncs them before it answers
    } else {
        timing.vote_patience().max(timing.election_max * 3 / 5) // a link fast enough for votes is fast enough to lead
    }
}

pub struct Connection {
    peers: Arc<dyn PeerTransport>,
    gate: Arc<RaftGate>,
    to: PeerAddress,
    target: u64,
    timing: TimingSource,
}

#[must_use]
pub fn address_of(member: &Member) -> PeerAddress {
    PeerAddress { server: member.server.clone(), addresses: member.addresses.clone(), port: member.port }
}

impl Network {
    fn connection(&self, peers: &Arc<dyn PeerTransport>, target: u64, node: &Member) -> Connection {
        let (peers, gate, to) = (peers.clone(), self.gate.clone(), address_of(node));
        Connection { peers, gate, to, target, timing: self.ports.times.clone() }
    }
}

impl RaftNetworkFactory<Registry> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &Member) -> Connection {
        self.connection(&self.ports.peers, target, node)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Connection {
        self.connection(&self.ports.signs, target, node)
    }
}

/// Slightly below the election timeout, so that the transport learns which path did not answer before the next round.
fn vote_timeout(option: &RPCOption) -> Duration {
    option.hard_ttl() * 19 / 20
}

impl Connection {
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        method: PeerMethod,
        kind: RPCTypes,
        request: &Q,
        ttl: Duration,
    ) -> Result<A, RPCError<Registry>> {
        let from =
            self.gate.outgoing_position().map_err(|held| RPCError::Unreachable(Unreachable::new(&held)))?;
        let envelope = Envelope { to: RaftId(self.target), from, body: request };
        let body = serde_json::to_vec(&envelope).map_err(|e| RPCError::Network(NetworkError::new(&e)))?;
        let ttl = match kind {
            RPCTypes::AppendEntries => ttl + Duration::from_secs(body.len() as u64) / MIN_BYTES_PER_SEC,
            _ => ttl,
        };
        let answer = self.peers.call(&self.to, method, Bytes::from(body), ttl).await;
        let answer = answer.map_err(|error| match error {
            PeerError::Unreachable(_) | PeerError::Broken(_) => {
                RPCError::Unreachable(Unreachable::new(&error))
            }
            PeerError::Timeout(timeout) => {
                RPCError::Timeout(Timeout { action: kind, target: self.target, id: self.target, timeout })
            }
            PeerError::Refused(_) => RPCError::Network(NetworkError::new(&error)),
        })?;
        let answer: Answer<A> =
            serde_json::from_slice(&answer).map_err(|e| RPCError::Network(NetworkError::new(&e)))?;
        // Report a refusal as unreachable, so that Raft backs off.
        answer.map_err(|refused| RPCError::Unreachable(Unreachable::new(&self.on_refused(refused))))
    }

    fn on_refused(&self, on_refused: RaftCallRejection) -> RaftCallRejection {
        self.gate.on_refused(RaftId(self.target), on_refused);
        on_refused
    }
}

impl RaftNetworkV2<Registry> for Connection {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Registry>,
        option: RPCOption,
    ) -> Result<AppendResult<Registry>, RPCError<Registry>> {
        let ttl = option.soft_ttl().max(append_timeout(&(self.timing)(), !rpc.entries.is_empty()));
        let reply: AppendReply = self.call(PeerMethod::Append, RPCTypes::AppendEntries, &rpc, ttl).await?;
        if reply == AppendReply::Success {
            self.gate.record_exchange(RaftId(self.target), self.gate.log_position().number);
        }
        reply.into_result(rpc.prev_log_id, rpc.last_log_id()).ok_or_else(|| {
            RPCError::Network(NetworkError::from_string("the peer reports a conflict before the first entry"))
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Registry>,
        option: RPCOption,
    ) -> Result<VoteResponse<Registry>, RPCError<Registry>> {
        self.gate.observe_term(Term(rpc.vote.leader_id().term));
        self.call(PeerMethod::Vote, RPCTypes::Vote, &VoteCall::from(rpc), vote_timeout(&option)).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Registry>,
        option: RPCOption,
    ) -> Result<VoteResponse<Registry>, RPCError<Registry>> {
        self.call(PeerMethod::PreVote, RPCTypes::PreVote, &VoteCall::from(rpc), vote_timeout(&option)).await
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<Registry>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Registry>, RPCError<Registry>> {
        self.call(PeerMethod::TransferLeader, RPCTypes::TransferLeader, &rpc, vote_timeout(&option)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Registry>, StreamingError<Registry>> {
        let from = self
            .gate
            .outgoing_position()
            .map_err(|held| StreamingError::Unreachable(Unreachable::new(&held)))?;
        let body = encode_snapshot(RaftId(self.target), from, &vote, &snapshot)
            .map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
        let call = self.peers.call(&self.to, PeerMethod::Snapshot, body, SNAPSHOT_TIMEOUT);
        let answer = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = call => answer,
        };
        let answer = answer.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))?;
        let answer: Answer<SnapshotResponse<Registry>> =
            serde_json::from_slice(&answer).map_err(|e| StreamingError::Network(NetworkError::new(&e)))?;
        answer.map_err(|refused| StreamingError::Unreachable(Unreachable::new(&self.on_refused(refused))))
    }

    fn backoff(&self) -> Option<Backoff> {
        // A restarted node must hear its leader again within its lease.
        Some(Backoff::new(std::iter::repeat((self.timing)().beat)))
    }
}

/// Layout: the header's length (8 bytes), the header as JSON, the data.
fn encode_snapshot(
    to: RaftId,
    from: MembershipPosition,
    vote: &Vote,
    snapshot: &Snapshot,
) -> Result<Bytes, serde_json::Error> {
    let head = serde_json::to_vec(&Envelope { to, from, body: (vote, &snapshot.meta) })?;
    let mut body = Vec::with_capacity(8 + head.len() + snapshot.snapshot.len());
    body.extend((head.len() as u64).to_be_bytes());
    body.extend(head);
    body.extend(&snapshot.snapshot);
    Ok(Bytes::from(body))
}

/// Reads what [`encode_snapshot`] wrote.
pub(super) fn decode_snapshot(body: &[u8]) -> Result<Envelope<(Vote, Snapshot)>, String> {
    let short = || "the snapshot is truncated".to_owned();
    let (length, rest) = body.split_first_chunk::<8>().ok_or_else(short)?;
    let length = usize::try_from(u64::from_be_bytes(*length)).map_err(|_| short())?;
    let (head, data) = rest.split_at_checked(length).ok_or_else(short)?;
    let head: Envelope<(Vote, SnapshotMeta)> = serde_json::from_slice(head).map_err(|e| e.to_string())?;
    let (vote, meta) = head.body;
    let snapshot = Snapshot { meta, snapshot: data.to_vec() };
    Ok(Envelope { to: head.to, from: head.from, body: (vote, snapshot) })
}

// Former names.
#[doc(hidden)]
pub use self::{RaftPorts as Outside, TimingSource as Present};
