//! Idempotent requests. A caller may ask that a request for what is already so succeeds without a proposal.
//! Every caller is told whether its request changed anything.

use std::cell::Cell;

use tasuki_actors::handle::Accepted;
use tasuki_core::{config::ClusterConfig, registry::State};

use super::{App, AppError, config::Push};

tokio::task_local! {
    static REQUEST: RequestContext;
}

struct RequestContext {
    idempotent: bool,
    changed: Cell<Option<bool>>,
}

/// Runs a request, and returns whether it changed anything; `None` if it only reads. A dry run reports what it
/// would do.
pub async fn tracked<T>(idempotent: bool, work: impl Future<Output = T>) -> (T, Option<bool>) {
    let work = async {
        let answer = work.await;
        (answer, REQUEST.with(|request| request.changed.get()))
    };
    REQUEST.scope(RequestContext { idempotent, changed: Cell::new(None) }, work).await
}

/// Whether the current request is idempotent.
pub(crate) fn is_requested() -> bool {
    REQUEST.try_with(|request| request.idempotent).unwrap_or(false)
}

/// Records the outcome of one step. A request has changed something if any of its steps has.
pub(crate) fn record(changed: bool) {
    // The task-local is set only for gRPC calls.
    let _ = REQUEST.try_with(|request| request.changed.set(request.changed.get().max(Some(changed))));
}

/// The reply to a request that `state` satisfies.
pub(crate) fn unchanged(state: &State) -> Accepted {
    record(false);
    Accepted { revision: state.revision, raft_id: None }
}

impl App {
    /// The reply to an idempotent edit, if the current configuration `has_it` already.
    pub(crate) async fn already_configured(
        &self,
        dry_run: bool,
        has_it: impl FnOnce(&ClusterConfig) -> bool,
    ) -> Result<Option<Push>, AppError> {
        if !is_requested() {
            return Ok(None);
        }
        let state = self.node.read().await?;
        if !state.config().as_ref().is_some_and(has_it) {
            return Ok(None);
        }
        record(false);
        let revision = state.versions.back().map(|version| version.revision).filter(|_| !dry_run);
        Ok(Some(Push { revision, servers: Vec::new(), warnings: Vec::new(), consequences: Vec::new() }))
    }
}
