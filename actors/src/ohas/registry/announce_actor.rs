//! Announces this member's supported feature level and its key, and stops a node that is too old for the
//! registry.
//!
//! Started by the registry's supervisor on servers and witnesses. A restart loses nothing.

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::registry::{Author, Command, State as Registry, level::KNOWN};

use crate::{context::Context, follow::TaskGuard, propose::propose, task};

#[derive(Debug)]
pub enum AnnounceMsg {
    /// The registry has changed, or it is time to try again.
    Look,
    /// The proposal has finished, successfully or not.
    Told,
}

pub struct AnnounceActor;

pub struct State {
    context: Arc<Context>,
    announcing: bool,
    stood_down: bool,
    _follow: [TaskGuard; 2],
}

impl Actor for AnnounceActor {
    type Msg = AnnounceMsg;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<AnnounceMsg>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let follow = [
            TaskGuard::changes(context.registry.subscribe(), me.clone(), || AnnounceMsg::Look),
            TaskGuard::beats(context.born, context.timing().detect, me, || AnnounceMsg::Look),
        ];
        Ok(State { context, announcing: false, stood_down: false, _follow: follow })
    }

    async fn handle(
        &self,
        me: ActorRef<AnnounceMsg>,
        message: AnnounceMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            AnnounceMsg::Look => state.reconcile(&me),
            AnnounceMsg::Told => state.announcing = false,
        }
        Ok(())
    }
}

impl State {
    fn reconcile(&mut self, me: &ActorRef<AnnounceMsg>) {
        let registry = self.context.state();
        if let Err(why) = check_level_supported(&registry) {
            if !self.stood_down {
                self.stood_down = true;
                let object = format!("server/{}", self.context.me());
                self.context.tell("program-too-old", object, &why);
                self.context.ports.guard.stand_down(&why);
            }
            return;
        }
        let Some(command) = announcement(&self.context, &registry).filter(|_| !self.announcing) else {
            return;
        };
        self.announcing = true;
        let (context, me) = (self.context.clone(), me.clone());
        task::spawn(async move {
            let author = Author::Server(context.me().clone());
            if let Err(error) = propose(&context, author, command, None, Vec::new()).await {
                tracing::debug!(%error, "cannot announce this node's version or key yet");
            }
            let _ = me.cast(AnnounceMsg::Told); // the actor may have ended
        });
    }
}

/// Fails if the cluster's feature level is above what this binary supports.
pub(super) fn check_level_supported(registry: &Registry) -> Result<(), String> {
    let level = registry.level();
    if level <= KNOWN {
        return Ok(());
    }
    Err(format!("TSK-1841: this version supports feature level {KNOWN}, but the cluster is at {level}"))
}

/// The announcement that is due, if any, for the registered incarnation (R5).
fn announcement(context: &Context, registry: &Registry) -> Option<Command> {
    let server = context.me().clone();
    let presence = registry.presence(&server)?;
    let mine = *context.incarnation.borrow();
    let presented = mine.0 > 0 && presence.incarnation == mine;
    if presence.raft_id != context.options.raft_id || (context.options.role.runs_groups() && !presented) {
        return None;
    }
    let mut supported = context.options.speaks.clone();
    // A hold keeps the level from rising. It must not exclude a member that can read the registry.
    supported.level = supported.level.max(registry.level());
    if presence.speaks.as_ref() != Some(&supported) {
        return Some(Command::Announce { server, incarnation: presence.incarnation, speaks: supported });
    }
    let key = context.ports.peers.key().filter(|key| registry.awaits_key(&server, key))?;
    Some(Command::ShowKey { server, raft_id: presence.raft_id, key })
}

#[cfg(test)]
mod tests {
    use tasuki_core::{
        ids::Incarnation,
        registry::level::{Level, SupportedVersion},
    };

    use super::*;
    use crate::mock::{self, Machine};

    /// The server kiki, held at `level`.
    async fn presented(machine: &Arc<Machine>, level: Level) -> Arc<Context> {
        let mut context = mock::node(mock::with_a_group(), machine);
        let options = Arc::get_mut(&mut context).map(|context| &mut context.options);
        options.expect("nobody else has it yet").speaks.level = level;
        mock::found(&context).await;
        mock::up(&context, "kiki").await;
        context.incarnation.send_replace(Incarnation(1));
        context
    }

    fn announced_version(context: &Context) -> Option<SupportedVersion> {
        context.state().presence(context.me()).and_then(|presence| presence.speaks.clone())
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_announces_its_level_once() {
        let context = presented(&Machine::new(), KNOWN).await;
        assert_eq!(announced_version(&context), None);
        mock::start(AnnounceActor, context.clone()).await;
        tokio::time::sleep(context.timing().detect * 2).await;
        assert_eq!(announced_version(&context).as_ref(), Some(&context.options.speaks));
        let revision = context.state().revision;
        tokio::time::sleep(context.timing().detect * 5).await;
        assert_eq!(context.state().revision, revision);
    }

    /// Starts the actor in a cluster that another version has raised to `level`.
    async fn start_at(context: &Arc<Context>, level: Level) {
        let speaks = SupportedVersion { level, version: "other".into() };
        let announce =
            Command::Announce { server: context.me().clone(), incarnation: Incarnation(1), speaks };
        mock::tell(context, announce).await.expect("the incarnation is current");
        mock::tell(context, Command::RaiseLevel { level }).await.expect("every member supports it");
        mock::start(AnnounceActor, context.clone()).await;
        tokio::time::sleep(context.timing().detect * 5).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_that_is_too_old_for_the_registry_ends_once() {
        let machine = Machine::new();
        let context = presented(&machine, KNOWN).await;
        start_at(&context, Level(KNOWN.0 + 1)).await;
        let done = machine.done();
        assert!(done.len() == 1 && done[0].contains("TSK-1841"), "{done:?}");
        assert_eq!(announced_version(&context).map(|announced| announced.version).as_deref(), Some("other"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hold_below_the_level_of_the_cluster_holds_that_level() {
        let machine = Machine::new();
        let context = presented(&machine, Level::BASE).await;
        start_at(&context, Level::RECIPES).await;
        assert!(machine.done().is_empty(), "{:?}", machine.done());
        let held = SupportedVersion { level: Level::RECIPES, ..context.options.speaks.clone() };
        assert_eq!(announced_version(&context), Some(held));
    }
}
