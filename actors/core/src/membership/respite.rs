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

/// Ends that are older than this are forgotten.
const LATELY: Duration = Duration::from_secs(600);
/// Once is chance.
const FREE: u32 = 1;
/// The first pause; each further one is twice as long,
const FIRST: Duration = Duration::from_secs(10);
/// up to this.
const LONGEST: Duration = Duration::from_secs(300);

/// How long a server rests whose leases have ended so many times lately.
#[must_use]
pub fn pause(ends: u32) -> Duration {
    match ends.checked_sub(FREE + 1) {
        None => Duration::ZERO,
        Some(more) => FIRST.saturating_mul(2_u32.saturating_pow(more)).min(LONGEST),
    }
}

/// How often leases ended, as one server has seen it in the registry since its node started.
#[derive(Clone, Debug, Default)]
pub struct Respites {
    servers: BTreeMap<ServerName, Seen>,
}

#[derive(Clone, Debug)]
struct Seen {
    incarnation: Incarnation,
    boot: Option<BootId>,
    /// It had said that it stops: what comes next is no relapse.
    left: bool,
    ends: VecDeque<Timestamp>,
}

impl Respites {
    /// A server as the registry has it now. Answers for how long it rests, if that begins.
    pub fn look(&mut self, server: &ServerName, presence: &Presence, now: Timestamp) -> Option<Duration> {
        let fresh = Seen::first(presence);
        let Some(seen) = self.servers.get_mut(server) else {
            self.servers.insert(server.clone(), fresh);
            return None;
        };
        // A node that ended by itself counts too: it cannot be told apart, and needs the same. A new boot
        // has another cause.
        let again = seen.incarnation != fresh.incarnation && seen.incarnation.0 > 0;
        let relapsed = again && seen.boot == fresh.boot && !seen.left;
        let mut ends = std::mem::take(&mut seen.ends);
        if relapsed {
            ends.push_back(now);
            ends.retain(|at| now.since(*at) < LATELY);
        }
        *seen = Seen { ends, ..fresh };
        Some(pause(seen.count())).filter(|pause| relapsed && !pause.is_zero())
    }

    /// Who rests now.
    #[must_use]
    pub fn resting(&self, now: Timestamp) -> BTreeSet<ServerName> {
        let rests = |seen: &Seen| seen.ends.back().is_some_and(|last| now < *last + pause(seen.count()));
        self.servers.iter().filter(|(_, seen)| rests(seen)).map(|(server, _)| server.clone()).collect()
    }
}

impl Seen {
    fn first(presence: &Presence) -> Self {
        Self {
            incarnation: presence.incarnation,
            boot: presence.boot.clone(),
            left: matches!(presence.down_because, Some(Reason::SaidSo)),
            ends: VecDeque::new(),
        }
    }

    fn count(&self) -> u32 {
        u32::try_from(self.ends.len()).unwrap_or(u32::MAX)
    }
}

mod compat;
#[doc(hidden)]
pub use compat::{Wanted, workers};

#[cfg(test)]
mod tests;
