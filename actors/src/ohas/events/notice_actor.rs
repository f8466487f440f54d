//! Sends notifications: the cluster's while this server leads or the leader's deliveries stall, and its own while it has no quorum.
//!
//! Started by the events' supervisor; owns the retry schedules, whose failure counts a restart loses. The
//! leader's progress is in the registry, so the next leader continues from there. This server's outbox is in the
//! journal directory. Each lane has at most one delivery in flight, and none waits for another.

mod deliver;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    alerts::{
        delivery::{Action, DeliveryQueue, Event},
        outbox::{Outbox, QuorumState, QuorumTimer},
        schedule::{REFRESH_INTERVAL, Schedule},
        takeover::DeliveryTakeover,
    },
    config::{HttpFormat, Receiver},
    registry::State as Registry,
    time::Timestamp,
};
use tasuki_storage::journal;
use tokio::sync::watch;

pub(crate) use self::deliver::PING;
use self::deliver::{Job, Sender};
pub use self::deliver::{test_receivers, try_all};
use crate::{context::Context, follow::TaskGuard, task};

/// Polling interval for pending notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A sequence of deliveries with a retry schedule of its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Receiver(String),
    /// The mail that one recipient of a receiver has deferred.
    Deferred(String, String),
    Ping,
}

impl Lane {
    /// Its name in alerts.
    fn name(&self) -> String {
        match self {
            Self::Receiver(name) => name.clone(),
            Self::Deferred(name, to) => format!("{name}/{to}"),
            Self::Ping => PING.to_owned(),
        }
    }
}

#[derive(Debug)]
pub enum NoticeMsg {
    /// Checks for pending notifications.
    Look,
    /// The result of a delivery.
    Told(Lane, Result<(), String>),
}

pub struct NoticeActor;

pub struct State {
    context: Arc<Context>,
    queues: BTreeMap<Lane, DeliveryQueue>,
    /// When a lane last began a periodic request, unless that has failed.
    repeated: BTreeMap<Lane, Timestamp>,
    timer: QuorumTimer,
    takeovers: BTreeMap<Lane, DeliveryTakeover>,
    /// The lanes whose last delivery was in the leader's place.
    substituting: BTreeSet<Lane>,
    /// Deliveries change it when they succeed.
    outbox: Arc<watch::Sender<Outbox>>,
    /// Lanes with a delivery in flight.
    busy: BTreeSet<Lane>,
    _tasks: [TaskGuard; 2],
}

impl Actor for NoticeActor {
    type Msg = NoticeMsg;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<NoticeMsg>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let outbox = Arc::new(watch::Sender::new(Outbox::default()));
        let tasks = [
            TaskGuard::beats(context.born, POLL_INTERVAL, me, || NoticeMsg::Look),
            TaskGuard::task(persist(context.clone(), outbox.clone())),
        ];
        Ok(State {
            context,
            queues: BTreeMap::new(),
            repeated: BTreeMap::new(),
            timer: QuorumTimer::default(),
            takeovers: BTreeMap::new(),
            substituting: BTreeSet::new(),
            outbox,
            busy: BTreeSet::new(),
            _tasks: tasks,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<NoticeMsg>,
        message: NoticeMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        if let NoticeMsg::Told(lane, outcome) = message {
            state.on_result(&lane, outcome);
        }
        state.poll(&me);
        Ok(())
    }
}

impl State {
    fn on_result(&mut self, lane: &Lane, outcome: Result<(), String>) {
        let now = self.context.ports.clock.now();
        self.busy.remove(lane);
        if outcome.is_err() {
            self.repeated.remove(lane);
        }
        let is_substitute = self.substituting.remove(lane);
        if let Some(takeover) = self.takeovers.get_mut(lane).filter(|_| is_substitute && outcome.is_ok()) {
            takeover.on_delivered();
        }
        let queue = self.queues.entry(lane.clone()).or_default();
        let event = outcome.map_or_else(Event::Failed, |()| Event::Sent);
        // A follower that cannot reach a receiver either has nothing to add to the leader's alert.
        if let Some(Action::SayTrouble(why)) = queue.on(event, Duration::ZERO, now)
            && !is_substitute
        {
            deliver::report_failure(&self.context, lane, &why);
        }
        let registry = self.context.state();
        let ping = registry.settings.as_ref().and_then(|settings| settings.value.notify.ping.as_ref());
        if let (Lane::Ping, Some(ping)) = (lane, ping) {
            queue.retry_by(now + ping.interval);
        }
    }

