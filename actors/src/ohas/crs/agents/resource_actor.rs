//! Starts, stops and probes one local resource through its agent.
//!
//! Started by its role's supervisor. It owns the operation in progress, and then the exit watch and checks of
//! the running resource. A restart loses these: the actor reports that it is ready, and the group actor
//! repeats its request. Operations are idempotent, so nothing is started or stopped twice.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::ResourceKind,
    group::lifecycle::CheckedState,
    ids::{Epoch, ResourceName},
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
};

use super::{
    ResourceKey,
    check::{self, CheckResult},
    notify,
    start_limiter::StartLimiter,
};
use crate::{
    context::Context,
    ports::{AgentError, Reload, ResourceRequest, RunStatus},
    supervise::Slot,
};

#[derive(Clone, Debug)]
pub enum ResourceMsg {
    /// Adopts the resource if it is running.
    Probe(ResourceRequest),
    Start(ResourceRequest),
    /// Applies new parameters to the running resource, if possible. This ends the exit watch, so probe
    /// afterwards.
    Reload(ResourceRequest),
    /// Cancels a start in progress.
    Stop(ResourceRequest),
}

/// The result of an operation, or an event of the running resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Whether the resource is running.
    Probed(Result<bool, String>),
    Started(Result<(), String>),
    /// The start cannot succeed on this server; retrying is pointless.
    Unfit(String),
    /// The start cannot succeed on any server with this configuration.
    Misconfigured(String),
    /// Whether the running resource has taken this configuration.
    Reloaded(Reload, Box<ResourceKind>),
    Stopped(Result<(), String>),
    /// The resource exited on its own.
    Ended(String),
    Checked(CheckResult),
    /// An external prerequisite is missing here; `None` when all are back.
    Missing(Option<String>),
}

/// A resource actor's message to its group actor.
#[derive(Debug)]
pub enum ResourceNotice {
    /// The actor has (re)started: pending requests must be repeated.
    Ready(ResourceName),
    /// Carries the epoch of the request.
    Outcome(ResourceName, Epoch, Outcome),
}

/// Delivers a [`ResourceNotice`]. Without a receiver the message is lost, and the request is repeated later.
pub type NoticeSink = Arc<dyn Fn(ResourceNotice) + Send + Sync>;

pub struct ResourceActor;

pub struct State {
    context: Arc<Context>,
    pace: Arc<StartLimiter>,
    key: ResourceKey,
    tell: NoticeSink,
    under_way: Option<JoinHandle<()>>,
    /// The check reported a failure. Parts of the resource may still run, so it is stopped before the next
    /// start.
    failed: Arc<AtomicBool>,
}

impl Drop for State {
    fn drop(&mut self) {
        if let Some(task) = &self.under_way {
            task.abort();
        }
    }
}

impl Actor for ResourceActor {
    type Msg = ResourceMsg;
    type State = State;
    type Arguments = (Arc<Context>, Arc<StartLimiter>, ResourceKey, Slot<ResourceMsg>, NoticeSink);

    async fn pre_start(
        &self,
        me: ActorRef<ResourceMsg>,
        (context, pace, key, slot, tell): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        slot.set(me);
        tell(ResourceNotice::Ready(key.1.clone()));
        Ok(State { context, pace, key, tell, under_way: None, failed: Arc::default() })
    }

