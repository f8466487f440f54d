//! Admission control for Raft calls. Every call carries the sender's membership position, and a server whose
//! log may be stale is put on hold (R15, R24).
//!
//! ```text
//!  free <----------------------------------------------- on hold
//!    |   its log reaches a higher number and it is a       ^ ^
//!    |   voter; or every other voter of its last           | |
//!    |   membership reports no higher number               | |
//!    +--- a peer has committed a higher number ------------+ |
//!  start: two voters, and a tie-break is configured ---------+
//! ```
//!
//! A server on hold starts no election, sends no Raft calls, and votes for no candidate whose membership is
//! not newer than its own. Its peer may have continued alone, so it only listens.
//!
//! The only voter is on hold too while it awaits a peer that it has left behind (R60). No position ends that wait.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::RaftId;

/// A server's position in the sequence of membership changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipPosition {
    pub me: RaftId,
    /// The number of its last membership entry, committed or not; zero before the first.
    pub number: u64,
    /// The number of the last one known to be committed.
    pub committed: u64,
}

/// The kinds of Raft call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftCallKind {
    /// Entries, a heartbeat or a snapshot, from a leader.
    Append,
    /// A vote, a pre-vote or a leadership transfer.
    Vote,
}

/// Why a Raft call is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum RaftCallRejection {
    /// The caller lacks a committed membership change, so it cannot lead.
    #[error("the caller's log is older than membership {committed}, which is committed")]
    Stale {
        /// The number of that change.
        committed: u64,
    },
    /// This server's own log may be stale.
    #[error("this server is on hold: its peer may have continued alone")]
    OnHold,
    /// Split brain: this server is the only voter, so another leader leads a different cluster.
    #[error("split brain: both servers continued alone, so this one rejects the other's log entries")]
    Split,
}

/// One server's admission state.
#[derive(Clone, Debug)]
pub struct RaftAdmission {
    own: MembershipPosition,
    voters: BTreeSet<RaftId>,
    /// The membership number at which the hold began.
    hold: Option<u64>,
    /// While on hold: the voters that reported no higher number.
    confirmed_by: BTreeSet<RaftId>,
    /// While on hold: a leader has called, so this server may vote again.
    leader_called: bool,
    awaits_peer: bool,
    /// The peer has reported, under this membership, that it has continued alone.
    peer_went_alone: bool,
}

impl RaftAdmission {
    /// For a server whose log has not been read yet.
    #[must_use]
    pub fn new(me: RaftId) -> Self {
        let own = MembershipPosition { me, ..MembershipPosition::default() };
        Self {
            own,
            voters: BTreeSet::new(),
            hold: None,
            confirmed_by: BTreeSet::new(),
            leader_called: false,
            awaits_peer: false,
            peer_went_alone: false,
        }
    }

    #[must_use]
    pub fn standing(&self) -> MembershipPosition {
        self.own
    }

    #[must_use]
    pub fn on_hold(&self) -> bool {
        self.hold.is_some() || self.awaits_peer
    }

    /// R60: puts the only voter on hold until [`Self::lift`].
    #[doc(hidden)]
    pub fn await_peer(&mut self) {
        self.awaits_peer = true;
    }

    #[doc(hidden)]
    #[must_use]
    pub fn awaits_peer(&self) -> bool {
        self.awaits_peer
    }

