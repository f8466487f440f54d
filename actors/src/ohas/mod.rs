//! `ohas`, the node's root supervisor. The name follows Oracle Clusterware's high-availability services, and
//! `tasuki stack status` shows it.

pub mod crs;
pub mod events;
pub mod mirrors;
pub mod profile_actor;
pub mod registry;
pub mod sync;
pub mod sync_monitor_actor;
pub mod witness;

use std::sync::Arc;

use self::{
    mirrors::{Mirrors, MirrorsHandle},
    profile_actor::ProfileActor,
    registry::presence_actor::PresenceMsg,
    sync_monitor_actor::SyncMonitorActor,
};
use crate::{
    context::Context,
    reconciler::reconciler,
    supervise::{Child, Intensity, Slot, Strategy, SupervisorSpec},
};

/// Handles to actors that stay valid across their restarts. They are created before the tree, and each child
/// gets only those it needs.
pub struct Parts {
    /// The actor that maintains this server's registration.
    pub presence: Slot<PresenceMsg>,
    /// Links, gossip, lease, voting files.
    pub sync: sync::Parts,
    pub mirrors: Arc<Mirrors>,
    /// Groups, resources, monitors.
    pub crs: crs::Parts,
}

impl Parts {
    #[must_use]
    pub fn new(context: &Arc<Context>) -> Self {
        let mirrors = Arc::new(Mirrors::default());
        let crs = crs::Parts::new(MirrorsHandle::new(context, &mirrors));
        Self { presence: Slot::default(), sync: sync::Parts::default(), mirrors, crs }
    }
}

/// The root supervisor's spec, with its children in start order.
///
/// The strategy is one for one: a child that fails restarts alone, so a bug in the control plane does not cause an
/// outage. If the restart limit is exceeded, the node exits and the guard starts a new incarnation. Slow work runs on
/// its own threads, apart from leases and Raft.
pub fn children(context: &Arc<Context>, parts: &Parts) -> SupervisorSpec {
    if !context.options.role.runs_groups() {
        return witness::children(context, &parts.sync);
    }
    let (a, b, c, d, e) =
        (context.clone(), context.clone(), context.clone(), context.clone(), context.clone());
    let (f, g, h) = (context.clone(), context.clone(), context.clone());
    let (presence, lease) = (parts.presence.clone(), parts.sync.lease.clone());
    let (beats, resources, groups) = (parts.sync.clone(), parts.crs.clone(), parts.crs.groups.keeper.clone());
    let (volumes, kept) = (parts.mirrors.clone(), parts.mirrors.clone());
    let (sync, work) = (context.threads.sync.as_ref(), context.threads.work.as_ref());
    SupervisorSpec {
        name: "ohas".into(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children: vec![
            Child::supervisor("events", move || events::children(&a)).on(work),
            Child::supervisor("registry", move || registry::children(&b, &presence, &lease)),
            Child::worker("profile", move || (ProfileActor, f.clone())).on(work),
            Child::supervisor("sync", move || sync::children(&c, &beats)).on(sync),
            Child::worker("sync_monitor", move || (SyncMonitorActor, (d.clone(), groups.clone())))
                .on(context.threads.sync_monitor.as_ref()),
            // Mirrors start before the resource services that use them, and stop after them.
            Child::supervisor("mirrors", move || mirrors::children(&g, &volumes)).on(work),
            reconciler("mirrors_keeper", context, &parts.mirrors.reconciler, move || {
                let (context, mirrors) = (h.clone(), kept.clone());
                move || mirrors::follow(&context, &mirrors)
            })
            .on(work),
            Child::supervisor("crs", move || crs::children(&e, &resources)).on(work),
        ],
        clock: context.ports.clock.clone(),
        slot: None,
    }
}
