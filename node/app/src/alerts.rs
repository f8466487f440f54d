//! Lists and acknowledges the cluster's alerts, and tests the receivers of notifications.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use tasuki_actors::handle::Accepted;
use tasuki_core::{
    registry::{
        Command,
        alerts::{Alert, AlertCommand, Severity},
    },
    time::WallTime,
};

use super::{
    App, AppError, Caller, Role, error::Exit, events::is_about, idempotent, registry::HISTORY_SHOWN,
};

/// An alert must match every field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertFilter {
    pub since: Option<WallTime>,
    pub until: Option<WallTime>,
    /// The minimum severity.
    pub level: Option<Severity>,
    /// The object, the server or a resource.
    pub about: String,
    /// A substring of the text, kind or code, ignoring case.
    pub text: String,
    /// Only unacknowledged alerts.
    pub unseen: bool,
}

impl AlertFilter {
    fn matches(&self, alert: &Alert, state: &tasuki_core::registry::State) -> bool {
        let text = self.text.to_lowercase();
        let has = |part: &String| part.to_lowercase().contains(&text);
        let about = self.about.trim();
        self.since.is_none_or(|since| alert.at >= since)
            && self.until.is_none_or(|until| alert.at <= until)
            && self.level.is_none_or(|level| alert.severity >= level)
            && (is_about(&alert.object, about)
                || alert.server.as_str() == about
                || crate::alert_subjects::concerns_resource(state, alert, about)
                || alert.object.split('/').any(|part| part == about))
            && [&alert.text, &alert.kind, &alert.code].into_iter().any(has)
            && (!self.unseen || alert.seen.is_none())
    }
}

/// The result of a test notification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationTestResult {
    /// The name of a receiver, or `ping`.
    pub outlet: String,
    pub works: bool,
    /// The response, or the error.
    pub said: String,
}

impl App {
    /// The newest matching alerts of all servers, in time order. Without quorum, returns this server's copy.
    /// Alerts that are not replicated yet have no number.
    ///
    /// # Errors
    /// Not allowed.
    pub fn alert_list(
        &self,
        by: &Caller,
        filter: Option<AlertFilter>,
        limit: Option<usize>,
    ) -> Result<Vec<Alert>, AppError> {
        by.must_be(Role::Viewer)?;
        let (state, filter) = (self.state_for_display(), filter.unwrap_or_default());
        let own = self.node.own_alerts().into_iter().map(Arc::new);
        let all = state.alerts.kept.iter().cloned().chain(own);
        // The index keeps alerts with the same timestamp in their order.
        let wanted = all.enumerate().filter(|(_, alert)| filter.matches(alert, &state));
        let sorted: BTreeMap<(WallTime, usize), Arc<Alert>> =
            wanted.map(|(number, alert)| ((alert.at, number), alert)).collect();
        let left_out = sorted.len().saturating_sub(limit.unwrap_or(HISTORY_SHOWN));
        Ok(sorted.into_values().skip(left_out).map(|alert| Alert::clone(&alert)).collect())
    }

    /// Acknowledges alerts for the whole cluster.
    ///
    /// # Errors
    /// Not allowed, no quorum, no such alert, or a member whose version does not support alerts.
    pub async fn alert_seen(&self, by: &Caller, ids: BTreeSet<u64>) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.node.read().await?;
        let known = |id: &&u64| state.alerts.kept.iter().any(|alert| alert.id == **id);
        if let Some(unknown) = ids.iter().find(|id| !known(id)) {
            return Err(AppError::Coded {
                code: "TSK-1909".to_owned(),
                message: format!("there is no alert {unknown}"),
                remedy: "`tasuki alert list` shows the alerts and their numbers; the oldest are discarded"
                    .to_owned(),
                exit: Exit::NotFound,
            });
        }
        if ids.is_empty() {
            return Ok(idempotent::unchanged(&state));
        }
        self.propose(by, Command::Alerts { command: AlertCommand::Seen { ids } }).await
    }

    /// Sends a test notification from this server to every receiver.
    ///
    /// # Errors
    /// Not allowed, or no receiver is configured.
    pub async fn alert_test(&self, by: &Caller) -> Result<Vec<NotificationTestResult>, AppError> {
        by.must_be(Role::Operator)?;
        let tried = self.node.test_receivers().await;
        if tried.is_empty() {
            return Err(AppError::Coded {
                code: "TSK-1910".to_owned(),
                message: "no notification channel is configured".to_owned(),
                remedy:
                    "add [notify.mail], [notify.webhook], [notify.programs] or [[notify.receiver]] to the \
                         configuration (docs/observe/notifications.md)"
                        .to_owned(),
                exit: Exit::Refused,
            });
        }
        let tried = tried.into_iter().map(|(outlet, outcome)| NotificationTestResult {
            outlet,
            works: outcome.is_ok(),
            said: outcome.unwrap_or_else(|why| why),
        });
        Ok(tried.collect())
    }
}

// Former names.
#[doc(hidden)]
pub use self::NotificationTestResult as NoticeTried;
