//! The log entries that a server must have applied before a grant takes effect (R4).
//!
//! From feature level 12 on, these are only the entries that concern it: its presence, which records a revocation, and
//! the timing. A stalled store then costs no lease while nothing changes for that server. Every node tracks them, so
//! that a new leader need not ask for its whole log either.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    ids::{Revision, ServerName},
    planted::{self, Planted},
    registry::{Level, State},
    time::Timestamp,
    timing::Timing,
};

/// How long a group may wait for its server to apply an assignment or a request to release it (R8). Safety does not
/// depend on these entries, and the server's other groups are healthy.
const OWNERSHIP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default)]
pub(super) struct Barriers {
    /// The registry's timing; `None` below level 12.
    timing: Option<Timing>,
    /// The last change of each server's presence, or of the timing.
    presences: BTreeMap<ServerName, Change>,
    /// The last change of the ownerships that each server has.
    ownerships: BTreeMap<ServerName, Change>,
}

#[derive(Clone, Copy, Debug)]
struct Change {
    revision: Revision,
    /// A log index that includes it.
    index: u64,
    noticed: Timestamp,
}

impl Barriers {
    /// `registry` includes no entry after `index`.
    pub(super) fn update(&mut self, registry: &State, index: u64, now: Timestamp) {
        let timing = registry.timing().filter(|_| registry.level() >= Level::ISOLATION);
        if self.timing != timing {
            *self = Self { timing, ..Self::default() };
        }
        if self.timing.is_none() {
            return;
        }
        let note = |changes: &mut BTreeMap<ServerName, Change>, server: &ServerName, revision| {
            let is_newer =
                |known: &Change| revision > known.revision && !planted::is(Planted::GrantsPastRevocation);
            if changes.get(server).is_none_or(is_newer) {
                changes.insert(server.clone(), Change { revision, index, noticed: now });
            }
        };
        for (server, entry) in &registry.servers {
            entry.presence.iter().for_each(|presence| note(&mut self.presences, server, presence.modified));
        }
        for ownership in registry.groups.values().map(|entry| &entry.ownership) {
            ownership
                .value
                .owner
                .iter()
                .for_each(|owner| note(&mut self.ownerships, owner, ownership.modified));
        }
    }

    /// `None` if the server needs the whole log.
    pub(super) fn of(&self, server: &ServerName, now: Timestamp) -> Option<u64> {
        let overdue =
            self.ownerships.get(server).filter(|change| now.since(change.noticed) >= OWNERSHIP_TIMEOUT);
        Some(self.presences.get(server)?.index.max(overdue.map_or(0, |change| change.index)))
    }
}