    /// Records that the peer has continued alone. Returns whether that is news.
    #[doc(hidden)]
    pub fn note_peer_went_alone(&mut self) -> bool {
        !std::mem::replace(&mut self.peer_went_alone, true)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn peer_went_alone(&self) -> bool {
        self.peer_went_alone
    }

    /// Puts the server on hold, until its log or its peers show that it is current.
    pub fn hold(&mut self) {
        if self.hold.is_none() {
            (self.hold, self.leader_called) = (Some(self.own.number), false);
            self.confirmed_by.clear();
        }
    }

    /// Ends the hold: the tie-break record shows that this server is in every possible quorum.
    pub fn lift(&mut self) {
        (self.hold, self.awaits_peer) = (None, false);
    }

    /// Records the last membership in this server's log.
    pub fn log(&mut self, number: u64, committed: u64, voters: BTreeSet<RaftId>) {
        if number != self.own.number {
            self.confirmed_by.clear();
            self.peer_went_alone = false;
        }
        self.own = MembershipPosition { number, committed, ..self.own };
        self.voters = voters;
        if self.hold.is_some_and(|since| number > since) && self.voters.contains(&self.own.me) {
            self.hold = None;
        }
    }

    /// Records a peer's position.
    pub fn heard(&mut self, other: MembershipPosition) {
        if other.me == self.own.me || self.own.number == 0 {
            return; // a server that never was a member cannot be stale
        }
        if other.committed > self.own.number {
            self.hold();
        } else if self.hold.is_some() && other.number > 0 && other.number <= self.own.number {
            self.confirmed_by.insert(other.me);
            let all =
                self.voters.iter().all(|voter| *voter == self.own.me || self.confirmed_by.contains(voter));
            if all && self.voters.contains(&self.own.me) {
                self.hold = None;
            }
        }
    }

    /// Decides whether to accept a call.
    ///
    /// # Errors
    /// The reason for rejecting it.
    pub fn admit(&mut self, call: RaftCallKind, from: MembershipPosition) -> Result<(), RaftCallRejection> {
        let alone = self.voters.len() == 1 && self.voters.contains(&self.own.me);
        if alone && call == RaftCallKind::Append {
            return Err(RaftCallRejection::Split);
        }
        if from.number < self.own.committed {
            return Err(RaftCallRejection::Stale { committed: self.own.committed });
        }
        self.heard(from);
        match call {
            RaftCallKind::Append => self.leader_called = true,
            RaftCallKind::Vote
                if self.hold.is_some() && !self.leader_called && from.number <= self.own.number =>
            {
                return Err(RaftCallRejection::OnHold);
            }
            RaftCallKind::Vote => {}
        }
        Ok(())
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    MembershipPosition as Standing, RaftAdmission as Gate, RaftCallKind as Call, RaftCallRejection as Refused,
};

#[cfg(test)]
mod tests {
    use super::*;

    const A: RaftId = RaftId(1);
    const B: RaftId = RaftId(2);
    const C: RaftId = RaftId(3);

    fn position(me: RaftId, number: u64, committed: u64) -> MembershipPosition {
        MembershipPosition { me, number, committed }
    }

    fn gate(me: RaftId, number: u64, voters: &[RaftId]) -> RaftAdmission {
        let mut gate = RaftAdmission::new(me);
        gate.log(number, number, voters.iter().copied().collect());
        gate
    }

    #[test]
    fn r24_a_server_that_lacks_a_committed_change_cannot_lead() {
        let mut a = gate(A, 4, &[A, C]);
        assert_eq!(
            a.admit(RaftCallKind::Vote, position(B, 3, 3)),
            Err(RaftCallRejection::Stale { committed: 4 })
        );
        assert_eq!(
            a.admit(RaftCallKind::Append, position(B, 3, 3)),
            Err(RaftCallRejection::Stale { committed: 4 })
        );
        assert_eq!(a.admit(RaftCallKind::Append, position(C, 4, 4)), Ok(()));
    }

    #[test]
    fn an_uncommitted_change_refuses_no_server() {
        // The leader that wrote it is gone, and the others held an election without it.
        let mut a = RaftAdmission::new(A);
        a.log(4, 3, BTreeSet::from([A, B, C]));
        assert_eq!(a.admit(RaftCallKind::Append, position(B, 3, 3)), Ok(()));
        assert!(!a.on_hold());
    }

    #[test]
    fn r15_one_that_hears_of_a_committed_number_above_its_own_only_listens() {
        let mut b = gate(B, 3, &[A, B]);
        b.heard(position(A, 4, 3));
        assert!(!b.on_hold(), "what is not committed says nothing");
        b.heard(position(A, 4, 4));
        assert!(b.on_hold());
        assert_eq!(b.admit(RaftCallKind::Vote, position(C, 3, 3)), Err(RaftCallRejection::OnHold));
        assert_eq!(b.admit(RaftCallKind::Append, position(A, 4, 4)), Ok(()));
        assert_eq!(b.admit(RaftCallKind::Vote, position(A, 4, 4)), Ok(()), "it votes again once it is led");
        b.log(4, 4, BTreeSet::from([A]));
        assert!(b.on_hold(), "a learner is still not asked");
        b.log(5, 4, BTreeSet::from([A, B]));
        assert!(!b.on_hold());
    }

    #[test]
    fn r15_a_server_that_starts_as_one_of_two_waits_until_the_other_is_heard() {
        let mut a = gate(A, 3, &[A, B]);
        a.hold();
        a.heard(position(C, 3, 3));
        assert!(a.on_hold(), "one that does not vote has nothing to say");
        a.heard(position(B, 0, 0));
        assert!(a.on_hold(), "an empty log has nothing to say either");
        a.heard(position(B, 3, 3));
        assert!(!a.on_hold());
    }

    #[test]
    fn of_three_all_must_be_heard() {
        let mut a = gate(A, 3, &[A, B, C]);
        a.hold();
        a.heard(position(B, 3, 3));
        assert!(a.on_hold());
        a.heard(position(C, 2, 2));
        assert!(!a.on_hold());
    }

    #[test]
    fn the_only_voter_accepts_nothing_from_other_servers() {
        let mut a = gate(A, 4, &[A]);
        assert_eq!(a.admit(RaftCallKind::Append, position(B, 4, 4)), Err(RaftCallRejection::Split));
        assert_eq!(a.admit(RaftCallKind::Append, position(B, 9, 9)), Err(RaftCallRejection::Split));
    }

    #[test]
    fn r60_no_position_ends_the_wait_for_a_peer_that_was_left_behind() {
        let mut a = gate(A, 4, &[A]);
        a.await_peer();
        for number in [3, 4, 5] {
            a.heard(position(B, number, number));
            assert!(a.on_hold());
        }
        a.lift();
        assert!(!a.on_hold());
    }

    #[test]
    fn a_new_store_is_never_behind() {
        let mut c = RaftAdmission::new(C);
        assert_eq!(c.admit(RaftCallKind::Append, position(A, 7, 7)), Ok(()));
        assert!(!c.on_hold());
    }
}
