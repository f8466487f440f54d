//! Fences servers and powers them on again, as the leader or its delegate, and unfences this server after it was fenced.
//!
//! Started by the sync supervisor; owns the fencing operations in progress, at most one per target. A restart
//! aborts them. The registry still requests them, so they start again, which is safe because powering off is
//! idempotent. The leader closes an aborted operation once it cannot be running any more (R59).

mod jobs;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::FenceKind,
    ids::{FenceName, Incarnation, Revision, ServerName},
    internal::fencing::{
        FenceJob, FenceProgress, FenceStep, lifetime, power_offs, records_operations, step_command,
        withdrawal,
    },
    membership::fencing::{
        FenceTieBreakError, FencingAttempt, FencingStep, FencingTask, duties, gives_way, is_withheld,
        must_step_down, pause, proving_levels, registered_with,
    },
    registry::{Author, Command, Key, State as Registry, fencing::FencingState},
    time::Timestamp,
};
use tokio::task::JoinHandle;

use super::{
    lease_actor::LeaseMsg,
    reset_wait::{check_watchdog_armed, wait_for_reset},
};
use crate::{
    context::Context,
    follow::TaskGuard,
    ohas::{crs::agents::drift::remaining_foreign_mount, registry::exit::transfer_leadership},
    ports::{FenceAction, FenceAttempt},
    propose::{propose, read},
    status::RegistryError,
    supervise::Slot,
    task,
};

#[derive(Debug)]
pub enum FencingMsg {
    /// The registry or the leadership has changed, or time has passed.
    Look,
    /// A fencing operation has ended, or was requested again.
    Ended(ServerName, Incarnation, Ended),
    /// This server is registered with these devices.
    Registered(Vec<FenceName>),
    /// Registration or unfencing must be retried.
    NotYet,
    /// The periodic registration check has finished.
    Kept,
}

/// How a fencing operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// Confirmed, or no longer requested.
    Over,
    /// All fencing levels failed.
    Failed,
    /// Requested again after a failure.
    AskedAgain,
}

pub struct FencingActor;

pub struct State {
    context: Arc<Context>,
    lease: Slot<LeaseMsg>,
    in_flight: BTreeMap<ServerName, Task>,
    /// From level 33 on, these take the place of the fencings in `in_flight`.
    jobs: BTreeMap<ServerName, Task>,
    /// When this server first saw each open operation.
    operations_seen: BTreeMap<Revision, Timestamp>,
    /// Proposes withdrawals, and the ends of expired operations.
    cleanup_task: Option<Task>,
    /// Consecutive fencing failures per incarnation.
    failures: BTreeMap<(ServerName, Incarnation), u32>,
    registered: BTreeSet<FenceName>,
    unfence_task: Option<Task>,
    reregister_task: Option<Task>,
    step_down_task: Option<Task>,
    _follow: [TaskGuard; 3],
}

/// A task that is aborted on drop, together with the device's program.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Grace period beyond a device's timeout, so that it can report the timeout itself.
const DEVICE_TIMEOUT_GRACE: Duration = Duration::from_secs(1);
/// Delay before a proposal with an unknown outcome is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Retry interval for unfencing.
const UNFENCE_RETRY: Duration = Duration::from_secs(1);

impl Actor for FencingActor {
    type Msg = FencingMsg;
    type State = State;
    type Arguments = (Arc<Context>, Slot<LeaseMsg>);

