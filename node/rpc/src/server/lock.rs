//! `tasuki.v1.Lock`: distributed locks.

use std::time::Duration;

use futures::StreamExt as _;
use tasuki_actors::handle::{Accepted, JobProcess};
use tasuki_app::{
    AppError,
    claims::{Claimant, LockOrCrew, LockState},
};
use tasuki_proto::v1::{ConfineJobRequest, TakeLockRequest};
use tonic::{Code, Request};

use super::calls::HandlerTable;
use crate::client::{Client, ResponseStream};

calls! {
    /// Returns how long the lock stays held, in milliseconds from the start of this call.
    fn lock_renew(claim: String) -> u64 = RenewLockRequest, |app, by| app.lock_renew(&by, &claim);
    /// Releases a lock, or leaves its queue.
    fn lock_release(claim: String) -> Accepted = ReleaseLockRequest,
        |app, by| app.lock_release(&by, &claim).await;
    /// Lists the held locks.
    fn lock_list() -> Vec<LockOrCrew> = ListLocksRequest, |app, by| app.lock_list(&by).await;
}

/// Serves the calls that take a lock and confine its job.
pub(super) fn serve_holders(served: &mut HandlerTable) {
    served.hold("lock_take", |app, by, near, request: TakeLockRequest| {
        let TakeLockRequest { name, says, wait_ms } = request;
        Ok(app.lock_take(&by, near, (name, says), wait_ms.map(Duration::from_millis))?.boxed())
    });
    served.answer_by_pid("lock_confine", |app, by, caller, ConfineJobRequest { claim, pid }| async move {
        let process = caller.map(|parent| JobProcess { parent, pid });
        app.lock_confine(&by, &claim, process).await
    });
}

impl Client {
    /// Takes a lock, waiting at most `wait`, or indefinitely if that is `None`.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn lock_take(
        &self,
        name: String,
        says: String,
        wait: Option<Duration>,
    ) -> Result<ResponseStream<LockState>, AppError> {
        let wait_ms = wait.map(|wait| u64::try_from(wait.as_millis()).unwrap_or(u64::MAX));
        self.follow(TakeLockRequest { name, says, wait_ms }).await
    }

    /// Makes a child of this process the job of a held lock. Returns whether the guard kills it at lease expiry; `None`
    /// from an older node, which has neither this call nor [`Client::lock_renew`].
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn lock_confine(&self, claim: String, pid: u32) -> Result<Option<bool>, AppError> {
        match self.call(Request::new(ConfineJobRequest { claim, pid })).await {
            Ok(answer) => Ok(Some(answer.guarded)),
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => Err(status.into()),
        }
    }
}

messages! {
    Claimant = Program { claim, server, by, says, token; since = since_ms }
    LockState = LockState { claim, token, for_ms, programs }
    LockOrCrew = LockInfo { name, programs }
}
wrapped! {
    Vec<LockOrCrew> = ListLocksResponse { locks }
    u64 = RenewLockResponse { for_ms }
    bool = ConfineJobResponse { guarded }
}
