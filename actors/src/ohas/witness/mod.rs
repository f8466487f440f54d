//! The supervision tree of a voting witness. It replicates the registry and sends heartbeats, but has no
//! actors for leases, groups or placement.

pub mod beats_actor;
pub mod handover_actor;

use std::{sync::Arc, time::Duration};

use self::{beats_actor::BeatsActor, handover_actor::HandoverActor};
use super::{
    events,
    registry::{announce_actor::AnnounceActor, raft_actor::RaftActor, raft_node::RaftTimes},
    sync::{self, gossip_actor::GossipActor, links_reconciler, links_spec},
};
use crate::{
    context::Context,
    supervise::{Child, Intensity, Strategy, SupervisorSpec},
};

/// The root supervisor spec, in start order.
pub fn children(context: &Arc<Context>, parts: &sync::Parts) -> SupervisorSpec {
    let (a, b, c, parts) = (context.clone(), context.clone(), context.clone(), parts.clone());
    spec(
        context,
        "ohas",
        Strategy::OneForOne,
        vec![
            Child::supervisor("events", move || events::children(&a)),
            Child::supervisor("registry", move || registry_spec(&b)),
            Child::supervisor("sync", move || heartbeats_spec(&c, &parts)),
        ],
    )
}

/// Actors that use Raft restart with it.
fn registry_spec(context: &Arc<Context>) -> SupervisorSpec {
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

fn heartbeats_spec(context: &Arc<Context>, parts: &sync::Parts) -> SupervisorSpec {
    let (a, b, c) = (context.clone(), context.clone(), context.clone());
    let (table, links, gossip) = (parts.links.clone(), parts.links.clone(), parts.gossip.clone());
    let beats = links.clone();
    spec(
        context,
        "sync",
        Strategy::OneForOne,
        vec![
            Child::supervisor("links", move || links_spec(&a, &table)),
            links_reconciler(context, &parts.links),
            Child::worker("gossip", move || (GossipActor, (b.clone(), links.clone(), gossip.clone()))),
            Child::worker("beats", move || (BeatsActor, (c.clone(), beats.clone()))),
        ],
    )
}

/// Raft's start-up timeouts. A server triggers its own elections. A witness uses Raft's timers and stands
/// twice as late as the first server, since it would only transfer leadership. It must have given up on a
/// silent leader by the time that server asks for its vote.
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
