//! Graceful shutdown: when a stopping server may exit, and what happens to it afterwards.
//!
//! Servers that are stopping exit together. One that has finished keeps its vote until the others have
//! released their groups. Otherwise they could lose quorum and their leases, and their guards would kill
//! resources in the middle of a clean stop. A group that fails to stop does not delay the exit: its server's
//! guard kills it. A server that still holds a shared disk after that reports no stop, and so is fenced (R37).
//!
//! ```text
//! stays --told to stop--> waits --its groups, and those of all stopping servers, are released--> goes
//!   ^                       |                                                                     |
//!   +---- cancelled --------+                    away, or back as a new incarnation <-------------+
//! ```

pub mod quorum;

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

/// A server's shutdown state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leave {
    /// It is not stopping.
    Stays,
    /// It is stopping, and waits for groups or claims to be released.
    Waits(ExitAction),
    /// It may exit now.
    Goes(ExitAction),
}

/// What happens to a server after it exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitAction {
    /// It stays down until it is started again.
    Away(AfterStop),
    /// A failure caused the stop. It restarts as soon as everything has stopped.
    Back,
    /// Its machine is reset at once, without stopping anything.
    Reset,
}

#[must_use]
pub fn decide(state: &State, server: &ServerName) -> Leave {
    let Some(action) = exit_action(state, server) else { return Leave::Stays };
    let may_exit = match action {
        ExitAction::Reset => true,
        ExitAction::Back => has_stopped(state, server),
        ExitAction::Away(_) => {
            let mut together = state.servers.keys().filter(|other| is_leaving(state, other));
            has_stopped(state, server) && together.all(|other| has_stopped(state, other))
        }
    };
    if may_exit { Leave::Goes(action) } else { Leave::Waits(action) }
}

/// Whether a server that leaves has nothing more to stop.
#[must_use]
pub fn has_stopped(state: &State, server: &ServerName) -> bool {
    // Its clients are notified, and end, before their locks pass to others (R41).
    !state.claims.has_some(server)
        && state.owned_by(server).all(|(name, _)| is_stop_blocked(state, name, &mut BTreeSet::new()))
}

/// The other servers that are up, if all of them are leaving too; `None` if one stays.
#[must_use]
pub fn all_leave(state: &State, server: &ServerName) -> Option<BTreeSet<ServerName>> {
    let up = |other: &&ServerName| {
        *other != server && state.presence(other).is_some_and(|p| p.up) && !is_withheld(state, other)
    };
    let others = state.servers.keys().filter(up);
    others.map(|other| is_leaving(state, other).then(|| other.clone())).collect()
}

/// Like [`all_leave`], but `None` also while one of them still has something to stop, and so needs the quorum (R56).
#[must_use]
pub fn all_ready_to_exit(state: &State, server: &ServerName) -> Option<BTreeSet<ServerName>> {
    all_leave(state, server).filter(|others| others.iter().all(|other| has_stopped(state, other)))
}

/// Whether a server is up and will stay away. One that is fenced runs nothing, whatever it owns.
fn is_leaving(state: &State, server: &ServerName) -> bool {
    matches!(exit_action(state, server), Some(ExitAction::Away(_))) && !is_withheld(state, server)
}

fn exit_action(state: &State, server: &ServerName) -> Option<ExitAction> {
    let presence = state.presence(server).filter(|presence| presence.up)?;
    let with_cluster = state.stops_with_cluster(server);
    match presence.mode {
        ServerMode::Active => with_cluster.map(ExitAction::Away),
        ServerMode::Leaving(AfterStop::Reset) => Some(ExitAction::Reset),
        ServerMode::Leaving(after) if !leaves_after_failure(state, server) => Some(ExitAction::Away(after)),
        // A cluster shutdown also applies to a server that is stopping after a failure.
        ServerMode::Leaving(after) => Some(match (with_cluster, after) {
            (Some(after), _) => ExitAction::Away(after),
            (None, AfterStop::Nothing) => ExitAction::Back,
            (None, after) => ExitAction::Away(after),
        }),
    }
}

/// Whether a final action, and not an operator, made this incarnation leave. That is the only change that the
/// leader makes to the presence of a server that is up.
fn leaves_after_failure(state: &State, server: &ServerName) -> bool {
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
fn is_stop_blocked(state: &State, name: &GroupName, seen: &mut BTreeSet<GroupName>) -> bool {
    let report = state.groups.get(name).and_then(|group| group.report.as_ref());
    let failed = report.and_then(|report| report.value.failed.as_ref());
    let owner = state.groups.get(name).and_then(|group| group.ownership.value.owner.as_ref());
    seen.insert(name.clone())
        && (owner.is_some_and(|owner| state.has_leftover(owner, name))
            || failed.is_some_and(|failed| failed.kind == FailureKind::Stop)
            || waits_for(state, name).iter().any(|first| is_stop_blocked(state, first, seen)))
}

#[cfg(test)]
pub(crate) mod tests;

// Former names.
#[doc(hidden)]
pub use self::ExitAction as Farewell;
