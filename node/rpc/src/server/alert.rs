//! `tasuki.v1.Alert`: listing and acknowledging alerts.

use std::collections::BTreeSet;

use tasuki_actors::handle::Accepted;
use tasuki_app::{
    AppError,
    alerts::{AlertFilter, NotificationTestResult},
};
use tasuki_core::registry::alerts::{Alert, AlertAck, Severity};

use super::{
    calls::{HandlerTable, asked},
    convert::OnWire as _,
    pages::Paging,
};
use crate::{client::Client, wire};

calls! {
    /// Acknowledges alerts, cluster-wide.
    fn alert_seen(ids: BTreeSet<u64>) -> Accepted = SeenAlertsRequest, |app, by| app.alert_seen(&by, ids).await;
    /// Sends a test message over every configured notification channel.
    fn alert_test() -> Vec<NotificationTestResult> = TestAlertsRequest, |app, by| app.alert_test(&by).await;
}

pub(super) fn serve_list(served: &mut HandlerTable) {
    served.answer("alert_list", |app, by, request| async move {
        let wire::paged::ListAlertsRequest { filter, limit, page_size, page_token } = request;
        let paging = Paging::new("alerts", page_size, &page_token)?;
        let alerts = app.alert_list(&by, asked(filter)?, paging.limit(limit)?)?;
        Ok(paging.cut(alerts, |alert| (alert.at, alert.id)))
    });
}

impl Client {
    /// The newest alerts that match a filter, oldest first.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn alert_list(
        &self,
        filter: Option<AlertFilter>,
        limit: Option<usize>,
    ) -> Result<Vec<Alert>, AppError> {
        self.ask(wire::ListAlertsRequest { filter: filter.into_wire(), limit: limit.into_wire() }).await
    }
}

messages! {
    AlertFilter = AlertFilter { level, about, text, unseen; since = since_ms, until = until_ms }
    Alert = AlertRecord { id, server, severity, kind, object, code, text, over, seen; at = at_ms }
    AlertAck = AlertSeen { by; at = at_ms }
    NotificationTestResult = NoticeTried { outlet, works, said }
}
wrapped! {
    (Vec<Alert>, String) = PagedListAlertsResponse { alerts, next_page_token }
    Vec<Alert> = ListAlertsResponse { alerts }
    Vec<NotificationTestResult> = TestAlertsResponse { tried }
}
spelled! { Severity }
or_nothing! { String: Severity }
