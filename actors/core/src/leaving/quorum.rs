//! A shutdown that ends the quorum (R56).
//!
//! Without a quorum the leases expire, and a guard can only freeze or kill. So a member asks the leader before it exits.
//! If the voters that stay are no quorum, the leader records that in the registry. Placement then stops every group and
//! starts none, and the member keeps its vote until they have stopped. The record outlives the member's exit, and the
//! leader deletes it once the voters that stay are a quorum again.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::is_stop_blocked;
use crate::{
    ids::{RaftId, Revision, ServerName},
    internal::added_commands::{AddedCommand, QUORUM_ENDS_WITH},
    membership::{
        fencing::is_withheld,
        view::{PeerView, View},
    },
    registry::{
        Change, Command, Key, Level, State,
        state::{AfterStop, ClusterMode},
    },
    time::WallTime,
};

/// A new leader counts a server's silence from its own start, which is at most this long after the quorum's return.
const ELECTION_TIME: Duration = Duration::from_secs(5);
/// Within this time after the quorum's return, a server that is off has been declared dead or fenced.
const DETECTION_TIME: Duration = Duration::from_secs(2 * 60);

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
    last_change_since(state, since).is_some()
}

fn last_change_since(state: &State, since: Revision) -> Option<&Change> {
    let key = record_key(state)?;
    let later = state.history.iter().rev().take_while(|change| change.revision > since);
    later.map(|change| &**change).find(|change| change.keys.contains(&key))
}

/// Whether shutdowns are ending the quorum, or have ended it, and a server has stopped all its groups for that.
pub(crate) fn is_left_idle(state: &State, server: &ServerName) -> bool {
    state.quorum_ends_with().is_some() && state.owned_by(server).next().is_none()
}

/// Whether a server that the registry takes for running may have been shut down when it had no quorum to record that.
/// `heard` is its last heartbeat, if the leader has found it silent.
///
/// This is a guess, so it only decides when the operator is told. A server that has crashed says so after its next boot.
pub(crate) fn may_have_shut_down(
    state: &State,
    server: &ServerName,
    heard: Option<WallTime>,
    now: WallTime,
) -> bool {
    if state.quorum_ends_with().is_some() {
        // A leader that finds it silent now still has a quorum, so a shutdown could have been recorded.
        return heard.is_none() && is_left_idle(state, server);
    }
    let deletion = state.presence(server).and_then(|presence| last_change_since(state, presence.started));
    let (last_seen, allowance) = heard.map_or((now, DETECTION_TIME), |heard| (heard, ELECTION_TIME));
    deletion.is_some_and(|it| Duration::from_millis(last_seen.0.saturating_sub(it.at.0)) < allowance)
        && state.owned_by(server).next().is_none()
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
