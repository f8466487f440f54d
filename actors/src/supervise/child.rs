//! Child specifications.

use std::{future::Future, pin::Pin, sync::Arc};

use ractor::{Actor, ActorCell, ActorRef, SpawnErr};
use tokio::runtime::Handle;

use super::{Supervisor, SupervisorMsg, SupervisorSpec};

type StartFuture = Pin<Box<dyn Future<Output = Result<Started, SpawnErr>> + Send>>;

/// A child that has started.
pub struct Started {
    pub cell: ActorCell,
    /// Its mailbox, when it is a supervisor itself.
    pub supervisor: Option<ActorRef<SupervisorMsg>>,
}

/// A child's name and its start function.
#[derive(Clone)]
pub struct Child {
    /// Unique within its supervisor.
    pub name: String,
    pub(super) start: Arc<dyn Fn(ActorCell) -> StartFuture + Send + Sync>,
}

impl Child {
    /// A worker. `make` builds the actor and its arguments at every start.
    pub fn worker<A, F>(name: impl Into<String>, make: F) -> Self
    where
        A: Actor,
        F: Fn() -> (A, A::Arguments) + Send + Sync + 'static,
    {
        let start = move |parent: ActorCell| -> StartFuture {
            let (actor, arguments) = make();
            Box::pin(async move {
                let (actor, _) = Actor::spawn_linked(None, actor, arguments, parent).await?;
                Ok(Started { cell: actor.get_cell(), supervisor: None })
            })
        };
        Self { name: name.into(), start: Arc::new(start) }
    }

    /// A nested supervisor.
    pub fn supervisor<F>(name: impl Into<String>, make: F) -> Self
    where
        F: Fn() -> SupervisorSpec + Send + Sync + 'static,
    {
        let start = move |parent: ActorCell| -> StartFuture {
            let spec = make();
            Box::pin(async move {
                let (actor, _) = Actor::spawn_linked(None, Supervisor, spec, parent).await?;
                Ok(Started { cell: actor.get_cell(), supervisor: Some(actor) })
            })
        };
        Self { name: name.into(), start: Arc::new(start) }
    }

    /// Runs the child and everything that it spawns on `runtime`, if given.
    #[must_use]
    pub fn on(self, runtime: Option<&Handle>) -> Self {
        let Some(runtime) = runtime.cloned() else { return self };
        let start = self.start;
        let elsewhere = move |parent: ActorCell| -> StartFuture {
            let starting = runtime.spawn(start(parent));
            Box::pin(async move {
                starting.await.unwrap_or_else(|error| Err(SpawnErr::StartupFailed(Box::new(error))))
            })
        };
        Self { name: self.name, start: Arc::new(elsewhere) }
    }
}
