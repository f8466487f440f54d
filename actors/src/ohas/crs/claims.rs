//! The locks and crew memberships of this node's clients, and the status updates sent to them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_core::{
    ids::{Epoch, Incarnation},
    leaving::{self, Leave},
    registry::{
        Author, Command, Refusal, State as Registry,
        claims::{Claim, ClaimCommand, ClaimId, ClaimPosition, ClaimRefusal, ClaimStatus, ClaimTarget},
    },
    time::Timestamp,
};
use tokio::{sync::watch, time::timeout};

use super::claims_actor::ClaimsMsg;
use crate::{
    context::Context,
    propose::propose,
    status::{Accepted, RegistryError},
    supervise::Slot,
};

/// Timeout for a newly started node to be registered.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum interval between two identical updates.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(2);

/// The root of a job's process tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobProcess {
    /// The caller's pid, as the kernel reported it to this node.
    pub parent: i32,
    /// The pid of a child of the caller, as the caller knows it.
    pub pid: u32,
}

/// The process trees that run under locks on this server, including those of earlier nodes.
#[async_trait]
pub trait Jobs: Send + Sync + 'static {
    /// Makes a process and its descendants the claim's job. Returns whether the guard kills them at lease expiry.
    async fn confine(&self, claim: ClaimId, token: Epoch, process: JobProcess) -> Result<bool, String>;
    /// Kills the claim's job, if it has one. Fails while any process of it is left.
    async fn end(&self, claim: ClaimId) -> Result<(), String>;
}

/// Why a job must not start.
#[derive(Debug, thiserror::Error)]
pub enum ConfineError {
    /// The lock is not held, or there is no quorum.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// The process cannot be tracked.
    #[error("{0}")]
    Process(String),
}

/// The claims of connected clients (`None`), and of disconnected ones with the time until which they may
/// still act on them.
#[derive(Default)]
pub struct Claims {
    local: Mutex<BTreeMap<ClaimId, Option<Timestamp>>>,
    /// Expiry of the latest grant made by [`Claims::renew`]. Locked only while `here` is.
    renewed: Mutex<BTreeMap<ClaimId, Timestamp>>,
    pub(crate) jobs: OnceLock<Arc<dyn Jobs>>,
    pub(super) actor: Slot<ClaimsMsg>,
}

impl Claims {
    pub(super) fn local(&self) -> MutexGuard<'_, BTreeMap<ClaimId, Option<Timestamp>>> {
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn renewed(&self) -> MutexGuard<'_, BTreeMap<ClaimId, Timestamp>> {
        self.renewed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Requests a lock or joins a crew.
    ///
    /// # Errors
    /// As for any proposal. A claim that is committed after an error is released again.
    pub async fn enter(
        self: &Arc<Self>,
        context: &Arc<Context>,
        by: Author,
        target: ClaimTarget,
        description: String,
        near: bool,
    ) -> Result<ClaimSession, RegistryError> {
        let incarnation = context.options.incarnation;
        until_registered(context, incarnation).await?;
        let id = ClaimId(rand::random());
        self.local().insert(id, None);
        let mut stay = ClaimSession {
            context: context.clone(),
            claims: self.clone(),
            registry: context.registry.subscribe(),
            target: target.clone(),
            id,
            near,
            granted_until: None,
            last_sent: None,
        };
        let server = context.me().clone();
        let command = Command::Claim {
            command: ClaimCommand::Enter { place: target, id, server, incarnation, says: description },
        };
        let accepted = propose(context, by.clone(), command, None, Vec::new()).await?;
        if !near && matches!(stay.target, ClaimTarget::Lock(_)) {
            pin(context, by, stay.target.clone(), id).await?;
        }
        let applied = stay.registry.wait_for(|registry| registry.revision >= accepted.revision).await;
        applied.map_err(|_| RegistryError::NoQuorum("this node is shutting down".to_owned()))?;
        Ok(stay)
    }

    /// Returns how much longer the lock is held. The caller counts from when it sent the request.
    ///
    /// # Errors
    /// Refused unless the claim holds its lock.
    pub fn renew(&self, context: &Context, id: ClaimId) -> Result<Duration, RegistryError> {
        self.grant(context, id).map(|(_, _, span)| span)
    }

