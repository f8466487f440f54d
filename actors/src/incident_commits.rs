//! Commits this server's [draft](tasuki_core::incidents) of the incidents and alerts while it leads.
//!
//! The alert actor runs this. The draft is part of the registry, so a restart or a change of leader loses nothing.

use std::{sync::Arc, time::Duration};

use tasuki_core::{
    internal::added_commands::{AddedCommand, IncidentUpdate},
    registry::Author,
};
use tokio::time::sleep;

use crate::{context::Context, propose::propose};

/// The wait before each commit. Readers see the draft meanwhile, and the changes of a failover share few commits.
const DELAY: Duration = Duration::from_millis(250);

pub(crate) async fn follow(context: Arc<Context>) {
    let (mut registry, mut leading) = (context.registry.subscribe(), context.leading.subscribe());
    while leading.wait_for(Option::is_some).await.is_ok()
        && registry.wait_for(|state| IncidentUpdate::is_due(state)).await.is_ok()
    {
        sleep(DELAY).await;
        let leads = context.leading.borrow().is_some();
        let Some(update) = leads.then(|| IncidentUpdate::of(&context.state())).flatten() else { continue };
        // Not as the leader's decision, which could not be split into parts. The update is right in any term, and the
        // registry refuses it if another has come first.
        let author = Author::Server(context.me().clone());
        let command = AddedCommand::CommitIncidents { update: Box::new(update) }.into();
        if let Err(error) = propose(&context, author, command, None, Vec::new()).await {
            tracing::debug!(%error, "the incidents and alerts are not committed yet");
        }
    }
}
