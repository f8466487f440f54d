//! Supervises the resource actors, with one supervisor per role and operating-system user.

pub mod check;
mod cleanup;
mod confinement;
pub(crate) mod drift;
mod notify;
pub mod resource_actor;
mod start_gate;
mod start_limiter;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use tasuki_core::{
    config::ResourceKind,
    ids::{GroupName, ResourceName},
};

use self::{
    cleanup::Cleanup,
    drift::LocalDrift,
    resource_actor::{NoticeSink, ResourceActor, ResourceMsg},
    start_limiter::StartLimiter,
};
use crate::{
    context::Context,
    supervise::{Child, Intensity, Slot, Strategy, SupervisorMsg, SupervisorSpec},
};

/// Selects the supervisor of a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Resources that need root, such as addresses and mounts.
    Root,
    /// Programs and scripts, by the user they run as; `None` is Tasuki's own.
    Script(Option<String>),
}

impl Role {
    /// The role that a resource needs.
    #[must_use]
    pub fn of(kind: &ResourceKind) -> Self {
        kind.program_user().map_or(Self::Root, |user| Self::Script(user.map(str::to_owned)))
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => f.write_str("root agent"),
            Self::Script(None) => f.write_str("script agent"),
            Self::Script(Some(user)) => write!(f, "script agent of {user}"),
        }
    }
}

/// Identifies a resource on this server.
pub type ResourceKey = (GroupName, ResourceName);

/// Handle to a node's resource actors.
#[derive(Default)]
pub struct Agents {
    start_limiter: Arc<StartLimiter>,
    pub(super) drift: Arc<LocalDrift>,
    pub(super) cleanup: Cleanup,
    supervisor: Slot<SupervisorMsg>,
    roles: Mutex<BTreeMap<Role, Slot<SupervisorMsg>>>,
    resources: Mutex<BTreeMap<ResourceKey, Resource>>,
}

#[derive(Clone)]
struct Resource {
    role: Role,
    slot: Slot<ResourceMsg>,
    sink: NoticeSink,
}

impl Agents {
    /// Ensures that the resource has an actor. The actor reports each of its starts and the result of each
    /// operation through `sink`.
    pub fn ensure(
        self: &Arc<Self>,
        context: &Arc<Context>,
        key: &ResourceKey,
        role: Role,
        sink: &NoticeSink,
    ) -> Slot<ResourceMsg> {
        let resource = {
            let mut resources = self.resources.lock().unwrap_or_else(PoisonError::into_inner);
            let resource = Resource { role: role.clone(), slot: Slot::default(), sink: sink.clone() };
            resources.entry(key.clone()).or_insert(resource).clone()
        };
        let supervisor = {
            let mut roles = self.roles.lock().unwrap_or_else(PoisonError::into_inner);
            roles.entry(role.clone()).or_default().clone()
        };
        // Adding an existing child has no effect. A role supervisor that is just starting finds the resource
        // in its spec.
        self.supervisor.cast(SupervisorMsg::Add(self.role_child(context, role)));
        supervisor.cast(SupervisorMsg::Add(self.child(context, key, &resource)));
        resource.slot
    }

    pub fn actor(&self, key: &ResourceKey) -> Option<ractor::ActorRef<ResourceMsg>> {
        self.resources.lock().unwrap_or_else(PoisonError::into_inner).get(key)?.slot.get()
    }

    /// Removes the actor of a resource that this server no longer owns.
    pub fn forget(&self, key: &ResourceKey) {
        let removed = self.resources.lock().unwrap_or_else(PoisonError::into_inner).remove(key);
        let Some(resource) = removed else { return };
        let supervisor =
            self.roles.lock().unwrap_or_else(PoisonError::into_inner).get(&resource.role).cloned();
        if let Some(supervisor) = supervisor {
            supervisor.cast(SupervisorMsg::Remove(name_of(key)));
        }
    }

    fn role_child(self: &Arc<Self>, context: &Arc<Context>, role: Role) -> Child {
        let (agents, context) = (self.clone(), context.clone());
        Child::supervisor(role.to_string(), move || role_spec(&context, &agents, &role))
    }

    fn child(&self, context: &Arc<Context>, key: &ResourceKey, resource: &Resource) -> Child {
        let (context, shared) = (context.clone(), (self.start_limiter.clone(), self.drift.clone()));
        let (key, Resource { slot, sink, .. }) = (key.clone(), resource.clone());
        Child::worker(name_of(&key), move || {
            (ResourceActor, (context.clone(), shared.clone(), key.clone(), slot.clone(), sink.clone()))
        })
    }
}

fn name_of((group, resource): &ResourceKey) -> String {
    format!("resource {group}/{resource}")
}

/// The supervisor spec, with one child per role.
pub fn children(context: &Arc<Context>, agents: &Arc<Agents>) -> SupervisorSpec {
    let roles: Vec<Role> =
        agents.roles.lock().unwrap_or_else(PoisonError::into_inner).keys().cloned().collect();
    SupervisorSpec {
        name: "agents".into(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children: roles.into_iter().map(|role| agents.role_child(context, role)).collect(),
        clock: context.ports.clock.clone(),
        slot: Some(agents.supervisor.clone()),
    }
}

fn role_spec(context: &Arc<Context>, agents: &Arc<Agents>, role: &Role) -> SupervisorSpec {
    let resources = agents.resources.lock().unwrap_or_else(PoisonError::into_inner);
    let mine = resources.iter().filter(|(_, resource)| resource.role == *role);
    let slot =
        agents.roles.lock().unwrap_or_else(PoisonError::into_inner).entry(role.clone()).or_default().clone();
    SupervisorSpec {
        name: role.to_string(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children: mine.map(|(key, resource)| agents.child(context, key, resource)).collect(),
        clock: context.ports.clock.clone(),
        slot: Some(slot),
    }
}

#[cfg(test)]
mod tests;
