//! Leftovers: resources that a server could not stop when its lease expired (R42).
//!
//! The server rejoins and votes. It runs every group but those that have a leftover on it.

use std::collections::BTreeMap;

use super::State;
use crate::ids::{GroupName, ResourceName, ServerName};

/// For each group, by its original name, the resources that may still be active on a server, each with the reason.
pub type Leftovers = BTreeMap<GroupName, BTreeMap<ResourceName, String>>;

/// A description names this many resources and counts the rest.
const MAX_LISTED: usize = 3;

/// One line for logs, alerts and the status: `db/data: its stop failed (exit code 1)`.
#[must_use]
pub fn describe(leftovers: &Leftovers) -> String {
    let all = leftovers.iter().flat_map(|(group, left)| left.iter().map(move |left| (group, left)));
    let named = all.clone().take(MAX_LISTED);
    let mut parts: Vec<String> = named.map(|(group, (name, why))| format!("{group}/{name}: {why}")).collect();
    match all.count() - parts.len() {
        0 => {}
        more => parts.push(format!("and {more} more")),
    }
    parts.join("; ")
}

impl State {
    /// Whether `server` has reported that a resource of `group` may still be active on it.
    #[must_use]
    pub fn has_leftover(&self, server: &ServerName, group: &GroupName) -> bool {
        self.presence(server)
            .is_some_and(|presence| presence.leftovers.contains_key(self.original_name(group)))
    }
}
