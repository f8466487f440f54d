//! Starts, stops and probes one local resource through its agent.
//!
//! Started by its role's supervisor. It owns the operation in progress, and then the exit watch and checks of
//! the running resource. A restart loses these: the actor reports that it is ready, and the group actor
//! repeats its request. Operations are idempotent, so nothing is started or stopped twice.

use std::sync::{
    Arc, Mutex, PoisonError,
    atomic::{AtomicBool, Ordering},
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::ResourceKind,
    group::{confinement::CgroupHistory, lifecycle::CheckedState},
    ids::{Epoch, ResourceName},
    monitor::Startup,
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
};

use super::{
    ResourceKey,
    check::{self, CheckResult},
    confinement,
    drift::LocalDrift,
    notify, start_gate,
    start_limiter::StartLimiter,
};
use crate::{
    context::Context,
    ports::{AgentError, Reload, ResourceRequest, RunStatus},
    supervise::Slot,
    task,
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
    start_limiter: Arc<StartLimiter>,
    drift: Arc<LocalDrift>,
    key: ResourceKey,
    sink: NoticeSink,
    operation: Option<JoinHandle<()>>,
    /// The check reported a failure. Parts of the resource may still run, so it is stopped before the next
    /// start.
    failed: Arc<AtomicBool>,
    /// The resource has been up under this actor.
    has_run: Arc<AtomicBool>,
    cgroup: Arc<Mutex<CgroupHistory>>,
    startup: Arc<Mutex<Startup>>,
}

impl Drop for State {
    fn drop(&mut self) {
        if let Some(task) = &self.operation {
            task.abort();
        }
    }
}

impl Actor for ResourceActor {
    type Msg = ResourceMsg;
    type State = State;
    type Arguments =
        (Arc<Context>, (Arc<StartLimiter>, Arc<LocalDrift>), ResourceKey, Slot<ResourceMsg>, NoticeSink);

    async fn pre_start(
        &self,
        me: ActorRef<ResourceMsg>,
        (context, (start_limiter, drift), key, slot, sink): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        slot.set(me);
        sink(ResourceNotice::Ready(key.1.clone()));
        let (failed, has_run, cgroup, startup) = Default::default();
        Ok(State {
            context,
            start_limiter,
            drift,
            key,
            sink,
            operation: None,
            failed,
            has_run,
            cgroup,
            startup,
        })
    }

