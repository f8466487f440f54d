//! Stores the alerts that servers report, their acknowledgements and their deliveries.

use std::sync::Arc;

use super::Change;
use crate::{
    alerts::{derived, progress},
    registry::{
        Author, Key, Proposal, State,
        alerts::{AlertAck, AlertCommand},
    },
};

impl Change<'_> {
    /// A change does not see the alerts, so [`store`] carries the command out afterwards.
    pub(super) fn alerts(&mut self, command: AlertCommand) {
        self.alert_commands.push(command);
        self.touch(Key::Alerts);
    }
}

/// Carries out an alert command of the proposal that was just applied.
pub(super) fn store(state: &mut State, command: AlertCommand, proposal: &Proposal) {
    let (alerts, at) = (&mut state.alerts, proposal.at);
    alerts.modified = state.revision;
    match command {
        AlertCommand::Note { alert } => derived::record_reported(state, alert, at),
        AlertCommand::Seen { ids } => {
            let by = match &proposal.author {
                Author::Operator(name) => name.clone(),
                other => other.to_string(),
            };
            let unseen = alerts.kept.iter_mut().filter(|a| a.seen.is_none() && ids.contains(&a.id));
            unseen.for_each(|alert| Arc::make_mut(alert).seen = Some(AlertAck { by: by.clone(), at }));
        }
        AlertCommand::Told { outlet, to } => {
            if let Some(delivered) = alerts.told.get_mut(&outlet) {
                *delivered = (*delivered).max(to);
            }
        }
        AlertCommand::Delivered { receiver, step } => progress::record(state, &receiver, &step),
    }
}
