//! Idempotent requests. A caller may ask that a request for what is already so succeeds without a proposal.
//! Every caller is told whether its request changed anything.

use tasuki_actors::handle::Accepted;
use tasuki_core::registry::State;

use super::internal::request::{self, Options, Outcome};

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
