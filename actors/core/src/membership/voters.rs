//! Chooses the Raft voters: all servers if there are one or two, otherwise three or five (R20), spread over
//! failure domains.
//!
//! The goals, in order: the fewest dead voters, so that a live learner replaces a dead voter; no domain whose
//! loss costs the quorum; the fewest changes, so that a returning server does not get its vote back
//! needlessly; the lowest server numbers.

use std::collections::{BTreeMap, BTreeSet};

use crate::{ids::RaftId, registry::state::ServerEntry, time::Timestamp};

const MAX_VOTERS: usize = 5;

/// A Raft member that could be a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Its number in the configuration.
    pub number: u32,
    pub raft_id: RaftId,
    /// Its failure domain; without one, it is a domain of its own.
    pub domain: Option<String>,
    /// It is up, or has not been down long enough to lose its vote. A leaving server is up until it has
    /// stopped.
    pub up: bool,
    /// Its role allows a vote, and it is a voter already or has caught up enough not to delay commits.
    pub may_vote: bool,
}

impl Candidate {
    /// A server that has joined, assumed to be up and caught up.
    #[must_use]
    pub fn of(server: &ServerEntry) -> Option<Self> {
        let config = &server.config.value;
        Some(Self {
            number: config.number,
            raft_id: server.presence.as_ref()?.value.raft_id,
            domain: config.domain.clone(),
            up: true,
            may_vote: config.role.may_vote(),
        })
    }
}

/// Chooses the voters, keeping the current ones where possible. A server that is down never gains a vote, and
/// keeps one only until a live server can take it.
#[must_use]
pub fn choose(candidates: &[Candidate], voting: &BTreeSet<RaftId>) -> BTreeSet<RaftId> {
    let mut able: Vec<&Candidate> = candidates.iter().filter(|one| one.may_vote).collect();
    able.sort_by_key(|one| (!voting.contains(&one.raft_id), one.number));
    let (live, down): (Vec<&Candidate>, Vec<&Candidate>) = able.into_iter().partition(|one| one.up);
    let down: Vec<&Candidate> = down.into_iter().filter(|one| voting.contains(&one.raft_id)).collect();
    let size = match live.len() + down.len() {
        few @ 0..=2 => few,
        many if many >= MAX_VOTERS => MAX_VOTERS,
        some => some - (some + 1) % 2, // 3 of 3 and 3 of 4
    };
    let chosen = spread(&live, size);
    let rest = size - chosen.len();
    chosen.into_iter().chain(down.into_iter().take(rest)).map(|one| one.raft_id).collect()
}

/// Takes up to `size` live candidates, best first, with as few per domain as possible: the voters outside any
/// one domain should still be a quorum of `size`.
fn spread<'a>(live: &[&'a Candidate], size: usize) -> Vec<&'a Candidate> {
    let count = live.len().min(size);
    let mut there: BTreeMap<Domain<'_>, usize> = BTreeMap::new();
    for one in live {
        *there.entry(domain(one)).or_default() += 1;
    }
    let quorum = size / 2 + 1;
    let enough = |most: &usize| there.values().map(|servers| servers.min(most)).sum::<usize>() >= count;
    let most = (count.saturating_sub(quorum).max(1)..=count).find(enough).unwrap_or(count);
    let mut taken: BTreeMap<Domain<'_>, usize> = BTreeMap::new();
    let mut chosen = Vec::new();
    for one in live {
        let of_domain = taken.entry(domain(one)).or_default();
        if chosen.len() < count && *of_domain < most {
            *of_domain += 1;
            chosen.push(*one);
        }
    }
    chosen
}

/// A named domain, or a server by itself.
type Domain<'a> = (Option<&'a str>, Option<RaftId>);

fn domain(one: &Candidate) -> Domain<'_> {
    match &one.domain {
        Some(name) => (Some(name), None),
        None => (None, Some(one.raft_id)),
    }
}

/// A voter can lose its vote after being down for this many times `detect`.
pub const LONG_DOWN: u32 = 10;

/// Since when each server has been down, as the leader has observed it. A new leader starts from zero: moving
/// a vote late does less harm than moving it for a short restart.
#[derive(Clone, Debug, Default)]
pub struct Absences(BTreeMap<RaftId, Timestamp>);

impl Absences {
    /// Records which servers are down now.
    pub fn note(&mut self, down: &BTreeSet<RaftId>, now: Timestamp) {
        self.0.retain(|id, _| down.contains(id));
        for id in down {
            self.0.entry(*id).or_insert(now);
        }
    }

    /// Whether it has been down for at least `threshold`.
    #[must_use]
    pub fn long(&self, id: RaftId, now: Timestamp, threshold: std::time::Duration) -> bool {
        self.0.get(&id).is_some_and(|since| now >= *since + threshold)
    }
}

#[cfg(test)]
mod tests;