    async fn handle(
        &self,
        _me: ActorRef<ResourceMsg>,
        message: ResourceMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(before) = state.operation.take() {
            before.abort();
            let _ = before.await; // operations must not overlap
        }
        let (context, pace, sink) = (state.context.clone(), state.start_limiter.clone(), state.sink.clone());
        let (resource, epoch) = (state.key.1.clone(), request_of(&message).epoch);
        let (drift, has_run, cgroup) = (state.drift.clone(), state.has_run.clone(), state.cgroup.clone());
        let is_first = !has_run.load(Ordering::Relaxed);
        let failed = state.failed.clone();
        let was_failed = failed.swap(false, Ordering::Relaxed);
        let startup = state.startup.clone();
        if matches!(message, ResourceMsg::Start(_) | ResourceMsg::Stop(_)) {
            startup.lock().unwrap_or_else(PoisonError::into_inner).on_stop(was_failed);
        }
        let report = move |outcome| {
            if let Outcome::Checked(CheckResult::Is(CheckedState::Failed(_), _)) = &outcome {
                failed.store(true, Ordering::Relaxed);
            }
            if matches!(outcome, Outcome::Started(Ok(())) | Outcome::Probed(Ok(true))) {
                has_run.store(true, Ordering::Relaxed);
            }
            sink(ResourceNotice::Outcome(resource.clone(), epoch, outcome));
        };
        state.operation = Some(task::spawn(async move {
            let agent = &context.ports.agent;
            let missing = match &message {
                ResourceMsg::Probe(request) | ResourceMsg::Start(request) => agent.missing(request),
                ResourceMsg::Reload(_) | ResourceMsg::Stop(_) => None,
            };
            let work = async {
                context.until_resumed().await;
                drift.until_stray_has_stopped(&request_of(&message).resource).await;
                match message {
                    ResourceMsg::Probe(request) => match agent.probe(&request).await {
                        Ok(RunStatus::Running(ended)) => {
                            report(Outcome::Probed(Ok(true)));
                            watch_running(&context, &request, ended, (&drift, &cgroup, &startup), &report)
                                .await;
                        }
                        Ok(RunStatus::Stopped) => report(Outcome::Probed(Ok(false))),
                        Err(error) => report(Outcome::Probed(Err(error.to_string()))),
                    },
                    // The agent adopts a running resource, so a repeated start is harmless.
                    ResourceMsg::Start(request) => {
                        notify::before(&context, &request, true).await;
                        // The current holder of the role is not known for certain, so the instance recovers
                        // unpromoted.
                        let recovers =
                            request.kind.is_promotable() && notify::recover(&context, &request, false).await;
                        let stops = was_failed && !recovers;
                        let stopped = if stops { agent.stop(&request).await } else { Ok(()) };
                        let cleared = match stopped {
                            Ok(()) => start_gate::pass(&context, &drift, &request, is_first).await,
                            Err(error) => Err(error),
                        };
                        let started = match cleared {
                            Ok(()) => pace.start(context.with_whole_timeout(|| agent.start(&request))).await,
                            Err(error) => Err(error),
                        };
                        emit_warnings(&context, &request);
                        match started {
                            Ok(ended) => {
                                report(Outcome::Started(Ok(())));
                                cgroup.lock().unwrap_or_else(PoisonError::into_inner).on_start();
                                let now = context.ports.clock.now();
                                startup.lock().unwrap_or_else(PoisonError::into_inner).on_resource_start(
                                    now,
                                    &request.kind,
                                    &request.resource,
                                );
                                watch_running(
                                    &context,
                                    &request,
                                    ended,
                                    (&drift, &cgroup, &startup),
                                    &report,
                                )
                                .await;
                            }
                            Err(AgentError::Unfit(why)) => report(Outcome::Unfit(why)),
                            Err(AgentError::Misconfigured(why)) => report(Outcome::Misconfigured(why)),
                            Err(error) => report(Outcome::Started(Err(error_text(&error)))),
                        }
                    }
                    ResourceMsg::Reload(request) => {
                        let taken = agent.reload(&request).await.unwrap_or_else(|error| {
                            let text = format!("{}: cannot be reloaded: {error}", request.resource);
                            context.tell(
                                "resource-warning",
                                format!("group/{}", context.current_name(&request.group)),
                                text,
                            );
                            Reload::NotTaken
                        });
                        report(Outcome::Reloaded(taken, Box::new(request.kind)));
                    }
                    ResourceMsg::Stop(request) => {
                        notify::before(&context, &request, false).await;
                        let stopped = context.with_whole_timeout(|| agent.stop(&request)).await;
                        emit_warnings(&context, &request);
                        report(Outcome::Stopped(stopped.map_err(|error| error_text(&error))));
                    }
                }
            };
            tokio::select! {
                () = work => {}
                never = watch_prerequisites(missing, &report) => match never {},
            }
        }));
        Ok(())
    }
}

fn request_of(message: &ResourceMsg) -> &ResourceRequest {
    match message {
        ResourceMsg::Probe(request)
        | ResourceMsg::Start(request)
        | ResourceMsg::Reload(request)
        | ResourceMsg::Stop(request) => request,
    }
}

fn error_text(error: &AgentError) -> String {
    error.to_string()
}

/// Publishes the agent's warnings about a start or stop as events.
fn emit_warnings(context: &Context, request: &ResourceRequest) {
    for remark in context.ports.agent.remarks(&request.group, &request.resource) {
        context.tell(
            "resource-warning",
            format!("group/{}", context.current_name(&request.group)),
            format!("{}: {remark}", request.resource),
        );
    }
}

