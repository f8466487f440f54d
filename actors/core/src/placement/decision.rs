//! The output of placement.

use std::collections::BTreeSet;

use super::{
    failback_timing::DelayedFailback, final_action::WithheldFinalAction, timers::Elapsed, wait::Wait,
};
use crate::{
    ids::Revision,
    reason::Reason,
    registry::{Command, Key, State},
};

/// A command to propose, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub command: Command,
    pub reason: Reason,
    /// The registry objects that the decision read, with their revisions (R12).
    pub read: Vec<(Key, Revision)>,
}

/// The whole result of a round.
#[derive(Debug)]
pub struct Plan {
    pub decisions: Vec<Decision>,
    pub withheld: Vec<WithheldFinalAction>,
    pub waits: Vec<Wait>,
    /// What the round knew about time, which a replay needs.
    pub elapsed: Elapsed,
    pub(super) delayed_failbacks: BTreeSet<DelayedFailback>,
}

/// The current revision of each key, without duplicates.
pub(super) fn read_set(state: &State, keys: impl IntoIterator<Item = Key>) -> Vec<(Key, Revision)> {
    let mut read: Vec<(Key, Revision)> = Vec::new();
    for key in keys {
        if !read.iter().any(|(known, _)| *known == key) {
            let revision = state.revision_of(&key);
            read.push((key, revision));
        }
    }
    read
}
