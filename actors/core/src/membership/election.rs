//! Staggered election timeouts: voters become candidates one at a time, which avoids split votes.
//!
//! ```text
//!  last contact with the leader    silence            step   step
//!  |------------------------------------------------->|----->|----->
//!                                                     first  second  third, by Raft id
//! ```
//!
//! The reachable voter with the lowest id goes first. A voter that cannot reach a quorum goes last, because
//! it would probably lose. This module only schedules elections; Raft's rules decide them.

use std::collections::BTreeSet;

use crate::{ids::RaftId, time::Timestamp, timing::Timing};

/// When this server last heard a leader, voted and stood for election, since its start.
#[derive(Clone, Copy, Debug)]
pub struct ElectionTimer {
    started: Timestamp,
    last_leader_contact: Option<Timestamp>,
    last_vote: Option<Timestamp>,
    last_candidacy: Option<Timestamp>,
}

/// The voters, as one of them sees them.
#[derive(Clone, Debug, Default)]
pub struct Electorate {
    pub me: RaftId,
    /// The voters; two sets during a membership change.
    pub configs: Vec<BTreeSet<RaftId>>,
    /// Voters that are silent on every path.
    pub silent: BTreeSet<RaftId>,
    /// Voters that will not stand now: witnesses and the last leader.
    pub others: BTreeSet<RaftId>,
}

impl Electorate {
    fn is_voter(&self, id: RaftId) -> bool {
        self.configs.iter().any(|set| set.contains(&id))
    }

    /// Whether this server is the only voter.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.is_voter(self.me) && self.configs.iter().all(|set| set.len() == 1)
    }

    fn reaches_quorum(&self) -> bool {
        let heard = |set: &BTreeSet<RaftId>| set.difference(&self.silent).count() * 2 > set.len();
        self.configs.iter().all(heard)
    }

    fn all_voters(&self) -> BTreeSet<RaftId> {
        self.configs.iter().flatten().copied().collect()
    }

    /// The number of steps before this server stands again. It differs for every voter, regardless of
    /// reachability.
    fn retry_steps(&self) -> u32 {
        let all = self.all_voters();
        u32::try_from(all.len() + all.range(..self.me).count()).unwrap_or(u32::MAX)
    }

    /// The number of steps before this server's turn.
    fn initial_steps(&self) -> u32 {
        let all = self.all_voters();
        let lower = all.range(..self.me).filter(|id| !self.silent.contains(id) && !self.others.contains(id));
        let position = lower.count() + if self.reaches_quorum() { 0 } else { all.len() };
        u32::try_from(position).unwrap_or(u32::MAX)
    }
}

impl ElectionTimer {
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self { started: now, last_leader_contact: None, last_vote: None, last_candidacy: None }
    }

    /// Records that this server followed a leader, or was the leader, at `at`.
    pub fn led(&mut self, at: Timestamp) {
        self.last_leader_contact = self.last_leader_contact.max(Some(at));
    }

    /// The last contact with a leader.
    #[must_use]
    pub fn last_led(&self) -> Option<Timestamp> {
        self.last_leader_contact
    }

    /// Records that this server granted its vote.
    pub fn voted(&mut self, now: Timestamp) {
        self.last_vote = Some(now);
    }

    /// Records that this server became a candidate.
    pub fn stands(&mut self, now: Timestamp) {
        self.last_candidacy = Some(now);
    }

    /// Whether it refuses votes because a leader is active. This ends half a step before the first
    /// candidate's turn.
    #[must_use]
    pub fn is_led(&self, timing: &Timing, now: Timestamp) -> bool {
        self.last_leader_contact
            .is_some_and(|led| now.since(led) + timing.election_step() / 2 < timing.silence())
    }

    /// When to stand for election if nothing more is heard; `None` for a non-voter.
    #[must_use]
    pub fn turn(&self, electorate: &Electorate, timing: &Timing) -> Option<Timestamp> {
        if !electorate.is_voter(electorate.me) {
            return None;
        }
        let (step, steps) = (timing.election_step(), electorate.initial_steps());
        // After a vote or a failed candidacy, leave the other candidates a full round.
        let tried = self.last_vote.max(self.last_candidacy).map(|at| at + step * electorate.retry_steps());
        let silent = match self.last_leader_contact {
            Some(led) => led + timing.silence() + step * steps,
            None if electorate.is_alone() => self.started,
            None => self.started + timing.election_min + step * steps,
        };
        Some(tried.map_or(silent, |tried| tried.max(silent)))
    }
}

