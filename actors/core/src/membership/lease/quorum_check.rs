//! Lightweight quorum checks ("roll calls"), which replace Raft heartbeat rounds while the log is idle (R1,
//! R11).
//!
//! A round proves that a quorum followed no newer leader when it was sent. Raft's own rounds also carry
//! updates, and wake Raft's threads on every voter. Without updates, each voter can give the same assurance
//! on the thread that received the check ([`Answers::follows`](super::leader_contacts::Answers::follows)).
//!
//! ```text
//!            the log was idle for several rounds
//!  Raft rounds ──────────────────────────────────► quorum checks, with an occasional Raft round
//!        ▲──────── a new entry, or a voter that does not reply ────────┘
//! ```
//!
//! Raft acknowledges nothing while its store is stalled. From feature level 12 on, a Raft round that is late is
//! therefore backed by a check that ignores the log.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{RaftId, ServerName, Term},
    time::Timestamp,
};

/// Acknowledged Raft rounds before quorum checks resume, so that lagging followers catch up.
const RAFT_ROUNDS_AFTER_CHANGE: u32 = 5;
/// The most consecutive quorum checks. Then a Raft round must show that Raft is not hung.
const MAX_CONSECUTIVE_CHECKS: u32 = 19;

/// A quorum check: asks whether the voter still follows this leader and has its whole log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumCheck {
    /// The leader's term.
    pub term: Term,
    /// The last entry of its log, which is applied. Zero in a check that backs a late Raft round.
    pub log: u64,
    /// When it was sent, by the leader's clock. The ack echoes it.
    pub sent: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumCheckEvent {
    /// A round is due, and may be a quorum check.
    Due {
        /// This leader's term.
        term: Term,
        /// The last entry of its log, which is applied.
        log: u64,
        /// The other voters. No membership change is under way.
        others: BTreeMap<RaftId, ServerName>,
    },
    /// A round is due that must go through Raft.
    DueForRaft,
    /// The latest Raft round is overdue.
    RaftLate {
        term: Term,
        /// The other voters. No membership change is under way.
        others: BTreeMap<RaftId, ServerName>,
    },
    /// A Raft round was acknowledged.
    ByRaft,
    /// A voter acknowledged a quorum check.
    Present(RaftId, ServerName, QuorumCheck),
    /// The acks are overdue.
    Late,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumCheckAction {
    /// Trigger a Raft round.
    Raft,
    /// Send the check to these voters, over one network each.
    Ask(QuorumCheck, Vec<ServerName>),
    /// Resend it to these over all networks, before they start an election.
    Again(QuorumCheck, Vec<ServerName>),
    /// A quorum has acknowledged, counting this server if it follows no newer leader itself.
    Quorum(QuorumCheck),
    /// Every voter has acknowledged.
    Complete,
}

/// Chooses between Raft rounds and quorum checks, and counts the acks.
#[derive(Clone, Debug, Default)]
pub struct QuorumChecker {
    /// The term and last log index at the previous round.
    last_position: Option<(Term, u64)>,
    /// Raft rounds that must be acknowledged before the next quorum check.
    raft_rounds_due: u32,
    consecutive_checks: u32,
    pending: Option<PendingCheck>,
}

#[derive(Clone, Debug)]
struct PendingCheck {
    check: QuorumCheck,
    missing: BTreeMap<RaftId, ServerName>,
    /// Acks still needed for a quorum.
    acks_needed: usize,
}

impl QuorumChecker {
    pub fn on(&mut self, event: QuorumCheckEvent, now: Timestamp) -> Vec<QuorumCheckAction> {
        match event {
            QuorumCheckEvent::Due { term, log, others } => {
                vec![self.start_round(QuorumCheck { term, log, sent: now }, others)]
            }
            QuorumCheckEvent::DueForRaft => {
                self.last_position = None;
                vec![QuorumCheckAction::Raft]
            }
            QuorumCheckEvent::RaftLate { term, others } => {
                let check = QuorumCheck { term, log: 0, sent: now };
                if others.is_empty() {
                    return vec![QuorumCheckAction::Quorum(check)];
                }
                vec![QuorumCheckAction::Again(check, self.await_acks(check, others))]
            }
            QuorumCheckEvent::ByRaft => {
                (self.raft_rounds_due, self.consecutive_checks) = (self.raft_rounds_due.saturating_sub(1), 0);
                Vec::new()
            }
            QuorumCheckEvent::Present(id, server, call) => self.on_ack(id, &server, call),
            QuorumCheckEvent::Late => {
                let Some(open) = &self.pending else { return Vec::new() };
                self.raft_rounds_due = RAFT_ROUNDS_AFTER_CHANGE;
                let again = QuorumCheckAction::Again(open.check, open.missing.values().cloned().collect());
                [again].into_iter().chain((open.acks_needed > 0).then_some(QuorumCheckAction::Raft)).collect()
            }
        }
    }

    fn start_round(&mut self, call: QuorumCheck, others: BTreeMap<RaftId, ServerName>) -> QuorumCheckAction {
        let log_changed = self.last_position.replace((call.term, call.log)) != Some((call.term, call.log));
        if self.pending.take().is_some() || log_changed {
            self.raft_rounds_due = RAFT_ROUNDS_AFTER_CHANGE;
        }
        if self.raft_rounds_due > 0 || self.consecutive_checks >= MAX_CONSECUTIVE_CHECKS {
            return QuorumCheckAction::Raft;
        }
        self.consecutive_checks += 1;
        QuorumCheckAction::Ask(call, self.await_acks(call, others))
    }

    /// Returns the servers to ask.
    fn await_acks(&mut self, check: QuorumCheck, others: BTreeMap<RaftId, ServerName>) -> Vec<ServerName> {
        let names = others.values().cloned().collect();
        self.pending = Some(PendingCheck { check, acks_needed: others.len().div_ceil(2), missing: others });
        names
    }

    /// R23: an ack counts for one Raft id, and only from the server that has that id.
    fn on_ack(&mut self, id: RaftId, server: &ServerName, call: QuorumCheck) -> Vec<QuorumCheckAction> {
        let awaited = |open: &&mut PendingCheck| open.check == call && open.missing.get(&id) == Some(server);
        let Some(open) = self.pending.as_mut().filter(awaited) else { return Vec::new() };
        open.missing.remove(&id);
        let quorum = (open.acks_needed == 1).then_some(QuorumCheckAction::Quorum(call));
        open.acks_needed = open.acks_needed.saturating_sub(1);
        let complete =
            self.pending.take_if(|open| open.missing.is_empty()).map(|_| QuorumCheckAction::Complete);
        complete.into_iter().chain(quorum).collect()
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    QuorumCheck as Call, QuorumCheckAction as RollAction, QuorumCheckEvent as RollEvent,
    QuorumChecker as Rolls,
};

#[cfg(test)]
mod tests {
    use super::{QuorumCheckAction::*, *};

    fn name(id: u64) -> ServerName {
        format!("server{id}").as_str().into()
    }

    /// A round is due on the first of `voters`.
    fn due(checker: &mut QuorumChecker, voters: u64, log: u64, now: u64) -> QuorumCheckAction {
        let others = (2..=voters).map(|id| (RaftId(id), name(id))).collect();
        checker.on(QuorumCheckEvent::Due { term: Term(3), log, others }, Timestamp(now)).remove(0)
    }

    fn present(checker: &mut QuorumChecker, id: u64, call: QuorumCheck) -> Vec<QuorumCheckAction> {
        checker.on(QuorumCheckEvent::Present(RaftId(id), name(id), call), Timestamp(0))
    }

    /// Acknowledges Raft rounds until a quorum check is sent, and returns their number.
    fn until_called(checker: &mut QuorumChecker, voters: u64, log: u64, now: u64) -> (u32, QuorumCheck) {
        for rounds in 0..100 {
            if let Ask(call, _) = due(checker, voters, log, now) {
                return (rounds, call);
            }
            checker.on(QuorumCheckEvent::ByRaft, Timestamp(now));
        }
        panic!("there is no roll call");
    }

    #[test]
    fn r11_a_quorum_check_counts_once_a_majority_has_acked_that_check() {
        for (voters, needed) in [(3, 1), (4, 2), (5, 2)] {
            let mut checker = QuorumChecker::default();
            let (_, call) = until_called(&mut checker, voters, 7, 100);
            for other in [QuorumCheck { sent: Timestamp(99), ..call }, QuorumCheck { term: Term(2), ..call }]
            {
                assert!((2..=voters).all(|id| present(&mut checker, id, other).is_empty()));
            }
            assert_eq!(present(&mut checker, 9, call), [], "it has no vote");
            assert_eq!(checker.on(QuorumCheckEvent::Present(RaftId(2), name(3), call), Timestamp(0)), []);
            for (count, id) in (1..).zip(2..=voters) {
                let done = present(&mut checker, id, call);
                assert_eq!(done.contains(&Quorum(call)), count == needed, "{count} of {voters}");
                assert_eq!(done.contains(&Complete), id == voters);
                assert_eq!(present(&mut checker, id, call), [], "once is enough");
            }
        }
    }

    #[test]
    fn news_go_by_raft_and_so_does_a_round_now_and_then() {
        let mut checker = QuorumChecker::default();
        let mut answered = |log| {
            let (rounds, call) = until_called(&mut checker, 3, log, 0);
            (2..=3).for_each(|id| drop(present(&mut checker, id, call)));
            rounds
        };
        assert_eq!(answered(7), RAFT_ROUNDS_AFTER_CHANGE);
        assert!((1..MAX_CONSECUTIVE_CHECKS).all(|_| answered(7) == 0));
        assert_eq!((answered(7), answered(7), answered(8)), (1, 0, RAFT_ROUNDS_AFTER_CHANGE));
        assert_eq!(checker.on(QuorumCheckEvent::DueForRaft, Timestamp(0)), [Raft]);
        assert!((0..50).all(|_| due(&mut checker, 3, 8, 0) == Raft), "none of them is answered");
    }

    #[test]
    fn missing_voters_are_asked_again_and_without_a_quorum_raft_asks_at_once() {
        let mut checker = QuorumChecker::default();
        let (_, call) = until_called(&mut checker, 3, 7, 0);
        assert_eq!(
            checker.on(QuorumCheckEvent::Late, Timestamp(1)),
            [Again(call, vec![name(2), name(3)]), Raft]
        );
        assert_eq!(present(&mut checker, 3, call), [Quorum(call)], "late, it counts from its sending");

        let (rounds, call) = until_called(&mut checker, 3, 7, 2);
        assert_eq!(rounds, RAFT_ROUNDS_AFTER_CHANGE);
        present(&mut checker, 2, call);
        assert_eq!(checker.on(QuorumCheckEvent::Late, Timestamp(3)), [Again(call, vec![name(3)])]);
    }
}
