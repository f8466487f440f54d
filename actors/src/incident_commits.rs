//! Commits this server's [draft](tasuki_core::incidents) of the incidents and alerts while it leads.
//!
//! The alert actor runs this. The draft is part of the registry, so a restart or a change of leader loses nothing.

use std::{sync::Arc, time::Duration};

use tasuki_core::{
    internal::added_commands::{AddedCommand, IncidentUpdate},
    registry::Author,
};
use tokio::time::sleep;

use crate::{context::Context, propose::propose, status::RegistryError};

/// The wait before each commit. Readers see the draft meanwhile, and the changes of a failover share few commits.
const DELAY: Duration = Duration::from_millis(250);
/// The wait doubles with each failed commit, up to this.
const MAX_DELAY: Duration = Duration::from_secs(8);
/// The number of failed commits in a row that is worth a warning. A change of the leader makes one or two fail.
const WARN_AFTER: u32 = 5;

pub(crate) async fn follow(context: Arc<Context>) {
    let (mut registry, mut leading) = (context.registry.subscribe(), context.leading.subscribe());
    while leading.wait_for(Option::is_some).await.is_ok()
        && registry.wait_for(|state| IncidentUpdate::is_due(state)).await.is_ok()
    {
        repeat_with_backoff(|| commit(&context)).await;
    }
}

/// Does nothing if this server no longer leads, or has no draft.
async fn commit(context: &Arc<Context>) -> Result<(), RegistryError> {
    let leads = context.leading.borrow().is_some();
    let Some(update) = leads.then(|| IncidentUpdate::of(&context.state())).flatten() else { return Ok(()) };
    // Not as the leader's decision, which could not be split into parts. The update is right in any term, and the
    // registry refuses it if another has come first.
    let author = Author::Server(context.me().clone());
    let command = AddedCommand::CommitIncidents { update: Box::new(update) }.into();
    propose(context, author, command, None, Vec::new()).await.map(drop)
}

/// Repeats a commit until it succeeds, with a wait before each attempt.
async fn repeat_with_backoff<F: Future<Output = Result<(), RegistryError>>>(mut commit: impl FnMut() -> F) {
    let (mut delay, mut failures) = (DELAY, 0_u32);
    loop {
        sleep(delay).await;
        let Err(error) = commit().await else { return };
        (delay, failures) = ((delay * 2).min(MAX_DELAY), failures.saturating_add(1));
        if failures == WARN_AFTER {
            tracing::warn!(%error, "cannot commit the latest incidents and alerts; each server shows its own until a retry succeeds");
        } else {
            tracing::debug!(%error, "the incidents and alerts are not committed yet");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// The wait before each attempt, in milliseconds, if the first `failures` attempts fail.
    async fn waits(failures: usize) -> Vec<u128> {
        let (mut last, mut waits) = (Instant::now(), Vec::new());
        repeat_with_backoff(|| {
            waits.push(last.elapsed().as_millis());
            last = Instant::now();
            let error = (waits.len() <= failures).then(|| RegistryError::NoQuorum("late".into()));
            std::future::ready(error.map_or(Ok(()), Err))
        })
        .await;
        waits
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_commit_that_keeps_failing_is_slowed_down() {
        assert_eq!(waits(7).await, [250, 500, 1000, 2000, 4000, 8000, 8000, 8000]);
        assert_eq!(waits(0).await, [250]);
    }
}