    async fn pre_start(
        &self,
        me: ActorRef<FencingMsg>,
        (context, lease): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let follow = [
            TaskGuard::changes(context.registry.subscribe(), me.clone(), || FencingMsg::Look),
            TaskGuard::changes(context.leading.subscribe(), me.clone(), || FencingMsg::Look),
            TaskGuard::beats(context.born, context.timing().detect, me, || FencingMsg::Look),
        ];
        Ok(State {
            context,
            lease,
            in_flight: BTreeMap::new(),
            jobs: BTreeMap::new(),
            operations_seen: BTreeMap::new(),
            cleanup_task: None,
            failures: BTreeMap::new(),
            registered: BTreeSet::new(),
            unfence_task: None,
            reregister_task: None,
            step_down_task: None,
            _follow: follow,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<FencingMsg>,
        message: FencingMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            FencingMsg::Look => {}
            FencingMsg::Ended(server, incarnation, ended) => {
                state.in_flight.remove(&server);
                if ended != Ended::AskedAgain {
                    state.jobs.remove(&server);
                }
                match ended {
                    Ended::Over => drop(state.failures.remove(&(server, incarnation))),
                    Ended::Failed => *state.failures.entry((server, incarnation)).or_default() += 1,
                    Ended::AskedAgain => {}
                }
            }
            FencingMsg::Registered(devices) => {
                state.unfence_task = None;
                state.registered = devices.into_iter().collect();
            }
            FencingMsg::NotYet => state.unfence_task = None,
            FencingMsg::Kept => {
                state.reregister_task = None;
                return Ok(()); // checked again at the next tick
            }
        }
        state.reconcile(&me);
        Ok(())
    }
}

impl State {
    fn reconcile(&mut self, me: &ActorRef<FencingMsg>) {
        let registry = self.context.state();
        let leads = self.context.leading.borrow().is_some();
        if leads && must_step_down(&registry, self.context.me(), *self.context.incarnation.borrow()) {
            self.step_down();
        }
        let mut duties = duties(&registry, self.context.me(), leads);
        if records_operations(&registry) {
            duties.retain(|duty| !matches!(duty, FencingTask::Fence { .. }));
            self.start_jobs(me, &registry, leads);
            self.clean_up(&registry, leads);
        }
        // Abort operations that are no longer requested or no longer this server's to run. A confirmed one
        // finishes by itself.
        self.in_flight.retain(|server, _| {
            let fencing = registry.servers.get(server).and_then(|entry| entry.fencing.as_ref());
            let confirmed = fencing.is_some_and(|f| matches!(f.value.state, FencingState::Confirmed { .. }));
            confirmed || duties.iter().any(|duty| target(duty) == Some(server))
        });
        let mut back = false;
        for duty in duties {
            match duty {
                FencingTask::Fence { server, incarnation } => {
                    self.spawn_unless_running(
                        me,
                        &server,
                        incarnation,
                        fence(self.context.clone(), self.lease.clone(), server.clone(), incarnation),
                    );
                }
                FencingTask::AskAgain { server, incarnation, because } => {
                    let failures = self.failures.get(&(server.clone(), incarnation)).copied().unwrap_or(0);
                    let after = pause(failures, self.context.timing().detect);
                    let key = Key::Fencing(server.clone());
                    let failed = (key.clone(), registry.revision_of(&key));
                    let command = Command::RequestFence { server: server.clone(), incarnation, because };
                    self.spawn_unless_running(
                        me,
                        &server,
                        incarnation,
                        request_again(self.context.clone(), command, failed, after),
                    );
                }
                FencingTask::Return { .. } => back = true,
            }
        }
        self.keep_registered(me, &registry);
        let devices = registered_with(&registry, self.context.me());
        let missing = devices.iter().any(|device| !self.registered.contains(device));
        if self.unfence_task.is_none() && (back || missing) && may_unfence(&self.context, &registry) {
            let (context, lease, me) = (self.context.clone(), self.lease.clone(), me.clone());
            self.unfence_task = Some(Task(task::spawn(async move {
                let message = match unfence(&context, &lease, &devices).await {
                    Ok(()) => FencingMsg::Registered(devices),
                    Err(why) => {
                        let object = format!("server/{}", context.me());
                        context.tell("fence-not-lifted", object, why);
                        tokio::time::sleep(UNFENCE_RETRY).await;
                        FencingMsg::NotYet
                    }
                };
                let _ = me.cast(message); // the actor may have ended
            })));
        }
    }

    fn start_jobs(&mut self, me: &ActorRef<FencingMsg>, registry: &Registry, leads: bool) {
        for server in registry.servers.keys() {
            let job = FenceJob::to_begin(registry, server, self.context.me(), leads);
            let Some(job) = job.filter(|_| !self.jobs.contains_key(server)) else { continue };
            let (context, lease) = (self.context.clone(), self.lease.clone());
            let run = jobs::JobRun { context, lease, server: server.clone(), job, leads };
            let (me, target) = (me.clone(), server.clone());
            let task = task::spawn(async move {
                let ended = Box::pin(run.run()).await;
                let _ = me.cast(FencingMsg::Ended(target, job.incarnation, ended)); // the actor may have ended
            });
            self.jobs.insert(server.clone(), Task(task));
        }
    }