    fn grant(&self, context: &Context, id: ClaimId) -> Result<(ClaimTarget, Epoch, Duration), RegistryError> {
        let registry = context.state();
        let target = target_of(context, &registry, id)?;
        let (now, lease) = (context.ports.clock.now(), *context.lease.borrow());
        let status = position_of(context, &registry, &target, id).word(true, lease, now);
        let here = self.local();
        let (ClaimStatus::Yours { token: Some(token), span }, Some(None)) = (status, here.get(&id)) else {
            return Err(claim_over());
        };
        self.renewed().insert(id, now + span);
        Ok((target, token, span))
    }

    /// Ties a job to a held lock: the lock passes on only when the job is gone. `process` is `None` for a caller whose
    /// processes this node cannot see. Returns whether the guard kills the job at lease expiry.
    ///
    /// # Errors
    /// When the job must not start.
    pub async fn confine(
        &self,
        context: &Arc<Context>,
        by: Author,
        id: ClaimId,
        process: Option<JobProcess>,
    ) -> Result<bool, ConfineError> {
        let (target, token, _) = self.grant(context, id)?;
        pin(context, by, target, id).await?;
        let (Some(jobs), Some(process)) = (self.jobs.get(), process) else { return Ok(false) };
        let guarded = jobs.confine(id, token, process).await.map_err(ConfineError::Process)?;
        // The claim may have been released meanwhile, while it had no job to end.
        if let Err(lost) = self.grant(context, id) {
            jobs.end(id).await.map_err(ConfineError::Process)?;
            return Err(lost.into());
        }
        Ok(guarded)
    }

    /// R41: comes before every release of a claim.
    pub(super) async fn end_job(&self, id: ClaimId) -> Result<(), String> {
        match self.jobs.get() {
            Some(jobs) => jobs.end(id).await,
            None => Ok(()),
        }
    }

    /// Releases a claim, first killing its job if it has one.
    ///
    /// # Errors
    /// As for any proposal; refused when the claim was already lost.
    pub async fn leave(
        &self,
        context: &Arc<Context>,
        by: Author,
        id: ClaimId,
    ) -> Result<Accepted, RegistryError> {
        let registry = context.state();
        let target = target_of(context, &registry, id)?;
        let ended = self.end_job(id).await;
        ended.map_err(|why| {
            RegistryError::Unclear(format!("{target} stays held until its job is gone: {why}"))
        })?;
        let command = Command::Claim { command: ClaimCommand::Leave { place: target, id } };
        propose(context, by, command, None, Vec::new()).await
    }
}

fn claim_over() -> RegistryError {
    RegistryError::Refused(Refusal::Claim(ClaimRefusal::Over))
}

fn target_of(context: &Context, registry: &Registry, id: ClaimId) -> Result<ClaimTarget, RegistryError> {
    let found = registry.claims.all().find(|(_, claim)| claim.id == id && claim.server == *context.me());
    found.map(|(target, _)| target).ok_or_else(claim_over)
}

fn position_of(context: &Context, registry: &Registry, target: &ClaimTarget, id: ClaimId) -> ClaimPosition {
    // A leaving server notifies its clients first.
    match leaving::decide(registry, context.me()) {
        Leave::Stays => registry.claims.standing(target, id),
        Leave::Waits(_) | Leave::Goes(_) => ClaimPosition::Nowhere,
    }
}

