//! Idempotent requests. A caller may ask that a request for what is already so succeeds without a proposal.
//! Every caller is told whether its request changed anything.

use tasuki_actors::handle::Accepted;
use tasuki_core::{config::ClusterConfig, registry::State};

use super::{
    App, AppError,
    config::Push,
    internal::request::{self, Options, Outcome},
};

/// Runs a request, and returns whether it changed anything; `None` if it only reads. A dry run reports what it
/// would do.
pub async fn tracked<T>(idempotent: bool, work: impl Future<Output = T>) -> (T, Option<bool>) {
    let (answer, outcome) = request::run(Options { idempotent, ..request::options() }, work).await;
    (answer, outcome.changed)
}

/// Whether the current request is idempotent.
pub(crate) fn is_requested() -> bool {
    request::options().idempotent
}

/// Records the outcome of one step. A request has changed something if any of its steps has.
pub(crate) fn record(changed: bool) {
    request::record(Outcome { changed: Some(changed), is_stale: false });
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
