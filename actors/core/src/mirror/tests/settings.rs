//! The parameters of a walk, and the rules that the simulated data path can disable.

use super::random::Random;

/// A rule that the data path may leave out. The others are in [`crate::mirror::mutant`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// R27: no peer records the extents that a diskless primary lacks.
    NotRecorded,
    /// R29: a write is sent before a log that names it is on the disk.
    SentBeforeLog,
    /// R29: a region leaves the log while a leg is not flushed.
    LeavesEarly,
    /// R29: the peer's unflushed writes are not added to the dirty map when the stream ends.
    UnflushedForgotten,
    /// R29, R30: the extents in a crashed primary's activity log are not copied.
    LogForgotten,
    /// R30: only the source's dirty maps are used.
    NoUnion,
    /// R30: bits are cleared before the target has flushed.
    ClearedEarly,
    /// R30: a resync begins without flushing the source.
    SourceUnflushed,
    /// R30: an extent is copied and written at the same time.
    NoExclusion,
    /// R31: a receiver takes frames of an older epoch.
    OlderFrames,
    /// R32: a flush is acknowledged without the peer.
    FlushAlone,
    /// R62: a secondary does not mark a write as dirty for the other secondaries.
    SecondaryForgetsWrite,
    /// R62: the target of a resync does not mark a block as dirty for the other secondaries.
    TargetForgetsBlock,
}

impl Gap {
    /// All mutants, for lookup by name in scenarios.
    pub const ALL: [Self; 13] = [
        Self::NotRecorded,
        Self::SentBeforeLog,
        Self::LeavesEarly,
        Self::UnflushedForgotten,
        Self::LogForgotten,
        Self::NoUnion,
        Self::ClearedEarly,
        Self::SourceUnflushed,
        Self::NoExclusion,
        Self::OlderFrames,
        Self::FlushAlone,
        Self::SecondaryForgetsWrite,
        Self::TargetForgetsBlock,
    ];
}

#[derive(Clone, Debug)]
pub struct Settings {
    /// The number of replicas.
    pub sides: usize,
    /// A region of the activity log is one extent here.
    pub extents: u64,
    /// Regions in the activity log at most.
    pub slots: usize,
    pub known_equal: bool,
    pub automatic: bool,
    /// A primary whose disk has failed continues through a peer.
    pub diskless: bool,
    /// The secondaries keep dirty maps for each other, and the registry is at a level that relies on them (R62).
    pub has_secondary_maps: bool,
    pub gap: Option<Gap>,
}

impl Settings {
    pub fn of(sides: usize) -> Self {
        let (extents, slots, known_equal, automatic) = (2, 2, false, true);
        Self {
            sides,
            extents,
            slots,
            known_equal,
            automatic,
            diskless: true,
            has_secondary_maps: false,
            gap: None,
        }
    }

    pub fn random(random: &mut Random, sides: usize, gap: Option<Gap>) -> Self {
        Self {
            sides,
            extents: 1 + random.below(4) as u64,
            slots: 2 + random.below(2),
            known_equal: random.chance(50),
            automatic: random.chance(90),
            diskless: random.chance(70),
            has_secondary_maps: sides > 2 && random.chance(60),
            gap,
        }
    }
}
