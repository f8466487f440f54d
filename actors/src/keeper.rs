//! Reconciles a supervisor's children with the registry: one child per configured object.
//!
//! The reconciler runs as a sibling of that supervisor and holds no state that a restart would lose.

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::registry::State as Registry;
use tokio::sync::watch;

use crate::{
    context::Context,
    follow::Follow,
    supervise::{Child, Slot},
};

/// Triggers reconciliation: the registry has changed, or a child is no longer needed.
#[derive(Debug)]
pub struct Look;

type Compare = Box<dyn FnMut() + Send>;

pub struct Keeper;

pub struct State {
    compare: Compare,
    _registry: Follow,
}

/// The reconciler's child spec. At every start, `make` builds the function that starts missing children and
/// stops obsolete ones.
pub fn keeper<F: FnMut() + Send + 'static>(
    name: &str,
    context: &Arc<Context>,
    slot: &Slot<Look>,
    make: impl Fn() -> F + Send + Sync + 'static,
) -> Child {
    let (context, slot) = (context.clone(), slot.clone());
    Child::worker(name, move || {
        let compare: Compare = Box::new(make());
        (Keeper, (context.registry.subscribe(), slot.clone(), compare))
    })
}

impl Actor for Keeper {
    type Msg = Look;
    type State = State;
    type Arguments = (watch::Receiver<Arc<Registry>>, Slot<Look>, Compare);

    async fn pre_start(
        &self,
        me: ActorRef<Look>,
        (registry, slot, mut compare): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        slot.set(me.clone());
        let registry = Follow::changes(registry, me, || Look);
        compare();
        Ok(State { compare, _registry: registry })
    }

    async fn handle(
        &self,
        _me: ActorRef<Look>,
        Look: Look,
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
    async fn it_compares_at_the_start_at_every_change_and_when_it_is_told() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        let (slot, count) = (Slot::default(), Arc::new(AtomicU32::new(0)));
        let counts = count.clone();
        let compare: Compare = Box::new(move || {
            counts.fetch_add(1, Ordering::Relaxed);
        });
        mock::start(Keeper, (context.registry.subscribe(), slot.clone(), compare)).await;
        assert_eq!(count.load(Ordering::Relaxed), 1);
        context.registry.send_replace(Arc::default());
        mock::settle().await;
        assert_eq!(count.load(Ordering::Relaxed), 2);
        assert!(slot.cast(Look));
        mock::settle().await;
        assert_eq!(count.load(Ordering::Relaxed), 3);
    }
}