// Former names.
#[doc(hidden)]
pub use self::ElectionTimer as Heard;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(ms: u64) -> Timestamp {
        Timestamp(ms * 1_000_000)
    }

    fn ids(ids: &[u64]) -> BTreeSet<RaftId> {
        ids.iter().map(|id| RaftId(*id)).collect()
    }

    /// `detect` of one second: silence 320 ms, steps of 80 ms.
    fn timing() -> Timing {
        Timing::from_detect(Duration::from_secs(1))
    }

    /// The view of one of `voters` after the first of them, the leader, was lost.
    fn after_the_first(me: u64, voters: &[u64]) -> Electorate {
        let lost = ids(&voters[..1]);
        Electorate { me: RaftId(me), configs: vec![ids(voters)], silent: lost.clone(), others: lost }
    }

    #[test]
    fn the_lowest_of_those_that_are_left_stands_first_and_the_others_a_step_later_each() {
        let mut heard = ElectionTimer::new(at(0));
        heard.led(at(1000));
        let turn = |me| heard.turn(&after_the_first(me, &[1, 2, 3, 4, 5]), &timing());
        assert_eq!([2, 3, 4, 5].map(turn), [1320, 1400, 1480, 1560].map(|ms| Some(at(ms))));
        assert_eq!(turn(9), None, "who only listens stands never");
    }

    #[test]
    fn a_voter_that_hears_no_quorum_stands_last() {
        let mut heard = ElectionTimer::new(at(0));
        heard.led(at(1000));
        let cut = Electorate { silent: ids(&[1, 3]), ..after_the_first(2, &[1, 2, 3]) };
        assert_eq!(heard.turn(&cut, &timing()), Some(at(1320 + 3 * 80)));
        // Its lease of 800 ms has not ended by then.
        assert!(heard.turn(&cut, &timing()) < Some(at(1800)));
    }

    #[test]
    fn a_voter_that_voted_or_lost_an_election_skips_a_round() {
        let mut heard = ElectionTimer::new(at(0));
        heard.led(at(1000));
        heard.voted(at(1325));
        let third = after_the_first(3, &[1, 2, 3]);
        assert_eq!(heard.turn(&third, &timing()), Some(at(1325 + 80 * 5)));
        heard.stands(at(1700));
        assert_eq!(heard.turn(&third, &timing()), Some(at(1700 + 80 * 5)));
        heard.led(at(2000));
        assert_eq!(heard.turn(&third, &timing()), Some(at(2400)), "somebody has led since");
    }

    #[test]
    fn two_that_stood_at_the_same_moment_do_not_meet_again() {
        let mut heard = ElectionTimer::new(at(0));
        heard.stands(at(1000));
        let turn = |me| heard.turn(&after_the_first(me, &[1, 2, 3]), &timing());
        assert!(turn(3) >= turn(2).map(|turn| turn + timing().election_step()));
        // Nor do a restarted leader and the first of the voters that timed out on it.
        let back = Electorate { me: RaftId(1), configs: vec![ids(&[1, 2, 3])], ..Electorate::default() };
        assert!(turn(2) >= heard.turn(&back, &timing()).map(|turn| turn + timing().election_step()));
    }

    #[test]
    fn a_vote_goes_to_the_first_candidate_unless_there_is_a_leader() {
        let mut heard = ElectionTimer::new(at(0));
        assert!(!heard.is_led(&timing(), at(0)), "nobody has led since the start");
        heard.led(at(1000));
        heard.led(at(900)); // reported out of order
        assert!(heard.is_led(&timing(), at(1200)), "two rounds are late");
        assert!(
            !heard.is_led(&timing(), at(1290)),
            "it may have heard the leader a little later than others"
        );
    }

    #[test]
    fn after_a_start_no_voter_waits_for_the_previous_leader() {
        let heard = ElectionTimer::new(at(500));
        let alone = Electorate { me: RaftId(1), configs: vec![ids(&[1])], ..Electorate::default() };
        assert_eq!(heard.turn(&alone, &timing()), Some(at(500)));
        let second = Electorate { me: RaftId(2), configs: vec![ids(&[1, 2, 3])], ..Electorate::default() };
        assert_eq!(heard.turn(&second, &timing()), Some(at(500 + 120 + 80)));
    }
}
