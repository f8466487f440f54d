//! Serves Raft RPCs from other servers.

use std::{fmt::Display, future::Future, sync::Once, time::Duration};

use bytes::Bytes;
use openraft::{
    async_runtime::WatchReceiver as _,
    raft::{AppendEntriesRequest, FlushPoint, VoteRequest, VoteResponse},
};
use serde::{Serialize, de::DeserializeOwned};
use tasuki_core::{
    ids::{RaftId, Term},
    membership::raft_admission::{MembershipPosition, RaftCallKind},
};
use tasuki_storage::raft_types::{Registry, Vote};

use super::{
    network::decode_snapshot,
    raft_gate::{Answer, Envelope},
    raft_node::{RaftNode, read_state},
    wire::{AppendReply, VoteCall},
};
use crate::ports::{PeerError, PeerMethod};

/// How long a forwarded proposal may take.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, PeerError> {
    serde_json::from_slice(body).map_err(|error| PeerError::Refused(error.to_string()))
}

/// Unreadable entries are logged only once, because the leader keeps resending them.
static LOGGED: Once = Once::new();

/// Unreadable entries come from a newer version: this binary is too old to rejoin.
fn decode_entries<T: DeserializeOwned>(body: &[u8]) -> Result<T, PeerError> {
    decode(body).inspect_err(|error| {
        LOGGED.call_once(
            || tracing::error!(%error, "TSK-1841: the leader sends entries that this version cannot read"),
        );
    })
}

fn encode<T: Serialize>(answer: &T) -> Result<Bytes, PeerError> {
    let body = serde_json::to_vec(answer);
    body.map(Bytes::from).map_err(|error| PeerError::Refused(error.to_string()))
}

impl RaftNode {
    /// Answers a peer's call.
    ///
    /// # Errors
    /// When the body cannot be read, or Raft has stopped.
    pub async fn serve_peer(&self, method: PeerMethod, body: &[u8]) -> Result<Bytes, PeerError> {
        let raft = &self.raft;
        match method {
            PeerMethod::Append => {
                let (from, body) = self.check_recipient(decode_entries(body)?)?;
                self.serve_append(from, body).await
            }
            PeerMethod::Snapshot => {
                let (from, (vote, snapshot)) =
                    self.check_recipient(decode_snapshot(body).map_err(PeerError::Refused)?)?;
                self.gate.on_leader_call(&vote);
                self.admit(RaftCallKind::Append, from, raft.install_full_snapshot(vote, snapshot)).await
            }
            PeerMethod::Vote => {
                let (from, body): (MembershipPosition, VoteCall) = self.check_recipient(decode(body)?)?;
                let answer = async {
                    if self.gate.has_recent_leader() && !body.leadership_transfer {
                        return self.deny_vote().await;
                    }
                    self.gate.observe_term(Term(body.vote.leader_id().term));
                    let answer =
                        raft.vote(self.vote_request(body).await?).await.map_err(|error| error.to_string())?;
                    if answer.vote_granted {
                        self.gate.on_vote_granted();
                    }
                    Ok(answer)
                };
                self.admit(RaftCallKind::Vote, from, answer).await
            }
            PeerMethod::PreVote => {
                let (from, body) = self.check_recipient(decode(body)?)?;
                let answer = async {
                    if self.gate.has_recent_leader() {
                        return self.deny_vote().await;
                    }
                    raft.pre_vote(self.vote_request(body).await?).await.map_err(|error| error.to_string())
                };
                self.admit(RaftCallKind::Vote, from, answer).await
            }
            PeerMethod::TransferLeader => {
                let (from, body) = self.check_recipient(decode(body)?)?;
                self.gate.on_leadership_transfer();
                self.admit(RaftCallKind::Vote, from, raft.handle_transfer_leader(body)).await
            }
            PeerMethod::Propose => encode(&self.serve(decode(body)?, PROPOSAL_TIMEOUT).await),
        }
    }

    async fn vote_request(&self, call: VoteCall) -> Result<VoteRequest<Registry>, String> {
        let own = read_state(&self.raft, |state| *state.vote_ref()).await?;
        Ok(call.into_request(own))
    }

    /// Denies a vote because a leader was heard recently. Raft's own timeout for that is fixed at start-up.
    async fn deny_vote(&self) -> Result<VoteResponse<Registry>, String> {
        let own = read_state(&self.raft, |state| (*state.vote_ref(), state.log_ids.last().copied()));
        let (vote, last) = own.await?;
        Ok(VoteResponse::new(vote, last, false))
    }

    /// Serves a Raft heartbeat that arrived as a datagram.
    ///
    /// # Errors
    /// As [`Self::serve_peer`], and when it carries entries, which only RPCs may.
    pub async fn serve_sign(&self, body: &[u8]) -> Result<Bytes, PeerError> {
        let (from, body): (MembershipPosition, AppendEntriesRequest<Registry>) =
            self.check_recipient(decode(body)?)?;
        if !body.entries.is_empty() {
            return Err(PeerError::Refused("a datagram must not carry entries".to_owned()));
        }
        self.serve_append(from, body).await
    }

