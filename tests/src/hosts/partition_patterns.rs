//! Every network partition pattern, up to symmetry. Positions are relative: the first server of a pattern (L)
//! is the leader at the start.

use std::fmt;

use crate::network::{DropRule, Frames};

/// A partition pattern.
#[derive(Clone, Debug)]
pub struct PartitionPattern {
    /// A diagram: `L B | C` (partitions), `L -/-> B` (one direction), `L -/- B` (both directions).
    pub name: String,
    /// The cluster size.
    pub servers: usize,
    /// Which frames are lost, by position.
    pub unheard: Vec<DropRule>,
    /// The expected outcome.
    pub outcome: Outcome,
}

/// The expected outcome of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// These positions continue undisturbed and take over the groups of the others.
    Wins(Vec<usize>),
    /// Of two disconnected servers, one takes over everything and the other stops.
    One,
    /// No partition has a quorum: everything is isolated, and resumes when the links return.
    Nobody,
    /// A partial partition: at most this many servers are excluded, and the others are undisturbed.
    Aside(usize),
}

/// The letters of positions.
const LETTERS: [char; 5] = ['L', 'B', 'C', 'D', 'E'];

impl PartitionPattern {
    /// Every pattern of two servers with a tie-break.
    #[must_use]
    pub fn of_two() -> Vec<Self> {
        let apart = Self { outcome: Outcome::One, ..Self::split("L | B") };
        vec![apart, Self::one_way(2, 0, 1), Self::one_way(2, 1, 0)]
    }

    /// Every pattern of three servers, up to symmetry.
    #[must_use]
    pub fn of_three() -> Vec<Self> {
        let whole = [
            Self::split("L B | C"),
            Self::split("L | B C"),
            Self::split("L | B | C"),
            Self::chain(3, 0, 1),
            Self::chain(3, 1, 2),
            Self::one_way(3, 0, 1),
            Self::one_way(3, 1, 0),
            Self::one_way(3, 1, 2),
            Self::mute(3, 0),
            Self::mute(3, 1),
            Self::deaf(3, 0),
            Self::deaf(3, 1),
        ];
        whole.into_iter().chain(Self::firewalls(0)).chain(Self::firewalls(1)).collect()
    }

    /// Every split of five servers, up to symmetry and the leader's position, plus one-way and non-transitive
    /// cuts.
    #[must_use]
    pub fn of_five() -> Vec<Self> {
        let mut ring = Self::of(5, "ring L B C D E", Outcome::Aside(2));
        for (one, other) in [(0, 2), (0, 3), (1, 3), (1, 4), (2, 4)] {
            ring.cut(one, other);
        }
        let only = |name: &str, one: usize, reachable: usize| {
            let mut pattern = Self::of(5, name, Outcome::Aside(1));
            (0..5).filter(|it| ![one, reachable].contains(it)).for_each(|other| pattern.cut(one, other));
            pattern
        };
        vec![
            Self::split("L B C D | E"),
            Self::split("L | B C D E"),
            Self::split("L B C | D E"),
            Self::split("L B | C D E"),
            Self::split("L B C | D | E"),
            Self::split("L | B C D | E"),
            Self::split("L B | C D | E"),
            Self::split("L | B C | D E"),
            Self::split("L | B | C | D | E"),
            Self::chain(5, 0, 1),
            Self::chain(5, 1, 2),
            only("B reaches only L", 1, 0),
            only("L reaches only B", 0, 1),
            only("B reaches only C", 1, 2),
            ring,
            Self::mute(5, 0),
            Self::mute(5, 1),
            Self::deaf(5, 0),
            Self::deaf(5, 1),
        ]
    }

    /// Filters `all` by the diagram in `TASUKI_PARTITIONS`, if it is set.
    #[must_use]
    pub fn wanted(all: Vec<Self>) -> Vec<Self> {
        match std::env::var("TASUKI_PARTITIONS") {
            Ok(wanted) => {
                all.into_iter().filter(|it| wanted.split(',').any(|name| name == it.name)).collect()
            }
            Err(_) => all,
        }
    }