    /// The leader closes the operations whose servers have not reported their end in time, and withdraws fencings.
    fn clean_up(&mut self, registry: &Registry, leads: bool) {
        let now = self.context.ports.clock.now();
        let seen_before = std::mem::take(&mut self.operations_seen);
        let mut commands = Vec::new();
        for server in registry.servers.keys() {
            commands.extend(withdrawal(registry, server).map(|step| step_command(server, step)));
            for (id, operation) in FenceProgress::of(registry, server).operations {
                let seen = seen_before.get(&id).copied().unwrap_or(now);
                self.operations_seen.insert(id, seen);
                // The wait for a watchdog has no timeout.
                let runs_here = operation.by == *self.context.me() && self.jobs.contains_key(server);
                if !runs_here && now.since(seen) > lifetime(&operation) {
                    commands.push(step_command(server, FenceStep::End { operation: id, succeeded: false }));
                }
            }
        }
        if leads && !commands.is_empty() && self.cleanup_task.as_ref().is_none_or(|task| task.0.is_finished())
        {
            let context = self.context.clone();
            self.cleanup_task = Some(Task(task::spawn(async move {
                for command in commands {
                    propose_until_known(&context, command).await;
                }
            })));
        }
    }

    /// Makes one attempt in two `detect` at most, so that a leader whose successor is dead has time to notice that.
    fn step_down(&mut self) {
        if self.step_down_task.as_ref().is_none_or(|task| task.0.is_finished()) {
            let context = self.context.clone();
            self.step_down_task = Some(Task(task::spawn(async move {
                transfer_leadership(&context).await;
                tokio::time::sleep(context.timing().detect * 2).await;
            })));
        }
    }

    /// Re-registers with the devices: a restored path to a shared disk is unregistered, and writes over it
    /// fail. This is safe under a lease, because the leader withholds the lease before it requests fencing
    /// (R4).
    fn keep_registered(&mut self, me: &ActorRef<FencingMsg>, registry: &Registry) {
        let now = self.context.ports.clock.now();
        let holds_lease = self.context.lease.borrow().is_some_and(|end| end > now);
        if self.reregister_task.is_some() || self.registered.is_empty() || !holds_lease {
            return;
        }
        if !may_unfence(&self.context, registry) {
            return;
        }
        let (context, lease, me) = (self.context.clone(), self.lease.clone(), me.clone());
        let devices: Vec<FenceName> = self.registered.iter().cloned().collect();
        self.reregister_task = Some(Task(task::spawn(async move {
            for device in devices {
                let kept = run_action(&context, &lease, &device, FenceAction::Keep, context.me()).await;
                if let Err(why) = kept {
                    tracing::debug!(%device, why, "cannot check the registration");
                }
            }
            let _ = me.cast(FencingMsg::Kept); // the actor may have ended
        })));
    }

