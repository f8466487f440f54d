//! What only this server knows travels to all: events that operators should know of become alerts of the registry.
//!
//! Started by the events' supervisor; owns what has not been told to the others yet, which is in the context and, for
//! the next node, in the journal's folder. Lost at a restart: networks that were lost a moment ago.

use std::{
    collections::{BTreeMap, VecDeque},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    alerts::noted::of_event,
    ids::ServerName,
    registry::{
        Author, Command, Level, Refusal,
        alerts::{Alert, AlertCommand, Lasting},
    },
};
use tasuki_storage::journal;

use crate::{
    context::Context,
    follow::Follow,
    propose::propose,
    said::{Event, RegistryError},
};

/// Between two tries while there is no quorum.
const AGAIN: Duration = Duration::from_secs(5);
/// More than this do not wait: then the oldest are lost.
const MOST: usize = 200;
/// A network that is lost says little until it is known whether the server behind it is: so many leases.
const LEASES: u32 = 3;

/// What the alert actor is told.
#[derive(Debug)]
pub enum AlertMsg {
    /// Something has happened here.
    Heard(Event),
    /// What the node before this one could not tell.
    Left(Vec<Alert>),
    /// It is known by now whether the other server is lost.
    Ripe(Alert, ServerName),
    /// It is time to look whether something waits.
    Look,
    /// What came of the first that waits: it was taken, or nobody will ever take it.
    Settled(bool),
}

/// The actor.
pub struct AlertActor;

/// Its state.
pub struct State {
    context: Arc<Context>,
    /// What has begun a moment ago.
    unripe: BTreeMap<Lasting, Follow>,
    busy: bool,
    _follow: [Follow; 3],
}

impl Actor for AlertActor {
    type Msg = AlertMsg;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<AlertMsg>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let follow = [
            Follow::events(context.events.subscribe(), me.clone(), AlertMsg::Heard),
            Follow::beats(context.born, AGAIN, me.clone(), || AlertMsg::Look),
            Follow::task(keep(context.clone(), me)),
        ];
        Ok(State { context, unripe: BTreeMap::new(), busy: false, _follow: follow })
    }

    async fn handle(
        &self,
        me: ActorRef<AlertMsg>,
        message: AlertMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            AlertMsg::Heard(event) => state.hear(&me, &event),
            AlertMsg::Left(alerts) => state.change(|waiting| {
                alerts.into_iter().rev().for_each(|alert| waiting.push_front(alert));
            }),
            AlertMsg::Ripe(alert, other) => {
                if let Some(lasting) = alert.lasting() {
                    state.unripe.remove(&lasting);
                }
                if !state.is_down(&other) {
                    state.change(|waiting| waiting.push_back(alert));
                }
            }
            AlertMsg::Look => {}
            AlertMsg::Settled(settled) => {
                state.busy = false;
                if !settled {
                    return Ok(()); // until the next beat
                }
                state.change(|waiting| drop(waiting.pop_front()));
            }
        }
        state.tell(&me);
        Ok(())
    }
}

impl State {
    fn hear(&mut self, me: &ActorRef<AlertMsg>, event: &Event) {
        let Event { at, server, object, kind, text, revision, .. } = event;
        if revision.is_some() {
            return; // every server has it
        }
        let Some((alert, other)) = of_event(*at, server, kind, object, text) else { return };
        if let Some(lasting) = alert.lasting() {
            let ended_soon = alert.over && self.unripe.remove(&lasting).is_some();
            let waits =
                self.context.alerts.borrow().iter().any(|one| one.lasting().as_ref() == Some(&lasting));
            let is_known = waits || self.context.state().alerts.lasting.contains(&lasting);
            if ended_soon || alert.over != is_known {
                return;
            }
            if let (Some(other), false) = (other, alert.over) {
                let (me, pause) = (me.clone(), self.context.timing().lease * LEASES);
                let ripens = Follow::task(async move {
                    tokio::time::sleep(pause).await;
                    let _ = me.cast(AlertMsg::Ripe(alert, other)); // it ends with the actor
                });
                self.unripe.insert(lasting, ripens);
                return;
            }
        }
        self.change(|waiting| waiting.push_back(alert));
    }

    /// A server that is down is heard on no network.
    fn is_down(&self, server: &ServerName) -> bool {
        let registry = self.context.state();
        let runs_groups =
            registry.servers.get(server).is_some_and(|entry| entry.config.value.role.runs_groups());
        runs_groups && !registry.presence(server).is_some_and(|presence| presence.up)
    }

    fn change(&self, change: impl FnOnce(&mut VecDeque<Alert>)) {
        self.context.alerts.send_if_modified(|waiting| {
            let before = waiting.len();
            change(waiting);
            while waiting.len() > MOST {
                waiting.pop_front();
            }
            waiting.len() != before || before == MOST
        });
    }

