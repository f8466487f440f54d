//! Roll calls: the rounds of a leader whose log stands still (R1, R11).
//!
//! A round proves that a quorum had followed nobody newer when it was sent. Raft's own rounds carry its news as well, and
//! wake its threads on every voter. Where there is no news, each voter can say the same by itself
//! ([`Answers::follows`](super::answers::Answers::follows)), on the thread that heard the question.
//!
//! ```text
//!            the log stood still for some of them
//!  Raft's rounds ────────────────────────────────► roll calls, and now and then a round of Raft
//!        ▲──────── an entry, or a voter that does not answer ────────┘
//! ```

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{RaftId, ServerName, Term},
    time::Timestamp,
};

/// Rounds of Raft that are answered before there are roll calls again: they bring news to whoever missed it.
const AFTER_NEWS: u32 = 5;
/// Roll calls in a row. Then Raft has to show that it still moves.
const IN_A_ROW: u32 = 19;

/// The question: do you still follow me, and have you all that I have?
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// In which the caller leads.
    pub term: Term,
    /// The last entry of its log, which is applied.
    pub log: u64,
    /// When it was sent, by the caller's clock. The answer names it.
    pub sent: Timestamp,
}

/// What happens to a leader's rounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RollEvent {
    /// A round is due, and nothing keeps it from being a roll call.
    Due {
        /// In which this server leads.
        term: Term,
        /// The last entry of its log, which is applied.
        log: u64,
        /// The other voters, of the one set that there is.
        others: BTreeMap<RaftId, ServerName>,
    },
    /// A round is due that only Raft can make.
    DueForRaft,
    /// One of Raft's rounds was answered.
    ByRaft,
    /// A voter has answered.
    Present(RaftId, ServerName, Call),
    /// All should have answered by now.
    Late,
}

/// What a leader does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RollAction {
    /// Have Raft make a round.
    Raft,
    /// Call these, over one network each.
    Ask(Call, Vec<ServerName>),
    /// Call these once more, over all networks: they would stand for election.
    Again(Call, Vec<ServerName>),
    /// With this server, if it follows nobody newer itself, a quorum has answered.
    Quorum(Call),
    /// Nobody is missing.
    Complete,
}

/// The rounds of one leader.
#[derive(Clone, Debug, Default)]
pub struct Rolls {
    /// Term and log at the last round.
    seen: Option<(Term, u64)>,
    /// Rounds of Raft that have to be answered first.
    owed: u32,
    in_a_row: u32,
    open: Option<Open>,
}

#[derive(Clone, Debug)]
struct Open {
    call: Call,
    missing: BTreeMap<RaftId, ServerName>,
    /// Answers that a quorum lacks.
    lacks: usize,
}

impl Rolls {
    /// Takes one event.
    pub fn on(&mut self, event: RollEvent, now: Timestamp) -> Vec<RollAction> {
        match event {
            RollEvent::Due { term, log, others } => vec![self.due(Call { term, log, sent: now }, others)],
            RollEvent::DueForRaft => {
                self.seen = None;
                vec![RollAction::Raft]
            }
            RollEvent::ByRaft => {
                (self.owed, self.in_a_row) = (self.owed.saturating_sub(1), 0);
                Vec::new()
            }
            RollEvent::Present(id, server, call) => self.present(id, &server, call),
            RollEvent::Late => {
                let Some(open) = &self.open else { return Vec::new() };
                self.owed = AFTER_NEWS;
                let again = RollAction::Again(open.call, open.missing.values().cloned().collect());
                [again].into_iter().chain((open.lacks > 0).then_some(RollAction::Raft)).collect()
            }
        }
    }

    fn due(&mut self, call: Call, others: BTreeMap<RaftId, ServerName>) -> RollAction {
        let news = self.seen.replace((call.term, call.log)) != Some((call.term, call.log));
        if self.open.take().is_some() || news {
            self.owed = AFTER_NEWS;
        }
        if self.owed > 0 || self.in_a_row >= IN_A_ROW {
            return RollAction::Raft;
        }
        self.in_a_row += 1;
        let names = others.values().cloned().collect();
        self.open = Some(Open { call, lacks: others.len().div_ceil(2), missing: others });
        RollAction::Ask(call, names)
    }

