//! Maintains this server's registration: registers each incarnation, self-fences when it has been declared
//! dead, and leaves gracefully.
//!
//! Started by the registry's supervisor. A restart interrupts a leave in progress, which starts again because
//! the registry still requests it.

use std::{collections::BTreeMap, sync::Arc};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    ids::{Incarnation, Revision, ServerName},
    leaving::{self, ExitAction, Leave},
    membership::{
        boot::{self, NewBoot},
        reset::may_report_watchdog,
    },
    registry::{
        Author, Command, Key, Level, Refusal, State as Registry,
        state::{AfterStop, Presence},
    },
    time::{Timestamp, WallTime},
};
use tokio::task::JoinHandle;

use super::{
    departure,
    exit::{self, LEAVE_WAIT_DETECTS},
};
use crate::{
    context::Context,
    follow::TaskGuard,
    ohas::sync::{lease_actor::LeaseMsg, lease_call},
    propose::propose,
    status::RegistryError,
    supervise::Slot,
    task,
};

#[derive(Debug)]
pub enum PresenceMsg {
    /// The registry has changed, or the lease has begun or ended.
    Look,
    /// The result of registering this incarnation.
    Presented(Incarnation, Result<(), RegistryError>),
    /// The proposal that reports the watchdog or the leftovers has ended, with success or not.
    Told,
    /// The leader was asked for admission a heartbeat interval ago.
    AskAgain,
    /// Stop this server, with or without a quorum.
    Leave(AfterStop),
}

pub struct PresenceActor;

pub struct State {
    context: Arc<Context>,
    lease: Slot<LeaseMsg>,
    registering: bool,
    /// The last admission request sent to the leader.
    last_admission_request: Option<NewBoot>,
    admission_in_flight: bool,
    /// The revision of this server's presence that the leader rejected as stale.
    stale_revision: Option<Revision>,
    reporting: bool,
    leaving: bool,
    /// The leader's poll of the voters, while the groups are stopped for lack of a lasting quorum (R56).
    quorum_poll: Option<JoinHandle<()>>,
    /// The after-stop action last given to the guard.
    after_stop: Option<AfterStop>,
    /// Since when this server has been waiting to leave without a lease.
    no_lease_since: Option<Timestamp>,
    /// The incarnation and start time (by its own clock) of each server that is up.
    start_times: StartTimes,
    _follow: [TaskGuard; 4],
}

type StartTimes = BTreeMap<ServerName, (Incarnation, WallTime)>;

fn start_times(registry: &Registry) -> StartTimes {
    let began = registry.servers.iter().filter_map(|(server, entry)| {
        let presence = entry.presence.as_ref().filter(|presence| presence.value.up)?;
        Some((server.clone(), (presence.value.incarnation, presence.at)))
    });
    began.collect()
}

impl Actor for PresenceActor {
    type Msg = PresenceMsg;
    type State = State;
    type Arguments = (Arc<Context>, Slot<PresenceMsg>, Slot<LeaseMsg>);

