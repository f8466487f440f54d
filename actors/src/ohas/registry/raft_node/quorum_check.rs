//! Non-blocking Raft queries for the [quorum check](tasuki_core::membership::lease::quorum_check).

use std::collections::BTreeMap;

use openraft::async_runtime::WatchReceiver;
use tasuki_core::{
    ids::{RaftId, ServerName},
    membership::{
        lease::quorum_check::QuorumCheck,
        raft_admission::{self, MembershipPosition},
    },
    planted::{self, Planted},
};

use super::RaftNode;

impl RaftNode {
    /// The last log index and the other voters, if the whole log is applied and no membership change is in
    /// progress.
    #[must_use]
    pub fn stands_still(&self) -> Option<(u64, BTreeMap<RaftId, ServerName>)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let log =
            metrics.last_applied.map(|id| id.index()).filter(|at| Some(*at) == metrics.last_log_index)?;
        let membership = metrics.membership_config.membership();
        let [voters] = &membership.get_joint_config()[..] else { return None };
        let others = voters.iter().filter(|id| **id != self.id.0);
        let others = others.map(|id| Some((RaftId(*id), membership.get_node(id)?.server.clone())));
        Some((log, others.collect::<Option<_>>()?)).filter(|_| voters.contains(&self.id.0))
    }

    /// The Raft id with which to acknowledge a peer's quorum check, or `None` to ignore it.
    #[must_use]
    pub fn answers(&self, call: QuorumCheck, from: MembershipPosition) -> Option<RaftId> {
        let admitted =
            self.manual_elections && self.gate.admit(raft_admission::RaftCallKind::Append, from).is_ok();
        (admitted && (self.gate.should_ack_quorum_check(call, from.me) || planted::is(Planted::AckAnyTerm)))
            .then_some(self.id)
    }

    /// Whether this server acknowledges its own quorum check.
    #[must_use]
    pub fn answers_itself(&self, call: QuorumCheck) -> bool {
        self.seems_leader() && !self.on_hold() && self.gate.should_ack_quorum_check(call, self.id)
    }
}