    /// Starts a delivery on each idle lane that has something to send, unless it is waiting to retry.
    fn poll(&mut self, me: &ActorRef<NoticeMsg>) {
        let (registry, now) = (self.context.state(), self.context.ports.clock.now());
        self.outbox.send_if_modified(|outbox| outbox.prune(&registry));
        let jobs = self.jobs(&registry, now);
        self.queues.retain(|lane, _| jobs.contains_key(lane) || self.busy.contains(lane));
        for (lane, job) in jobs {
            let queue = self.queues.entry(lane.clone()).or_default();
            if queue.on(Event::Looked { waits: true }, Duration::ZERO, now) != Some(Action::Send) {
                continue;
            }
            if matches!(job, Job::Ping(_) | Job::Refresh(_) | Job::RefreshOwn(..)) {
                self.repeated.insert(lane.clone(), now);
            }
            if matches!(job, Job::Registry(Sender::Follower) | Job::Refresh(Sender::Follower)) {
                self.substituting.insert(lane.clone());
            }
            self.busy.insert(lane.clone());
            let (context, outbox, me) = (self.context.clone(), self.outbox.clone(), me.clone());
            task::spawn(async move {
                let result = deliver::perform(&context, &outbox, &lane, job).await;
                let _ = me.cast(NoticeMsg::Told(lane, result)); // it may have ended
            });
        }
    }

    /// The next job of each lane that has one.
    fn jobs(&mut self, registry: &Registry, now: Timestamp) -> BTreeMap<Lane, Job> {
        let mut jobs = BTreeMap::new();
        let notify = registry.settings.as_ref().map(|settings| &settings.value.notify);
        let Some(notify) = notify.filter(|notify| !notify.is_empty()) else { return jobs };
        let context = &self.context;
        let (wall, leads) = (context.ports.clock.wall(), context.leading.borrow().is_some());
        let lease = (!context.holds_lease()).then(|| context.timing().lease);
        let (view, local) = (context.view.borrow().clone(), context.local_incident.borrow().clone());
        let quorum = self.timer.observe((registry, &*view, context.me()), local, lease, (now, wall));
        // A leader that is cut off may not have stepped down yet.
        let leads = leads && !matches!(quorum, QuorumState::Lost { .. });
        let repeats =
            |lane: &Lane, interval| self.repeated.get(lane).is_none_or(|last| now.since(*last) >= interval);
        let outbox = self.outbox.borrow();
        let mut takeovers = std::mem::take(&mut self.takeovers);
        for name in notify.names() {
            let Some(schedule) = Schedule::of(registry, context.me(), name, wall) else { continue };
            let (lane, receiver) = (Lane::Receiver(name.to_owned()), schedule.receiver.clone());
            let mut takeover = takeovers.remove(&lane).filter(|_| !leads).unwrap_or_default();
            let follows = !leads && lease.is_none();
            let substitutes = follows && takeover.is_due(&schedule, now);
            let refreshes = follows && takeover.refreshes(&schedule);
            self.takeovers.insert(lane.clone(), takeover);
            let job = if let Some(step) = outbox.due(&schedule, &quorum) {
                Job::Quorum { receiver, step: Box::new(step) }
            } else if leads && schedule.due().is_some() {
                Job::Registry(Sender::Leader)
            } else if substitutes {
                Job::Registry(Sender::Follower)
            } else if receiver.format() == Some(HttpFormat::Alertmanager) && repeats(&lane, REFRESH_INTERVAL)
            {
                match outbox.active(&schedule, &quorum) {
                    Some(own) => Job::RefreshOwn(receiver, Box::new(own)),
                    None if leads => Job::Refresh(Sender::Leader),
                    None if refreshes => Job::Refresh(Sender::Follower),
                    None => continue,
                }
            } else {
                continue;
            };
            jobs.insert(lane, job);
        }
        for deferred in &outbox.deferred {
            if let Some(Receiver::Mail(mail)) = notify.receiver(&deferred.receiver) {
                let lane = Lane::Deferred(deferred.receiver.clone(), deferred.to.clone());
                jobs.entry(lane)
                    .or_insert_with(|| Job::Deferred { mail, deferred: Box::new(deferred.clone()) });
            }
        }
        if let Some(ping) = notify.ping.as_ref().filter(|ping| leads && repeats(&Lane::Ping, ping.interval)) {
            jobs.insert(Lane::Ping, Job::Ping(ping.clone()));
        }
        jobs
    }
}

/// Loads the outbox that the previous node left, and saves each change for the next one.
async fn persist(context: Arc<Context>, outbox: Arc<watch::Sender<Outbox>>) {
    let Some(dir) = context.options.journal.as_ref().map(|dir| dir.join("outbox")) else { return };
    let (mut changes, from) = (outbox.subscribe(), dir.clone());
    let left = tokio::task::spawn_blocking(move || journal::waiting::<Outbox>(&from)).await;
    for left in left.unwrap_or_default() {
        outbox.send_modify(|outbox| {
            outbox.announced.extend(left.announced);
            outbox.deferred.splice(..0, left.deferred);
        });
    }
    while changes.changed().await.is_ok() {
        let (now, dir) = (changes.borrow_and_update().clone(), dir.clone());
        let saved = tokio::task::spawn_blocking(move || journal::keep_waiting(&dir, &[now])).await;
        if let Ok(Err(error)) = saved {
            tracing::warn!(%error, "cannot save pending notifications; they will be lost if the node stops");
        }
    }
}

#[cfg(test)]
mod tests;
