//! The two names of a renamed group.
//!
//! Operators, commands and the registry's keys use the current name. Servers use the original one for all that they
//! keep themselves: actors, cgroups, records, logs, the guard's policy, leftovers, mirror rules and the stamps of
//! address announcements. It lasts as long as the group, so a server that is isolated, paused or down during a rename
//! still means the same group as the others (R39, R42, R43).

use super::{State, state::GroupEntry};
use crate::ids::GroupName;

impl State {
    /// The name under which a group was created.
    #[must_use]
    pub fn original_name<'a>(&'a self, group: &'a GroupName) -> &'a GroupName {
        self.renamed.iter().find(|(_, current)| *current == group).map_or(group, |(original, _)| original)
    }

    /// The inverse of [`original_name`](Self::original_name).
    #[must_use]
    pub fn current_name<'a>(&'a self, original: &'a GroupName) -> &'a GroupName {
        self.renamed.get(original).unwrap_or(original)
    }

    /// The group that was created under this name, and not one that has been given it since.
    #[must_use]
    pub fn group_created_as(&self, original: &GroupName) -> Option<&GroupEntry> {
        let current = self.current_name(original);
        self.groups.get(current).filter(|_| self.original_name(current) == original)
    }
}
