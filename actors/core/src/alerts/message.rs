//! Selects the alerts that a receiver wants, and batches them.

use std::{fmt::Write as _, sync::Arc};

use serde::Serialize;

use super::{kinds, notification::Notification};
use crate::{
    config::{ClusterSettings, NotifyChannel, NotifyFilter},
    events::EventLog,
    ids::ServerName,
    internal::verdict::is_web_manager,
    monitor::ProbeRequest,
    registry::{
        State,
        alerts::{Alert, Severity},
    },
    time::WallTime,
};

/// The most alerts in one message.
pub(super) const MAX_ALERTS_PER_MESSAGE: usize = 50;

/// A batch of alerts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Message {
    pub cluster: String,
    /// A one-line summary.
    pub text: String,
    /// Oldest first.
    pub alerts: Vec<Arc<Alert>>,
}

impl NotifyFilter {
    /// Whether it selects the default kinds.
    pub(super) fn is_default(&self) -> bool {
        self.level.is_none() && self.kinds.is_empty()
    }

    /// Whether the alert passes this filter.
    #[must_use]
    pub fn has(&self, alert: &Alert) -> bool {
        if self.is_default() {
            return alert.severity > Severity::Info
                && kinds::kind(&alert.kind).is_some_and(|kind| kind.is_told);
        }
        self.kinds.contains(&alert.kind) || self.level.is_some_and(|level| alert.severity >= level)
    }
}

/// The alerts that a channel has not delivered yet, below level 15. Programs get one alert at a time.
#[must_use]
pub fn next(state: &State, channel: NotifyChannel) -> Option<Message> {
    let settings = &state.settings.as_ref()?.value;
    let (wanted, last_delivered) = (settings.notify.wanted(channel)?, *state.alerts.told.get(&channel)?);
    let new = state.alerts.kept.iter().filter(|alert| alert.id > last_delivered && wanted.has(alert));
    let most = if channel == NotifyChannel::Programs { 1 } else { MAX_ALERTS_PER_MESSAGE };
    let alerts: Vec<Arc<Alert>> = new.take(most).cloned().collect();
    (!alerts.is_empty()).then(|| Message::of(&settings.name, alerts))
}

/// One line that names the most severe alert. Among equals, the web manager's come last.
pub(super) fn summary(alerts: &[Arc<Alert>], wording: impl Fn(&Alert) -> String) -> String {
    let is_of_user = |alert: &Alert| !alert.object.split('/').nth(1).is_some_and(is_web_manager);
    let first = alerts.iter().rev().max_by_key(|alert| (!alert.over, alert.severity, is_of_user(alert)));
    let mut text = first.map_or_else(String::new, |alert| wording(alert));
    if alerts.len() > 1 {
        write!(text, " (and {} more)", alerts.len() - 1).unwrap_or_default();
    }
    text
}

impl Message {
    pub(super) fn of(cluster: &str, alerts: Vec<Arc<Alert>>) -> Self {
        Self { cluster: cluster.to_owned(), text: summary(&alerts, |alert| alert.text.clone()), alerts }
    }

    /// A test notification.
    #[must_use]
    pub fn trial(cluster: &str, server: &ServerName, at: WallTime) -> Self {
        let text = format!("this is a test: {server} can send you alerts");
        let alert = Alert {
            id: 0,
            at,
            server: server.clone(),
            severity: Severity::Info,
            kind: "trial".to_owned(),
            object: format!("server/{server}"),
            code: String::new(),
            text,
            over: false,
            seen: None,
        };
        Self::of(cluster, vec![Arc::new(alert)])
    }

    /// The id of its last alert.
    #[must_use]
    pub fn to(&self) -> u64 {
        self.alerts.last().map_or(0, |alert| alert.id)
    }

    /// The requests that deliver it; none if the channel is not configured. `json` is the webhook's body.
    #[doc(hidden)]
    #[must_use]
    pub fn orders(
        &self,
        settings: &ClusterSettings,
        channel: NotifyChannel,
        json: &str,
    ) -> Vec<ProbeRequest> {
        let (Some(receiver), Some(last)) = (settings.notify.receiver(channel.word()), self.alerts.last())
        else {
            return Vec::new();
        };
        let notification =
            Notification::of_alerts(self.clone(), &EventLog::default(), &last.server, last.at, None);
        receiver.requests(&notification, json)
    }
}