    /// A complete partition.
    #[must_use]
    pub fn split(drawing: &str) -> Self {
        let parts: Vec<Vec<usize>> = drawing
            .split('|')
            .map(|part| {
                part.chars().filter_map(|letter| LETTERS.iter().position(|it| *it == letter)).collect()
            })
            .collect();
        let servers = parts.iter().map(Vec::len).sum();
        let winner = parts.iter().find(|part| part.len() * 2 > servers);
        let outcome = winner.map_or(Outcome::Nobody, |part| Outcome::Wins(part.clone()));
        let mut pattern = Self::of(servers, drawing, outcome);
        for (n, part) in parts.iter().enumerate() {
            for other in &parts[n + 1..] {
                part.iter().for_each(|one| other.iter().for_each(|it| pattern.cut(*one, *it)));
            }
        }
        pattern
    }

    /// Two servers cannot reach each other; all others reach both.
    fn chain(servers: usize, one: usize, other: usize) -> Self {
        let name = format!("{} -/- {}", LETTERS[one], LETTERS[other]);
        let mut pattern = Self::of(servers, &name, Outcome::Aside(1));
        pattern.cut(one, other);
        pattern
    }

    fn one_way(servers: usize, from: usize, to: usize) -> Self {
        let name = format!("{} -/-> {}", LETTERS[from], LETTERS[to]);
        let mut pattern = Self::of(servers, &name, Outcome::Aside(1));
        pattern.unheard.push(DropRule { from, to, frames: Frames::All });
        pattern
    }

    /// All frames from one server are lost.
    fn mute(servers: usize, from: usize) -> Self {
        Self::filtered(servers, from, false, Frames::All, "mute")
    }

    /// All frames to one server are lost.
    fn deaf(servers: usize, to: usize) -> Self {
        Self::filtered(servers, to, true, Frames::All, "deaf")
    }

    /// Some frames to or from one server are lost on every network.
    fn filtered(servers: usize, one: usize, inward: bool, frames: Frames, what: &str) -> Self {
        let mut pattern = Self::of(servers, &format!("{} {what}", LETTERS[one]), Outcome::Aside(1));
        let others = (0..servers).filter(|other| *other != one);
        let cut = |other| if inward { (other, one) } else { (one, other) };
        pattern.unheard.extend(others.map(cut).map(|(from, to)| DropRule { from, to, frames }));
        pattern
    }

    /// A stray firewall rule on one server blocks inbound or outbound heartbeats or calls.
    fn firewalls(one: usize) -> impl Iterator<Item = Self> {
        [
            (true, Frames::Heartbeats, "lets no heartbeats in"),
            (false, Frames::Heartbeats, "lets no heartbeats out"),
            (true, Frames::Calls, "lets no calls in"),
            (false, Frames::Calls, "lets no calls out"),
        ]
        .into_iter()
        .map(move |(inward, frames, what)| Self::filtered(3, one, inward, frames, what))
    }

    fn of(servers: usize, name: &str, outcome: Outcome) -> Self {
        Self { name: name.to_owned(), servers, unheard: Vec::new(), outcome }
    }

    fn cut(&mut self, one: usize, other: usize) {
        let unheard = |from, to| DropRule { from, to, frames: Frames::All };
        self.unheard.extend([unheard(one, other), unheard(other, one)]);
    }

    /// Maps positions to servers.
    #[must_use]
    pub fn placed(&self, order: &[usize]) -> Vec<DropRule> {
        let at = |position: usize| order[position];
        self.unheard.iter().map(|cut| DropRule { from: at(cut.from), to: at(cut.to), ..*cut }).collect()
    }
}

impl fmt::Display for PartitionPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.name)
    }
}

// Former names.
#[doc(hidden)]
pub use self::PartitionPattern as Picture;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_cuts_every_pair_across_its_parts_in_both_directions() {
        let pattern = PartitionPattern::split("L B | C D E");
        assert_eq!(pattern.unheard.len(), 2 * 2 * 3);
        assert_eq!(pattern.outcome, Outcome::Wins(vec![2, 3, 4]));
        assert_eq!(PartitionPattern::split("L B | C D | E").outcome, Outcome::Nobody);
        assert_eq!(PartitionPattern::split("L | B | C").servers, 3);
    }

    #[test]
    fn no_partition_pattern_occurs_twice() {
        for all in [PartitionPattern::of_two(), PartitionPattern::of_three(), PartitionPattern::of_five()] {
            let servers = all[0].servers;
            let mut cuts: Vec<Vec<DropRule>> = all.iter().map(|it| it.unheard.clone()).collect();
            cuts.iter_mut().for_each(|it| it.sort());
            let before = cuts.len();
            cuts.sort();
            cuts.dedup();
            assert_eq!(cuts.len(), before, "{servers} servers");
            assert!(all.iter().all(|it| it.servers == servers));
        }
    }
}
