//! Carries out one [`FenceJob`], as the leader or as its delegate. Each use of a device is recorded first (R59).
//!
//! A job is not aborted from outside: it watches the registry itself, so that it can close its operation.

use std::{sync::Arc, time::Duration};

use tasuki_core::{
    ids::{FenceName, Revision, ServerName},
    internal::fencing::{
        FenceJob, FenceOperation, FenceProgress, FenceStep, MIN_OFF_TIME, Power, SETTLE_TIME, START_LIMIT,
        delegates, is_watchdog, levels_to_try, step_command,
    },
    membership::fencing::{FencingAttempt, FencingStep, pause},
    registry::{Author, Command, Refusal, State as Registry},
};
use tokio::time::{sleep, timeout};

use super::{
    DEVICE_TIMEOUT_GRACE, Ended, RETRY_DELAY, each_once, join_names, previous_leader_grace,
    report_fencing_failed, run_action,
};
use crate::{
    context::Context, ohas::sync::lease_actor::LeaseMsg, ports::FenceAction, propose::propose,
    status::RegistryError, supervise::Slot,
};

/// How often a job that waits reads the registry.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a result is proposed again while there is no quorum. The leader then closes the operation.
const REPORT_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct JobRun {
    pub(super) context: Arc<Context>,
    pub(super) lease: Slot<LeaseMsg>,
    /// The server to power off or on.
    pub(super) server: ServerName,
    pub(super) job: FenceJob,
    /// This server began the job as the leader.
    pub(super) leads: bool,
}

/// The job is done, no longer needed, or no longer this server's.
struct Over;

/// An operation that has run, and is still open.
struct Operated {
    id: Revision,
    error: Option<String>,
}

impl JobRun {
    pub(super) async fn run(self) -> Ended {
        let ended = self.try_everywhere().await.unwrap_or(Ended::Over);
        if ended == Ended::Over {
            sleep(POLL_INTERVAL).await; // the local registry may still show the job
        }
        ended
    }

    async fn try_everywhere(&self) -> Result<Ended, Over> {
        let (me, request) = (self.context.me(), self.job.request);
        if self.leads {
            self.wait_for_turn().await?;
        }
        match self.job.power {
            Power::Off => self.power_off().await?,
            Power::On => self.power_on().await?,
        }
        if !self.leads {
            self.report(self.step(FenceStep::Decline { by: me.clone() })).await;
            self.wait_until(|_, progress| progress.delegate.as_ref() != Some(me), START_LIMIT).await?;
            return Err(Over);
        }
        for delegate in delegates(&self.context.state(), &self.server, me, &self.context.renewed()) {
            self.delegate_to(delegate).await?;
        }
        if self.job.power == Power::On {
            self.decide(self.step(FenceStep::PowerOnFailed { request })).await?;
            return Err(Over);
        }
        self.check_wanted()?;
        self.decide(self.tried(Vec::new(), true)).await?;
        report_fencing_failed(&self.context, &self.server);
        Ok(Ended::Failed)
    }

    /// Many devices take only one session, so a new leader gives a live server some time to finish its operation.
    async fn wait_for_turn(&self) -> Result<(), Over> {
        let wait = match self.job.power {
            Power::Off => previous_leader_grace(&self.context),
            Power::On => {
                let failures = FenceProgress::of(&self.context.state(), &self.server).failed_power_ons;
                pause(failures, MIN_OFF_TIME)
            }
        };
        self.wait_until(|_, _| false, wait).await?;
        let is_free = |registry: &Registry, progress: &FenceProgress| {
            let renewed = self.context.renewed();
            !progress.operations.iter().any(|(id, FenceOperation { by, .. })| {
                let has_restarted = registry.presence(by).is_none_or(|presence| presence.started > *id);
                by != self.context.me() && renewed.contains(by) && !has_restarted
            })
        };
        self.wait_until(is_free, START_LIMIT).await.map(drop)
    }

