//! `tasuki.v1.Alert`: listing and acknowledging alerts.

use std::collections::BTreeSet;

use tasuki_actors::handle::Accepted;
use tasuki_app::alerts::{AlertFilter, NotificationTestResult};
use tasuki_core::registry::alerts::{Alert, AlertAck, Severity};

calls! {
    /// The newest alerts that match a filter, oldest first.
    fn alert_list(filter: Option<AlertFilter>, limit: Option<usize>) -> Vec<Alert> = ListAlertsRequest,
        |app, by| app.alert_list(&by, filter, limit);
    /// Acknowledges alerts, cluster-wide.
    fn alert_seen(ids: BTreeSet<u64>) -> Accepted = SeenAlertsRequest, |app, by| app.alert_seen(&by, ids).await;
    /// Sends a test message over every configured notification channel.
    fn alert_test() -> Vec<NotificationTestResult> = TestAlertsRequest, |app, by| app.alert_test(&by).await;
}

messages! {
    AlertFilter = AlertFilter { level, about, text, unseen; since = since_ms, until = until_ms }
    Alert = AlertRecord { id, server, severity, kind, object, code, text, over, seen; at = at_ms }
    AlertAck = AlertSeen { by; at = at_ms }
    NotificationTestResult = NoticeTried { outlet, works, said }
}
wrapped! {
    Vec<Alert> = ListAlertsResponse { alerts }
    Vec<NotificationTestResult> = TestAlertsResponse { tried }
}
spelled! { Severity }
or_nothing! { String: Severity }
