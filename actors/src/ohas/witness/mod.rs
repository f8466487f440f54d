//! The root of the tree of a witness that votes: it keeps the registry and is heard, and has
//! nothing that could hold a lease, run a group, or decide about either.

pub mod beats_actor;
pub mod handover_actor;

use std::{sync::Arc, time::Duration};

use self::{beats_actor::BeatsActor, handover_actor::HandoverActor};
use super::{
    events,
    registry::{announce_actor::AnnounceActor, raft_actor::RaftActor, raft_node::RaftTimes},
    sync::{self, gossip_actor::GossipActor, links_keeper, links_table},
};
use crate::{
    context::Context,
    supervise::{Child, Intensity, Strategy, SupervisorSpec},
};

/// The table, in order of start.
pub fn children(context: &Arc<Context>, parts: &sync::Parts) -> SupervisorSpec {
    let (a, b, c, parts) = (context.clone(), context.clone(), context.clone(), parts.clone());
    spec(
        context,
        "ohas",
        Strategy::OneForOne,
        vec![
            Child::supervisor("events", move || events::children(&a)),
            Child::supervisor("registry", move || registry(&b)),
            Child::supervisor("sync", move || heartbeats(&c, &parts)),
        ],
    )
}

/// What works on Raft is restarted with it.
fn registry(context: &Arc<Context>) -> SupervisorSpec {
    let (a, b, c) = (context.clone(), context.clone(), context.clone());
    spec(
        context,
        "registry",
        Strategy::RestForOne,
        vec![
            Child::worker("raft", move || (RaftActor, a.clone())),
            Child::worker("handover", move || (HandoverActor, b.clone())),
            Child::worker("announce", move || (AnnounceActor, c.clone())),
        ],
    )
}

fn heartbeats(context: &Arc<Context>, parts: &sync::Parts) -> SupervisorSpec {
    let (a, b, c) = (context.clone(), context.clone(), context.clone());
    let (table, links, gossip) = (parts.links.clone(), parts.links.clone(), parts.gossip.clone());
    let beats = links.clone();
    spec(
        context,
        "sync",
        Strategy::OneForOne,
        vec![
            Child::supervisor("links", move || links_table(&a, &table)),
            links_keeper(context, &parts.links),
            Child::worker("gossip", move || (GossipActor, (b.clone(), links.clone(), gossip.clone()))),
            Child::worker("beats", move || (BeatsActor, (c.clone(), beats.clone()))),
        ],
    )
}

/// What Raft is started with. A server stands for election when its turn has come. A witness does by Raft's own
/// timers, twice as late as the first server: it would only hand leadership on. It has to vote for that server, and
/// so has to be through with a silent leader by then.
#[must_use]
pub fn raft_times(context: &Context) -> RaftTimes {
    let (timing, moment) = (context.shortest_timing(), Duration::from_millis(1));
    if context.options.role.runs_groups() {
        return RaftTimes { vote: timing.vote_patience(), led: timing.led() };
    }
    let led = timing.silence() * 7 / 8;
    RaftTimes { vote: led - moment, led }
}

fn spec(context: &Arc<Context>, name: &str, strategy: Strategy, children: Vec<Child>) -> SupervisorSpec {
    SupervisorSpec {
        name: name.into(),
        strategy,
        limit: Intensity::default(),
        children,
        clock: context.ports.clock.clone(),
        slot: None,
    }
}