    /// Tries the levels in order. `Ok` means that all have failed here.
    async fn power_off(&self) -> Result<(), Over> {
        let mut attempt = self.attempt(&levels_to_try(&self.context.state(), &self.server, self.leads))?;
        while let FencingStep::Try { device, .. } = attempt.step() {
            let Operated { id, error } = self.operate(&device).await?;
            let succeeded = error.is_none();
            attempt.tried(succeeded);
            let step = attempt.step();
            // The takeover waits for the confirmation, so that goes first.
            if let FencingStep::Confirmed { by } = &step {
                self.confirm(id, by).await;
            }
            self.report(self.tried(vec![(device, error)], false)).await;
            let is_closed = self.report(self.step(FenceStep::End { operation: id, succeeded })).await;
            if !is_closed || matches!(step, FencingStep::Confirmed { .. }) {
                return Err(Over);
            }
        }
        Ok(())
    }

    /// Switches on every device that is owed. `Ok` means that one has failed here.
    async fn power_on(&self) -> Result<(), Over> {
        let mut attempt =
            self.attempt(&[FenceProgress::of(&self.context.state(), &self.server).to_power_on])?;
        while let FencingStep::Try { device, .. } = attempt.step() {
            let Operated { id, error } = self.operate(&device).await?;
            attempt.tried(error.is_none());
            let step = match error {
                None => FenceStep::PoweredOn { operation: id, device },
                Some(why) => {
                    self.report(self.tried(vec![(device, Some(format!("power-on: {why}")))], false)).await;
                    FenceStep::End { operation: id, succeeded: false }
                }
            };
            self.report(self.step(step)).await;
        }
        if attempt.step() == FencingStep::Exhausted { Ok(()) } else { Err(Over) }
    }

    fn attempt(&self, levels: &[Vec<FenceName>]) -> Result<FencingAttempt, Over> {
        let registry = self.context.state();
        Ok(FencingAttempt::new(&registry.settings.as_ref().ok_or(Over)?.value, levels, false))
    }

    /// Records an operation and runs it. R11: the registry refuses one that was decided on a stale read.
    async fn operate(&self, device: &FenceName) -> Result<Operated, Over> {
        let (context, power) = (&self.context, self.job.power);
        let registry = context.state();
        let limit =
            registry.settings.as_ref().and_then(|it| it.value.fences.get(device)).ok_or(Over)?.timeout;
        let only_waits = is_watchdog(&registry, device);
        drop(registry);
        let operation =
            FenceOperation { by: context.me().clone(), device: device.clone(), power, timeout: limit };
        let began = context.ports.clock.now();
        let id = self.decide(self.step(FenceStep::Begin { request: self.job.request, operation })).await?;
        let action = if power == Power::Off { FenceAction::Off } else { FenceAction::On };
        let run = async {
            let limit = if only_waits { Duration::MAX } else { limit + DEVICE_TIMEOUT_GRACE * 2 };
            let outcome =
                timeout(limit, run_action(context, &self.lease, device, action, &self.server)).await;
            outcome.unwrap_or_else(|_| Err(format!("{device} did not answer within {limit:?}")))
        };
        let obsolete = async {
            let mut registry = context.registry.subscribe();
            let _ = registry.wait_for(|registry| self.job.is_obsolete(registry, &self.server)).await;
        };
        if context.ports.clock.now().since(began) <= START_LIMIT {
            tokio::select! {
                biased;
                () = obsolete => {}
                outcome = run => {
                    let from = if self.leads { String::new() } else { format!("from {}: ", context.me()) };
                    return Ok(Operated { id, error: outcome.err().map(|why| from + &why) });
                }
            }
            sleep(if only_waits { Duration::ZERO } else { SETTLE_TIME.min(limit) }).await;
        }
        self.report(self.step(FenceStep::End { operation: id, succeeded: false })).await;
        Err(Over)
    }

