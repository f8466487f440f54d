//! Forced reconfiguration of a two-node cluster: the winner of the tie-break makes itself the only voter,
//! without the other's vote (R16).
//!
//! openraft has no API for this, so two `AppendEntries` calls are injected from a synthetic leader id. An
//! empty one in a higher term shuts out any older leader. Only then does the second append the single-voter
//! membership at the end of the log.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use openraft::{
    Membership, ServerState, async_runtime::WatchReceiver, entry::RaftEntry, raft::AppendEntriesRequest,
    vote::RaftLeaderId,
};
use tasuki_core::{
    ids::{Lineage, RaftId, Term},
    membership::{tie_break::OwnLog, two_node::in_every_quorum},
    planted::{self, Planted},
};
use tasuki_storage::raft_types::{Entry, LogId, Member, StoredMembership, Vote};

use super::{
    raft_gate::{Voters, is_left_behind, membership_number, voter_sets},
    raft_node::{RaftNode, read_state},
};

/// The synthetic leader's id. Real Raft ids start at 1.
const SYNTHETIC_LEADER_ID: u64 = 0;
/// The last entry of a log, and the last membership in it.
pub type LogEnd = (Option<LogId>, Arc<StoredMembership>);

/// Another leader may appear between the freeze and the append, though rarely.
const MAX_ATTEMPTS: u32 = 10;

impl RaftNode {
    /// The last voters in this server's log.
    #[must_use]
    pub fn voters(&self) -> Option<Voters> {
        self.gate.voters()
    }

    /// The last voters in this server's log, for the tie-break; `None` before there are any.
    #[must_use]
    pub fn own_log(&self, lineage: Lineage) -> Option<OwnLog> {
        let voters = self.gate.voters()?;
        let own = OwnLog { lineage, me: self.id, number: voters.number, configs: voters.configs };
        (!own.configs.is_empty()).then_some(own)
    }

    /// Whether this server is on hold: it receives Raft traffic but initiates none.
    #[must_use]
    pub fn on_hold(&self) -> bool {
        self.gate.on_hold()
    }

    /// Puts this server on hold, because the other one has continued alone.
    pub fn hold(&self) {
        self.gate.hold();
    }

    /// Ends the hold, once the tie-break record allows this server to take part.
    pub fn lift_hold(&self) {
        self.gate.lift_hold();
    }

    /// The peer that this server has left behind as the only voter, and that an operator may let continue (R60).
    pub(crate) fn peer_left_behind(&self) -> Option<RaftId> {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let is_alone = voter_sets(&membership) == [BTreeSet::from([self.id])];
        let peer =
            membership.membership().nodes().map(|(id, _)| *id).find(|id| is_left_behind(&membership, *id));
        peer.filter(|_| is_alone).map(RaftId)
    }

    /// Whether this server waits for that peer, as it does after a boot.
    pub(crate) fn awaits_peer(&self) -> bool {
        self.gate.awaits_peer()
    }

    /// Whether the peer has reported that it has continued alone.
    pub(crate) fn peer_went_alone(&self) -> bool {
        self.gate.peer_went_alone()
    }