    /// R23: an answer counts for the store that gave it, and only from the server that has it.
    fn present(&mut self, id: RaftId, server: &ServerName, call: Call) -> Vec<RollAction> {
        let awaited = |open: &&mut Open| open.call == call && open.missing.get(&id) == Some(server);
        let Some(open) = self.open.as_mut().filter(awaited) else { return Vec::new() };
        open.missing.remove(&id);
        let quorum = (open.lacks == 1).then_some(RollAction::Quorum(call));
        open.lacks = open.lacks.saturating_sub(1);
        let complete = self.open.take_if(|open| open.missing.is_empty()).map(|_| RollAction::Complete);
        complete.into_iter().chain(quorum).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{RollAction::*, *};

    fn name(id: u64) -> ServerName {
        format!("server{id}").as_str().into()
    }

    /// A round is due on the first of so many voters.
    fn due(rolls: &mut Rolls, voters: u64, log: u64, now: u64) -> RollAction {
        let others = (2..=voters).map(|id| (RaftId(id), name(id))).collect();
        rolls.on(RollEvent::Due { term: Term(3), log, others }, Timestamp(now)).remove(0)
    }

    fn present(rolls: &mut Rolls, id: u64, call: Call) -> Vec<RollAction> {
        rolls.on(RollEvent::Present(RaftId(id), name(id), call), Timestamp(0))
    }

    /// Answers Raft's rounds until there is a roll call, and says how many they were.
    fn until_called(rolls: &mut Rolls, voters: u64, log: u64, now: u64) -> (u32, Call) {
        for rounds in 0..100 {
            if let Ask(call, _) = due(rolls, voters, log, now) {
                return (rounds, call);
            }
            rolls.on(RollEvent::ByRaft, Timestamp(now));
        }
        panic!("there is no roll call");
    }

    #[test]
    fn r11_a_roll_call_counts_once_most_voters_have_answered_that_very_call() {
        for (voters, needed) in [(3, 1), (4, 2), (5, 2)] {
            let mut rolls = Rolls::default();
            let (_, call) = until_called(&mut rolls, voters, 7, 100);
            for other in [Call { sent: Timestamp(99), ..call }, Call { term: Term(2), ..call }] {
                assert!((2..=voters).all(|id| present(&mut rolls, id, other).is_empty()));
            }
            assert_eq!(present(&mut rolls, 9, call), [], "it has no vote");
            assert_eq!(rolls.on(RollEvent::Present(RaftId(2), name(3), call), Timestamp(0)), []);
            for (count, id) in (1..).zip(2..=voters) {
                let done = present(&mut rolls, id, call);
                assert_eq!(done.contains(&Quorum(call)), count == needed, "{count} of {voters}");
                assert_eq!(done.contains(&Complete), id == voters);
                assert_eq!(present(&mut rolls, id, call), [], "once is enough");
            }
        }
    }

    #[test]
    fn news_go_by_raft_and_so_does_a_round_now_and_then() {
        let mut rolls = Rolls::default();
        let mut answered = |log| {
            let (rounds, call) = until_called(&mut rolls, 3, log, 0);
            (2..=3).for_each(|id| drop(present(&mut rolls, id, call)));
            rounds
        };
        assert_eq!(answered(7), AFTER_NEWS);
        assert!((1..IN_A_ROW).all(|_| answered(7) == 0));
        assert_eq!((answered(7), answered(7), answered(8)), (1, 0, AFTER_NEWS));
        assert_eq!(rolls.on(RollEvent::DueForRaft, Timestamp(0)), [Raft]);
        assert!((0..50).all(|_| due(&mut rolls, 3, 8, 0) == Raft), "none of them is answered");
    }

    #[test]
    fn who_is_missing_is_called_again_and_without_a_quorum_raft_asks_at_once() {
        let mut rolls = Rolls::default();
        let (_, call) = until_called(&mut rolls, 3, 7, 0);
        assert_eq!(rolls.on(RollEvent::Late, Timestamp(1)), [Again(call, vec![name(2), name(3)]), Raft]);
        assert_eq!(present(&mut rolls, 3, call), [Quorum(call)], "late, it counts from its sending");

        let (rounds, call) = until_called(&mut rolls, 3, 7, 2);
        assert_eq!(rounds, AFTER_NEWS);
        present(&mut rolls, 2, call);
        assert_eq!(rolls.on(RollEvent::Late, Timestamp(3)), [Again(call, vec![name(3)])]);
    }
}