    async fn serve_append(
        &self,
        from: MembershipPosition,
        body: AppendEntriesRequest<Registry>,
    ) -> Result<Bytes, PeerError> {
        self.gate.on_leader_call(&body.vote); // before the call has any effect (R2a)
        let answer = async {
            let caller = body.vote;
            let earlier = body.entries.is_empty().then(|| self.last_entry_from(&caller)).flatten();
            let answer = self.raft.append_entries(body).await.map(AppendReply::from);
            match &answer {
                Ok(AppendReply::Success) => {
                    // openraft acknowledges a heartbeat while earlier entries still wait for the disk. A stalled store
                    // must silence this member, so that the leader raises its alert or claims the tie-break.
                    if earlier.is_some() {
                        let _raft_has_ended = self.raft.watch_log_progress().wait_until_ge(&earlier).await;
                    }
                    self.gate.record_exchange(from.me, from.number);
                }
                Ok(AppendReply::HigherVote(mine)) => self.break_term_tie(&caller, mine).await,
                _ => {}
            }
            answer
        };
        self.admit(RaftCallKind::Append, from, answer).await
    }

    /// The end of the log, if this leader has written it since the start. openraft may never report other entries as
    /// flushed under this vote.
    fn last_entry_from(&self, leader: &Vote) -> Option<FlushPoint<Registry>> {
        let last = self.raft.data_metrics().borrow_watched().last_log?;
        (last.committed_leader_id().term == leader.leader_id().term && Some(last) != self.last_log_at_start)
            .then(|| FlushPoint::new(*leader, Some(last)))
    }

    /// R23: rejects a call addressed to an earlier store of this server.
    fn check_recipient<T>(&self, envelope: Envelope<T>) -> Result<(MembershipPosition, T), PeerError> {
        let me = self.gate.log_position().me;
        if envelope.to == me {
            return Ok((envelope.from, envelope.body));
        }
        Err(PeerError::Refused(format!("the call is for Raft id {}, but this is {me}", envelope.to)))
    }

    /// Runs `answer` if the gate admits the call.
    async fn admit<T: Serialize, E: Display>(
        &self,
        call: RaftCallKind,
        from: MembershipPosition,
        answer: impl Future<Output = Result<T, E>>,
    ) -> Result<Bytes, PeerError> {
        let admitted: Answer<()> = self.gate.admit(call, from);
        if let Err(refused) = admitted {
            return encode(&Answer::<()>::Err(refused));
        }
        let answer = answer.await.map_err(|error| PeerError::Refused(error.to_string()))?;
        encode(&Answer::Ok(answer))
    }

    /// This server's membership numbers, as sent to peers.
    #[must_use]
    pub fn standing(&self) -> MembershipPosition {
        self.gate.log_position()
    }

    /// Records a peer's membership numbers.
    pub fn heard(&self, other: MembershipPosition) {
        self.gate.observe_position(other);
    }

    /// The leader's membership number at the last exchange of entries with a peer.
    #[must_use]
    pub fn exchanged_under(&self, with: RaftId) -> Option<u64> {
        self.gate.last_exchange_membership(with)
    }

    /// The number of exchanges with a peer since start-up.
    #[must_use]
    pub fn exchanges(&self, with: RaftId) -> u64 {
        self.gate.exchange_count(with)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt as _;
    use openraft::{EntryPayload, vote::RaftLeaderId as _};
    use tasuki_storage::{
        MemoryDisk,
        raft_types::{Entry, LogId},
    };

    use super::*;
    use crate::{
        mock::{self, Machine},
        ohas::{registry::network::RaftPorts, witness::raft_times},
    };

    async fn follower(disk: &MemoryDisk) -> RaftNode {
        let machine = Machine::new();
        let context = mock::node(mock::with_a_group(), &machine);
        let (times, store) = (raft_times(&context), disk.open_store(false).unwrap());
        let ports = RaftPorts {
            peers: machine.clone(),
            signs: machine.clone(),
            clock: machine,
            times: Arc::new(move || context.present_timing()),
            sends_rounds: true,
        };
        RaftNode::start(RaftId(1), times, ports, store, false).await.unwrap()
    }

    /// The leader does not know that the entry has arrived, so its heartbeats do not mention it.
    #[tokio::test(start_paused = true)]
    async fn a_follower_that_restarts_with_an_unacknowledged_entry_answers_heartbeats() {
        let (disk, vote) = (MemoryDisk::default(), Vote::new_committed(1, 2));
        let leader = MembershipPosition { me: RaftId(2), ..MembershipPosition::default() };
        let append = |entries| AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: None };
        let entry =
            Entry { log_id: LogId::new(vote.leader_id().to_committed(), 0), payload: EntryPayload::Blank };
        let before = follower(&disk).await;
        before.serve_append(leader, append(vec![entry])).await.unwrap();
        before.shutdown().await;
        drop(before);

        let after = follower(&disk).await;
        mock::settle().await;
        let answer =
            tokio::time::timeout(Duration::from_secs(1), after.serve_append(leader, append(Vec::new())));
        let answer: Answer<AppendReply> = decode(&answer.await.expect("it answers").unwrap()).unwrap();
        assert_eq!(answer, Ok(AppendReply::Success));
    }

    /// On a busy server, a peer's call may time out while it waits for Raft.
    #[tokio::test(start_paused = true)]
    async fn a_read_of_rafts_state_that_is_abandoned_logs_no_error() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let errors = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR);
        let _logging = tracing::subscriber::set_default(errors.with_writer(log.reopen().unwrap()).finish());
        let node = follower(&MemoryDisk::default()).await;

        assert!(node.deny_vote().now_or_never().is_none(), "it is dropped before Raft answers");
        assert!(!node.deny_vote().await.unwrap().vote_granted, "Raft has handled both reads");
        assert_eq!(std::fs::read_to_string(log.path()).unwrap(), "");

        node.shutdown().await;
        assert!(node.deny_vote().await.is_err(), "a Raft that has stopped has no state to read");
    }
}