/// Reports each change in the missing prerequisites.
async fn watch_prerequisites(
    missing: Option<watch::Receiver<Option<String>>>,
    report: impl Fn(Outcome),
) -> ! {
    let Some(mut missing) = missing else { std::future::pending().await };
    let mut reported = None;
    loop {
        let now = missing.borrow_and_update().clone();
        if now != reported {
            reported.clone_from(&now);
            report(Outcome::Missing(now));
        }
        if missing.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// Watches for the resource's exit and runs its checks, until the next operation.
async fn watch_running(
    context: &Arc<Context>,
    request: &ResourceRequest,
    ended: Option<oneshot::Receiver<String>>,
    (drift, cgroup, startup): (&LocalDrift, &Mutex<CgroupHistory>, &Mutex<Startup>),
    report: impl Fn(Outcome),
) {
    let end = async {
        if let Some(ended) = ended
            && let Ok(how) = ended.await
        {
            report(Outcome::Ended(how));
        }
        std::future::pending().await
    };
    let restart = || report(Outcome::Checked(CheckResult::Unconfined));
    tokio::select! {
        () = end => {}
        never = confinement::watch(context, request, drift, cgroup, restart) => match never {},
        never = check::run_after_start(context, request, startup, |checked| report(Outcome::Checked(checked))) => match never {},
        never = notify::run(context, request) => match never {},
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
        let (sink, notices) = mpsc::unbounded_channel();
        let sink: NoticeSink = Arc::new(move |what| drop(sink.send(what)));
        let key = ("web".into(), "service".into());
        let arguments = (context, Default::default(), key, Slot::default(), sink);
        (mock::start(ResourceActor, arguments).await, notices)
    }

    fn resource_request(epoch: u64) -> ResourceRequest {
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
    async fn outcomes(notices: &mut mpsc::UnboundedReceiver<ResourceNotice>) -> Vec<(u64, Outcome)> {
        mock::settle().await;
        let all = std::iter::from_fn(|| notices.try_recv().ok());
        all.filter_map(|notices| match notices {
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
        let (actor, mut notices) = begin(&machine).await;
        machine.inner().starts_hang = true;
        actor.cast(ResourceMsg::Start(resource_request(1))).expect("it runs");
        assert_eq!(outcomes(&mut notices).await, []);
        actor.cast(ResourceMsg::Stop(resource_request(1))).expect("it runs");
        assert_eq!(outcomes(&mut notices).await, [(1, Outcome::Stopped(Ok(())))]);
        assert_eq!(machine.done(), ["start service", "stop service"]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_exit_of_a_running_resource_is_reported_even_if_adopted() {
        let machine = Machine::new();
        let (actor, mut notices) = begin(&machine).await;
        actor.cast(ResourceMsg::Start(resource_request(1))).expect("it runs");
        assert_eq!(outcomes(&mut notices).await, [(1, Outcome::Started(Ok(()))), (1, online())]);
        actor.cast(ResourceMsg::Probe(resource_request(2))).expect("it runs");
        assert_eq!(outcomes(&mut notices).await, [(2, Outcome::Probed(Ok(true))), (2, online())]);
        machine.kill("web", "service");
        assert_eq!(outcomes(&mut notices).await, [(2, Outcome::Ended("killed".into()))]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_resource_with_a_failed_check_is_stopped_before_the_next_start() {
        let machine = Machine::new();
        let (actor, mut notices) = begin(&machine).await;
        machine.inner().exit_codes.extend([0, 5]);
        actor.cast(ResourceMsg::Start(resource_request(1))).expect("it runs");
        tokio::time::sleep(Duration::from_secs(11)).await;
        let last = outcomes(&mut notices).await.pop();
        assert!(
            matches!(last, Some((1, Outcome::Checked(CheckResult::Is(CheckedState::Failed(_), _))))),
            "{last:?}"
        );
        actor.cast(ResourceMsg::Start(resource_request(1))).expect("it runs");
        assert_eq!(outcomes(&mut notices).await, [(1, Outcome::Started(Ok(()))), (1, online())]);
        assert_eq!(machine.done(), ["start service", "stop service", "start service"]);
    }
}
