//! Triggers this server's elections, following the core's [`election`](tasuki_core::membership::election).

use std::collections::BTreeSet;

use ractor::ActorRef;
use tasuki_core::{
    ids::{RaftId, ServerName},
    membership::election::Electorate,
};

use super::{LeaseMsg, State};
use crate::{context::Context, ohas::registry::raft_node::RaftNode, task};

impl State {
    /// Stands for election if it is this server's turn, or sets a timer if the turn comes before the next
    /// tick.
    pub(super) fn campaign_if_due(&self, raft: &RaftNode, me: &ActorRef<LeaseMsg>) {
        if raft.is_led() || raft.seems_leader() {
            return;
        }
        let electorate = electorate(&self.context, raft);
        let Some(turn) = raft.turn(&electorate) else { return };
        let now = self.context.ports.clock.now();
        if now >= turn {
            let (raft, alone) = (raft.clone(), electorate.is_alone());
            task::spawn(async move { raft.stand(alone).await });
        } else if turn.since(now) < self.timing.beat {
            me.send_after(turn.since(now), || LeaseMsg::Turn);
        }
    }
}

fn electorate(context: &Context, raft: &RaftNode) -> Electorate {
    let (view, registry) = (context.view.borrow().clone(), context.state());
    let leader = context.raft_status.borrow().leader.clone();
    let members = raft.members();
    let named = |which: &dyn Fn(&ServerName) -> bool| -> BTreeSet<RaftId> {
        members.iter().filter(|(_, member, _)| which(&member.server)).map(|(id, ..)| *id).collect()
    };
    Electorate {
        me: context.options.raft_id,
        configs: raft.voters().map(|voters| voters.configs).unwrap_or_default(),
        // A peer with no path to this server does not count as silent.
        silent: named(&|name| {
            view.peers.get(name).is_some_and(|peer| !peer.paths.is_empty() && peer.is_silent())
        }),
        others: named(&|name| {
            let witness = registry.servers.get(name).is_some_and(|it| !it.config.value.role.runs_groups());
            witness || leader.as_ref() == Some(name)
        }),
    }
}