    async fn pre_start(
        &self,
        me: ActorRef<PresenceMsg>,
        (context, slot, lease): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        slot.set(me.clone());
        let follow = [
            TaskGuard::changes(context.registry.subscribe(), me.clone(), || PresenceMsg::Look),
            TaskGuard::changes(context.lease_turns.subscribe(), me.clone(), || PresenceMsg::Look),
            TaskGuard::changes(context.leading.subscribe(), me.clone(), || PresenceMsg::Look),
            TaskGuard::beats(context.born, context.timing().detect, me, || PresenceMsg::Look),
        ];
        let began = start_times(&context.state());
        Ok(State {
            context,
            lease,
            registering: false,
            last_admission_request: None,
            admission_in_flight: false,
            stale_revision: None,
            reporting: false,
            leaving: false,
            quorum_poll: None,
            after_stop: None,
            no_lease_since: None,
            start_times: began,
            _follow: follow,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<PresenceMsg>,
        message: PresenceMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            PresenceMsg::Look => {
                state.compare_clocks();
                state.watch_for_quorum();
                state.reconcile(&me);
            }
            PresenceMsg::Presented(incarnation, outcome) => {
                state.registering = false;
                match outcome {
                    Ok(()) => {
                        state.context.incarnation.send_replace(incarnation);
                        state.lease.cast(LeaseMsg::Registry);
                        let (context, object) = (&state.context, format!("server/{}", state.context.me()));
                        context.tell(
                            "server-started",
                            object,
                            format!("started as incarnation {incarnation}"),
                        );
                    }
                    Err(RegistryError::Refused(Refusal::MovedOn { then, .. })) => {
                        state.stale_revision = Some(then)
                    }
                    Err(error) => tracing::info!(%error, "not registered yet; retrying"),
                }
                state.reconcile(&me);
            }
            PresenceMsg::Told => state.reporting = false,
            PresenceMsg::AskAgain => {
                state.admission_in_flight = false;
                state.reconcile(&me);
            }
            PresenceMsg::Leave(after) => {
                // Told in advance, the guard spares no exempt group if this node dies first.
                state.set_after_stop(Some(ExitAction::Away(after)));
                state.leave(ExitAction::Away(after));
            }
        }
        Ok(())
    }
}

impl State {
    /// Detects clock skew. A starting server reports its wall time, which reaches the leader at once.
    fn compare_clocks(&mut self) {
        let own = self.context.ports.clock.wall();
        let before = std::mem::replace(&mut self.start_times, start_times(&self.context.state()));
        let leads = self.context.leading.borrow().is_some();
        for (server, (incarnation, at)) in &self.start_times {
            let is_new = before.get(server).is_none_or(|(before, _)| before != incarnation);
            if leads && is_new && own.disagrees(*at) {
                self.warn_of_clock(server, *at, own);
            }
        }
    }

    /// R56: the leader lets the groups start again once the quorum does not depend on a member that leaves.
    fn watch_for_quorum(&mut self) {
        let is_due =
            self.context.leading.borrow().is_some() && self.context.state().quorum_ends_with().is_some();
        if is_due && self.quorum_poll.as_ref().is_none_or(JoinHandle::is_finished) {
            let context = self.context.clone();
            let poll = async move { departure::restart_groups_if_quorum_stays(&context).await };
            self.quorum_poll = Some(task::spawn(poll));
        }
    }

    fn reconcile(&mut self, me: &ActorRef<PresenceMsg>) {
        let registry = self.context.state();
        let Some(presence) = registry.presence(self.context.me()).cloned() else { return };
        if presence.raft_id > self.context.options.raft_id {
            // R23: a newer store has replaced this one.
            self.context.ports.guard.stand_down("this data directory has been replaced by another one");
            return;
        }
        let mine = *self.context.incarnation.borrow();
        if self.report_leftovers(me, &registry, &presence) && mine.0 == 0 {
            return;
        }
        if mine.0 == 0 {
            if !self.leaving {
                self.register(me, &registry, &presence);
            }
            return;
        }
        if presence.incarnation < mine {
            return; // registered, but not applied here yet
        }
        if presence.incarnation == mine && presence.is_awaited() {
            return; // R45: the leader readmits it when it asks for a lease
        }
        if presence.incarnation > mine || !presence.up {
            if !self.leaving {
                let why = presence.down_because.as_ref().map(ToString::to_string).unwrap_or_default();
                self.context
                    .ports
                    .guard
                    .stand_down(&format!("this incarnation ({mine}) is no longer up: {why}"));
            }
            return;
        }
        match leaving::decide(&registry, self.context.me()) {
            Leave::Stays if self.leaving => {}
            Leave::Stays => {
                self.set_after_stop(None);
                self.no_lease_since = None;
                self.report_watchdog(me, &registry, &presence);
            }
            Leave::Waits(action) => {
                self.set_after_stop(Some(action));
                if self.is_without_lease() {
                    self.leave(action); // nothing runs here, and there is no quorum to preserve
                }
            }
            // The others see this server as lost; it returns as a new incarnation.
            Leave::Goes(ExitAction::Reset) => {
                if !std::mem::replace(&mut self.leaving, true) {
                    let server = format!("server/{}", self.context.me());
                    self.context.tell("server-reset", server, "is being reset");
                    self.context.ports.guard.reset("requested by a recovery's final action");
                }
            }
            Leave::Goes(action) => {
                self.set_after_stop(Some(action));
                self.leave(action);
            }
        }
    }

    /// Gives the guard the after-stop action in advance, in case the node dies first.
    fn set_after_stop(&mut self, action: Option<ExitAction>) {
        let after = match action {
            Some(ExitAction::Away(after)) => Some(after),
            Some(ExitAction::Back | ExitAction::Reset) | None => None,
        };
        if std::mem::replace(&mut self.after_stop, after) != after {
            self.context.ports.guard.leaves(after);
        }
    }

