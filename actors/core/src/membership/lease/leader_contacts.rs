//! How long a new leader must wait for the leases that earlier leaders granted (R2a).
//!
//! A lease expires one lease duration after the leader sent a round that a quorum acknowledged (R1). A voter
//! that has elected a new leader acknowledges no older one, and the two quorums intersect. Each voter
//! therefore records when a leader last contacted it, and the latest such time in a quorum bounds the last
//! lease.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    ids::{RaftId, Term},
    planted::{self, Planted},
    time::Timestamp,
};

/// The number of terms that are tracked individually.
const MAX_TRACKED_TERMS: usize = 4;

/// When each term's leader last contacted this server. Recorded before the reply is sent.
#[derive(Clone, Debug)]
pub struct LeaderContacts {
    /// The latest contact in terms that are no longer tracked. Initially the node's start, because it cannot
    /// know what it acknowledged before.
    older_contact: Timestamp,
    terms: BTreeMap<Term, Timestamp>,
    /// The highest term that the local Raft may have adopted, or is about to.
    highest_term: Term,
}

impl LeaderContacts {
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self { older_contact: now, terms: BTreeMap::new(), highest_term: Term(0) }
    }

    /// Records a call from this term's leader, or that this server led in it.
    pub fn note(&mut self, term: Term, now: Timestamp) {
        self.hears_of(term);
        let last = self.terms.entry(term).or_insert(now);
        *last = now.max(*last);
        while self.terms.len() > MAX_TRACKED_TERMS {
            let forgotten = self.terms.pop_first().map(|(_, at)| at);
            self.older_contact = self.older_contact.max(forgotten.unwrap_or_default());
        }
    }

    /// Must be called before a vote request of this term is sent or handled, and before any reply to its
    /// leader.
    pub fn hears_of(&mut self, term: Term) {
        self.highest_term = self.highest_term.max(term);
    }

    /// Whether to acknowledge a quorum check from this term's leader; records it if so. Raft's reported state
    /// can lag behind its actions, so everything that could advance its term passes through here first.
    pub fn follows(&mut self, term: Term, now: Timestamp) -> bool {
        let follows = term >= self.highest_term;
        if follows && !planted::is(Planted::AckNotRecorded) {
            self.note(term, now);
        }
        follows
    }

    /// Records a leadership transfer to this server: the old leader may grant leases until the last moment.
    pub fn handed_over(&mut self, now: Timestamp) {
        self.older_contact = now;
    }

    /// The time since this server may last have acknowledged a leader of a term before `term`.
    #[must_use]
    pub fn since(&self, term: Term, now: Timestamp) -> Duration {
        let last = self.terms.range(..term).map(|(_, at)| *at).max();
        now.since(self.older_contact.max(last.unwrap_or_default()))
    }
}

/// Two clocks that are slewed in opposite directions differ by up to 2/13 of the faster one's interval.
const MIN_CLOCK_RATIO: (u32, u32) = (11, 13);

/// The latest time at which an earlier leader can have sent an acknowledged round, from the ages that voters
/// have reported; `None` until a quorum has reported. `now` is when the last report arrived.
#[must_use]
pub fn youngest(
    configs: &[BTreeSet<RaftId>],
    ages: &BTreeMap<RaftId, Duration>,
    now: Timestamp,
) -> Option<Timestamp> {
    let most = |voters: &BTreeSet<RaftId>| {
        voters.iter().filter(|voter| ages.contains_key(voter)).count() * 2 > voters.len()
    };
    if configs.is_empty() || !configs.iter().all(most) {
        return None;
    }
    let ago = ages.values().min()?;
    Some(now.before(*ago * MIN_CLOCK_RATIO.0 / MIN_CLOCK_RATIO.1))
}

// Former names.
#[doc(hidden)]
pub use self::LeaderContacts as Answers;

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(n: u64) -> Timestamp {
        Timestamp(n * 1_000_000)
    }

    #[test]
    fn r2a_a_voter_reports_the_last_call_of_a_previous_leader() {
        let ago = |answers: &LeaderContacts, term| answers.since(Term(term), ms(1000)).as_millis();
        let mut answers = LeaderContacts::new(ms(100));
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
    fn r11_no_quorum_check_is_answered_after_a_newer_term_was_seen() {
        let mut answers = LeaderContacts::new(ms(0));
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
    fn r2a_a_quorum_of_every_voter_set_must_confirm() {
        let set = |ids: &[u64]| ids.iter().map(|id| RaftId(*id)).collect::<BTreeSet<_>>();
        let ages = |ids: &[(u64, u64)]| -> BTreeMap<RaftId, Duration> {
            ids.iter().map(|(id, ago)| (RaftId(*id), Duration::from_millis(*ago))).collect()
        };
        let three = [set(&[1, 2, 3])];
        assert_eq!(youngest(&three, &ages(&[(1, 260)]), ms(1000)), None);
        assert_eq!(youngest(&three, &ages(&[(1, 260), (9, 10)]), ms(1000)), None, "a learner is no voter");
        assert_eq!(youngest(&three, &ages(&[(1, 390), (3, 260)]), ms(1000)), Some(ms(780)));
        let joint = [set(&[1, 2, 3]), set(&[3, 4, 5])];
        assert_eq!(youngest(&joint, &ages(&[(1, 390), (3, 260)]), ms(1000)), None);
        assert!(youngest(&joint, &ages(&[(1, 390), (3, 260), (4, 300)]), ms(1000)).is_some());
        assert_eq!(youngest(&[], &ages(&[(1, 390)]), ms(1000)), None);
    }
}