/// Keeps a lock through a restart of this node. During a rolling upgrade the lock works without that.
async fn pin(
    context: &Arc<Context>,
    by: Author,
    target: ClaimTarget,
    id: ClaimId,
) -> Result<(), RegistryError> {
    if context.state().claims.pinned.contains(&id) {
        return Ok(());
    }
    let command = Command::Claim { command: ClaimCommand::Pin { place: target, id } };
    match propose(context, by, command, None, Vec::new()).await {
        Ok(_) | Err(RegistryError::Refused(Refusal::NotYet { .. })) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn until_registered(context: &Context, incarnation: Incarnation) -> Result<(), RegistryError> {
    let mut presented = context.incarnation.subscribe();
    let known = timeout(REGISTRATION_TIMEOUT, presented.wait_for(|known| *known == incarnation)).await;
    match known {
        Ok(Ok(_)) => Ok(()),
        _ => Err(RegistryError::NoQuorum("this node has not registered with the cluster yet".into())),
    }
}

/// A status update for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimUpdate {
    pub word: ClaimStatus,
    /// The members of the crew, or the lock's queue from the holder up to and including this claim.
    pub all: Vec<Claim>,
}

/// A client's claim, released on drop.
pub struct ClaimSession {
    context: Arc<Context>,
    claims: Arc<Claims>,
    registry: watch::Receiver<Arc<Registry>>,
    target: ClaimTarget,
    id: ClaimId,
    near: bool,
    /// Expiry of the latest grant sent to the client.
    granted_until: Option<Timestamp>,
    last_sent: Option<(ClaimUpdate, Timestamp)>,
}

impl ClaimSession {
    #[must_use]
    pub fn id(&self) -> ClaimId {
        self.id
    }

    /// The next update: immediately on a change, and again in time before the grant expires. [`ClaimStatus::Lost`]
    /// is the last.
    pub async fn next(&mut self) -> ClaimUpdate {
        loop {
            let (claimed, now) = self.evaluate_claim();
            let again = self.context.timing().lease / 4;
            let due = match &self.last_sent {
                Some((sent, at)) if is_same(sent, &claimed) => {
                    // Grants are short while the lease waits for an election, and must be extended before
                    // they expire.
                    let promised =
                        if let ClaimStatus::Yours { span, .. } = sent.word { span } else { Duration::MAX };
                    again.min(promised / 3).max(MIN_UPDATE_INTERVAL).saturating_sub(now.since(*at))
                }
                _ => Duration::ZERO,
            };
            if due.is_zero() {
                return self.record_report(claimed, now);
            }
            let left = if let ClaimStatus::Yours { span, .. } = claimed.word { span } else { due };
            // If the node is ending, its lease is no longer renewed: wait out the remainder.
            let _whatever_came = timeout(due.min(left), self.registry.changed()).await;
        }
    }

    /// The current status.
    pub fn now(&mut self) -> ClaimUpdate {
        let (claimed, now) = self.evaluate_claim();
        self.record_report(claimed, now)
    }

    fn evaluate_claim(&mut self) -> (ClaimUpdate, Timestamp) {
        let registry = self.registry.borrow_and_update().clone();
        let (now, lease) = (self.context.ports.clock.now(), *self.context.lease.borrow());
        let position = position_of(&self.context, &registry, &self.target, self.id);
        let status = position.word(self.granted_until.is_some(), lease, now);
        (ClaimUpdate { word: status, all: self.visible_claims(&registry) }, now)
    }

    fn record_report(&mut self, claimed: ClaimUpdate, now: Timestamp) -> ClaimUpdate {
        if let ClaimStatus::Yours { span, .. } = claimed.word {
            self.granted_until = Some(now + span);
        }
        self.last_sent = Some((claimed.clone(), now));
        claimed
    }

    fn visible_claims(&self, registry: &Registry) -> Vec<Claim> {
        let all = registry.claims.at(&self.target);
        let behind = match self.target {
            ClaimTarget::Crew(_) => all.len(),
            ClaimTarget::Lock(_) => all.iter().position(|claim| claim.id == self.id).map_or(0, |at| at + 1),
        };
        all[..behind].to_vec()
    }
}

/// Compares two updates, ignoring the duration of the grant.
fn is_same(sent: &ClaimUpdate, now: &ClaimUpdate) -> bool {
    let same_status = match (sent.word, now.word) {
        (ClaimStatus::Yours { token: before, .. }, ClaimStatus::Yours { token, .. }) => before == token,
        (before, status) => before == status,
    };
    same_status && sent.all == now.all
}

impl Drop for ClaimSession {
    fn drop(&mut self) {
        // A remote holder relies on grants that this node cannot revoke, and times them on its own clock. It
        // then needs time to stop, as the guard does, and so does a holder that was notified of losing its
        // claim.
        let timing = self.context.timing();
        let is_lost = matches!(&self.last_sent, Some((ClaimUpdate { word: ClaimStatus::Lost, .. }, _)));
        let stopped = self.context.ports.clock.now() + timing.guard_budget;
        let mut here = self.claims.local();
        let promised = self.granted_until.max(self.claims.renewed().remove(&self.id)).filter(|_| !self.near);
        let expired = promised.map(|end| end + timing.guard_budget + timing.clock_margin);
        if let Some(until) = here.get_mut(&self.id) {
            *until = Some(expired.max(is_lost.then_some(stopped)).unwrap_or_default());
        }
        drop(here);
        self.claims.actor.cast(ClaimsMsg::Look);
    }
}

// Former names.
#[doc(hidden)]
pub use self::{ClaimSession as Stay, ClaimUpdate as Claimed};
