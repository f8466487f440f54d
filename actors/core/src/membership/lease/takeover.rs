//! Decides which groups are taken from a server whose lease has expired, and when (R45).
//!
//! Its guard has isolated everything by then, so waiting is never unsafe. A group waits for its `failover_delay`
//! in case the server returns, and beyond that while no other server could take it: revoking it would only kill it.
//! Groups that are due are revoked one by one; the server is declared dead, or fenced, with the last one.
//!
//! From level 20 on, the first revocation marks a server without a fencing device as down, so that nothing else waits
//! with those groups.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    config::{Automatic, GroupConfig, QuorumLoss},
    group::isolation::is_stateful,
    ids::{Epoch, GroupName, ServerName},
    membership::fencing::is_guarded,
    placement::takers::{Prospect, TakeoverObstacle, local_dependencies, prospects},
    planted::InjectedBug,
    reason::Reason,
    registry::{
        Command, Level, State,
        state::{GroupEntry, Target},
    },
    time::WallTime,
};

/// The default delay of a group with a disk or a promoted role, or with no other server.
pub const STATEFUL_DELAY: Duration = Duration::from_secs(3);
/// The longest `failover_delay`, and the longest announced pause.
pub const MAX_DELAY: Duration = Duration::from_secs(600);
/// How long a group waits while it has no other server. It starts again by itself when its own returns, and forcing
/// a replica or replacing that server needs the server to be declared dead.
const NO_SERVER_DELAY: Duration = Duration::from_secs(30);
/// Below level 20: how long a revoked group may look for a server before the others stop waiting. It may need its
/// server to be down.
const PLACEMENT_TIME: Duration = Duration::from_secs(2);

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

/// The longest failover delay on a server. It is declared dead, or fenced, after that unless a group [waits] longer.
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

/// How long one group waits for its silent server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupWait {
    /// From the end of the takeover wait.
    pub delay: Duration,
    /// Why that is longer than its failover delay.
    pub obstacle: Option<TakeoverObstacle>,
}

impl GroupWait {
    /// Returns whether the wait has grown.
    fn extend(&mut self, delay: Duration, obstacle: TakeoverObstacle) -> bool {
        let is_longer = delay > self.delay;
        if is_longer {
            *self = Self { delay, obstacle: Some(obstacle) };
        }
        is_longer
    }
}

/// The waits of a server's groups, except the exempt ones.
#[must_use]
pub fn waits<'a>(state: &'a State, server: &'a ServerName) -> BTreeMap<&'a GroupName, GroupWait> {
    waits_up_to(state, server, MAX_DELAY)
}

/// `limit` bounds the waits for an obstacle.
fn waits_up_to<'a>(
    state: &'a State,
    server: &'a ServerName,
    limit: Duration,
) -> BTreeMap<&'a GroupName, GroupWait> {
    let own = |(name, entry)| Some((name, GroupWait { delay: delay_of(state, entry)?, obstacle: None }));
    let mut waits: BTreeMap<_, _> = state.owned_by(server).filter_map(own).collect();
    if waits.is_empty() || state.level() < Level::ISOLATION || InjectedBug::RevokesWithoutTaker.is_active() {
        return waits;
    }
    let prospects = prospects(state, server);
    for (name, wait) in &mut waits {
        if let Some(obstacle) = prospects.get(name).and_then(|prospect| prospect.obstacle.clone()) {
            let delay = if obstacle == TakeoverObstacle::NoServer { NO_SERVER_DELAY } else { MAX_DELAY };
            wait.extend(delay.min(limit), obstacle);
        }
    }
    while follow_dependencies(&mut waits, &prospects) {}
    // R36: only fencing frees any group of such a server, and it ends them all.
    if is_guarded(state, server) && fencing_frees_something(state, server, &waits) {
        let longest = server_delay(state, server);
        waits.values_mut().for_each(|wait| *wait = GroupWait { delay: longest, obstacle: None });
    }
    waits
}

/// Lets each group wait as long as its dependencies. Returns whether any wait has grown.
fn follow_dependencies<'a>(
    waits: &mut BTreeMap<&'a GroupName, GroupWait>,
    prospects: &BTreeMap<&'a GroupName, Prospect<'a>>,
) -> bool {
    let mut has_grown = false;
    for (name, alternatives) in
        prospects.iter().flat_map(|(name, of)| of.needs.iter().map(move |it| (name, it)))
    {
        // An exempt group never moves.
        let delay = |group: &&GroupName| waits.get(*group).map_or(NO_SERVER_DELAY, |wait| wait.delay);
        let first = alternatives.iter().map(|group| (delay(group), *group)).min();
        if let (Some((delay, group)), Some(wait)) = (first, waits.get_mut(name)) {
            has_grown |= wait.extend(delay, TakeoverObstacle::Dependency(group.clone()));
        }
    }
    has_grown
}

