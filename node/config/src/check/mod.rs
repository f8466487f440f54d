//! Checks across sections: references, unique names, addresses and dependencies.
//!
//! A value that was already reported as invalid is absent from the draft, so it causes no second report.

mod addresses;
pub(crate) mod assembled;
mod dependencies;
pub(crate) mod fences;
mod handovers;
mod heartbeats;
pub(crate) mod mirrors;
mod monitors;
mod names;
mod recovery_keys;
mod references;
mod rules;
pub(crate) mod size;
pub(crate) mod typed;
pub(crate) mod votes;
pub(crate) mod witnesses;

use crate::{draft::Draft, source::Reading};

/// Larger clusters are untested, and their heartbeats alone would be a significant load.
pub const MOST_SERVERS: usize = 32;

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    names::check(reading, draft);
    references::check(reading, draft);
    addresses::check(reading, draft);
    heartbeats::check(reading, draft);
    monitors::check(reading, draft);
    witnesses::check(reading, draft);
    votes::check(reading, draft);
    mirrors::check(reading, draft);
    fences::check(reading, draft);
    handovers::check(reading, draft);
    rules::check(reading, draft);
    for group in &draft.groups {
        dependencies::check(reading, group);
    }
}
