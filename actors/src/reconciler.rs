//! Reconciles a supervisor's children with the registry: one child per configured object.
//!
//! The reconciler runs as a sibling of that supervisor and holds no state that a restart would lose.

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::registry::State as Registry;
use tokio::sync::watch;

use crate::{
    context::Context,
    follow::TaskGuard,
    supervise::{Child, Slot},
};

/// Triggers reconciliation: the registry has changed, or a child is no longer needed.
#[derive(Debug)]
pub struct Reconcile;

type Compare = Box<dyn FnMut() + Send>;

pub struct Reconciler;

pub struct State {
    compare: Compare,
    _registry: TaskGuard,
}

/// The reconciler's child spec. At every start, `make` builds the function that starts missing children and
/// stops obsolete ones.
pub fn reconciler<F: FnMut() + Send + 'static>(
    name: &str,
    context: &Arc<Context>,
    slot: &Slot<Reconcile>,
    make: impl Fn() -> F + Send + Sync + 'static,
) -> Child {
    let (context, slot) = (context.clone(), slot.clone());
    Child::worker(name, move || {
        let compare: Compare = Box::new(make());
        (Reconciler, (context.registry.subscribe(), slot.clone(), compare))
    })
}

impl Actor for Reconciler {
    type Msg = Reconcile;
    type State = State;
    type Arguments = (watch::Receiver<Arc<Registry>>, Slot<Reconcile>, Compare);

    async fn pre_start(
        &self,
        me: ActorRef<Reconcile>,
        (registry, slot, mut compare): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        slot.set(me.clone());
        let registry = TaskGuard::changes(registry, me, || Reconcile);
        compare();
        Ok(State { compare, _registry: registry })
    }

    async fn handle(
        &self,
        _me: ActorRef<Reconcile>,
        Reconcile: Reconcile,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        (state.compare)();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;
    use crate::mock::{self, Machine};

    #[tokio::test(start_paused = true)]
    async fn it_reconciles_at_the_start_on_every_change_and_on_request() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        let (slot, count) = (Slot::default(), Arc::new(AtomicU32::new(0)));
        let counts = count.clone();
        let compare: Compare = Box::new(move || {
            counts.fetch_add(1, Ordering::Relaxed);
        });
        mock::start(Reconciler, (context.registry.subscribe(), slot.clone(), compare)).await;
        assert_eq!(count.load(Ordering::Relaxed), 1);
        context.registry.send_replace(Arc::default());
        mock::settle().await;
        assert_eq!(count.load(Ordering::Relaxed), 2);
        assert!(slot.cast(Reconcile));
        mock::settle().await;
        assert_eq!(count.load(Ordering::Relaxed), 3);
    }
}