    /// Whether this server has had no lease for some time.
    fn is_without_lease(&mut self) -> bool {
        let now = self.context.ports.clock.now();
        if self.context.holds_lease() {
            self.no_lease_since = None;
            return false;
        }
        let since = *self.no_lease_since.get_or_insert(now);
        now.since(since) > self.context.timing().detect * LEAVE_WAIT_DETECTS
    }

    /// R10: watchdog fencing requires that this incarnation's guard is known to have armed one.
    fn report_watchdog(&mut self, me: &ActorRef<PresenceMsg>, registry: &Registry, presence: &Presence) {
        let watchdog = self.context.ports.guard.watchdog();
        let Some(timeout) = watchdog.filter(|_| watchdog != presence.watchdog && !self.reporting) else {
            return;
        };
        let (context, me) = (self.context.clone(), me.clone());
        let (server, incarnation) = (context.me().clone(), presence.incarnation);
        if !may_report_watchdog(registry, &server, context.holds_lease()) {
            return;
        }
        self.reporting = true;
        // R37: the report must not outlast the fencing that the guard is told of.
        let read = [Key::Settings, Key::ServerConfig(server.clone())]
            .map(|key| (key.clone(), registry.revision_of(&key)));
        task::spawn(async move {
            let report = async {
                let recorded =
                    tokio::time::timeout(context.timing().detect, context.ports.agent.record_fencing()).await;
                recorded.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
                if !may_report_watchdog(&context.state(), &server, context.holds_lease()) {
                    return Err("the lease has ended".to_owned());
                }
                let command = Command::WatchdogArmed { server: server.clone(), incarnation, timeout };
                propose(&context, Author::Server(server), command, None, read.into())
                    .await
                    .map_err(|error| error.to_string())
            };
            if let Err(error) = report.await {
                tracing::info!(%error, "cannot report the watchdog yet");
            }
            let _ = me.cast(PresenceMsg::Told); // the actor may have ended
        });
    }

    /// R42: keeps the registry's list of this server's leftovers current. Returns whether the registry lacks
    /// one: then this node must not register yet, or the leader could give it the blocked group.
    fn report_leftovers(
        &mut self,
        me: &ActorRef<PresenceMsg>,
        registry: &Registry,
        known: &Presence,
    ) -> bool {
        let leftovers = self.context.ports.agent.leftovers();
        if leftovers == known.leftovers || registry.level() < Level::INCARNATIONS {
            return false;
        }
        let has_unreported = leftovers.keys().any(|group| !known.leftovers.contains_key(group));
        if !std::mem::replace(&mut self.reporting, true) {
            let (context, me) = (self.context.clone(), me.clone());
            task::spawn(async move {
                let server = context.me().clone();
                let command = Command::Leftovers { server: server.clone(), leftovers };
                if let Err(error) = propose(&context, Author::Server(server), command, None, Vec::new()).await
                {
                    tracing::info!(%error, "the leftovers were not reported; trying again");
                }
                let _ = me.cast(PresenceMsg::Told); // the actor may have ended
            });
        }
        has_unreported
    }

    /// R5: a lease is granted only to an incarnation that the registry knows.
    fn register(&mut self, me: &ActorRef<PresenceMsg>, registry: &Registry, presence: &Presence) {
        let (server, boot) = (self.context.me().clone(), self.context.boot.clone());
        let key = Key::Presence(server.clone());
        let revision = registry.revision_of(&key);
        if self.registering || self.stale_revision == Some(revision) {
            return;
        }
        if let Some(admitted) =
            self.last_admission_request.take_if(|asked| boot::is_admitted(registry, &server, asked))
        {
            self.registering = true;
            self.compare_with_leader(registry);
            let _ = me.cast(PresenceMsg::Presented(admitted.incarnation, Ok(())));
            return;
        }
        let incarnation = self.context.options.incarnation.max(presence.incarnation.next());
        if boot::needs_admission(registry, &server, &boot) {
            self.request_admission(me, NewBoot { incarnation, boot });
            return;
        }
        self.registering = true;
        // R12: a clone's copy of the registry may be from a time when its server was down.
        let read = vec![(key, revision)];
        let command = Command::ServerStarted { server: server.clone(), incarnation, boot };
        let (context, me) = (self.context.clone(), me.clone());
        task::spawn(async move {
            let outcome = propose(&context, Author::Server(server), command, None, read).await;
            let _ = me.cast(PresenceMsg::Presented(incarnation, outcome.map(|_| ())));
        });
    }

