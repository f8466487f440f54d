//! Raft membership changes and leadership transfer.

use std::collections::BTreeSet;

use openraft::{ChangeMembers, async_runtime::WatchReceiver, raft::Precondition};
use tasuki_core::ids::{RaftId, Term};
use tasuki_storage::raft_types::Member;

use super::{
    super::{
        network::address_of,
        raft_gate::{is_left_behind, membership_number},
    },
    RaftNode, read_state,
};
use crate::ports::PeerAddress;

impl RaftNode {
    /// A member's address.
    #[must_use]
    pub fn member(&self, id: RaftId) -> Option<PeerAddress> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        metrics.membership_config.membership().get_node(&id.0).map(address_of)
    }

    /// Raft's members: id, member, whether it votes.
    #[must_use]
    pub fn members(&self) -> Vec<(RaftId, Member, bool)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        membership.nodes().map(|(id, member)| (RaftId(*id), member.clone(), voters.contains(id))).collect()
    }

    /// How many entries a member lacks; `None` when that is not known here.
    #[must_use]
    pub fn lag(&self, id: RaftId) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?.get(&id.0)?.as_ref()?.index();
        Some(metrics.last_log_index?.saturating_sub(matched))
    }

    /// Adds a learner without changing the membership number.
    ///
    /// # Errors
    /// When this server does not lead, or another change is in progress.
    pub async fn add_learner(&self, id: RaftId, member: Member) -> Result<(), String> {
        let generation = self.gate.voters().map_or(0, |voters| voters.number);
        let member = Member { generation, ..member };
        self.refresh_quorum_ack().await;
        self.raft.add_learner(id.0, member, false).await.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Makes exactly these members voters and the rest learners, and sets the membership number in the same
    /// entry. With unchanged voters, only the number changes.
    ///
    /// # Errors
    /// When this server does not lead, another change is in progress, or the membership number is no longer
    /// `since`.
    pub async fn set_voters(&self, voters: BTreeSet<RaftId>, number: u64, since: u64) -> Result<(), String> {
        let last = read_state(&self.raft, |state| state.membership_state.effective().clone()).await?;
        if membership_number(&last) != since {
            return Err("the voters have changed meanwhile".into());
        }
        let stays_behind = |id: u64| is_left_behind(&last, id) && !voters.contains(&RaftId(id));
        let stamped = last.membership().nodes().filter(|(id, _)| !stays_behind(**id));
        let stamped = stamped.map(|(id, member)| (*id, Member { generation: number, ..member.clone() }));
        let stamped = stamped.collect();
        let change = ChangeMembers::Batch(vec![
            ChangeMembers::SetNodes(stamped),
            ChangeMembers::ReplaceAllVoters(voters.into_iter().map(|id| id.0).collect()),
        ]);
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *last.log_id() };
        self.refresh_quorum_ack().await;
        let changed = self.raft.change_membership_if(change, true, [unchanged]).await;
        changed.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Removes a learner.
    ///
    /// # Errors
    /// When this server does not lead, or another change is under way.
    pub async fn remove_learner(&self, id: RaftId) -> Result<(), String> {
        let gone = ChangeMembers::RemoveNodes(BTreeSet::from([id.0]));
        self.refresh_quorum_ack().await;
        self.raft.change_membership(gone, true).await.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Hands leadership to another voter.
    ///
    /// # Errors
    /// When Raft has stopped.
    pub async fn transfer_leadership(&self, to: RaftId) -> Result<(), String> {
        // Raft sends no more rounds, so an election follows in any case. Quorum checks must stop counting
        // too.
        self.gate.observe_term(Term(self.raft.metrics().borrow_watched().current_term + 1));
        self.raft.trigger().transfer_leader(to.0).await.map_err(|error| error.to_string())
    }
}
