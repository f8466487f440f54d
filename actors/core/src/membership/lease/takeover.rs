//! Decides which groups are taken from a server whose lease has expired, and when (R45).
//!
//! Its guard has isolated everything by then, so waiting is never unsafe. A group waits for its `failover_delay`
//! in case the server returns. Groups with a short delay are revoked one by one; the server is declared dead, or
//! fenced, with the last one.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    config::{GroupConfig, QuorumLoss},
    group::isolation::is_stateful,
    ids::{Epoch, GroupName, ServerName},
    membership::fencing::is_guarded,
    registry::{Level, State, state::GroupEntry},
    time::WallTime,
};

/// The default delay of a group with a disk or a promoted role, or with no other server.
pub const STATEFUL_DELAY: Duration = Duration::from_secs(3);
/// The longest `failover_delay`, and the longest announced pause.
pub const MAX_DELAY: Duration = Duration::from_secs(600);

/// The next step for a server whose takeover wait is over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// Nothing is due before the server is overdue by this much.
    WaitUntil(Duration),
    /// Take these groups and the server's locks, and go on waiting for the other groups.
    Revoke(BTreeMap<GroupName, Epoch>),
    /// Declare the server dead, or fence it.
    Server,
}

/// How long a group waits for its server after the takeover wait.
#[must_use]
pub fn failover_delay(config: &GroupConfig) -> Duration {
    let survives = matches!(config.quorum_loss(), QuorumLoss::Isolate | QuorumLoss::Freeze);
    let waits = survives && (is_stateful(config) || config.servers.len() == 1);
    config.failover_delay.unwrap_or(if waits { STATEFUL_DELAY } else { Duration::ZERO })
}

/// The delay of a group on its present owner. `None` if it is never taken from there (R44).
#[must_use]
pub fn delay_of(state: &State, entry: &GroupEntry) -> Option<Duration> {
    let config = entry.config.as_ref().filter(|_| state.level() >= Level::ISOLATION);
    let delay = config.map_or(Duration::ZERO, |config| failover_delay(&config.value));
    (!entry.ownership.value.exempt).then_some(delay)
}

/// How long after the takeover wait a silent server is declared dead, or fenced.
#[must_use]
pub fn server_delay(state: &State, server: &ServerName) -> Duration {
    // An exempt group is never taken, but fencing would end it.
    let configured = |entry: &GroupEntry| entry.config.as_ref()?.value.failover_delay;
    let delays = state.owned_by(server).filter_map(|(_, entry)| delay_of(state, entry).or(configured(entry)));
    delays.max().unwrap_or_default()
}

/// What is left of a server's announced pause.
#[must_use]
pub fn pause_left(state: &State, server: &ServerName, now: WallTime) -> Duration {
    let until = state.presence(server).and_then(|presence| presence.paused_until);
    until.map_or(Duration::ZERO, |until| Duration::from_millis(until.0.saturating_sub(now.0)).min(MAX_DELAY))
}

/// `overdue` counts from the end of the takeover wait.
#[must_use]
pub fn decide(state: &State, server: &ServerName, overdue: Duration) -> Takeover {
    let longest = server_delay(state, server);
    if overdue >= longest {
        return Takeover::Server;
    }
    // R36: only fencing frees the groups of such a server, and it ends them all.
    if is_guarded(state, server) {
        return Takeover::WaitUntil(longest);
    }
    let (mut due, mut next) = (BTreeMap::new(), longest);
    for (group, entry) in state.owned_by(server) {
        match delay_of(state, entry) {
            Some(delay) if delay <= overdue => drop(due.insert(group.clone(), entry.ownership.value.epoch)),
            Some(delay) => next = next.min(delay),
            None => {}
        }
    }
    if due.is_empty() && !state.claims.has_some(server) {
        Takeover::WaitUntil(next)
    } else {
        Takeover::Revoke(due)
    }
}

#[cfg(test)]
mod tests;
