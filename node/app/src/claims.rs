//! Distributed locks and crews (process groups) for client programs.

use std::{collections::BTreeMap, time::Duration};

use futures::{Stream, StreamExt as _, stream::try_unfold};
use serde::{Deserialize, Serialize};
use tasuki_actors::handle::{Accepted, ClaimSession, ClaimUpdate, ConfineError, JobProcess};
use tasuki_core::{
    ids::{Epoch, ServerName},
    registry::{
        Author, Refusal,
        claims::{Claim, ClaimId, ClaimRefusal, ClaimStatus, ClaimTarget, check},
    },
    time::WallTime,
};
use tokio::time::{Instant, timeout_at};

use super::{App, AppError, Caller, Role, error::Exit};

/// A program that holds a lock, waits for one, or is in a crew.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claimant {
    pub claim: String,
    /// The server that it is connected to.
    pub server: ServerName,
    pub by: Author,
    /// The program's own description.
    pub says: String,
    /// When it began to wait or joined.
    pub since: WallTime,
    /// The fencing token, if it holds a lock.
    pub token: Option<Epoch>,
}

/// A lock or a crew, with its programs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockOrCrew {
    pub name: String,
    /// For a lock, the holder and then the waiters; for a crew, its members.
    pub programs: Vec<Claimant>,
}

/// The state of one lock request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockState {
    pub claim: String,
    /// The fencing token, once it holds the lock.
    pub token: Option<Epoch>,
    /// The remaining validity of the lock, in milliseconds.
    pub for_ms: u64,
    /// The holder, the waiters ahead of this program, and this program.
    pub programs: Vec<Claimant>,
}

/// A crew, as a member sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrewState {
    pub claim: String,
    /// The remaining validity of the membership, in milliseconds.
    pub for_ms: u64,
    pub programs: Vec<Claimant>,
}

impl App {
    /// Acquires a lock or waits for it, and streams the request's state. `near`: the program is on this
    /// server.
    ///
    /// # Errors
    /// Not allowed, or an invalid name or description. In the stream: no quorum, timed out, or lost.
    pub fn lock_take(
        &self,
        by: &Caller,
        near: bool,
        (name, payload): (String, String),
        wait: Option<Duration>,
    ) -> Result<impl Stream<Item = Result<LockState, AppError>> + Send + 'static, AppError> {
        let (target, until) = (ClaimTarget::Lock(name), wait.map(|wait| Instant::now() + wait));
        let updates = self.claim_updates(by, near, target, payload, until)?;
        Ok(updates.map(|updates| {
            let (id, ClaimUpdate { word, all }) = updates?;
            let (token, for_ms) = token_and_validity(word);
            Ok(LockState { claim: id.to_string(), token, for_ms, programs: claimants(&all) })
        }))
    }

    /// Joins a crew and streams its membership. `near`: the program is on this server.
    ///
    /// # Errors
    /// Not allowed, or an invalid name or description. In the stream: no quorum, or lost.
    pub fn crew_join(
        &self,
        by: &Caller,
        near: bool,
        (name, payload): (String, String),
    ) -> Result<impl Stream<Item = Result<CrewState, AppError>> + Send + 'static, AppError> {
        let updates = self.claim_updates(by, near, ClaimTarget::Crew(name), payload, None)?;
        Ok(updates.map(|updates| {
            let (id, ClaimUpdate { word, all }) = updates?;
            Ok(CrewState {
                claim: id.to_string(),
                for_ms: token_and_validity(word).1,
                programs: claimants(&all),
            })
        }))
    }

    /// Streams the updates of a claim until it is lost.
    fn claim_updates(
        &self,
        by: &Caller,
        near: bool,
        target: ClaimTarget,
        payload: String,
        until: Option<Instant>,
    ) -> Result<impl Stream<Item = Result<(ClaimId, ClaimUpdate), AppError>> + Send + 'static, AppError> {
        by.must_be(Role::Operator)?;
        check(&target, &payload).map_err(Refusal::Claim)?;
        let (node, author) = (self.node.clone(), Author::Operator(by.name.clone()));
        Ok(try_unfold((None::<ClaimSession>, until), move |(stay, until)| {
            let (node, author, target, payload) =
                (node.clone(), author.clone(), target.clone(), payload.clone());
            async move {
                let mut stay = match stay {
                    Some(stay) => stay,
                    None => node.claim(author.clone(), target.clone(), payload, near).await?,
                };
                let claimed = match until {
                    None => stay.next().await,
                    Some(until) => next_update_until(&mut stay, until).await,
                };
                let is_late = until.is_some_and(|until| until <= Instant::now());
                match claimed.word {
                    ClaimStatus::Lost => Err(lost_error(&target)),
                    ClaimStatus::Waits(_) if is_late => {
                        // If this fails, the claim is released later, because nothing owns it any more.
                        let _either_way = node.give_back(author, stay.id()).await;
                        Err(busy_error(&target, &claimed.all))
                    }
                    ClaimStatus::Waits(_) => Ok(Some(((stay.id(), claimed), (Some(stay), until)))),
                    ClaimStatus::Yours { .. } => Ok(Some(((stay.id(), claimed), (Some(stay), None)))),
                }
            }
        }))
    }

    /// Returns the remaining validity of a lock, in milliseconds.
    ///
    /// # Errors
    /// Not allowed, or it is not held.
    pub fn lock_renew(&self, by: &Caller, claim: &str) -> Result<u64, AppError> {
        let (_, id) = self.own_claim(by, claim)?;
        Ok(millis(self.node.renew(id)?))
    }

    /// Ties a job to a held lock; returns whether the guard kills it at lease expiry. `process` is `None` for a caller
    /// on another machine.
    ///
    /// # Errors
    /// Not allowed, no quorum, the lock is not held, or the process is not the caller's child.
    pub async fn lock_confine(
        &self,
        by: &Caller,
        claim: &str,
        process: Option<JobProcess>,
    ) -> Result<bool, AppError> {
        let (author, id) = self.own_claim(by, claim)?;
        self.node.confine(author, id, process).await.map_err(|error| match error {
            ConfineError::Registry(error) => error.into(),
            ConfineError::Process(why) => AppError::Failed(format!("the job cannot be confined: {why}")),
        })
    }

    /// Releases a lock, or leaves its queue.
    ///
    /// # Errors
    /// Not allowed, no quorum, or it was lost before.
    pub async fn lock_release(&self, by: &Caller, claim: &str) -> Result<Accepted, AppError> {
        self.release_claim(by, claim).await
    }

    /// Leaves a crew.
    ///
    /// # Errors
    /// Not allowed, no quorum, or it was lost before.
    pub async fn crew_leave(&self, by: &Caller, claim: &str) -> Result<Accepted, AppError> {
        self.release_claim(by, claim).await
    }

    async fn release_claim(&self, by: &Caller, claim: &str) -> Result<Accepted, AppError> {
        let (author, id) = self.own_claim(by, claim)?;
        Ok(self.node.give_back(author, id).await?)
    }

    /// Refuses a claim of another caller.
    fn own_claim(&self, by: &Caller, claim: &str) -> Result<(Author, ClaimId), AppError> {
        by.must_be(Role::Operator)?;
        let id = u64::from_str_radix(claim, 16).map(ClaimId);
        let id = id.map_err(|_| AppError::Invalid(format!("{claim:?} is not a lock or crew claim")))?;
        let author = Author::Operator(by.name.clone());
        let of_another = |(_, one): (ClaimTarget, &Claim)| one.id == id && one.by != author;
        if self.applied().claims.all().any(of_another) {
            return Err(Refusal::Claim(ClaimRefusal::Over).into());
        }
        Ok((author, id))
    }

    /// Every lock that is held.
    ///
    /// # Errors
    /// Not allowed, or no quorum.
    pub async fn lock_list(&self, by: &Caller) -> Result<Vec<LockOrCrew>, AppError> {
        by.must_be(Role::Viewer)?;
        Ok(list_locks_or_crews(&self.read().await?.claims.locks))
    }

    /// Every crew that has members.
    ///
    /// # Errors
    /// Not allowed, or no quorum.
    pub async fn crew_list(&self, by: &Caller) -> Result<Vec<LockOrCrew>, AppError> {
        by.must_be(Role::Viewer)?;
        Ok(list_locks_or_crews(&self.read().await?.claims.crews))
    }
}

