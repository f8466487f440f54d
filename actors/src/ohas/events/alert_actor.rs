//! Turns local events that need an operator's attention into alerts in the registry, where all servers see
//! them. Also follows the gaps in this server's lease and, on the leader, commits the incidents and alerts,
//! and raises those that have outlasted planned work.
//!
//! Started by the events' supervisor. Its queue of unreplicated alerts is in the context and, for the next
//! node, in the journal directory. A restart loses the network failures that are still being held back, and the knowledge
//! of which alerts this node has raised, so it then leaves those of an earlier node active.

use std::{
    collections::{BTreeMap, VecDeque},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    alerts::derived::of_event,
    ids::ServerName,
    internal::alerting::{OwnFindings, PathAlert, RECHECK_TIME, overdue_alerts},
    registry::{
        Author, Command, Level, Refusal,
        alerts::{ActiveCondition, Alert, AlertCommand},
    },
};
use tasuki_storage::journal;

use crate::{
    context::Context,
    follow::{TaskGuard, until_beat},
    incident_commits, lease_gaps,
    propose::propose,
    status::{Event, RegistryError},
    task,
};

/// Retry interval while there is no quorum.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Queue limit; the oldest alerts are dropped beyond it.
const MAX_QUEUED: usize = 200;

#[derive(Debug)]
pub enum AlertMsg {
    /// A local event.
    Heard(Event),
    /// Alerts that the previous node could not replicate.
    Left(Vec<Alert>),
    /// The hold-back time is over, so it is known whether the peer is down.
    Ripe(Alert, ServerName),
    /// Checks the queue.
    Look,
    /// Whether the first queued alert is done with: committed, or refused for good.
    Settled(bool),
}

pub struct AlertActor;

pub struct State {
    context: Arc<Context>,
    /// Alerts being held back, each with its timer and the total delay at the end of that timer.
    delayed: BTreeMap<ActiveCondition, (Duration, TaskGuard)>,
    /// `None` if this actor has restarted, and may have missed some.
    findings: Option<OwnFindings>,
    busy: bool,
    _follow: [TaskGuard; 6],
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
            TaskGuard::events(context.events.subscribe(), me.clone(), AlertMsg::Heard),
            TaskGuard::beats(context.born, RETRY_INTERVAL, me.clone(), || AlertMsg::Look),
            TaskGuard::task(persist_queue(context.clone(), me)),
            TaskGuard::task(lease_gaps::follow(context.clone())),
            TaskGuard::task(incident_commits::follow(context.clone())),
            TaskGuard::task(raise_overdue(context.clone())),
        ];
        let findings = (context.born.elapsed() < RECHECK_TIME).then(OwnFindings::default);
        Ok(State { context, delayed: BTreeMap::new(), findings, busy: false, _follow: follow })
    }

    async fn handle(
        &self,
        me: ActorRef<AlertMsg>,
        message: AlertMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            AlertMsg::Heard(event) => state.on_event(&me, &event),
            AlertMsg::Left(alerts) => state.change_queue(|waiting| {
                alerts.into_iter().rev().for_each(|alert| waiting.push_front(alert));
            }),
            AlertMsg::Ripe(alert, other) => {
                // The path may have recovered while this message was in the mailbox.
                if let Some((held, _)) = alert.lasting().and_then(|lasting| state.delayed.remove(&lasting)) {
                    state.on_path_alert(&me, alert, other, held);
                }
            }
            AlertMsg::Look => state.resolve_inherited(),
            AlertMsg::Settled(settled) => {
                state.busy = false;
                if !settled {
                    return Ok(()); // retried at the next interval
                }
                state.change_queue(|waiting| drop(waiting.pop_front()));
            }
        }
        state.propose_next_alert(&me);
        Ok(())
    }
}

