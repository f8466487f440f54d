//! The snapshot of the cluster that a forecast begins with.

use std::collections::BTreeSet;

use tasuki_actors::handle::NodeStatus;
use tasuki_core::{
    ids::{NetworkName, ServerName},
    membership::view::{GossipState, PathState, View},
    placement::forecast::ClusterSnapshot,
    registry::State,
};

use crate::status::{self, ServerState};

/// Builds a forecast's snapshot from one server's view.
#[must_use]
pub fn picture(state: &State, view: &View, node: &NodeStatus) -> ClusterSnapshot {
    let mut snapshot = ClusterSnapshot::of(State {
        history: Default::default(),
        versions: Default::default(),
        tokens: Default::default(),
        ..state.clone().without_events()
    });
    snapshot.fit.retain(|server| view.peers.get(server).is_none_or(|p| p.gossip != GossipState::Dead));
    snapshot.at = crate::wall_now();
    snapshot.voters = node.raft.voters.iter().cloned().collect();
    let silent = status::servers(state, view, node, true).into_iter().filter(|server| {
        let there = status::is_responsive(server);
        !there && !matches!(server.state, ServerState::NotJoined | ServerState::Down)
    });
    snapshot.unheard =
        silent.map(|server| server.name).filter(|name| snapshot.voters.contains(name)).collect();
    snapshot.no_tie_break = status::tie_break(state, node).is_none();
    snapshot
}

/// The links that are down, as inferred by one server: its own on a network where it hears no peer, otherwise
/// those of the silent peers.
#[must_use]
pub fn broken(here: &ServerName, view: &View) -> BTreeSet<(ServerName, NetworkName)> {
    let paths = view.peers.iter().filter(|(_, peer)| peer.gossip != GossipState::Dead);
    let paths: Vec<_> = paths
        .flat_map(|(peer, seen)| seen.paths.iter().map(move |(network, path)| (peer, network, path.state)))
        .collect();
    let mut broken = BTreeSet::new();
    let networks: BTreeSet<&NetworkName> = paths.iter().map(|(_, network, _)| *network).collect();
    for network in networks {
        let on = || paths.iter().filter(|(_, n, _)| *n == network);
        if on().all(|(.., state)| *state == PathState::Error) {
            broken.insert((here.clone(), network.clone()));
        } else {
            let silent = on().filter(|(.., state)| *state == PathState::Error);
            broken.extend(silent.map(|(peer, ..)| ((*peer).clone(), network.clone())));
        }
    }
    broken
}
