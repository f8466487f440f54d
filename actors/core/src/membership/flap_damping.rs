//! Flap damping: which servers had their lease expire repeatedly, and for how long they are avoided. If load
//! made the lease expire, giving the same load back at once would make it expire again.
//!
//! This module only keeps the count. [`crate::placement::plan::decide_damped`] applies it, as a preference among
//! the servers that could run a group.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use crate::{
    ids::{BootId, Incarnation, ServerName},
    reason::Reason,
    registry::state::Presence,
    time::Timestamp,
};

/// Expiries older than this are forgotten.
const EXPIRY_WINDOW: Duration = Duration::from_secs(600);
/// The number of expiries that carry no penalty.
const FREE_EXPIRIES: u32 = 1;
/// The first penalty; each further one is twice as long.
const INITIAL_PENALTY: Duration = Duration::from_secs(10);
const MAX_PENALTY: Duration = Duration::from_secs(300);

/// How long a server is avoided after `ends` recent lease expiries.
#[must_use]
pub fn pause(ends: u32) -> Duration {
    match ends.checked_sub(FREE_EXPIRIES + 1) {
        None => Duration::ZERO,
        Some(more) => INITIAL_PENALTY.saturating_mul(2_u32.saturating_pow(more)).min(MAX_PENALTY),
    }
}

/// The lease expiries of each server that this node has seen in the registry since it started.
#[derive(Clone, Debug, Default)]
pub struct FlapDamping {
    servers: BTreeMap<ServerName, FlapHistory>,
}

#[derive(Clone, Debug)]
struct FlapHistory {
    incarnation: Incarnation,
    boot: Option<BootId>,
    /// It stopped cleanly, so its next incarnation does not count as a flap.
    stopped_cleanly: bool,
    expiries: VecDeque<Timestamp>,
}

impl FlapDamping {
    /// Observes a server's current presence. Returns the penalty, if one begins.
    pub fn look(&mut self, server: &ServerName, presence: &Presence, now: Timestamp) -> Option<Duration> {
        let fresh = FlapHistory::new(presence);
        let Some(seen) = self.servers.get_mut(server) else {
            self.servers.insert(server.clone(), fresh);
            return None;
        };
        // A node that crashed counts too: it looks the same, and needs the same treatment. A reboot does not
        // count.
        let again = seen.incarnation != fresh.incarnation && seen.incarnation.0 > 0;
        let relapsed = again && seen.boot == fresh.boot && !seen.stopped_cleanly;
        let mut ends = std::mem::take(&mut seen.expiries);
        if relapsed {
            ends.push_back(now);
            ends.retain(|at| now.since(*at) < EXPIRY_WINDOW);
        }
        *seen = FlapHistory { expiries: ends, ..fresh };
        Some(pause(seen.count())).filter(|pause| relapsed && !pause.is_zero())
    }

    /// The servers that are currently avoided.
    #[must_use]
    pub fn resting(&self, now: Timestamp) -> BTreeSet<ServerName> {
        let rests =
            |seen: &FlapHistory| seen.expiries.back().is_some_and(|last| now < *last + pause(seen.count()));
        self.servers.iter().filter(|(_, seen)| rests(seen)).map(|(server, _)| server.clone()).collect()
    }
}

impl FlapHistory {
    fn new(presence: &Presence) -> Self {
        Self {
            incarnation: presence.incarnation,
            boot: presence.boot.clone(),
            stopped_cleanly: matches!(presence.down_because, Some(Reason::SaidSo)),
            expiries: VecDeque::new(),
        }
    }

    fn count(&self) -> u32 {
        u32::try_from(self.expiries.len()).unwrap_or(u32::MAX)
    }
}

mod compat;
#[doc(hidden)]
pub use compat::{Wanted, workers};

// Former names.
#[doc(hidden)]
pub use self::FlapDamping as Respites;

#[cfg(test)]
mod tests;
