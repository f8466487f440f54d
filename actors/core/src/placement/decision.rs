//! The output of placement.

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