    /// Enforces the hold on Raft until Raft stops.
    pub async fn keep_gate(&self) {
        let (mut metrics, mut holds) = (self.raft.metrics(), self.gate.subscribe_hold());
        loop {
            let held = self.gate.on_hold();
            self.allow_elections(!held);
            if held {
                self.step_down().await;
            }
            tokio::select! {
                biased;
                changed = holds.changed() => if changed.is_err() { return },
                changed = metrics.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Switches Raft's own election timer, on a server that uses it. Only a change is passed on, because each call
    /// wakes Raft.
    fn allow_elections(&self, allowed: bool) {
        let (config, wanted) = (self.raft.runtime_config(), allowed && !self.manual_elections);
        if config.is_elect_enabled() != wanted {
            config.elect(wanted);
        }
    }

    /// Makes a leader or candidate step down. A follower is left alone: a new term would only depose its
    /// leader.
    async fn step_down(&self) {
        let state = self.raft.server_metrics().borrow_watched().state;
        if matches!(state, ServerState::Leader | ServerState::Candidate)
            && let Err(error) = self.freeze().await
        {
            tracing::debug!(error, "this server did not step down; trying again");
        }
    }

    /// Injects a heartbeat of the synthetic leader in a new term. Returns its vote if it was accepted.
    async fn freeze(&self) -> Result<Option<Vote>, String> {
        let term = read_state(&self.raft, |state| state.vote_ref().leader_id().term).await?;
        let vote = Vote::new_committed(term + 1, SYNTHETIC_LEADER_ID);
        if planted::is(Planted::NoFreeze) {
            return Ok(Some(vote));
        }
        let accepted = self.append(vote, None, Vec::new()).await?;
        Ok(accepted.then_some(vote))
    }

    /// Bumps the term if the caller leads in the very term in which this server stepped down. Neither vote is
    /// then higher, so the caller would be rejected for ever; a newer term makes it stand again.
    pub(super) async fn break_term_tie(&self, caller: &Vote, mine: &Vote) {
        let (caller, mine) = (caller.leader_id(), mine.leader_id());
        if caller.term == mine.term
            && mine.voted_for == SYNTHETIC_LEADER_ID
            && let Err(error) = self.freeze().await
        {
            tracing::debug!(error, "cannot advance the term; retrying at the next call");
        }
    }

    /// The current end of this server's log.
    ///
    /// # Errors
    /// When Raft has stopped.
    pub async fn log_end(&self) -> Result<LogEnd, String> {
        let end = read_state(&self.raft, |state| {
            (state.log_ids.last().copied(), state.membership_state.effective().clone())
        });
        end.await
    }

    async fn append(&self, vote: Vote, after: Option<LogId>, entries: Vec<Entry>) -> Result<bool, String> {
        self.gate.observe_term(Term(vote.leader_id().term));
        let request = AppendEntriesRequest { vote, prev_log_id: after, entries, leader_commit: None };
        let answer = self.raft.append_entries(request).await.map_err(|error| error.to_string())?;
        Ok(answer.is_ok())
    }

    /// Appends a membership with this server as the only voter, and starts an election. The caller holds the
    /// tie-break for a membership number of at least `least`. Returns the new number.
    ///
    /// Without a record, this server must have been on hold continuously since before the other was fenced
    /// (R19). The hold ends when the other is heard, and a server heard after its fencing may later break the
    /// tie itself.
    ///
    /// `too_early` is a stale end of the log, which only an injected bug supplies.
    ///
    /// # Errors
    /// When this server is not in every quorum of the last voters in its log, the other was heard again, or
    /// Raft has stopped.
    pub async fn go_on_alone(
        &self,
        least: u64,
        has_record: bool,
        too_early: Option<LogEnd>,
    ) -> Result<u64, String> {
        self.become_only_voter(least, has_record, too_early, false).await
    }

    /// Like [`Self::go_on_alone`]. With `marks_peer`, the same entry records that the peer is left behind (R60).
    pub(crate) async fn become_only_voter(
        &self,
        least: u64,
        has_record: bool,
        too_early: Option<LogEnd>,
        marks_peer: bool,
    ) -> Result<u64, String> {
        let me = self.id;
        for _ in 0..MAX_ATTEMPTS {
            let Some(vote) = self.freeze().await? else { continue };
            if !has_record && !self.on_hold() {
                return Err("the other server is reachable again".into());
            }
            // Read the log only after the freeze: now only a still newer leader can append.
            let (last, membership) = match &too_early {
                Some(end) => end.clone(),
                None => self.log_end().await?,
            };
            let same = has_record || membership_number(&membership) + 1 == least;
            if !same || !in_every_quorum(me, &voter_sets(&membership)) {
                return Err("the voters have changed meanwhile".into());
            }
            let number = least.max(membership_number(&membership) + 1);
            let known = membership.membership().get_node(&me.0).cloned().unwrap_or_default();
            let member = Member { generation: number, ..known };
            let mut members = BTreeMap::from([(me.0, member)]);
            for peer in membership.membership().voter_ids().filter(|id| marks_peer && *id != me.0) {
                let known = membership.membership().get_node(&peer).cloned().unwrap_or_default();
                members.insert(peer, Member { generation: 0, ..known });
            }
            let alone =
                Membership::new(vec![BTreeSet::from([me.0])], members).map_err(|error| error.to_string())?;
            let index = last.map_or(0, |last| last.index() + 1);
            let id = LogId::new(vote.leader_id().to_committed(), index);
            if self.append(vote, last, vec![Entry::new_membership(id, alone)]).await? {
                self.gate.lift_hold();
                self.allow_elections(true);
                self.raft.trigger().elect(false).await.map_err(|error| error.to_string())?;
                return Ok(number);
            }
        }
        Err("other leaders keep appearing".into())
    }

    #[must_use]
    pub fn votes(&self, id: RaftId) -> bool {
        self.gate.voters().is_some_and(|voters| voters.configs.iter().any(|set| set.contains(&id)))
    }
}
