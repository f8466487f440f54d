//! A shutdown that ends the quorum (R56).
//!
//! Without a quorum the leases expire, and a guard can only freeze or kill. So a member asks the leader before it exits.
//! If the voters that stay are no quorum, the leader records that in the registry. Placement then stops every group and
//! starts none, and the member keeps its vote until they have stopped. The record outlives the member's exit, and the
//! leader deletes it once the voters that stay are a quorum again.

use std::collections::{BTreeMap, BTreeSet};

use super::is_stop_blocked;
use crate::{
    ids::{RaftId, Revision, ServerName},
    internal::added_commands::{AddedCommand, QUORUM_ENDS_WITH},
    membership::{
        fencing::is_withheld,
        view::{PeerView, View},
    },
    registry::{
        Command, Key, Level, State,
        state::{AfterStop, ClusterMode},
    },
};

impl State {
    /// The member whose shutdown ends the quorum, while groups are stopped for that reason.
    #[must_use]
    pub fn quorum_ends_with(&self) -> Option<ServerName> {
        QUORUM_ENDS_WITH.get(self, None).filter(|_| self.level() >= Level::QUORUM_SHUTDOWN)
    }

    /// The mode that placement follows. The end of the quorum stops the groups as a cluster shutdown does, but no server.
    pub(crate) fn placement_mode(&self) -> ClusterMode {
        match self.cluster_mode() {
            ClusterMode::Running | ClusterMode::Suspended if self.quorum_ends_with().is_some() => {
                ClusterMode::Stopping(AfterStop::Nothing)
            }
            mode => mode,
        }
    }
}

/// The command that sets [`State::quorum_ends_with`].
#[must_use]
pub fn set_quorum_ends_with(member: Option<&ServerName>) -> Command {
    AddedCommand::SetQuorumEndsWith { member: member.cloned() }.into()
}

/// The key of that record, for the read set of a decision (R12). `None` below its feature level.
pub(crate) fn record_key(state: &State) -> Option<Key> {
    (state.level() >= Level::QUORUM_SHUTDOWN).then(|| QUORUM_ENDS_WITH.key())
}

/// Whether the history shows that the record has been set or deleted after a revision.
pub(crate) fn has_ended_since(state: &State, since: Revision) -> bool {
    let mut later = state.history.iter().rev().take_while(|change| change.revision > since);
    record_key(state).is_some_and(|key| later.any(|change| change.keys.contains(&key)))
}

/// Whether the voters that stay are a quorum; `None` while that depends on voters that have not answered.
/// `voter_sets` has two sets during joint consensus, and `stays` has the answers so far.
#[must_use]
pub fn quorum_stays(voter_sets: &[BTreeSet<RaftId>], stays: &BTreeMap<RaftId, bool>) -> Option<bool> {
    let is_quorum = |if_unanswered: bool| {
        voter_sets.iter().all(|voters| {
            let staying = voters.iter().filter(|id| stays.get(id).copied().unwrap_or(if_unanswered));
            staying.count() > voters.len() / 2
        })
    };
    (is_quorum(true) == is_quorum(false)).then(|| is_quorum(true))
}

/// Whether no group is left that the quorum could help to stop. A server that is lost or fenced stops nothing, and a
/// group that has failed to stop is left to its guard.
#[must_use]
pub fn groups_have_stopped(state: &State, view: &View) -> bool {
    let can_stop = |server: &&ServerName| {
        state.presence(server).is_some_and(|presence| presence.up)
            && !is_withheld(state, server)
            && !view.peers.get(*server).is_some_and(PeerView::is_silent)
    };
    let mut running = state.servers.keys().filter(can_stop).flat_map(|server| state.owned_by(server));
    running.all(|(group, _)| is_stop_blocked(state, group, &mut BTreeSet::new()))
}