    async fn handle(
        &self,
        _me: ActorRef<ResourceMsg>,
        message: ResourceMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(before) = state.under_way.take() {
            before.abort();
            let _ = before.await; // operations must not overlap
        }
        let (context, pace, tell) = (state.context.clone(), state.pace.clone(), state.tell.clone());
        let (resource, epoch) = (state.key.1.clone(), epoch_of(&message));
        let failed = state.failed.clone();
        let was_failed = failed.swap(false, Ordering::Relaxed);
        let say = move |outcome| {
            if let Outcome::Checked(CheckResult::Is(CheckedState::Failed(_), _)) = &outcome {
                failed.store(true, Ordering::Relaxed);
            }
            tell(ResourceNotice::Outcome(resource.clone(), epoch, outcome));
        };
        state.under_way = Some(tokio::spawn(async move {
            let agent = &context.ports.agent;
            let missing = match &message {
                ResourceMsg::Probe(order) | ResourceMsg::Start(order) => agent.missing(order),
                ResourceMsg::Reload(_) | ResourceMsg::Stop(_) => None,
            };
            let work = async {
                match message {
                    ResourceMsg::Probe(order) => match agent.probe(&order).await {
                        Ok(RunStatus::Running(ended)) => {
                            say(Outcome::Probed(Ok(true)));
                            while_up(&context, &order, ended, &say).await;
                        }
                        Ok(RunStatus::Stopped) => say(Outcome::Probed(Ok(false))),
                        Err(error) => say(Outcome::Probed(Err(error.to_string()))),
                    },
                    // The agent adopts a running resource, so a repeated start is harmless.
                    ResourceMsg::Start(order) => {
                        notify::before(&context, &order, true).await;
                        // The current holder of the role is not known for certain, so the instance recovers
                        // unpromoted.
                        let recovers =
                            order.kind.is_promotable() && notify::recover(&context, &order, false).await;
                        let stops = was_failed && !recovers;
                        let stopped = if stops { agent.stop(&order).await } else { Ok(()) };
                        let started = match stopped {
                            Ok(()) => pace.start(agent.start(&order)).await,
                            Err(error) => Err(error),
                        };
                        tell_remarks(&context, &order);
                        match started {
                            Ok(ended) => {
                                say(Outcome::Started(Ok(())));
                                while_up(&context, &order, ended, &say).await;
                            }
                            Err(AgentError::Unfit(why)) => say(Outcome::Unfit(why)),
                            Err(AgentError::Misconfigured(why)) => say(Outcome::Misconfigured(why)),
                            Err(error) => say(Outcome::Started(Err(text(&error)))),
                        }
                    }
                    ResourceMsg::Reload(order) => {
                        let taken = agent.reload(&order).await.unwrap_or_else(|error| {
                            let text = format!("{}: cannot be reloaded: {error}", order.resource);
                            context.tell("resource-warning", format!("group/{}", order.group), text);
                            Reload::NotTaken
                        });
                        say(Outcome::Reloaded(taken, Box::new(order.kind)));
                    }
                    ResourceMsg::Stop(order) => {
                        notify::before(&context, &order, false).await;
                        let stopped = agent.stop(&order).await;
                        tell_remarks(&context, &order);
                        say(Outcome::Stopped(stopped.map_err(|error| text(&error))));
                    }
                }
            };
            tokio::select! {
                () = work => {}
                never = follow_missing(missing, &say) => match never {},
            }
        }));
        Ok(())
    }
}

fn epoch_of(message: &ResourceMsg) -> Epoch {
    match message {
        ResourceMsg::Probe(order)
        | ResourceMsg::Start(order)
        | ResourceMsg::Reload(order)
        | ResourceMsg::Stop(order) => order.epoch,
    }
}

fn text(error: &AgentError) -> String {
    error.to_string()
}

/// Publishes the agent's warnings about a start or stop as events.
fn tell_remarks(context: &Context, order: &ResourceRequest) {
    for remark in context.ports.agent.remarks(&order.group, &order.resource) {
        context.tell(
            "resource-warning",
            format!("group/{}", order.group),
            format!("{}: {remark}", order.resource),
        );
    }
}

