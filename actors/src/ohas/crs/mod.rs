//! `crs`, the cluster resource services (the name follows Oracle Clusterware): placement on the leader, the
//! groups that this server owns, their resources and monitors, and the clients' locks and crews.

pub mod agents;
pub mod claims;
mod claims_actor;
mod drift_actor;
pub mod groups;
pub mod monitors;
pub mod placement_actor;

use std::sync::Arc;

use self::{
    agents::Agents,
    claims::Claims,
    claims_actor::ClaimsActor,
    drift_actor::DriftActor,
    groups::{Groups, GroupsActor},
    monitors::Monitors,
    placement_actor::PlacementActor,
};
use super::mirrors::MirrorsHandle;
use crate::{
    context::Context,
    reconciler::reconciler,
    supervise::{Child, Intensity, Slot, Strategy, SupervisorSpec},
};

/// Handles to the dynamic children. Agents do not depend on groups, nor groups on monitors.
#[derive(Clone)]
pub struct Parts {
    pub agents: Arc<Agents>,
    pub groups: Arc<Groups>,
    pub monitors: Arc<Monitors>,
    /// The locks and crew memberships of this server's clients.
    pub claims: Arc<Claims>,
}

impl Parts {
    /// `mirrors` serves the monitors of mirrored disks.
    #[must_use]
    pub fn new(mirrors: MirrorsHandle) -> Self {
        let agents = Arc::new(Agents::default());
        let groups = Arc::new(Groups::new(agents.clone()).with_mirrors(mirrors.clone()));
        let monitors = Arc::new(Monitors::new(groups.clone(), mirrors));
        Self { agents, groups, monitors, claims: Arc::default() }
    }
}

fn drift_child(context: &Arc<Context>, agents: &Agents) -> Child {
    let (context, drift) = (context.clone(), agents.drift.clone());
    Child::worker("drift", move || (DriftActor, (context.clone(), drift.clone())))
}

/// The supervisor spec.
pub fn children(context: &Arc<Context>, parts: &Parts) -> SupervisorSpec {
    let (a, b, c, d) = (context.clone(), context.clone(), context.clone(), context.clone());
    let (e, f, g) = (context.clone(), context.clone(), context.clone());
    let Parts { agents, groups, monitors, claims } = parts.clone();
    let (owned, watching) = (groups.clone(), monitors.clone());
    SupervisorSpec {
        name: "crs".into(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children: vec![
            Child::worker("placement", move || (PlacementActor, a.clone())),
            Child::supervisor("agents", move || agents::children(&b, &agents)),
            drift_child(context, &parts.agents),
            Child::supervisor("groups", move || groups::children(&c, &groups)),
            Child::worker("groups_keeper", move || (GroupsActor, (d.clone(), owned.clone()))),
            Child::supervisor("monitors", move || monitors::children(&e, &monitors))
                .on(context.threads.looks.as_ref()),
            reconciler("monitors_keeper", context, &Slot::default(), move || {
                let (context, monitors) = (f.clone(), watching.clone());
                move || monitors.follow(&context)
            }),
            Child::worker("claims", move || (ClaimsActor, (g.clone(), claims.clone()))),
        ],
        clock: context.ports.clock.clone(),
        slot: None,
    }
}

#[cfg(test)]
mod tests;
