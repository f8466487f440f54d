//! Transfers Raft leadership away from a witness, which cannot grant leases or place groups.
//!
//! A witness must sometimes lead briefly: when its log has an entry that the only remaining server lacks,
//! that server cannot be elected until it has received it.
//!
//! Started by the witness's registry supervisor. A restart resets the count of attempts.

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::ClusterConfig,
    ids::{RaftId, ServerName},
    membership::view::View,
};

use super::super::registry::raft_node::RaftNode;
use crate::{context::Context, follow::TaskGuard};

/// Raft may have made this witness its leader.
#[derive(Debug)]
pub struct CheckLeadership;

pub struct HandoverActor;

pub struct State {
    context: Arc<Context>,
    /// Transfer attempts since this witness became leader.
    tries: usize,
    _follow: [TaskGuard; 2],
}

/// Attempts per candidate before the next one is tried.
const ATTEMPTS_PER_CANDIDATE: usize = 3;

impl Actor for HandoverActor {
    type Msg = CheckLeadership;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<CheckLeadership>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let follow = [
            TaskGuard::changes(context.raft_status.subscribe(), me.clone(), || CheckLeadership),
            // Retries until a lagging candidate has caught up.
            TaskGuard::beats(context.born, context.timing().beat, me, || CheckLeadership),
        ];
        Ok(State { context, tries: 0, _follow: follow })
    }

    async fn handle(
        &self,
        _me: ActorRef<CheckLeadership>,
        CheckLeadership: CheckLeadership,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let raft = state.context.raft.borrow().clone();
        let Some(raft) = raft.filter(RaftNode::seems_leader) else {
            state.tries = 0;
            return Ok(());
        };
        let candidates = successors(&state.context, &raft);
        let Some((successor, name)) =
            candidates.get(state.tries / ATTEMPTS_PER_CANDIDATE % candidates.len().max(1))
        else {
            return Ok(());
        };
        if state.tries == 0 {
            let object = format!("server/{}", state.context.me());
            state.context.tell(
                "leadership-handed-on",
                object,
                format!("a witness cannot lead: transferring leadership to {name}"),
            );
        }
        state.tries += 1;
        if let Err(error) = raft.transfer_leadership(*successor).await {
            tracing::debug!(%error, "leadership transfer failed; retrying");
        }
        Ok(())
    }
}

/// The candidates for leadership, best first: those that are heard and lag least.
fn successors(context: &Context, raft: &RaftNode) -> Vec<(RaftId, ServerName)> {
    let (config, view) = (context.config(), context.view.borrow().clone());
    let members = raft.members().into_iter().filter(|(.., votes)| *votes);
    let candidates = members.map(|(id, member, _)| (id, member.server, raft.lag(id)));
    rank(candidates, &config, &view)
}

fn rank(
    candidates: impl Iterator<Item = (RaftId, ServerName, Option<u64>)>,
    config: &ClusterConfig,
    view: &View,
) -> Vec<(RaftId, ServerName)> {
    let number = |server: &ServerName| {
        let server = config.servers.get(server).filter(|server| server.role.runs_groups())?;
        Some(server.number)
    };
    let mut ranked: Vec<_> = candidates
        .filter_map(|(id, server, lag)| {
            // A witness behind a router has no heartbeat paths, and knows only the lag.
            let silent = view.peers.get(&server).is_some_and(|peer| peer.is_silent());
            Some(((silent, lag.unwrap_or(u64::MAX), number(&server)?), id, server))
        })
        .collect();
    ranked.sort();
    ranked.into_iter().map(|(_, id, server)| (id, server)).collect()
}

// Former names.
#[doc(hidden)]
pub use self::CheckLeadership as Look;

#[cfg(test)]
mod tests {
    use tasuki_core::membership::view::{GossipState, PeerView};

    use super::*;
    use crate::mock;

    #[test]
    fn the_heir_is_a_server_that_is_heard_and_lacks_the_least() {
        let config = mock::with_a_group();
        let all = |lags: [Option<u64>; 2]| {
            let candidates = [(1, "kiki", lags[0]), (2, "lala", lags[1]), (3, "witness", Some(0))];
            candidates.into_iter().map(|(id, name, lag)| (RaftId(id), name.into(), lag))
        };
        let heirs = |lags, view: &View| -> Vec<u64> {
            rank(all(lags), &config, view).into_iter().map(|(id, _)| id.0).collect()
        };
        let empty_view = View::default();
        assert_eq!(heirs([Some(5), Some(0)], &empty_view), [2, 1], "witnesses are none");
        assert_eq!(heirs([Some(0), Some(0)], &empty_view), [1, 2], "by their numbers");
        assert_eq!(heirs([None, Some(9)], &empty_view), [2, 1], "not known is the most");
        let mut silent = View::default();
        silent
            .peers
            .insert("lala".into(), PeerView { gossip: GossipState::Alive, paths: Default::default() });
        assert_eq!(heirs([Some(5), Some(0)], &silent), [1, 2], "who is silent comes last");
    }
}