/// Reports each change in the missing prerequisites.
async fn follow_missing(
    missing: Option<watch::Receiver<Option<String>>>,
    say: impl Fn(Outcome),
) -> Infallible {
    let Some(mut missing) = missing else { return std::future::pending().await };
    let mut told = None;
    loop {
        let now = missing.borrow_and_update().clone();
        if now != told {
            told.clone_from(&now);
            say(Outcome::Missing(now));
        }
        if missing.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Watches for the resource's exit and runs its checks, until the next operation.
async fn while_up(
    context: &Arc<Context>,
    order: &ResourceRequest,
    ended: Option<oneshot::Receiver<String>>,
    say: impl Fn(Outcome),
) {
    let end = async {
        if let Some(ended) = ended
            && let Ok(how) = ended.await
        {
            say(Outcome::Ended(how));
        }
        std::future::pending().await
    };
    tokio::select! {
        () = end => {}
        never = check::run(context, order, |checked| say(Outcome::Checked(checked))) => match never {},
        never = notify::run(context, order) => match never {},
    }
}

// Former names.
#[doc(hidden)]
pub use self::{NoticeSink as Tell, ResourceNotice as Told};

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use tasuki_core::config::{AtLeaseEnd, CheckConfig, ExecConfig, ResourceKind};
    use tokio::sync::mpsc;

    use super::*;
    use crate::mock::{self, Machine};

    async fn begin(
        machine: &Arc<Machine>,
    ) -> (ActorRef<ResourceMsg>, mpsc::UnboundedReceiver<ResourceNotice>) {
        let context = mock::node(mock::with_a_group(), machine);
        let (tell, told) = mpsc::unbounded_channel();
        let tell: NoticeSink = Arc::new(move |what| drop(tell.send(what)));
        let key = ("web".into(), "service".into());
        let arguments = (context, Arc::default(), key, Slot::default(), tell);
        (mock::start(ResourceActor, arguments).await, told)
    }

    fn order(epoch: u64) -> ResourceRequest {
        let (interval, timeout) = (Duration::from_secs(10), Duration::from_secs(1));
        let check = CheckConfig { command: vec!["check".into()], interval, timeout };
        ResourceRequest {
            group: "web".into(),
            resource: "service".into(),
            epoch: Epoch(epoch),
            kind: ResourceKind::Exec(ExecConfig { check: Some(check), ..ExecConfig::of(vec!["run".into()]) }),
            environment: BTreeMap::new(),
            at_lease_end: AtLeaseEnd::Stop,
            after_loss: false,
        }
    }

    /// All outcomes so far, with their epochs.
    async fn outcomes(told: &mut mpsc::UnboundedReceiver<ResourceNotice>) -> Vec<(u64, Outcome)> {
        mock::settle().await;
        let all = std::iter::from_fn(|| told.try_recv().ok());
        all.filter_map(|told| match told {
            ResourceNotice::Ready(_) => None,
            ResourceNotice::Outcome(_, epoch, outcome) => Some((epoch.0, outcome)),
        })
        .collect()
    }

    fn online() -> Outcome {
        Outcome::Checked(CheckResult::Is(CheckedState::Online, String::new()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_start_that_hangs_is_given_up_for_a_stop() {
        let machine = Machine::new();
        let (actor, mut told) = begin(&machine).await;
        machine.inner().starts_hang = true;
        actor.cast(ResourceMsg::Start(order(1))).expect("it runs");
        assert_eq!(outcomes(&mut told).await, []);
        actor.cast(ResourceMsg::Stop(order(1))).expect("it runs");
        assert_eq!(outcomes(&mut told).await, [(1, Outcome::Stopped(Ok(())))]);
        assert_eq!(machine.done(), ["start service", "stop service"]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_exit_of_a_running_resource_is_reported_even_if_adopted() {
        let machine = Machine::new();
        let (actor, mut told) = begin(&machine).await;
        actor.cast(ResourceMsg::Start(order(1))).expect("it runs");
        assert_eq!(outcomes(&mut told).await, [(1, Outcome::Started(Ok(()))), (1, online())]);
        actor.cast(ResourceMsg::Probe(order(2))).expect("it runs");
        assert_eq!(outcomes(&mut told).await, [(2, Outcome::Probed(Ok(true))), (2, online())]);
        machine.kill("web", "service");
        assert_eq!(outcomes(&mut told).await, [(2, Outcome::Ended("killed".into()))]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_resource_with_a_failed_check_is_stopped_before_the_next_start() {
        let machine = Machine::new();
        let (actor, mut told) = begin(&machine).await;
        machine.inner().exit_codes.extend([0, 5]);
        actor.cast(ResourceMsg::Start(order(1))).expect("it runs");
        tokio::time::sleep(Duration::from_secs(11)).await;
        let last = outcomes(&mut told).await.pop();
        assert!(
            matches!(last, Some((1, Outcome::Checked(CheckResult::Is(CheckedState::Failed(_), _))))),
            "{last:?}"
        );
        actor.cast(ResourceMsg::Start(order(1))).expect("it runs");
        assert_eq!(outcomes(&mut told).await, [(1, Outcome::Started(Ok(()))), (1, online())]);
        assert_eq!(machine.done(), ["start service", "stop service", "start service"]);
    }
}