    /// Starts `work` unless an operation for this target is in progress.
    fn spawn_unless_running(
        &mut self,
        me: &ActorRef<FencingMsg>,
        server: &ServerName,
        incarnation: Incarnation,
        work: impl Future<Output = Ended> + Send + 'static,
    ) {
        if self.in_flight.contains_key(server) {
            return;
        }
        let (me, target) = (me.clone(), server.clone());
        let task = task::spawn(async move {
            let ended = work.await;
            let _ = me.cast(FencingMsg::Ended(target, incarnation, ended)); // the actor may have ended
        });
        self.in_flight.insert(server.clone(), Task(task));
    }
}

fn target(duty: &FencingTask) -> Option<&ServerName> {
    match duty {
        FencingTask::Fence { server, .. } | FencingTask::AskAgain { server, .. } => Some(server),
        FencingTask::Return { .. } => None,
    }
}

/// Below level 33: fences one server, trying its devices in order and recording each attempt in the registry.
async fn fence(
    context: Arc<Context>,
    lease: Slot<LeaseMsg>,
    server: ServerName,
    incarnation: Incarnation,
) -> Ended {
    let registry = context.state();
    let (Some(settings), Some(entry)) = (&registry.settings, registry.servers.get(&server)) else {
        return Ended::Over;
    };
    let mut attempt = FencingAttempt::new(&settings.value, &entry.config.value.fencing, false);
    let tried = |tried: Vec<(FenceName, Option<String>)>, failed: bool| Command::FenceTried {
        server: server.clone(),
        incarnation,
        tried,
        failed,
    };
    let mut last = None;
    loop {
        match attempt.step() {
            FencingStep::Try { device, after } => {
                tokio::time::sleep(after.max(previous_leader_grace(&context))).await;
                // R11: a deposed leader must not power anything off based on a stale read.
                if !is_still_requested(&context, &server, incarnation).await {
                    return Ended::Over;
                }
                let error = run_action(&context, &lease, &device, FenceAction::Off, &server).await.err();
                attempt.tried(error.is_none());
                let failed = attempt.step() == FencingStep::Exhausted;
                let note = tried(vec![(device.clone(), error)], failed);
                if matches!(attempt.step(), FencingStep::Confirmed { .. }) {
                    last = Some(note); // recorded after the confirmation, which the takeover waits for
                } else if !propose_until_known(&context, note).await {
                    return Ended::Over;
                } else if failed {
                    report_fencing_failed(&context, &server);
                    return Ended::Failed;
                }
            }
            FencingStep::Confirmed { by } => {
                let confirmed = Command::ServerFenced { server: server.clone(), incarnation, by: by.clone() };
                if propose_until_known(&context, confirmed).await {
                    let text = format!("{server} was fenced by {}", join_names(&by));
                    context.tell("server-fenced", format!("server/{server}"), text);
                }
                if let Some(note) = last {
                    propose_until_known(&context, note).await;
                }
                return Ended::Over;
            }
            FencingStep::Exhausted => {
                // The configuration no longer has a device to try.
                propose_until_known(&context, tried(Vec::new(), true)).await;
                report_fencing_failed(&context, &server);
                return Ended::Failed;
            }
        }
    }
}

/// How long the previous leader may still be using a device: until it hears of this one or loses its lease. A
/// server that this leader itself found lost has been silent for longer than that.
fn previous_leader_grace(context: &Context) -> Duration {
    let since = context.leading.borrow().as_ref().map(|leading| leading.since);
    let now = context.ports.clock.now();
    since.map_or(Duration::ZERO, |since| (since + context.present_timing().lease).since(now))
}

fn report_fencing_failed(context: &Context, server: &ServerName) {
    let text = format!(
        "TSK-1736: {server} could not be fenced: its groups cannot fail over until a device confirms, or you run `tasuki fence confirm {server}` to declare it off"
    );
    tracing::error!("{text}");
    context.tell("fence-failed", format!("server/{server}"), text);
}

/// The request depends on the fencing that has `failed`, or it could follow a withdrawal and fence a readmitted server.
async fn request_again(
    context: Arc<Context>,
    command: Command,
    failed: (Key, Revision),
    after: Duration,
) -> Ended {
    tokio::time::sleep(after).await;
    let author = Author::Leader(context.me().clone());
    if let Err(error) = propose(&context, author, command, None, vec![failed]).await {
        tracing::debug!(%error, "a fencing was not requested again");
    }
    Ended::AskedAgain
}

/// Proposes until the outcome is known. Returns whether the command was accepted.
async fn propose_until_known(context: &Arc<Context>, command: Command) -> bool {
    loop {
        let author = Author::Leader(context.me().clone());
        match propose(context, author, command.clone(), None, Vec::new()).await {
            Ok(_) => return true,
            Err(RegistryError::Refused(refusal)) => {
                tracing::debug!(%refusal, "a fencing proposal was refused");
                return false;
            }
            Err(error) => {
                tracing::debug!(%error, "retrying a fencing proposal");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Checks with a linearizable read that this fencing is still requested.
async fn is_still_requested(context: &Arc<Context>, server: &ServerName, incarnation: Incarnation) -> bool {
    let Ok(registry) = read(context).await else { return false };
    let fence = FencingTask::Fence { server: server.clone(), incarnation };
    duties(&registry, context.me(), context.leading.borrow().is_some()).contains(&fence)
}

/// A level may have asked a device twice.
fn each_once(devices: &[FenceName]) -> Vec<FenceName> {
    let mut seen = BTreeSet::new();
    devices.iter().filter(|device| seen.insert(*device)).cloned().collect()
}

/// Runs one action on one device, and publishes the result of a power-off.
async fn run_action(
    context: &Context,
    lease: &Slot<LeaseMsg>,
    device: &FenceName,
    action: FenceAction,
    target: &ServerName,
) -> Result<(), String> {
    let cluster = context.config();
    let config = cluster.settings.fences.get(device).cloned();
    let Some(config) = config else { return Err(format!("no fencing device is called {device}")) };
    let began = context.ports.clock.now();
    let outcome = match (&config.kind, action) {
        // A watchdog takes no commands and has no timeout.
        (FenceKind::Watchdog, FenceAction::Off) => wait_for_reset(context, lease, target).await,
        (FenceKind::Watchdog, FenceAction::Monitor) => check_watchdog_armed(context, target),
        (FenceKind::Watchdog, FenceAction::On) => Ok(()),
        _ => {
            let (device, target) = (device.clone(), target.clone());
            ask_device(context, &FenceAttempt { device, config, action, cluster, target }).await
        }
    };
    let took = context.ports.clock.now().since(began).as_millis();
    let text = match (&outcome, action) {
        (Ok(()), FenceAction::Off) => format!("{device} confirms after {took} ms that {target} is off"),
        (Err(why), FenceAction::Off) => format!("{device} did not switch {target} off: {why}"),
        _ => return outcome,
    };
    let kind = if outcome.is_ok() { "fence-confirmed" } else { "fence-try-failed" };
    context.tell(kind, format!("fence/{device}"), text);
    outcome
}

/// Whether this server may register with its devices: its incarnation is registered and no fencing is
/// requested. A server being fenced must not undo that.
fn may_unfence(context: &Context, registry: &Registry) -> bool {
    let (me, mine) = (context.me(), *context.incarnation.borrow());
    let accepted = registry.presence(me).is_some_and(|p| p.up && p.incarnation == mine);
    accepted && (is_unfence_due(context, registry) || !is_withheld(registry, me))
}

/// Whether an earlier incarnation of this server was fenced and the fencing can be lifted.
fn is_unfence_due(context: &Context, registry: &Registry) -> bool {
    let back = |duty: &FencingTask| matches!(duty, FencingTask::Return { .. });
    duties(registry, context.me(), false).iter().any(back)
}

/// Registers this server with its devices and, if it was fenced, lifts the fencing.
async fn unfence(
    context: &Arc<Context>,
    lease: &Slot<LeaseMsg>,
    devices: &[FenceName],
) -> Result<(), String> {
    let me = context.me().clone();
    // A linearizable read, because the local registry may predate the fencing.
    let registry = read(context).await.map_err(|error| format!("{me} is not unfenced yet: {error}"))?;
    if !may_unfence(context, &registry) {
        return Err(format!("{me} cannot be unfenced: its fencing is requested, or it is not up"));
    }
    // R37: a file system that a reservation has cut off would write again.
    if !devices.is_empty() && is_unfence_due(context, &registry) {
        let released = context.ports.agent.release_shared_disks().await;
        released.map_err(|why| format!("TSK-1737: {me} stays fenced while it holds a shared disk: {why}"))?;
        if let Some(disk) = remaining_foreign_mount(context, &registry).await {
            return Err(format!("TSK-1737: {me} stays fenced while {disk} is mounted there; unmount it"));
        }
    }
    for device in devices {
        let registered = run_action(context, lease, device, FenceAction::On, &me).await;
        registered.map_err(|why| format!("TSK-1737: {me} is not registered with {device}: {why}"))?;
    }
    if is_unfence_due(context, &registry) {
        let author = Author::Server(me.clone());
        let lift = Command::FenceLifted { server: me.clone() };
        match propose(context, author, lift, None, Vec::new()).await {
            Ok(_) => context.tell("fence-lifted", format!("server/{me}"), format!("{me} is unfenced")),
            Err(RegistryError::Refused(_)) => {} // already lifted
            Err(error) => return Err(format!("{me} is not unfenced yet: {error}")),
        }
    }
    Ok(())
}

fn join_names(devices: &[FenceName]) -> String {
    devices.iter().map(FenceName::as_str).collect::<Vec<_>>().join(" and ")
}

/// Fences `server` without the registry, which may have lost its quorum: the fencing tie-break of a two-node
/// cluster (R19). Only devices that prove a power-off count. The side with the lighter load waits first.
/// Returns the confirming devices, which the caller records in the registry afterwards.
///
/// # Errors
/// When no level confirms.
pub async fn fence_now(
    context: &Context,
    lease: &Slot<LeaseMsg>,
    server: &ServerName,
) -> Result<Vec<FenceName>, String> {
    let registry = context.state();
    let (Some(settings), Some(entry)) = (&registry.settings, registry.servers.get(server)) else {
        return Err(format!("{server} is not known"));
    };
    if server == context.me() {
        return Err("a server cannot fence itself".into());
    }
    let levels = proving_levels(&settings.value, &entry.config.value.fencing);
    if levels.is_empty() {
        return Err(FenceTieBreakError::NoProof.to_string());
    }
    let levels: Vec<_> = levels.iter().map(|level| power_offs(&registry, server, level)).collect();
    let applies_delay = gives_way(&registry, context.me(), server);
    let mut attempt = FencingAttempt::new(&settings.value, &levels, applies_delay);
    let mut errors = Vec::new();
    loop {
        match attempt.step() {
            FencingStep::Try { device, after } => {
                tokio::time::sleep(after).await;
                let outcome = run_action(context, lease, &device, FenceAction::Off, server).await;
                attempt.tried(outcome.is_ok());
                errors.extend(outcome.err().map(|why| format!("{device}: {why}")));
            }
            FencingStep::Confirmed { by } => return Ok(each_once(&by)),
            FencingStep::Exhausted => {
                // The tie-break tries again at once, and a controller may lock an account that fails too often.
                tokio::time::sleep(context.timing().detect).await;
                return Err(errors.join("; "));
            }
        }
    }
}

/// Tests a fencing device from this server.
///
/// # Errors
/// When the device does not respond.
pub async fn test_device(
    context: &Context,
    lease: &Slot<LeaseMsg>,
    device: &FenceName,
) -> Result<(), String> {
    let config = context.config();
    let names = |name: &&ServerName| {
        config.servers.get(*name).is_some_and(|server| server.fencing.iter().flatten().any(|d| d == device))
    };
    // Test with a target that the device fences, preferably another server.
    let others = config.servers.keys().filter(|name| *name != context.me());
    let target = others.chain([context.me()]).find(names).unwrap_or(context.me()).clone();
    run_action(context, lease, device, FenceAction::Monitor, &target).await
}

/// Asks a device whether it answers for one target, and for no other.
pub(crate) async fn rehearse_device(
    context: &Context,
    device: &FenceName,
    target: &ServerName,
) -> Result<(), String> {
    let mut cluster = context.settings_and_servers();
    cluster.servers.retain(|name, _| name == target);
    match cluster.settings.fences.get(device).cloned() {
        None => Ok(()), // a push has just removed it
        Some(config) if config.kind == FenceKind::Watchdog => check_watchdog_armed(context, target),
        Some(config) => {
            let (device, target) = (device.clone(), target.clone());
            ask_device(
                context,
                &FenceAttempt { device, config, action: FenceAction::Monitor, cluster, target },
            )
            .await
        }
    }
}

async fn ask_device(context: &Context, attempt: &FenceAttempt) -> Result<(), String> {
    let limit = attempt.config.timeout + DEVICE_TIMEOUT_GRACE;
    let outcome = tokio::time::timeout(limit, context.ports.fencer.act(attempt)).await;
    outcome.unwrap_or_else(|_| Err(format!("{} did not answer within {limit:?}", attempt.device)))
}

#[cfg(test)]
mod tests;
