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
        let log = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.last_applied.map(|id| id.index()).filter(|at| Some(*at) == metrics.last_log_index)?
        };
        Some((log, self.other_voters()?))
    }

    /// The other voters, if this server is one and no membership change is in progress.
    #[must_use]
    pub fn other_voters(&self) -> Option<BTreeMap<RaftId, ServerName>> {
        let voters = self.gate.voters().filter(|voters| voters.committed)?;
        let [voters] = &voters.configs[..] else { return None };
        let others =
            voters.iter().filter(|id| **id != self.id).map(|id| Some((*id, self.member(*id)?.server)));
        others.collect::<Option<_>>().filter(|_| voters.contains(&self.id))
    }

    /// The Raft id with which to acknowledge a peer's quorum check, or `None` to ignore it.
    #[must_use]
    pub fn answers(&self, call: QuorumCheck, from: MembershipPosition) -> Option<RaftId> {
        self.acknowledges(call, from, true)
    }

    /// The same. Unless the check `defers_election`, this server still stands for election if Raft stays silent.
    pub(crate) fn acknowledges(
        &self,
        call: QuorumCheck,
        from: MembershipPosition,
        defers_election: bool,
    ) -> Option<RaftId> {
        let admitted =
            self.manual_elections && self.gate.admit(raft_admission::RaftCallKind::Append, from).is_ok();
        let follows = || self.gate.should_ack_quorum_check(call, from.me, defers_election);
        (admitted && (follows() || planted::is(Planted::AckAnyTerm))).then_some(self.id)
    }

    /// Whether this server acknowledges its own quorum check.
    #[must_use]
    pub fn answers_itself(&self, call: QuorumCheck) -> bool {
        self.seems_leader() && !self.on_hold() && self.gate.should_ack_quorum_check(call, self.id, true)
    }

    /// A leader that has called, and that Raft does not report yet.
    #[must_use]
    pub fn newer_leader(&self) -> Option<ServerName> {
        Some(self.member(self.gate.newer_leader()?)?.server)
    }
}
