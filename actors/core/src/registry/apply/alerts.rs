//! Stores the alerts that servers report, their acknowledgements and their deliveries.

use std::sync::Arc;

use super::Change;
use crate::{
    alerts::progress,
    registry::{
        Author, Key,
        alerts::{AlertAck, AlertCommand},
    },
};

impl Change<'_> {
    pub(super) fn alerts(&mut self, command: &AlertCommand, author: &Author) {
        let (revision, at) = (self.state.revision.next(), self.at);
        let alerts = &mut self.state.alerts;
        match command {
            AlertCommand::Note { alert } => {
                alerts.record_alert(alert.clone());
            }
            AlertCommand::Seen { ids } => {
                let by = match author {
                    Author::Operator(name) => name.clone(),
                    other => other.to_string(),
                };
                let unseen = alerts.kept.iter_mut().filter(|a| a.seen.is_none() && ids.contains(&a.id));
                unseen.for_each(|alert| Arc::make_mut(alert).seen = Some(AlertAck { by: by.clone(), at }));
            }
            AlertCommand::Told { outlet, to } => {
                if let Some(delivered) = alerts.told.get_mut(outlet) {
                    *delivered = (*delivered).max(*to);
                }
            }
            AlertCommand::Delivered { receiver, step } => progress::record(self.state, receiver, step),
        }
        self.state.alerts.modified = revision;
        self.touch(Key::Alerts);
    }
}
