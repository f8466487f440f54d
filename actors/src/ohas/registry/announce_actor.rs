//! Announces this member's supported feature level and its key, and stops a node that is too old for the
//! registry.
//!
//! Started by the registry's supervisor on servers and witnesses. A restart loses nothing.

use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::registry::{Author, Command, State as Registry};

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
        if let Err(why) = check_level_supported(&self.context, &registry) {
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
pub(super) fn check_level_supported(context: &Context, registry: &Registry) -> Result<(), String> {
    let (supported, level) = (context.options.speaks.level, registry.level());
    if supported >= level {
        return Ok(());
    }
    Err(format!("TSK-1841: this version supports feature level {supported}, but the cluster is at {level}"))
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
    let supported = &context.options.speaks;
    if presence.speaks.as_ref() != Some(supported) {
        return Some(Command::Announce {
            server,
            incarnation: presence.incarnation,
            speaks: supported.clone(),
        });
    }
    let key = context.ports.peers.key().filter(|key| registry.awaits_key(&server, key))?;
    Some(Command::ShowKey { server, raft_id: presence.raft_id, key })
}

#[cfg(test)]
mod tests {
    use tasuki_core::{
        ids::Incarnation,
        registry::level::{KNOWN, Level, SupportedVersion},
    };

    use super::*;
    use crate::mock::{self, Machine};

    /// The server kiki, whose binary supports `level`.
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

    #[tokio::test(start_paused = true)]
    async fn a_program_that_is_too_old_for_the_registry_ends_once() {
        let machine = Machine::new();
        let context = presented(&machine, Level::BASE).await;
        let (server, incarnation) = (context.me().clone(), Incarnation(1));
        let announce = Command::Announce { server, incarnation, speaks: SupportedVersion::here("newer") };
        mock::tell(&context, announce).await.expect("as the program before this one");
        mock::tell(&context, Command::RaiseLevel { level: KNOWN }).await.expect("everybody reads it");
        mock::start(AnnounceActor, context.clone()).await;
        tokio::time::sleep(context.timing().detect * 5).await;
        let done = machine.done();
        assert!(done.len() == 1 && done[0].contains("TSK-1841"), "{done:?}");
        assert_eq!(
            announced_version(&context),
            Some(SupportedVersion::here("newer")),
            "it says nothing more"
        );
    }
}