impl State {
    fn on_event(&mut self, me: &ActorRef<AlertMsg>, event: &Event) {
        let Event { at, server, object, kind, text, revision, .. } = event;
        if revision.is_some() {
            return; // every server has it
        }
        let Some((alert, other)) = of_event(*at, server, kind, object, text) else { return };
        if let Some(lasting) = alert.lasting() {
            self.findings.iter_mut().for_each(|findings| findings.on(&lasting, alert.over));
            let ended_soon = alert.over && self.delayed.remove(&lasting).is_some();
            let waits =
                self.context.alerts.borrow().iter().any(|one| one.lasting().as_ref() == Some(&lasting));
            let is_known = waits || self.context.state().alerts.lasting.contains(&lasting);
            if ended_soon || alert.over != is_known {
                return;
            }
            if let (Some(other), false) = (other, alert.over) {
                self.on_path_alert(me, alert, other, Duration::ZERO);
                return;
            }
        }
        self.change_queue(|waiting| waiting.push_back(alert));
    }

    /// Resolves the alerts that an earlier node has raised, and this one has not.
    fn resolve_inherited(&self) {
        let context = &self.context;
        // The registry does not show the queued alerts yet.
        let is_due = context.born.elapsed() >= RECHECK_TIME && context.alerts.borrow().is_empty();
        let Some(findings) = self.findings.as_ref().filter(|_| is_due) else { return };
        let resolutions = findings.resolutions(&context.state(), context.me(), context.ports.clock.wall());
        self.change_queue(|waiting| waiting.extend(resolutions));
    }

    /// Raises an alert about the path to `peer`, drops it, or holds it back for longer.
    fn on_path_alert(&mut self, me: &ActorRef<AlertMsg>, alert: Alert, peer: ServerName, held: Duration) {
        let (context, Some(condition)) = (&self.context, alert.lasting()) else { return };
        let (view, now) = (context.view.borrow().clone(), context.ports.clock.wall());
        match PathAlert::decide(
            &context.state(),
            &view,
            context.me(),
            &peer,
            context.timing().lease,
            held,
            now,
        ) {
            PathAlert::HoldFor(pause) => {
                let me = me.clone();
                let timer = TaskGuard::task(async move {
                    tokio::time::sleep(pause).await;
                    let _ = me.cast(AlertMsg::Ripe(alert, peer)); // it ends with the actor
                });
                self.delayed.insert(condition, (held + pause, timer));
            }
            PathAlert::Raise => self.change_queue(|waiting| waiting.push_back(alert)),
            PathAlert::Drop => {}
        }
    }

    fn change_queue(&self, change_queue: impl FnOnce(&mut VecDeque<Alert>)) {
        self.context.alerts.send_if_modified(|waiting| {
            let before = waiting.len();
            change_queue(waiting);
            while waiting.len() > MAX_QUEUED {
                waiting.pop_front();
            }
            waiting.len() != before || before == MAX_QUEUED
        });
    }

    fn propose_next_alert(&mut self, me: &ActorRef<AlertMsg>) {
        let first = self.context.alerts.borrow().front().cloned();
        // The proposal needs a leader and a sufficient feature level.
        let has_leader = self.context.raft_status.borrow().leader.is_some();
        let is_read = self.context.state().level() >= Level::SHARED;
        let Some(alert) = first.filter(|_| !self.busy && has_leader && is_read) else { return };
        self.busy = true;
        let (context, me) = (self.context.clone(), me.clone());
        task::spawn(async move {
            let command = Command::Alerts { command: AlertCommand::Note { alert } };
            let author = Author::Server(context.me().clone());
            let settled = match propose(&context, author, command, None, Vec::new()).await {
                Ok(_) => true,
                Err(RegistryError::Refused(refusal)) => !matches!(refusal, Refusal::NotYet { .. }),
                // Retrying is safe: duplicates are recorded once.
                Err(RegistryError::NoQuorum(_) | RegistryError::Unclear(_)) => false,
            };
            let _ = me.cast(AlertMsg::Settled(settled)); // it may have ended
        });
    }
}

/// While this server leads, raises the alerts whose conditions have outlasted planned work.
async fn raise_overdue(context: Arc<Context>) {
    let mut leading = context.leading.subscribe();
    while leading.wait_for(Option::is_some).await.is_ok() {
        tokio::time::sleep(until_beat(context.born, RETRY_INTERVAL)).await;
        let registry = context.state();
        for (alert, key) in overdue_alerts(&registry, context.ports.clock.wall()) {
            let read = vec![(key.clone(), registry.revision_of(&key))];
            let command = Command::Alerts { command: AlertCommand::Note { alert } };
            if let Err(error) =
                propose(&context, Author::Leader(context.me().clone()), command, None, read).await
            {
                tracing::debug!(%error, "an overdue alert was not raised; the next round finds it again");
                break;
            }
        }
    }
}

