//! Computes the desired voter set from the leader's current view.

use std::collections::{BTreeMap, BTreeSet};

use tasuki_core::{
    ids::{RaftId, ServerName},
    leaving::has_stopped,
    membership::voters::{Absences, Candidate, LONG_DOWN, choose},
    registry::{State as Registry, state::ServerMode},
};
use tasuki_storage::raft_types::Member;

use super::raft_node::RaftNode;
use crate::context::Context;

/// Maximum lag, in entries, for promoting a learner. One further behind would delay every commit until it
/// caught up.
const MAX_PROMOTION_LAG: u64 = 2;

/// The servers that have a Raft id.
pub fn joined(registry: &Registry) -> BTreeMap<RaftId, &ServerName> {
    let servers = registry.servers.iter();
    // A witness that only stores the tie-break record is not a Raft member.
    let servers = servers.filter(|(_, server)| server.config.value.role.may_vote());
    servers.filter_map(|(name, server)| Some((server.presence.as_ref()?.value.raft_id, name))).collect()
}

/// The desired voters.
pub fn wanted(
    context: &Context,
    registry: &Registry,
    raft: &RaftNode,
    members: &[(RaftId, Member, bool)],
    absences: &mut Absences,
) -> BTreeSet<RaftId> {
    let joined = joined(registry);
    let voters: BTreeSet<RaftId> = members.iter().filter(|(.., votes)| *votes).map(|(id, ..)| *id).collect();
    let server = |id: &RaftId| joined.get(id).and_then(|name| registry.servers.get(*name));
    // A witness never registers as up, so it does not count as down.
    let down = |id: &RaftId| {
        let Some(server) = server(id) else { return true };
        let runs = server.config.value.role.runs_groups();
        runs && server.presence.as_ref().is_some_and(|presence| !presence.value.up)
    };
    let silent = |id: &RaftId| {
        let view = context.view.borrow();
        joined.get(id).and_then(|name| view.peers.get(*name)).is_none_or(|peer| peer.is_silent())
    };
    // R22: in a two-node cluster, a leaving server gives up its vote once nothing runs on it, and regains it
    // after its next start.
    let leaves = |id: &RaftId| {
        let Some(name) = joined.get(id) else { return false };
        let leaving = registry.presence(name).is_some_and(|p| matches!(p.mode, ServerMode::Leaving(_)));
        leaving && (!voters.contains(id) || voters.len() == 2 && has_stopped(registry, name))
    };
    let (now, grace_period) = (context.ports.clock.now(), context.timing().detect * LONG_DOWN);
    absences.note(&joined.keys().filter(|id| down(id)).copied().collect(), now);
    let candidate = |one: Candidate| {
        let id = one.raft_id;
        let votes = voters.contains(&id);
        let caught_up = votes || raft.lag(id).is_some_and(|lag| lag <= MAX_PROMOTION_LAG);
        // A voter keeps its vote through a short absence. A learner that is down or silent gets none, because
        // it would delay every commit.
        let gone =
            if votes { down(&id) && absences.long(id, now, grace_period) } else { down(&id) || silent(&id) };
        Candidate { up: !gone, may_vote: one.may_vote && caught_up && !leaves(&id), ..one }
    };
    let mut candidates: Vec<Candidate> =
        registry.servers.values().filter_map(Candidate::of).map(candidate).collect();
    // A rejoined server's old Raft id keeps its vote until the new one can take it. Otherwise three voters
    // would temporarily become two.
    let replaced = members.iter().filter(|(id, ..)| voters.contains(id) && !joined.contains_key(id));
    candidates.extend(replaced.filter_map(|(id, member, _)| {
        let server = registry.servers.get(&member.server)?;
        Some(Candidate { raft_id: *id, up: false, ..Candidate::of(server)? })
    }));
    let wanted = choose(&candidates, &voters);
    if wanted.is_empty() { voters } else { wanted }
}