    fn request_admission(&mut self, me: &ActorRef<PresenceMsg>, new: NewBoot) {
        if std::mem::replace(&mut self.admission_in_flight, true) {
            return;
        }
        if self.last_admission_request.replace(new.clone()).is_none() {
            let text = "has a new boot id: it joins when the lease of the previous boot has run out";
            self.context.tell("server-waits", format!("server/{}", self.context.me()), text);
        }
        let (context, lease, me) = (self.context.clone(), self.lease.clone(), me.clone());
        task::spawn(async move {
            lease_call::ask_for_admission(&context, &lease, new).await;
            tokio::time::sleep(context.timing().beat).await;
            let _ = me.cast(PresenceMsg::AskAgain); // the actor may have ended
        });
    }

    /// An admission carries the leader's time, so this server is the one that can compare the two clocks.
    fn compare_with_leader(&self, registry: &Registry) {
        let (server, own) = (self.context.me(), self.context.ports.clock.wall());
        if let Some((_, at)) = start_times(registry).get(server).filter(|(_, at)| own.disagrees(*at)) {
            self.warn_of_clock(server, own, *at);
        }
    }

    fn warn_of_clock(&self, server: &ServerName, its: WallTime, leader: WallTime) {
        let text = format!("TSK-1214: the clock of {server} reads {its}, but the leader's reads {leader}");
        self.context.tell("clock-warning", format!("server/{server}"), text);
    }

    fn leave(&mut self, action: ExitAction) {
        if !self.leaving {
            self.leaving = true;
            let (context, lease) = (self.context.clone(), self.lease.clone());
            let server = format!("server/{}", context.me());
            let what = match action {
                ExitAction::Back => "is stopping because of a failure, and will restart",
                ExitAction::Away(_) | ExitAction::Reset => "is stopping",
            };
            context.tell("server-leaving", server, what);
            task::spawn(async move {
                exit::leave(&context, &lease, action).await;
                if let ExitAction::Away(after) = action {
                    context.ports.guard.leave(after);
                    context.left.send_replace(true);
                } else {
                    // The guard starts a new node once all resources have stopped.
                    context
                        .ports
                        .guard
                        .stand_down("this server left because of a failure, and is restarting");
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{self, Machine};

    /// The server kiki, registered.
    async fn presented(machine: &Arc<Machine>) -> Arc<Context> {
        let context = mock::node(mock::with_a_group(), machine);
        mock::found(&context).await;
        mock::start(PresenceActor, (context.clone(), Slot::default(), Slot::default())).await;
        let mut incarnation = context.incarnation.subscribe();
        incarnation.wait_for(|known| *known == Incarnation(1)).await.expect("it is accepted");
        context
    }

    fn is_up(context: &Context) -> bool {
        context.state().presence(context.me()).is_some_and(|presence| presence.up)
    }

    #[tokio::test(start_paused = true)]
    async fn r5_a_server_declared_dead_stands_down() {
        let machine = Machine::new();
        let context = presented(&machine).await;
        assert!(is_up(&context) && machine.done().is_empty());
        let gone = Command::ServerGone { server: context.me().clone(), incarnation: Incarnation(1) };
        mock::tell(&context, gone).await.expect("it is judged");
        mock::settle().await;
        let done = machine.done();
        assert!(done.len() == 1 && done[0].contains("this incarnation (1) is no longer up"), "{done:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn r7_a_leaving_server_reports_it_once_its_guard_has_ended_the_lease() {
        let machine = Machine::new();
        let context = presented(&machine).await;
        let mut events = context.events.subscribe();
        let leave = Command::ServerLeave { server: context.me().clone(), after: AfterStop::Nothing };
        mock::tell(&context, leave).await.expect("it is to leave");
        context.left.subscribe().wait_for(|left| *left).await.expect("it leaves");
        assert_eq!(machine.done(), ["the lease is over", "leaves"]);
        assert!(!is_up(&context));
        let kinds: Vec<String> =
            std::iter::from_fn(|| events.try_recv().ok()).map(|event| event.kind).collect();
        assert_eq!(kinds, ["server-leaving", "server-stopped"]);
    }
}
