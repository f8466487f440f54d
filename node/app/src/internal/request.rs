//! The options of the request that the current task serves, and what its answer must report besides its value.
//!
//! They are a task-local, because the signatures of [`App`](crate::App)'s methods are promised. A spawned task has the
//! default options.

use std::cell::Cell;

use tasuki_core::wording::Wording;

/// What the caller has asked for. The default is how a program written against an earlier version is served.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Without a quorum, a read is answered from this server's copy of the registry.
    pub accepts_stale: bool,
    /// A request for what is already so succeeds without a proposal.
    pub idempotent: bool,
    /// The request is refused if its forecast shows a hazard.
    pub checks_hazards: bool,
    /// A confirmation without a quorum may start replicas that lack acknowledged writes.
    pub accepts_loss: bool,
    pub wording: Wording,
}

/// What happened while a request was served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Whether any of its steps changed something, or would have without a dry run. `None` if it only reads.
    pub changed: Option<bool>,
    /// No quorum has confirmed the answer.
    pub is_stale: bool,
}

struct Request {
    options: Cell<Options>,
    outcome: Cell<Outcome>,
}

impl Request {
    fn new(options: Options) -> Self {
        Self { options: options.into(), outcome: Cell::default() }
    }
}

tokio::task_local! {
    static REQUEST: Request;
}

/// Runs `work` with these options. If it is a part of another request, its outcome counts for that one too.
pub async fn run<T>(options: Options, work: impl Future<Output = T>) -> (T, Outcome) {
    let work = async { (work.await, REQUEST.with(|request| request.outcome.get())) };
    let (answer, outcome) = REQUEST.scope(Request::new(options), work).await;
    record(outcome);
    (answer, outcome)
}

/// Like [`run`], for work that only reads the options.
pub(crate) fn run_blocking<T>(options: Options, work: impl FnOnce() -> T) -> T {
    REQUEST.sync_scope(Request::new(options), work)
}

/// The options of the current request, or the default ones.
#[must_use]
pub fn options() -> Options {
    REQUEST.try_with(|request| request.options.get()).unwrap_or_default()
}

/// Changes the options for the rest of the current request, if there is one.
pub(crate) fn set_options(options: Options) {
    let _ = REQUEST.try_with(|request| request.options.set(options));
}

/// Adds the outcome of one step to that of the current request, if there is one.
pub(crate) fn record(step: Outcome) {
    let _ = REQUEST.try_with(|request| {
        let Outcome { changed, is_stale } = request.outcome.get();
        request
            .outcome
            .set(Outcome { changed: changed.max(step.changed), is_stale: is_stale || step.is_stale });
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{idempotent, impact, stale_reads, wording};

    #[tokio::test]
    async fn options_that_are_set_one_by_one_add_up_and_so_do_their_outcomes() {
        let step = async {
            record(Outcome { changed: Some(true), is_stale: true });
            record(Outcome { changed: Some(false), is_stale: false });
            options()
        };
        let work = wording::scope(Wording::English, impact::checked(true, step));
        let ((seen, changed), is_stale) = stale_reads::answered(true, idempotent::tracked(true, work)).await;
        assert!(seen.accepts_stale && seen.idempotent && seen.checks_hazards, "{seen:?}");
        assert!(matches!(seen.wording, Wording::English), "{seen:?}");
        assert_eq!((changed, is_stale), (Some(true), true));
    }

    #[tokio::test]
    async fn a_part_of_a_request_passes_neither_its_options_nor_its_outcome_to_the_next_part() {
        let parts = async {
            let ((), first) = idempotent::tracked(true, async { idempotent::record(true) }).await;
            let (seen, second) = stale_reads::answered(false, async { options() }).await;
            let ((), third) = idempotent::tracked(false, async {}).await;
            (first, seen.idempotent, second, third)
        };
        let (seen, outcome) = run(Options::default(), parts).await;
        assert_eq!(seen, (Some(true), false, false, None));
        assert_eq!(outcome, Outcome { changed: Some(true), is_stale: false });
    }
}
