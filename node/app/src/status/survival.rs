//! Computes whether the quorum and all running groups would survive the loss of one more server.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tasuki_actors::handle::NodeStatus;
use tasuki_core::{
    ids::{GroupName, Lineage, NetworkName, Revision, ServerName},
    membership::{
        tie_break::Mode,
        view::{GossipState, PathState, View},
    },
    placement::matrix,
    registry::State,
    time::Timestamp,
};

use super::{ServerStatus, is_responsive, plan};

/// Whether the loss of one more server would be survived.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survival {
    /// After losing any one server that is up, a quorum would remain.
    pub survives: bool,
    /// Servers with a vote.
    pub voters: u32,
    /// Voters that are up and reachable.
    pub voters_up: u32,
    /// How many must be up.
    pub needed: u32,
    /// Running groups that could not fail over if their owner were lost.
    pub stranded: Vec<GroupName>,
    /// The location of the reachable tie-break that would let one of two voters continue.
    #[serde(default)]
    pub tie_break: Option<String>,
}

/// The lifetime of a cached result, which also depends on the age of past failures.
const CACHE_LIFETIME: Duration = Duration::from_secs(10);

/// Caches the stranded groups. Computing them simulates the loss of each server, and status is polled often.
#[derive(Debug, Default)]
pub struct StrandedCache(Mutex<Option<CachedStranded>>);

#[derive(Debug)]
struct CachedStranded {
    key: StrandedCacheKey,
    computed_at: Timestamp,
    groups: Vec<GroupName>,
}

/// The cache key: every input of the result.
#[derive(Debug, PartialEq, Eq)]
struct StrandedCacheKey {
    registry: (Option<Lineage>, Revision),
    peers: BTreeMap<ServerName, (GossipState, BTreeMap<NetworkName, PathState>)>,
    voters: BTreeSet<ServerName>,
    tie_break: (Option<String>, Option<String>),
}

impl StrandedCacheKey {
    fn of(state: &State, view: &View, node: &NodeStatus) -> Self {
        let heard = view.peers.iter().map(|(server, peer)| {
            let paths = peer.paths.iter().map(|(network, path)| (network.clone(), path.state));
            (server.clone(), (peer.gossip, paths.collect()))
        });
        let problem = node.tie_break.as_ref().and_then(|seen| seen.problem.clone());
        Self {
            registry: (state.lineage.clone(), state.revision),
            peers: heard.collect(),
            voters: node.raft.voters.iter().cloned().collect(),
            tie_break: (tie_break(state, node), problem),
        }
    }
}

impl StrandedCache {
    /// Runs the simulation of `plan --matrix`, unless the cached result is valid.
    fn get_or_compute(&self, state: &State, view: &View, node: &NodeStatus) -> Vec<GroupName> {
        let from = StrandedCacheKey::of(state, view, node);
        let last = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = &*last()
            && found.key == from
            && node.now.since(found.computed_at) < CACHE_LIFETIME
        {
            return found.groups.clone();
        }
        let groups = matrix::stranded(&plan::picture(state, view, node), &plan::broken(&node.server, view));
        *last() = Some(CachedStranded { key: from, computed_at: node.now, groups: groups.clone() });
        groups
    }
}

pub(super) fn survival(
    state: &State,
    view: &View,
    node: &NodeStatus,
    servers: &[ServerStatus],
    last: Option<&StrandedCache>,
) -> Survival {
    let confirmed = last.is_some();
    let up = |server: &&ServerStatus| is_responsive(server);
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let voters = count(servers.iter().filter(|s| s.voter).count());
    let voters_up = count(servers.iter().filter(|s| s.voter).filter(up).count());
    let needed = voters / 2 + 1;
    // Without quorum, no group can be placed.
    let stranded = last.map_or_else(Vec::new, |last| last.get_or_compute(state, view, node));
    let tie_break = tie_break(state, node).filter(|_| voters == 2 && voters_up == 2);
    let survives = confirmed && (voters_up > needed || tie_break.is_some());
    Survival { survives, voters, voters_up, needed, stranded, tie_break }
}

/// The location of the tie-break record, if it is reachable and would let either of two voters continue alone
/// (R14).
pub(crate) fn tie_break(state: &State, node: &NodeStatus) -> Option<String> {
    let seen = node.tie_break.as_ref().filter(|seen| seen.problem.is_none() && seen.record.is_some())?;
    let both = state.tie_break.as_ref().is_some_and(|note| matches!(note.value.record.mode, Mode::Pair(..)));
    both.then(|| seen.place.clone())
}

impl Survival {
    /// Whether everything that runs would survive the loss of any one server.
    #[must_use]
    pub fn keeps_all(&self) -> bool {
        self.survives && self.stranded.is_empty()
    }

    /// The answer in a sentence.
    #[must_use]
    pub fn sentence(&self, confirmed: bool) -> String {
        let Self { voters, voters_up, needed, .. } = self;
        let is = if *needed == 1 { "is" } else { "are" };
        if !confirmed {
            return format!(
                "no: there is no quorum now ({voters_up} of {voters} voters heard, {needed} {is} needed)"
            );
        }
        let voters = match &self.tie_break {
            Some(location) => format!("{voters_up} of {voters} voters are up, {location} breaks a tie"),
            None => format!("{voters_up} of {voters} voters are up, {needed} {is} needed"),
        };
        let names: Vec<&str> = self.stranded.iter().map(GroupName::as_str).collect();
        let stranded = format!("no other server could take {}", names.join(", "));
        match (self.survives, names.is_empty()) {
            (true, true) => format!("yes: {voters}"),
            (true, false) => format!("no: {stranded} ({voters})"),
            (false, true) => format!("no: {voters}"),
            (false, false) => format!("no: {voters}; {stranded}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_counts_what_runs_and_not_voters_alone() {
        let survival = |voters_up, stranded: &[&str]| Survival {
            survives: voters_up > 2,
            voters: 3,
            voters_up,
            needed: 2,
            stranded: stranded.iter().map(|name| GroupName::new(*name)).collect(),
            tie_break: None,
        };
        let sentence = |voters_up, stranded| survival(voters_up, stranded).sentence(true);
        assert_eq!(sentence(3, &[]), "yes: 3 of 3 voters are up, 2 are needed");
        assert_eq!(
            sentence(3, &["db"]),
            "no: no other server could take db (3 of 3 voters are up, 2 are needed)"
        );
        assert_eq!(sentence(2, &[]), "no: 2 of 3 voters are up, 2 are needed");
        assert_eq!(
            sentence(2, &["db"]),
            "no: 2 of 3 voters are up, 2 are needed; no other server could take db"
        );
    }
}
