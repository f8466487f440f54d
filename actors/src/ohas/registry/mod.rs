//! The cluster registry: Raft, its membership, and this server's registration.

pub mod announce_actor;
pub(crate) mod departure;
mod desired_voters;
pub(crate) mod exit;
pub mod forced_reconfiguration;
pub mod members_actor;
mod members_step;
pub mod network;
pub mod presence_actor;
mod publish;
pub mod raft_actor;
mod raft_gate;
pub mod raft_heartbeats;
pub mod raft_node;
mod record;
pub mod register;
mod serve;
pub(crate) mod store_probe;
pub(crate) mod survivor;
mod wire;

use std::sync::Arc;

use self::{
    announce_actor::AnnounceActor,
    members_actor::MembersActor,
    presence_actor::{PresenceActor, PresenceMsg},
    raft_actor::RaftActor,
};
use crate::{
    context::Context,
    ohas::sync::lease_actor::LeaseMsg,
    supervise::{Child, Intensity, Slot, Strategy, SupervisorSpec},
};

/// The supervisor spec: actors that use Raft restart with it. The presence actor needs `lease` to release it
/// when leaving.
pub fn children(
    context: &Arc<Context>,
    presence: &Slot<PresenceMsg>,
    lease: &Slot<LeaseMsg>,
) -> SupervisorSpec {
    let (presence, lease) = (presence.clone(), lease.clone());
    let (a, b, c, d) = (context.clone(), context.clone(), context.clone(), context.clone());
    SupervisorSpec {
        name: "registry".into(),
        strategy: Strategy::RestForOne,
        limit: Intensity::default(),
        children: vec![
            Child::worker("raft", move || (RaftActor, a.clone())),
            Child::worker("members", move || (MembersActor, b.clone())),
            Child::worker("presence", move || (PresenceActor, (c.clone(), presence.clone(), lease.clone()))),
            Child::worker("announce", move || (AnnounceActor, d.clone())),
        ],
        clock: context.ports.clock.clone(),
        slot: None,
    }
}

// Former names.
#[doc(hidden)]
pub use self::{forced_reconfiguration as forge, raft_heartbeats as signs};
