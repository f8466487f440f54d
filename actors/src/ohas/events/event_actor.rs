//! Turns the registry's changes into events.
//!
//! Started by the events' supervisor; tracks the last published revision. Changes applied during a restart
//! produce no events, but remain in the registry's history.

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{alerts::derived::noted, ids::Revision, registry::alerts::Alert};

use crate::{context::Context, follow::TaskGuard, status::Event};

/// The registry has changed.
#[derive(Debug)]
pub struct Changed;

pub struct EventActor;

pub struct State {
    context: Arc<Context>,
    emitted: Revision,
    _registry: TaskGuard,
}

impl Actor for EventActor {
    type Msg = Changed;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<Changed>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let emitted = context.state().revision;
        let registry = TaskGuard::changes(context.registry.subscribe(), me, || Changed);
        Ok(State { context, emitted, _registry: registry })
    }

    async fn handle(
        &self,
        _me: ActorRef<Changed>,
        Changed: Changed,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let registry = state.context.state();
        if state.context.incarnation.borrow().0 == 0 {
            // Changes from before this node registered are history, not events.
            state.emitted = registry.revision;
        }
        for change in registry.history.iter().filter(|change| change.revision > state.emitted) {
            let event = Event::of(change, state.context.me(), state.context.ports.clock.now());
            let text = registry.events().of_change(change).english();
            // Log failures as warnings, so that they are easy to find afterwards.
            if noted(&registry, change).iter().any(Alert::is_bad_news) {
                tracing::warn!(revision = change.revision.0, "{text}");
            } else {
                tracing::info!(revision = change.revision.0, "{text}");
            }
            let _ = state.context.events.send(event); // there may be no subscriber
        }
        state.emitted = registry.revision;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tasuki_core::{
        ids::{BootId, Epoch, GroupName, Incarnation, Lineage, ServerName},
        reason::Reason,
        registry::{
            Author, Command, Proposal, Reply, State as Registry, apply,
            state::{ClusterMode, StartEvent},
        },
        time::WallTime,
    };

    use super::*;
    use crate::mock::{self, Machine};

    #[test]
    fn a_lost_server_and_a_failover_are_bad_news_and_an_order_is_none() {
        let (web, epoch) = (GroupName::from("web"), Epoch(1));
        let mut registry = Registry::default();
        let mut submit = |author, reason, command| {
            let (at, lineage) = (WallTime(1), registry.lineage.clone());
            let proposal = Proposal { id: None, author, at, lineage, read: Vec::new(), reason, command };
            let reply = apply(&mut registry, &proposal);
            assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
            let alerts = noted(&registry, registry.history.back().expect("it was noted"));
            alerts.iter().any(Alert::is_bad_news)
        };
        let (config, founder) = (mock::with_a_group(), ServerName::from("kiki"));
        let (lineage, boot, incarnation) = (Lineage::new("l"), BootId::new("b"), Incarnation(1));
        let root = || Author::Operator("root".into());
        let by = || Author::Leader("kiki".into());
        let made = Command::Initialise { lineage, config, founder: founder.clone(), text: None };
        assert!(!submit(root(), None, made));
        let started = Command::ServerStarted { server: founder.clone(), incarnation, boot };
        assert!(!submit(Author::Server("kiki".into()), None, started));
        let assign =
            |epoch, event| Command::Assign { group: web.clone(), server: founder.clone(), epoch, event };
        assert!(!submit(by(), Some(Reason::ClusterStarted), assign(epoch, StartEvent::Start)));
        let released = Command::Released { group: web.clone(), epoch, server: founder.clone() };
        assert!(!submit(Author::Server("kiki".into()), None, released));
        let gone = || Some(Reason::ServerGone { server: "lala".into() });
        assert!(submit(by(), gone(), assign(epoch.next(), StartEvent::Failover)));
        let silent = std::time::Duration::from_secs(1);
        let lost = Command::ServerGone { server: founder.clone(), incarnation };
        assert!(submit(by(), Some(Reason::LeaseRanOut { silent }), lost));
    }

    #[tokio::test(start_paused = true)]
    async fn events_before_this_node_joined_are_history_and_later_ones_are_emitted_once() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        let mut events = context.events.subscribe();
        mock::start(EventActor, context.clone()).await;
        mock::found(&context).await;
        mock::settle().await;
        assert!(events.try_recv().is_err());
        context.incarnation.send_replace(Incarnation(1));
        let mode = ClusterMode::Suspended;
        let accepted = mock::tell(&context, Command::SetMode { mode }).await.expect("it is accepted");
        mock::settle().await;
        let event = events.try_recv().expect("it is told");
        assert_eq!((event.kind.as_str(), event.revision), ("registry", Some(accepted.revision)));
        assert!(events.try_recv().is_err());
    }
}