fn fencing_frees_something(
    state: &State,
    server: &ServerName,
    waits: &BTreeMap<&GroupName, GroupWait>,
) -> bool {
    let longest = server_delay(state, server);
    // The other instances change no role without one that counts as running.
    let configs = state
        .owned_by(server)
        .filter(|(name, _)| !state.is_unmanaged(name))
        .filter_map(|(_, entry)| entry.config.as_ref());
    let mut resources = configs.flat_map(|config| &config.value.resources);
    let has_replica = resources.any(|(name, resource)| {
        resource.kind.is_promotable() && !state.roles(name.as_str()).1.contains(server)
    });
    has_replica || state.claims.has_some(server) || waits.values().any(|wait| wait.delay <= longest)
}

/// Whether the leader has recorded the expiry of a server's lease, and the server has not resumed since.
#[must_use]
pub fn has_lost_lease(state: &State, server: &ServerName) -> bool {
    state.presence(server).is_some_and(|presence| presence.revoked.is_some())
}

/// An operator's start. It is a move if the group has stayed on a lost server for its manual failover.
#[must_use]
pub fn start_command(state: &State, group: GroupName, on: Option<ServerName>) -> Command {
    let owner = state.groups.get(&group).and_then(|entry| entry.ownership.value.owner.as_ref());
    let lost = owner.filter(|owner| has_lost_lease(state, owner));
    let obstacle = lost.and_then(|owner| waits(state, owner).remove(&group)?.obstacle);
    match obstacle {
        Some(TakeoverObstacle::ManualFailover) => Command::MoveGroup { group, to: on, force: true },
        _ => Command::StartGroup { group, on },
    }
}

/// Whether a group that was revoked from the server has found no other yet.
fn has_stranded_group(state: &State, server: &ServerName) -> bool {
    state.groups.iter().any(|(name, entry)| {
        let ownership = &entry.ownership.value;
        let reason = ownership.vacated.as_ref().filter(|_| ownership.owner.is_none()).map(|it| &it.reason);
        matches!(reason, Some(Reason::ServerGone { server: from }) if from == server)
            && entry.target.value == Target::Online
            && entry.config.as_ref().is_some_and(|config| config.value.failover == Automatic::Auto)
            && !state.is_unmanaged(name)
    })
}

/// `overdue` counts from the end of the takeover wait.
#[must_use]
pub fn decide(state: &State, server: &ServerName, overdue: Duration) -> Takeover {
    decide_after(state, server, Duration::ZERO, overdue)
}

/// Like [`decide`], after a revocation at the time when the server was overdue by `revoked_at`.
pub(super) fn decide_after(
    state: &State,
    server: &ServerName,
    revoked_at: Duration,
    overdue: Duration,
) -> Takeover {
    let (usual, awaits) = (server_delay(state, server), state.level() >= Level::AWAITED);
    let is_hurried = !awaits && has_stranded_group(state, server);
    let limit = if is_hurried { usual.max(revoked_at + PLACEMENT_TIME) } else { MAX_DELAY };
    let waits = waits_up_to(state, server, limit);
    let longest = waits.values().map(|wait| wait.delay).fold(usual, Duration::max);
    if overdue >= longest {
        return Takeover::Server;
    }
    let is_partial = !is_guarded(state, server);
    let mut delays: BTreeMap<_, _> =
        waits.iter().filter(|_| is_partial).map(|(group, wait)| (*group, wait.delay)).collect();
    // Even an empty revocation records the loss, so no wait postpones the incident or the alert.
    let is_recorded =
        if awaits && is_partial { state.is_awaited(server) } else { has_lost_lease(state, server) };
    let lost_at = if awaits { usual.min(STATEFUL_DELAY) } else { usual };
    let revokes = delays.values().any(|delay| *delay <= overdue)
        || is_partial && state.claims.has_some(server)
        || !is_recorded && overdue >= lost_at;
    if awaits && is_partial && (revokes || is_recorded) {
        delays.extend(exempt_delays(state, server, &waits));
    }
    let epoch = |group: &GroupName| Some(state.groups.get(group)?.ownership.value.epoch);
    let due = delays.iter().filter(|(_, delay)| **delay <= overdue);
    let due: BTreeMap<_, _> = due.filter_map(|(group, _)| Some(((*group).clone(), epoch(group)?))).collect();
    if revokes || !due.is_empty() {
        return Takeover::Revoke(due);
    }
    Takeover::WaitUntil(
        delays.into_values().chain((!is_recorded).then_some(lost_at)).fold(longest, Duration::min),
    )
}

/// When each exempt group of a lost server is retained (R44). That stops its dependents, so it waits with those on
/// that server. One that is being released is left to its node, which may still finish that.
fn exempt_delays<'a>(
    state: &'a State,
    server: &'a ServerName,
    waits: &BTreeMap<&GroupName, GroupWait>,
) -> BTreeMap<&'a GroupName, Duration> {
    let exempt = state.owned_by(server).filter_map(|(name, entry)| {
        let (ownership, delay) = (&entry.ownership.value, entry.config.as_ref()?.value.failover_delay);
        (ownership.exempt && ownership.release.is_none()).then_some((name, delay.unwrap_or_default()))
    });
    let mut delays: BTreeMap<_, _> = exempt.collect();
    for (dependent, needed) in local_dependencies(state, server) {
        if let (Some(wait), Some(delay)) = (waits.get(dependent), delays.get_mut(needed)) {
            *delay = wait.delay.max(*delay);
        }
    }
    delays
}

#[cfg(test)]
mod tests;
