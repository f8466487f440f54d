//! How long a new leader has to wait for the leases of those before it (R2a).
//!
//! A lease ends one lease after the sending of a round that a quorum answered (R1). Whoever has elected a new
//! leader answers none of an older one any more, and one of them was in that quorum. So each voter remembers when a
//! leader's call reached it, and the youngest of these times, from a quorum of them, says when the last lease ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    ids::{RaftId, Term},
    planted::{self, Planted},
    time::Timestamp,
};

/// Terms that are remembered one by one.
const TERMS: usize = 4;

/// When calls of leaders have reached this server, before it answered them.
#[derive(Clone, Debug)]
pub struct Answers {
    /// Of terms that are remembered no more; at first, when this server has started: it cannot know of what it
    /// answered before.
    older: Timestamp,
    terms: BTreeMap<Term, Timestamp>,
    /// The highest term that Raft here may have taken up, or is about to.
    newest: Term,
}

impl Answers {
    /// Nothing has been answered since this server's start.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self { older: now, terms: BTreeMap::new(), newest: Term(0) }
    }

    /// A leader of this term has called, or this server has led in it.
    pub fn note(&mut self, term: Term, now: Timestamp) {
        self.hears_of(term);
        let last = self.terms.entry(term).or_insert(now);
        *last = now.max(*last);
        while self.terms.len() > TERMS {
            let forgotten = self.terms.pop_first().map(|(_, at)| at);
            self.older = self.older.max(forgotten.unwrap_or_default());
        }
    }

    /// Before a vote of this term is asked for, here or from here, and before its leader is told anything.
    pub fn hears_of(&mut self, term: Term) {
        self.newest = self.newest.max(term);
    }

    /// Whether a roll call of this term's leader is answered, which is noted then. What Raft says of itself may be a step
    /// behind what it has done, so everything that could take it to a newer term passes here first.
    pub fn follows(&mut self, term: Term, now: Timestamp) -> bool {
        let follows = term >= self.newest;
        if follows && !planted::is(Planted::AckNotRecorded) {
            self.note(term, now);
        }
        follows
    }

    /// Leadership is handed to this server: the one before may grant leases to the last.
    pub fn handed_over(&mut self, now: Timestamp) {
        self.older = now;
    }

    /// How long ago a leader of an earlier term than this may have been answered last.
    #[must_use]
    pub fn since(&self, term: Term, now: Timestamp) -> Duration {
        let last = self.terms.range(..term).map(|(_, at)| *at).max();
        now.since(self.older.max(last.unwrap_or_default()))
    }
}

/// Two clocks that are slewed against each other differ by up to two thirteenths of what the faster one counts.
const SLOWEST: (u32, u32) = (11, 13);

/// When the last round of a leader before this one can have been sent, by the voters that have said how long ago
/// they answered; `None` while they are no quorum. `now` is when the last of them was heard.
#[must_use]
pub fn youngest(
    configs: &[BTreeSet<RaftId>],
    said: &BTreeMap<RaftId, Duration>,
    now: Timestamp,
) -> Option<Timestamp> {
    let most = |voters: &BTreeSet<RaftId>| {
        voters.iter().filter(|voter| said.contains_key(voter)).count() * 2 > voters.len()
    };
    if configs.is_empty() || !configs.iter().all(most) {
        return None;
    }
    let ago = said.values().min()?;
    Some(now.before(*ago * SLOWEST.0 / SLOWEST.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(n: u64) -> Timestamp {
        Timestamp(n * 1_000_000)
    }

    #[test]
    fn r2a_a_voter_says_when_a_leader_before_this_one_has_called_last() {
        let ago = |answers: &Answers, term| answers.since(Term(term), ms(1000)).as_millis();
        let mut answers = Answers::new(ms(100));
        assert_eq!(ago(&answers, 5), 900, "what was before its start it cannot know");
        answers.note(Term(3), ms(500));
        answers.note(Term(4), ms(700));
        answers.note(Term(3), ms(600));
        assert_eq!((ago(&answers, 4), ago(&answers, 5)), (400, 300));
        for term in 6..20 {
            answers.note(Term(term), ms(800));
        }
        assert_eq!(ago(&answers, 5), 200, "forgotten terms count as the youngest of them");
        answers.handed_over(ms(990));
        assert_eq!(ago(&answers, 4), 10);
    }

    #[test]
    fn r11_no_roll_call_is_answered_once_a_newer_term_was_heard_of() {
        let mut answers = Answers::new(ms(0));
        assert!(answers.follows(Term(3), ms(100)));
        answers.hears_of(Term(4));
        assert!(!answers.follows(Term(3), ms(200)));
        assert_eq!(answers.since(Term(4), ms(1000)).as_millis(), 900, "the one that was answered counts");
        assert!(answers.follows(Term(4), ms(300)));
        answers.note(Term(5), ms(400));
        answers.hears_of(Term(2));
        assert!(!answers.follows(Term(4), ms(500)));
    }

    #[test]
    fn r2a_a_quorum_of_every_set_of_voters_has_to_say_so() {
        let set = |ids: &[u64]| ids.iter().map(|id| RaftId(*id)).collect::<BTreeSet<_>>();
        let said = |ids: &[(u64, u64)]| -> BTreeMap<RaftId, Duration> {
            ids.iter().map(|(id, ago)| (RaftId(*id), Duration::from_millis(*ago))).collect()
        };
        let three = [set(&[1, 2, 3])];
        assert_eq!(youngest(&three, &said(&[(1, 260)]), ms(1000)), None);
        assert_eq!(youngest(&three, &said(&[(1, 260), (9, 10)]), ms(1000)), None, "a learner is no voter");
        assert_eq!(youngest(&three, &said(&[(1, 390), (3, 260)]), ms(1000)), Some(ms(780)));
        let joint = [set(&[1, 2, 3]), set(&[3, 4, 5])];
        assert_eq!(youngest(&joint, &said(&[(1, 390), (3, 260)]), ms(1000)), None);
        assert!(youngest(&joint, &said(&[(1, 390), (3, 260), (4, 300)]), ms(1000)).is_some());
        assert_eq!(youngest(&[], &said(&[(1, 390)]), ms(1000)), None);
    }
}
