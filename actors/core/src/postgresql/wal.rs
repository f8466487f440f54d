//! Positions in PostgreSQL's write-ahead log, and timeline histories.

use std::{collections::BTreeMap, fmt};

/// A log sequence number: a byte offset in the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lsn(pub u64);

impl Lsn {
    /// Parses `16/B374D848`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (high, low) = text.split_once('/')?;
        let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
        Some(Self(half(high)? << 32 | half(low)?))
    }

    /// The bytes by which it is behind `other`.
    #[must_use]
    pub fn behind(self, other: Self) -> u64 {
        other.0.saturating_sub(self.0)
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xFFFF_FFFF)
    }
}

/// A point in the WAL. Its order means something only within one history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub timeline: u32,
    pub lsn: Lsn,
}

impl Position {
    /// Parses the result of [`Position::encode`].
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        let (timeline, lsn) = text.trim().split_once(':')?;
        Some(Self { timeline: timeline.parse().ok()?, lsn: Lsn::parse(lsn)? })
    }

    #[must_use]
    pub fn encode(self) -> String {
        format!("{}:{}", self.timeline, self.lsn)
    }

    /// The start of the WAL segment with this file name.
    #[must_use]
    pub fn of_segment(name: &str, segment_bytes: u64) -> Option<Self> {
        let part = |index: usize| u32::from_str_radix(name.get(index * 8..index * 8 + 8)?, 16).ok();
        let lsn = (u64::from(part(1)?) << 32).checked_add(u64::from(part(2)?).checked_mul(segment_bytes)?)?;
        (name.len() == 24).then_some(Self { timeline: part(0)?, lsn: Lsn(lsn) })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on timeline {}", self.lsn, self.timeline)
    }
}

/// The WAL that a replica has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    pub end: Position,
    /// Where each earlier timeline ended.
    pub forks: BTreeMap<u32, Lsn>,
}

impl History {
    /// `file` is the history file of `end`'s timeline, which is empty for the first.
    #[must_use]
    pub fn new(end: Position, file: &str) -> Self {
        let fork = |line: &str| {
            let mut words = line.split_whitespace();
            Some((words.next()?.parse().ok()?, Lsn::parse(words.next()?)?))
        };
        Self { end, forks: file.lines().filter_map(fork).collect() }
    }

    /// How far it follows a timeline; `None` if it does not.
    #[must_use]
    pub fn end_of(&self, timeline: u32) -> Option<Lsn> {
        if timeline == self.end.timeline { Some(self.end.lsn) } else { self.forks.get(&timeline).copied() }
    }

    #[must_use]
    pub fn contains(&self, position: Position) -> bool {
        self.end_of(position.timeline).is_some_and(|end| position.lsn <= end)
    }

    /// Whether a position is on an earlier timeline, but not in this history. Recovery cannot get from there to its end.
    #[must_use]
    pub fn has_abandoned(&self, position: Position) -> bool {
        position.timeline < self.end.timeline && !self.contains(position)
    }

    /// Whether a data directory has changes that this history has left behind. PostgreSQL then refuses to start with this
    /// history's timeline as its target. `checkpoint` is where the record of the data's last checkpoint begins, and
    /// `consistent_at` is the minimum recovery point, which only a standby has.
    #[must_use]
    pub fn is_unreachable_from(&self, checkpoint: Position, consistent_at: Option<Position>) -> bool {
        // A record that begins exactly at the fork is beyond it.
        let inside_checkpoint = Position { lsn: Lsn(checkpoint.lsn.0 + 1), ..checkpoint };
        self.has_abandoned(inside_checkpoint) || consistent_at.is_some_and(|point| self.has_abandoned(point))
    }

    /// Whether both reached a timeline by the same forks. If not, two promotions have used the same number.
    #[must_use]
    pub fn agrees_with(&self, other: &Self, timeline: u32) -> bool {
        self.forks.range(..timeline).eq(other.forks.range(..timeline))
    }

    /// Whether it has all of `other`'s WAL.
    #[must_use]
    pub fn extends(&self, other: &Self) -> bool {
        self.contains(other.end) && self.agrees_with(other, other.end.timeline)
    }
}