    /// R59: a confirmation counts only while its operation is open, because the server has had no lease since it began.
    async fn confirm(&self, operation: Revision, devices: &[FenceName]) {
        let (context, server) = (&self.context, &self.server);
        let by = each_once(devices);
        let text = format!("{server} was fenced by {}", join_names(&by));
        let command = Command::ServerFenced { server: server.clone(), incarnation: self.job.incarnation, by };
        let deadline = context.ports.clock.now() + REPORT_LIMIT;
        while context.ports.clock.now() < deadline {
            let registry = context.state();
            let is_open = FenceProgress::of(&registry, server).operations.contains_key(&operation);
            let key = FenceProgress::key();
            let (read, is_applied) =
                (vec![(key.clone(), registry.revision_of(&key))], registry.revision >= operation);
            drop(registry);
            if is_open {
                match propose(context, self.author(), command.clone(), None, read).await {
                    Ok(_) => return context.tell("server-fenced", format!("server/{server}"), text),
                    Err(RegistryError::Refused(refusal)) if !matches!(refusal, Refusal::MovedOn { .. }) => {
                        return;
                    }
                    Err(error) => tracing::debug!(%error, "retrying the confirmation of a fencing"),
                }
            } else if is_applied {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns when the delegate has failed, has gone silent, or does not begin.
    async fn delegate_to(&self, delegate: ServerName) -> Result<(), Over> {
        let step = FenceStep::Delegate { request: self.job.request, to: delegate.clone() };
        let revision = self.decide(self.step(step)).await?;
        let has_given_up = |registry: &Registry, progress: &FenceProgress| {
            registry.revision >= revision && progress.delegate.as_ref() != Some(&delegate)
                || !self.context.renewed().contains(&delegate)
        };
        let is_busy = |progress: &FenceProgress| progress.operations.values().any(|it| it.by == delegate);
        while self.wait_until(|state, it| has_given_up(state, it) || is_busy(it), START_LIMIT).await? {
            if has_given_up(&self.context.state(), &FenceProgress::of(&self.context.state(), &self.server)) {
                break;
            }
            self.wait_until(|state, it| has_given_up(state, it) || !is_busy(it), Duration::MAX).await?;
        }
        Ok(())
    }

    /// Returns whether `holds` came true within `limit`.
    async fn wait_until(
        &self,
        holds: impl Fn(&Registry, &FenceProgress) -> bool,
        limit: Duration,
    ) -> Result<bool, Over> {
        let began = self.context.ports.clock.now();
        loop {
            self.check_wanted()?;
            let registry = self.context.state();
            if holds(&registry, &FenceProgress::of(&registry, &self.server)) {
                return Ok(true);
            }
            drop(registry);
            let left = limit.saturating_sub(self.context.ports.clock.now().since(began));
            if left.is_zero() {
                return Ok(false);
            }
            sleep(left.min(POLL_INTERVAL)).await;
        }
    }

    fn check_wanted(&self) -> Result<(), Over> {
        let is_deposed = self.leads && self.context.leading.borrow().is_none();
        let is_wanted = !is_deposed && FenceJob::of(&self.context.state(), &self.server) == Some(self.job);
        is_wanted.then_some(()).ok_or(Over)
    }

    /// Proposes a decision once, in the role in which this server began the job.
    async fn decide(&self, command: Command) -> Result<Revision, Over> {
        let me = self.context.me().clone();
        let author = if self.leads { Author::Leader(me) } else { Author::Server(me) };
        let outcome = propose(&self.context, author, command, None, Vec::new()).await;
        let outcome =
            outcome.inspect_err(|error| tracing::debug!(%error, "a fencing step was not committed"));
        outcome.map(|accepted| accepted.revision).map_err(|_| Over)
    }

    /// Proposes a result until the outcome is known, also after a loss of the leadership. Returns whether it was accepted.
    async fn report(&self, command: Command) -> bool {
        let deadline = self.context.ports.clock.now() + REPORT_LIMIT;
        while self.context.ports.clock.now() < deadline {
            match propose(&self.context, self.author(), command.clone(), None, Vec::new()).await {
                Ok(_) => return true,
                Err(RegistryError::Refused(_)) => break,
                Err(error) => tracing::debug!(%error, "retrying the report of a fencing operation"),
            }
            sleep(RETRY_DELAY).await;
        }
        false
    }

    fn author(&self) -> Author {
        let me = self.context.me().clone();
        if self.context.leading.borrow().is_some() { Author::Leader(me) } else { Author::Server(me) }
    }

    fn step(&self, step: FenceStep) -> Command {
        step_command(&self.server, step)
    }

    fn tried(&self, tried: Vec<(FenceName, Option<String>)>, failed: bool) -> Command {
        Command::FenceTried { server: self.server.clone(), incarnation: self.job.incarnation, tried, failed }
    }
}
