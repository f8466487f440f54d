//! When a server that is to stop may go, and what becomes of it then.
//!
//! Servers that are to stop go together. One that has nothing to stop any more keeps its vote until the
//! others that are to stop have released their groups: without a quorum their leases would end, and their
//! guards would kill what is in the middle of its clean stop. A group that does not stop holds nobody up:
//! its server's guard ends it.
//!
//! ```text
//! stays --told to stop--> waits --its groups, and those of all who stop, are released--> goes
//!   ^                       |                                                             |
//!   +---- called off -------+            away, or back as a new incarnation <-------------+
//! ```

use std::collections::BTreeSet;

use crate::{
    ids::{GroupName, ServerName},
    membership::fencing::is_withheld,
    placement::dependency::waits_for,
    registry::{
        Author, Key, State,
        state::{AfterStop, FailureKind, ServerMode},
    },
};

/// What a server does about its own end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leave {
    /// It takes part.
    Stays,
    /// It is to stop, and something has to stop first.
    Waits(Farewell),
    /// Now.
    Goes(Farewell),
}

/// What becomes of a server that has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Farewell {
    /// It stays away until somebody starts it again.
    Away(AfterStop),
    /// Nobody wanted it to stop: a failure did. It begins anew as soon as nothing is left of what ran.
    Back,
    /// Its machine is reset at once, without stopping anything.
    Reset,
}

/// What `server` does now.
#[must_use]
pub fn decide(state: &State, server: &ServerName) -> Leave {
    let Some(farewell) = farewell(state, server) else { return Leave::Stays };
    let goes = match farewell {
        Farewell::Reset => true,
        Farewell::Back => has_stopped(state, server),
        Farewell::Away(_) => {
            let mut together = state.servers.keys().filter(|other| leaves(state, other));
            has_stopped(state, server) && together.all(|other| has_stopped(state, other))
        }
    };
    if goes { Leave::Goes(farewell) } else { Leave::Waits(farewell) }
}

/// Whether a server that leaves has nothing more to stop.
#[must_use]
pub fn has_stopped(state: &State, server: &ServerName) -> bool {
    // Its programs are told, and end, before anybody else has their locks (R41).
    !state.claims.has_some(server)
        && state.owned_by(server).all(|(name, _)| does_not_stop(state, name, &mut BTreeSet::new()))
}

/// The others that are up, when all of them leave too; `None` when somebody stays and goes on.
#[must_use]
pub fn all_leave(state: &State, server: &ServerName) -> Option<BTreeSet<ServerName>> {
    let up = |other: &&ServerName| {
        *other != server && state.presence(other).is_some_and(|p| p.up) && !is_withheld(state, other)
    };
    let others = state.servers.keys().filter(up);
    others.map(|other| leaves(state, other).then(|| other.clone())).collect()
}

/// Whether a server is up and will stay away. One that is fenced runs nothing, whatever it owns.
fn leaves(state: &State, server: &ServerName) -> bool {
    matches!(farewell(state, server), Some(Farewell::Away(_))) && !is_withheld(state, server)
}

fn farewell(state: &State, server: &ServerName) -> Option<Farewell> {
    let presence = state.presence(server).filter(|presence| presence.up)?;
    let with_cluster = state.stops_with_cluster(server);
    match presence.mode {
        ServerMode::Active => with_cluster.map(Farewell::Away),
        ServerMode::Leaving(AfterStop::Reset) => Some(Farewell::Reset),
        ServerMode::Leaving(after) if !is_over_failure(state, server) => Some(Farewell::Away(after)),
        // The cluster's shutdown goes on with those on which something fails.
        ServerMode::Leaving(after) => Some(match (with_cluster, after) {
            (Some(after), _) => Farewell::Away(after),
            (None, AfterStop::Nothing) => Farewell::Back,
            (None, after) => Farewell::Away(after),
        }),
    }
}

/// Whether a final action made this incarnation leave, and nobody who may say so: what the leader changes
/// of a server that is up is that alone.
fn is_over_failure(state: &State, server: &ServerName) -> bool {
    let Some(presence) = state.presence(server) else { return false };
    let key = Key::Presence(server.clone());
    let since = state.history.iter().rev().take_while(|change| change.revision > presence.started);
    let mut over_failure = false;
    for change in since.filter(|change| change.keys.contains(&key)) {
        match change.author {
            Author::Leader(_) => over_failure = true,
            Author::Operator(_) => return false,
            Author::Server(_) => {}
        }
    }
    over_failure
}

/// Whether a group failed to stop, or waits for one that did.
fn does_not_stop(state: &State, name: &GroupName, seen: &mut BTreeSet<GroupName>) -> bool {
    let report = state.groups.get(name).and_then(|group| group.report.as_ref());
    let failed = report.and_then(|report| report.value.failed.as_ref());
    let owner = state.groups.get(name).and_then(|group| group.ownership.value.owner.as_ref());
    seen.insert(name.clone())
        && (owner.is_some_and(|owner| state.has_leftover(owner, name))
            || failed.is_some_and(|failed| failed.kind == FailureKind::Stop)
            || waits_for(state, name).iter().any(|first| does_not_stop(state, first, seen)))
}

#[cfg(test)]
pub(crate) mod tests;