/// Loads the queue that the previous node left, and persists it for the next one.
async fn persist_queue(context: Arc<Context>, me: ActorRef<AlertMsg>) {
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
            tracing::warn!(%error, "cannot save unreplicated alerts; they will be lost if the node stops");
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
        registry::level::{KNOWN, SupportedVersion},
    };

    use super::*;
    use crate::mock::{self, Machine};

    /// The texts of the replicated alerts.
    fn known(context: &Context) -> Vec<String> {
        context.state().alerts.kept.iter().map(|alert| alert.text.clone()).collect()
    }

    async fn all_read_everything(context: &Arc<Context>) {
        for server in ["kiki", "lala"] {
            mock::up(context, server).await;
            let (server, incarnation) = (server.into(), Incarnation(1));
            let announce = Command::Announce { server, incarnation, speaks: SupportedVersion::here("1") };
            mock::tell(context, announce).await.expect("it says what it reads");
        }
        mock::tell(context, Command::RaiseLevel { level: KNOWN }).await.expect("everybody reads it");
    }

    #[tokio::test(start_paused = true)]
    async fn an_undeliverable_alert_waits_and_is_delivered_later() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::start(AlertActor, context.clone()).await;
        context.tell("backup-failed", "registry", "TSK-1787: the disk is full");
        context.tell("group-online", "group/web", "no alert");
        mock::settle().await;
        assert_eq!(context.alerts.borrow().len(), 1);
        mock::found(&context).await;
        tokio::time::sleep(RETRY_INTERVAL * 3).await;
        assert_eq!(context.alerts.borrow().len(), 1, "not every member reads it");
        all_read_everything(&context).await;
        tokio::time::sleep(RETRY_INTERVAL * 2).await;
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
        let delay = context.timing().lease * 4 + RETRY_INTERVAL;
        context.tell("path-lost", "path/lala/inter", "a moment");
        mock::settle().await;
        context.tell("path-normal", "path/lala/inter", "back");
        tokio::time::sleep(delay).await;
        assert!(known(&context).is_empty());
        context.tell("path-lost", "path/lala/inter", "for good");
        tokio::time::sleep(delay).await;
        assert_eq!(known(&context), ["for good"]);
        context.tell("path-lost", "path/lala/public", "with its server");
        let stopped = Command::ServerStopped { server: "lala".into(), incarnation: Incarnation(1) };
        mock::tell(&context, stopped).await.expect("it stops");
        tokio::time::sleep(delay).await;
        assert_eq!(known(&context), ["for good"]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_reports_a_server_that_does_not_return_from_its_shutdown() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::found(&context).await;
        all_read_everything(&context).await;
        mock::lead(&context, &["kiki"]);
        mock::start(AlertActor, context.clone()).await;
        let stopped = Command::ServerStopped { server: "lala".into(), incarnation: Incarnation(1) };
        mock::tell(&context, stopped).await.expect("it stops");
        tokio::time::sleep(Duration::from_secs(29 * 60)).await;
        assert_eq!(known(&context), [""; 0]);
        tokio::time::sleep(Duration::from_secs(2 * 60)).await;
        assert_eq!(known(&context), ["lala was shut down, and has not come back in time"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_node_resolves_the_alerts_of_the_old_one_that_it_does_not_find_again() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::found(&context).await;
        all_read_everything(&context).await;
        for (kind, object) in [("backup-failed", "registry"), ("store-stalled", "server/kiki")] {
            let (alert, _) =
                of_event(context.ports.clock.wall(), context.me(), kind, object, kind).expect("a kind");
            mock::tell(&context, Command::Alerts { command: AlertCommand::Note { alert } })
                .await
                .expect("noted");
        }
        mock::start(AlertActor, context.clone()).await;
        context.tell("backup-failed", "registry", "again");
        tokio::time::sleep(RECHECK_TIME / 2).await;
        assert_eq!(known(&context), ["backup-failed", "store-stalled"]);
        tokio::time::sleep(RECHECK_TIME).await;
        assert_eq!(known(&context)[2..], ["kiki has restarted, and no longer reports this: store-stalled"]);
    }
}