    fn tell(&mut self, me: &ActorRef<AlertMsg>) {
        let first = self.context.alerts.borrow().front().cloned();
        // Without these nobody would take it.
        let has_leader = self.context.raft_status.borrow().leader.is_some();
        let is_read = self.context.state().level() >= Level::SHARED;
        let Some(alert) = first.filter(|_| !self.busy && has_leader && is_read) else { return };
        self.busy = true;
        let (context, me) = (self.context.clone(), me.clone());
        tokio::spawn(async move {
            let command = Command::Alerts { command: AlertCommand::Note { alert } };
            let author = Author::Server(context.me().clone());
            let settled = match propose(&context, author, command, None, Vec::new()).await {
                Ok(_) => true,
                Err(RegistryError::Refused(refusal)) => !matches!(refusal, Refusal::NotYet { .. }),
                // Said twice it is noted once.
                Err(RegistryError::NoQuorum(_) | RegistryError::Unclear(_)) => false,
            };
            let _ = me.cast(AlertMsg::Settled(settled)); // it may have ended
        });
    }
}

/// Keeps what waits for the node that follows this one, and begins with what the one before has left.
async fn keep(context: Arc<Context>, me: ActorRef<AlertMsg>) {
    let Some(dir) = context.options.journal.clone() else { return };
    let mut waiting = context.alerts.subscribe();
    if waiting.borrow().is_empty() {
        let left = on_disk(dir.clone(), |dir| journal::waiting(&dir)).await.unwrap_or_default();
        if !left.is_empty() && me.cast(AlertMsg::Left(left)).is_err() {
            return;
        }
    }
    while waiting.changed().await.is_ok() {
        let now = waiting.borrow_and_update().iter().cloned().collect::<Vec<_>>();
        let kept = on_disk(dir.clone(), move |dir| journal::keep_waiting(&dir, &now)).await;
        if let Some(Err(error)) = kept {
            tracing::warn!(%error, "alerts that the others do not know yet are only kept until the node ends");
        }
    }
}

async fn on_disk<T: Send + 'static>(
    dir: PathBuf,
    work: impl FnOnce(PathBuf) -> T + Send + 'static,
) -> Option<T> {
    tokio::task::spawn_blocking(move || work(dir)).await.ok()
}

#[cfg(test)]
mod tests {
    use tasuki_core::{
        ids::Incarnation,
        registry::level::{KNOWN, Spoken},
    };

    use super::*;
    use crate::mock::{self, Machine};

    /// The texts of the alerts that all servers have.
    fn known(context: &Context) -> Vec<String> {
        context.state().alerts.kept.iter().map(|alert| alert.text.clone()).collect()
    }

    async fn all_read_everything(context: &Arc<Context>) {
        for server in ["kiki", "lala"] {
            mock::up(context, server).await;
            let (server, incarnation) = (server.into(), Incarnation(1));
            let announce = Command::Announce { server, incarnation, speaks: Spoken::here("1") };
            mock::tell(context, announce).await.expect("it says what it reads");
        }
        mock::tell(context, Command::RaiseLevel { level: KNOWN }).await.expect("everybody reads it");
    }

    #[tokio::test(start_paused = true)]
    async fn what_nobody_can_be_told_yet_waits_and_is_told_then() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::start(AlertActor, context.clone()).await;
        context.tell("backup-failed", "registry", "TSK-1787: the disk is full");
        context.tell("group-online", "group/web", "no alert");
        mock::settle().await;
        assert_eq!(context.alerts.borrow().len(), 1);
        mock::found(&context).await;
        tokio::time::sleep(AGAIN * 3).await;
        assert_eq!(context.alerts.borrow().len(), 1, "not every member reads it");
        all_read_everything(&context).await;
        tokio::time::sleep(AGAIN * 2).await;
        assert_eq!(
            (known(&context), context.alerts.borrow().len()),
            (vec!["the disk is full".to_owned()], 0)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_network_is_an_alert_only_while_the_server_behind_it_is_there() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::found(&context).await;
        all_read_everything(&context).await;
        mock::start(AlertActor, context.clone()).await;
        let patience = context.timing().lease * (LEASES + 1) + AGAIN;
        context.tell("path-lost", "path/lala/inter", "a moment");
        mock::settle().await;
        context.tell("path-normal", "path/lala/inter", "back");
        tokio::time::sleep(patience).await;
        assert!(known(&context).is_empty());
        context.tell("path-lost", "path/lala/inter", "for good");
        tokio::time::sleep(patience).await;
        assert_eq!(known(&context), ["for good"]);
        context.tell("path-lost", "path/lala/public", "with its server");
        let stopped = Command::ServerStopped { server: "lala".into(), incarnation: Incarnation(1) };
        mock::tell(&context, stopped).await.expect("it stops");
        tokio::time::sleep(patience).await;
        assert_eq!(known(&context), ["for good"]);
    }
}