/// The next update, or the current state on timeout.
async fn next_update_until(stay: &mut ClaimSession, until: Instant) -> ClaimUpdate {
    match timeout_at(until, stay.next()).await {
        Ok(claimed) => claimed,
        Err(_) => stay.now(),
    }
}

fn token_and_validity(status: ClaimStatus) -> (Option<Epoch>, u64) {
    match status {
        ClaimStatus::Yours { token, span } => (token, millis(span)),
        ClaimStatus::Waits(_) | ClaimStatus::Lost => (None, 0),
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn list_locks_or_crews(claims_by_name: &BTreeMap<String, Vec<Claim>>) -> Vec<LockOrCrew> {
    claims_by_name
        .iter()
        .map(|(name, all)| LockOrCrew { name: name.clone(), programs: claimants(all) })
        .collect()
}

fn claimants(claims: &[Claim]) -> Vec<Claimant> {
    let program = |claim: &Claim| Claimant {
        claim: claim.id.to_string(),
        server: claim.server.clone(),
        by: claim.by.clone(),
        says: claim.says.clone(),
        since: claim.since,
        token: claim.token,
    };
    claims.iter().map(program).collect()
}

fn busy_error(target: &ClaimTarget, all: &[Claim]) -> AppError {
    let holder = all.first().filter(|first| first.token.is_some());
    let message = match holder {
        Some(Claim { server, by, says, .. }) if says.is_empty() => {
            format!("{target} is held on {server} by {by}")
        }
        Some(Claim { server, by, says, .. }) => format!("{target} is held on {server} by {by}: {says}"),
        None => format!("{target} was not free in time"),
    };
    AppError::Coded {
        code: "TSK-1853".to_owned(),
        message,
        remedy: "wait for the lock, or wait longer; `tasuki lock list` shows the holder".to_owned(),
        exit: Exit::Refused,
    }
}

fn lost_error(target: &ClaimTarget) -> AppError {
    AppError::Coded {
        code: "TSK-1854".to_owned(),
        message: format!("{target} is lost: this server's lease expired, or the server was declared dead"),
        remedy: "`tasuki cluster status` shows which servers are up; retry when this server is up".to_owned(),
        exit: Exit::Unreachable,
    }
}

// Former names.
#[doc(hidden)]
pub use self::{Claimant as Program, LockOrCrew as Shared};
