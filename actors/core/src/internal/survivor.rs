//! When one of two servers whose tie-break is fencing continues on an operator's confirmation, and when a server that
//! has continued alone may do so again after a boot (R60).
//!
//! Fencing keeps no record. A server that boots alone therefore cannot know whether its peer has continued without it,
//! and neither can a server that had left its peer behind before the boot. Both wait for the peer or for an operator.
//! `tests/models/src/survivor.rs` has the model.

use std::collections::BTreeSet;

use crate::{
    config::{TieBreak, WEB_GROUP},
    ids::{BootId, RaftId, ServerName},
    membership::tie_break::OwnLog,
    registry::{Level, State, level::next_level},
    sentence,
    time::WallTime,
    wording::{Worded, Wording},
};

/// What a server without a quorum knows when an operator confirms that its peer is off.
#[derive(Clone, Copy, Debug)]
pub struct Survivor<'a> {
    /// Its own copy of the registry.
    pub state: &'a State,
    pub own: &'a OwnLog,
    pub peer: RaftId,
    /// It has left the peer behind before it booted, and waits for it.
    pub awaits_peer: bool,
    /// The two have exchanged entries as the voters since this node started, so the peer cannot be ahead (R19).
    pub has_replicated: bool,
    /// The peer has reported that it has continued alone.
    pub peer_went_alone: bool,
}

/// How a server carries out a confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuation {
    /// It makes itself the only voter.
    Reconfigure,
    /// It is the only voter already, and stops waiting.
    Resume,
}

/// Why a server without a quorum does not act on a confirmation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfirmationRefusal {
    /// This is not one of two servers whose tie-break is fencing, or the feature level is too low.
    NeedsQuorum,
    /// The peer is known to have changes that this server lacks.
    PeerIsAhead,
    /// The peer may have newer data in these mirrored disks and databases.
    MayLoseWrites(Vec<String>),
}

impl Survivor<'_> {
    /// # Errors
    /// The reason for refusing.
    pub fn confirm(&self, accepts_loss: bool) -> Result<Continuation, ConfirmationRefusal> {
        let is_pair = self.own.configs == [BTreeSet::from([self.own.me, self.peer])];
        let continuation = match self.awaits_peer {
            true => Continuation::Resume,
            false if is_pair && fences_ties(self.state) && self.state.level() >= Level::POLICIES => {
                Continuation::Reconfigure
            }
            false => return Err(ConfirmationRefusal::NeedsQuorum),
        };
        if accepts_loss {
            return Ok(continuation);
        }
        if self.peer_went_alone {
            return Err(ConfirmationRefusal::PeerIsAhead);
        }
        let disks = self.state.volumes.keys().map(ToString::to_string);
        let replicated: Vec<String> =
            disks.chain(self.state.databases().map(|(name, _)| name.to_string())).collect();
        if self.has_replicated || replicated.is_empty() {
            Ok(continuation)
        } else {
            Err(ConfirmationRefusal::MayLoseWrites(replicated))
        }
    }
}

fn fences_ties(state: &State) -> bool {
    state.settings.as_ref().is_some_and(|settings| settings.value.votes.tie_break == TieBreak::Fence)
}

/// Whether an operator could confirm on the peer that this server is off. The peer may have applied a feature level of
/// which this server only knows that all members support it.
#[must_use]
pub fn peer_is_confirmable(state: &State) -> bool {
    let level = next_level(state).map_or(state.level(), |(level, _)| level);
    fences_ties(state) && level >= Level::POLICIES
}

/// Whether the tie-break's fencing waits for a pause that the peer has announced. This server has no quorum meanwhile, so
/// it does not wait if that would isolate services of its own.
#[must_use]
pub fn waits_out_pause(state: &State, me: &ServerName, peer: &ServerName, now: WallTime) -> bool {
    let is_paused =
        state.presence(peer).and_then(|presence| presence.paused_until).is_some_and(|end| now < end);
    is_paused && state.owned_by(me).all(|(group, _)| group.as_str() == WEB_GROUP)
}

/// How long a starting node waits for the peer that it has left behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerWait {
    /// The node has crashed, and its services may still run under their lease.
    None,
    /// Tasuki was stopped, but the machine was not off. The node continues unless the peer objects.
    OneQuestion,
    /// The machine was off, so an operator may have let the peer continue.
    UntilAnswered,
}

#[must_use]
pub fn peer_wait(state: &State, me: &ServerName, boot: &BootId) -> PeerWait {
    match state.presence(me).filter(|presence| presence.boot.as_ref() == Some(boot)) {
        Some(presence) if presence.up => PeerWait::None,
        Some(_) => PeerWait::OneQuestion,
        None => PeerWait::UntilAnswered,
    }
}

/// Whether this log belongs to a cluster that has continued without `peer`. A server that merely lags has no vote, or
/// still counts the peer as a voter.
#[must_use]
pub fn went_without(own: &OwnLog, peer: RaftId) -> bool {
    let votes = |id: RaftId| own.configs.iter().any(|voters| voters.contains(&id));
    votes(own.me) && !votes(peer)
}

/// What the status says on a server that has continued alone, and starts nothing after its boot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedPeer {
    pub peer: ServerName,
    /// The peer has reported that it has continued alone too.
    pub has_diverged: bool,
}

impl Worded for AwaitedPeer {
    fn worded(&self, wording: Wording) -> String {
        let peer = &self.peer;
        match self.has_diverged {
            false => sentence!(
                wording,
                "TSK-1715: this server waits for {peer}, which may have continued alone; start {peer}, or make sure that it is off and run `tasuki fence confirm {peer} --yes`",
                peer
            ),
            true => sentence!(
                wording,
                "TSK-1775: this server and {peer} have each continued without the other, so this one starts nothing until you choose one of them",
                peer
            ),
        }
    }
}
